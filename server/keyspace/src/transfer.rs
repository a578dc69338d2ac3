//! What a key has besides its value, and the ways in which a key is transferred.
//!
//! `docs/internals/transfers.md` has the invariant, and says what each transfer does to each
//! property. The system tests run every combination, so a new variant needs its row or column there.

/// Defines an enum together with the list of its variants, so that none can be left out.
macro_rules! listed_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All variants, in order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];
        }
    };
}

listed_enum! {
    /// Something that belongs to a key besides its value.
    KeyProperty {
        Expiry,
        FieldExpiries,
        /// The token of the lock that the key holds.
        FencingToken,
        /// The lower bound of the key's future tokens.
        FencingCounter,
        ConsumerGroups,
        /// Blocked clients.
        Waiters,
        WatchVersion,
        /// Clients that have cached the key.
        Tracking,
        AccessAge,
        AccessFrequency,
        /// The positions of consumers in the feed of the key.
        FeedPosition,
        /// The key's part in a `MAXMEMORY`, and whether that limit is reached.
        QuotaAccount,
    }
}

listed_enum! {
    /// A way in which a key, or the right to serve it, leaves its table.
    KeyTransfer {
        /// Its prefix or range goes to another group.
        Move,
        /// Its child goes to another group, if possible in a single message.
        ChildMove,
        /// Its child is empty, ends, and is founded again in another group.
        ChildRelease,
        /// A participant of a transaction changes a copy, and installs that at the commit.
        Prepare,
        /// The decider of a transaction reads it.
        Loan,
        /// The decider of a transaction changes it, and sends it back.
        Verdict,
        ReadReplica,
        /// Its value goes to the disk tier.
        Spill,
        /// A new member of its group loads it from a checkpoint.
        Checkpoint,
        /// A restore into a running cluster replaces it.
        Restore,
        /// Its prefix becomes open, and strong again in another group.
        Open,
    }
}
