//! Fetches the records that a batch depends on, on a node whose directory is partial or new.
//!
//! Most requests need none: they go to the best known group, which names the right one. But a wrong
//! guess would make this node refuse keys that belong together with `CROSSSLOT`, or describe
//! prefixes wrongly, or send a value to a region where it does not belong. If the records do not
//! come in time, the batch runs with what is known.

use std::time::{Duration, Instant};

use bailiwick_authority::authority::MAX_PREFIX_BYTES;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::overlay::WantedRecords;
use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_state_machine::commands::{Command, FanOut, Handler, NodeCommand, lookup};

use crate::connection::Connection;

/// Maximum wait for the ring; long enough to go around a node that hangs.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time between two looks at a directory that is being filled.
const POLL: Duration = Duration::from_millis(5);

impl Connection {
    pub(crate) async fn resolve_prefixes(&mut self) {
        let node = self.guard.worker.node.clone();
        let is_new = || node.core.may_lack_records() && node.core.partial_directory().is_none();
        let until = Instant::now() + RESOLVE_TIMEOUT;
        while is_new()
            && !node.attention.has(Condition::Loading)
            && self.writes_abroad()
            && Instant::now() < until
        {
            tokio::time::sleep(POLL).await;
        }
        let wanted = self.wanted_records();
        let overlay = self.guard.worker.node.core.partial_directory();
        if let Some(overlay) = overlay.filter(|_| self.session.is_authenticated) {
            for records in wanted {
                let _ = tokio::time::timeout(RESOLVE_TIMEOUT, overlay.fetch(records)).await;
            }
        }
    }

    /// Whether the batch has a write that would be sent to another region.
    fn writes_abroad(&mut self) -> bool {
        let node = self.guard.worker.node.clone();
        let proposal = &*self.proposal();
        (0..proposal.request.requests.len()).any(|request| {
            let args = proposal.request.args(request);
            lookup(args).is_ok_and(|command| goes_abroad(&node.core, &command, args))
        })
    }

    fn wanted_records(&mut self) -> Vec<WantedRecords> {
        let node = self.guard.worker.node.clone();
        use NodeCommand as C;
        let mut wants_each = self.session.queued.is_some() || self.session.redirects();
        let (mut keys, mut heads) = (Vec::new(), Vec::new());
        let proposal = &*self.proposal();
        for request in 0..proposal.request.requests.len() {
            let args = proposal.request.args(request);
            let Ok(command) = lookup(args) else { continue };
            match command.handler {
                Handler::Node(C::Multi | C::Watch) => wants_each = true,
                Handler::Node(
                    C::RouteExplain
                    | C::PrefixOwner
                    | C::PrefixCreate
                    | C::PrefixMove
                    | C::PrefixSet
                    | C::PrefixDrop,
                ) => keys.extend(args.get(2)),
                Handler::Node(C::PrefixList | C::PrefixInfo | C::PrefixReclaim) => {
                    heads.push(args.get(2).unwrap_or_default())
                }
                _ => {}
            }
            let is_divisible = matches!(command.fan_out, FanOut::Sum | FanOut::Each);
            if wants_each
                || !is_divisible && command.keys.indexes(args).nth(1).is_some()
                || goes_abroad(&node.core, &command, args)
            {
                keys.extend(command.keys.indexes(args).map(|index| args.arg(index)));
            }
        }
        let cut = |key: &[u8]| key[..key.len().min(MAX_PREFIX_BYTES)].to_vec();
        let under = heads
            .into_iter()
            .reduce(common_head)
            .map(|head| WantedRecords::Under(cut(head)));
        let keys =
            (!keys.is_empty()).then(|| WantedRecords::Keys(keys.into_iter().map(cut).collect()));
        under.into_iter().chain(keys).collect()
    }
}

fn goes_abroad(core: &NodeCore, command: &Command, args: Args<'_>) -> bool {
    let mut keys = command.keys.indexes(args);
    command.is_write() && keys.any(|index| core.leaves_region(args.arg(index)))
}

fn common_head<'a>(one: &'a [u8], other: &'a [u8]) -> &'a [u8] {
    &one[..one.iter().zip(other).take_while(|(a, b)| a == b).count()]
}
