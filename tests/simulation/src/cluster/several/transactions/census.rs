//! The listing with which a transaction about all keys finds its groups.

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_cluster::routing::fan_out::error_of;
use bailiwick_cluster::routing::listing::{ListingAnswer, ListingVerdict, has_all_children, judge};
use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::commands::CommandError;
use bailiwick_transaction::{Census, GroupAccess};

use super::gateway::Gateway;

/// Pause before the groups are asked again.
const PAUSE: Duration = Duration::from_millis(10);

/// Asks groups until their shares fit together.
pub(super) async fn census(gateway: &Gateway) -> Result<Census, CommandError> {
    let (mut shares, mut earlier) = (BTreeMap::new(), None);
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
        let all = || shares.iter().map(|(group, share)| (*group, share));
        groups = match judge(all()) {
            ListingVerdict::Complete
                if has_all_children(
                    all().map(|(group, share)| (group.into(), share)),
                    &mut earlier,
                ) =>
            {
                return Ok(shares.iter().map(|it| (*it.0, it.1.encode())).collect());
            }
            ListingVerdict::Ask(more) => more,
            _ if gateway.is_late() => {
                return Err(CommandError::text("TRYAGAIN Prefixes keep moving"));
            }
            _ => {
                // The directory does not know the homes of children.
                let homes = all().filter(|(_, share)| share.child_moves.is_some());
                let homes = Vec::from_iter(homes.map(|(group, _)| group));
                shares.clear();
                gateway.pause(PAUSE).await;
                let mut groups = gateway.known_routes().groups_with(b"");
                groups.extend(homes);
                groups
            }
        };
    }
}
