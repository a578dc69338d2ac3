//! Statistics of runs, which show whether the seeds exercised anything.

/// Defines [`Summary`] with these counters, each with its name in a line of text, with addition and
/// that line as its display. The simulated time is included without being listed.
macro_rules! summary {
    ($($(#[$about:meta])* $counter:ident: $called:literal,)*) => {
        /// Statistics of a run.
        #[derive(Clone, Copy, Debug, Default)]
        pub struct Summary {
            $($(#[$about])* pub $counter: u64,)*
            /// Simulated time, in nanoseconds.
            pub simulated_ns: u64,
        }

        impl Summary {
            /// Adds the statistics of another run.
            pub fn add(&mut self, other: &Self) {
                $(self.$counter += other.$counter;)*
                self.simulated_ns += other.simulated_ns;
            }
        }

        impl std::fmt::Display for Summary {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(out, "{} s simulated", self.simulated_ns / super::SECOND)?;
                $(if self.$counter > 0 {
                    write!(out, ", {} {}", self.$counter, $called)?;
                })*
                Ok(())
            }
        }
    };
}

summary! {
    /// Number of clients' requests.
    operations: "operations",
    /// Requests with a successful answer.
    answered: "answered",
    /// Answers of groups that do not serve the requested keys.
    not_served: "not served",
    /// Reads under a lease, without asking other nodes.
    reads_under_lease: "under a lease",
    /// Watched values that were set.
    swaps: "swaps",
    /// Scripts, and functions that were loaded.
    scripts: "scripts",
    /// Listings that were begun.
    listings: "listings",
    /// Listings that were complete.
    complete_listings: "listings complete",
    /// Requests that could wait for keys.
    waits: "waits",
    /// Blocking requests that were answered with an element.
    served: "served",
    /// Blocking requests that were repeated because the keys had moved, or the node had been
    /// considered dead.
    asked_anew: "made anew",
    /// Clients that disconnected while they waited.
    walked_away: "clients gone",
    /// Requests for keys of several homes, which are split.
    adoptions: "children adopted",
small_moves: "convoys of small children",
vacated: "children vacated",
floors: "floors raised",
fan_outs: "spread requests",
    /// Parts of these requests.
    parts: "parts",
    /// Fan-out requests without a failed part.
    complete_fan_outs: "spread requests complete",
    /// Number of times that all keys were removed.
    flushes: "flushes",
    /// Requests that ran as transactions across groups, and those of them that took no locks.
    across: "transactions across groups",
    snapshots: "snapshots",
    /// Their attempts that met another transaction, a key that was not named, or one that moves.
    conflicts: "conflicts",
    discoveries: "discoveries",
    detours: "detours",
    /// Their commands that were hit by a fault of their own.
    mishaps: "mishaps",
    /// Batches that are known to have committed, and items that batches left to run alone.
    batches: "batches",
    returned_items: "items returned",
    /// Joint commits of shares and of steps, and rounds that a vote or their steps have cancelled.
    joint_shares: "joint commits of shares",
    joint_steps: "joint commits of steps",
    cancelled_rounds: "rounds cancelled",
    /// Requests of leaders about transactions whose coordinator was silent.
    settlements: "settlements",
    /// Checkpoints that were begun while keys were locked.
    locked_checkpoints: "checkpoints with locks",
    /// Jobs of the clients that make transactions: those that were done, and those that may have been.
    bank_transfers: "transfers",
    stock_scripts: "scripts on large sets",
    audits: "audits",
    list_transactions: "transactions on lists",
    uncertain: "uncertain",
    /// Entries that were applied, over all groups.
    entries: "entries",
    /// Entries that were proposed while others were in flight.
    overlapping_entries: "overlapping",
    /// Messages that arrived.
    messages: "messages",
    /// Beats and echoes of quiet groups.
    heartbeats: "shared heartbeats",
    /// Calls for a quiet group to wake, because a member was missed.
    alarms: "alarms",
    /// Steps that were asked for: to commit a range, to carve or fold a prefix, to sort keys.
    range_commits: "commits of ranges",
    carves: "carves",
    folds: "folds",
    sorts: "steps of sorting",
    /// Orders of operators that were accepted.
    orders: "orders",
    /// Prefixes that left a group.
    handoffs: "handoffs",
    /// Commits that were held up while the leader of their source changed.
    held_up: "commits held up",
    /// Changes of members and leaders that were carried out.
    changes: "changes of members and leaders",
    /// Steps that planners have begun.
    planned_steps: "steps of the planner",
    /// Those that put one member in the place of another.
    replacements: "members swapped",
    /// Nodes that stayed away, and were replaced in all their groups.
    nodes_replaced: "nodes replaced",
    /// Requests that a node could not submit, since it had left the group.
    passed_on: "requests passed on",
    /// Replicas that gave up their data, since they were no members.
    retirements: "replicas retired",
    /// Checkpoints that were received from another node.
    transfers: "checkpoints moved",
    /// Writes that were found stalled.
    stalls: "disks stalled",
    /// Sessions that were ended because an inbox was full.
    overruns: "inboxes overrun",
    /// Restarts with a newer build.
    upgrades: "upgrades",
    /// Restarts with the previous build, before the upgrade was finished.
    downgrades: "downgrades",
    /// Upgrades that were finished among the other faults.
    upgrades_finished: "upgrades finished",
    /// Groups that ended at a higher level than the lowest of their first members.
    levels_raised: "levels raised",
    /// Starts that replayed entries behind a checkpoint.
    recoveries: "recoveries",
    /// Entries that were suspended at a long script.
    suspensions: "entries suspended",
    /// Entries that a full disk refused.
    refused_entries: "entries refused",
    /// Entries that were put off while room was made.
    delayed_entries: "entries put off",
    /// Entries of removals that used the reserve of a full disk.
    reserve_entries: "entries on the reserve",
    /// Entries before which keys were evicted or growth was refused.
    over_memory: "entries over maxmemory",
    /// Directories that were emptied.
    wipes: "directories emptied",
    /// Runs in which operators' orders destroyed a group's quorum.
    lost: "quorums lost",
    /// Number of times that all machines lost power.
    power_cuts: "power cuts",
    /// Entries that most disks had lost after a power cut.
    forgotten: "entries forgotten",
    /// Members that had to discard their data, as the group had gone on without it.
    begun_anew: "members begun anew",
    /// Records that were forged or replayed.
    forgeries: "forgeries",
}
