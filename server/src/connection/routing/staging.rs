//! The commands of a restore in several groups: STAGEID and STAGECOUNT, which are listings, and the
//! [census](super::census) of STAGEBEGIN and STAGECOMMIT.
//!
//! Only the groups with keys of the request's prefix are asked. Open prefixes take no part.

use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, FINISH_UPGRADE, Outcome, StageRequest,
};
use bailiwick_transaction::Census;

use super::fan_out::FanOutRequest;
use bailiwick_state_machine::commands::is_stage_id;

const IS_OPEN: CommandError =
    CommandError::text("ERR the keys of an open prefix cannot be staged. Nothing was done");

impl FanOutRequest {
    /// Answers STAGEID or STAGECOUNT. The writes get here only while there are no transactions.
    pub(super) async fn stage_number(
        &self,
        command: CommandRef,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        if command.is_write()
            || !self
                .worker
                .node
                .core
                .has(Feature::TRANSACTIONS_ACROSS_GROUPS)
        {
            return Err(CommandError::composed(format!(
                "ERR keys cannot be restored during an upgrade; {FINISH_UPGRADE}"
            )));
        }
        let prefix = StageRequest::parse(command.name, args)?.prefix;
        let (number, _) = match is_stage_id(&command) {
            true => self.ask_staged(prefix, b"ID", u64::max).await?,
            false => {
                self.ask_staged(prefix, b"COUNT", u64::saturating_add)
                    .await?
            }
        };
        out.integer(i64::try_from(number).unwrap_or(i64::MAX));
        Ok(())
    }

    /// Takes the census for STAGEBEGIN or STAGECOMMIT, unless the request is stale.
    pub(super) async fn stage_census(
        &self,
        command: CommandRef,
        args: Args<'_>,
    ) -> Result<Census, CommandError> {
        let request = StageRequest::parse(command.name, args)?;
        let (highest, census) = self.ask_staged(request.prefix, b"ID", u64::max).await?;
        request.check_highest(highest).map(|()| census)
    }

    /// Combines a number of all groups with keys of a prefix, and returns it with their shares.
    async fn ask_staged(
        &self,
        prefix: &[u8],
        what: &[u8],
        combine: fn(u64, u64) -> u64,
    ) -> Result<(u64, Census), CommandError> {
        let words = |_: &_, _| RequestBuf::of([&b"_STAGED"[..], prefix, what]);
        let (mut number, mut census) = (0, Census::default());
        for (target, answer) in self.listing(prefix, words).await? {
            if let Some(group) = target.group() {
                number = combine(number, answer.count().ok_or(UNEXPECTED_REPLY)?);
                census.shares.insert(group, answer.share.encode());
            }
        }
        match census.shares.is_empty() {
            true => Err(IS_OPEN),
            false => Ok((number, census)),
        }
    }
}
