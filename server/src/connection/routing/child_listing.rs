//! Listings within one child of a prefix with `EACH`.
//!
//! A child has no prefixes below it, so the group that serves it has the whole listing. It is found
//! like the group of a key, and the parent's group is not asked unless the guess is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_cluster::routing::listing::{self, ListingAnswer, ListingVerdict};
use bailiwick_cluster::routing::locator::Locator;
use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::Target;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

use super::fan_out::FanOutRequest;
use super::reroute::locate;

type SingleAnswer = Result<Option<BTreeMap<Target, ListingAnswer>>, CommandError>;

impl FanOutRequest {
    /// Asks the home of the child with which `head` begins; `None` if there is no such child, or if
    /// it is moving.
    pub(super) async fn list_child(
        &self,
        head: &[u8],
        words: &impl Fn(&BTreeSet<Target>, Target) -> RequestBuf,
    ) -> SingleAnswer {
        let Some(cluster_node) = self.worker.node.core.cluster_node() else {
            return Ok(None);
        };
        let view = cluster_node.directory.snapshot();
        let children = view.children();
        let Some(child) = children.child_of(head) else {
            return Ok(None);
        };
        if let Some(guess) = children.guess(head, true)
            && !view.is_dropped(guess)
            && !children.is_doubted(guess)
            && let Some(answer) = self.ask_alone(guess, head, words).await?
        {
            return Ok(Some(answer));
        }
        let mut locator = Locator::new(&view, [child].into(), false);
        locate(&self.worker, &mut locator, Duration::ZERO).await;
        match (locator.homes.get(child), locator.error()) {
            (Some(home), _) => self.ask_alone(*home, head, words).await,
            (None, Some(error)) => Err(CommandError::composed(error)),
            (None, None) => Ok(None),
        }
    }

    /// Returns the answer of a group if it is the whole listing.
    async fn ask_alone(
        &self,
        group: GroupId,
        head: &[u8],
        words: &impl Fn(&BTreeSet<Target>, Target) -> RequestBuf,
    ) -> SingleAnswer {
        let answers = self.ask_all(&[group.into()].into(), head, words).await?;
        let shares = answers.iter().map(|(of, it)| (*of, &it.share));
        let is_whole = listing::judge(shares.clone()) == ListingVerdict::Complete
            && listing::has_all_children(shares, &mut None);
        Ok(is_whole.then_some(answers))
    }
}
