//! The listing with which a transaction about all keys finds its groups.

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_cluster::routing::fan_out::error_of;
use bailiwick_cluster::routing::listing::{ListingAnswer, ListingVerdict, judge};
use bailiwick_cluster::transaction::{Census, GroupAccess};
use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::commands::CommandError;

use super::gateway::Gateway;

/// Pause before the groups are asked again.
const PAUSE: Duration = Duration::from_millis(10);

/// Asks groups until their shares fit together.
pub(super) async fn census(gateway: &Gateway) -> Result<Census, CommandError> {
    let mut shares = BTreeMap::new();
    let mut groups = gateway.known_routes().groups_with(b"");
    loop {
        let ask = |group: &_| (*group, gateway.order(*group, &[b"_COUNT"]));
        for (group, asked) in Vec::from_iter(groups.iter().map(ask)) {
            let reply = asked.await.outcome.replies;
            if let Some(error) = error_of(&reply) {
                return Err(error);
            }
            let answer = ReplyRef::bulk(&reply).and_then(ListingAnswer::read);
            shares.insert(group, answer.expect("a group answers with its share").share);
        }
        groups = match judge(shares.iter().map(|(group, share)| (*group, share))) {
            ListingVerdict::Complete => {
                return Ok(shares.iter().map(|it| (*it.0, it.1.encode())).collect());
            }
            ListingVerdict::Ask(more) => more,
            ListingVerdict::Moving { .. } if gateway.is_late() => {
                return Err(CommandError::text("TRYAGAIN Prefixes keep moving"));
            }
            ListingVerdict::Moving { .. } => {
                shares.clear();
                gateway.pause(PAUSE).await;
                gateway.known_routes().groups_with(b"")
            }
        };
    }
}
