//! `rename-command`: requests get the names of the command table before anything else reads them.
//!
//! So the log and other nodes never see a name that only this node knows, and a node without such
//! names pays nothing for each request.

use bailiwick_frame::Requests;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_settings::config::Renamed;

use super::Wire;
use crate::connection::End;

/// Appended to a name that was renamed away, so that no lookup finds it.
const UNKNOWN_MARK: &str = "\0renamed";

/// Size up to which a buffer stays below the 4 GiB of its ranges, even with longer names.
const BUFFER_MAX_BYTES: usize = u32::MAX as usize - (1 << 20);

/// Returns the text of an error with the name of its command as the client sent it.
pub(crate) fn unmarked(error: &str) -> String {
    error.replacen(UNKNOWN_MARK, "", 1)
}

impl Wire {
    /// Translates the pipeline, which takes the first `consumed` bytes of the buffer. Returns how many
    /// it takes afterwards.
    #[cold]
    pub(crate) fn translate_names(
        &self,
        request: &mut ProposalRequest,
        consumed: usize,
    ) -> Result<usize, End> {
        let settings = self.worker.node.settings.load();
        let (renames, is_relayed) = (&settings.directives.renames, self.is_relayed);

        let pipeline = (0..request.requests.len()).map(|at| request.args(at));
        if pipeline
            .clone()
            .all(|args| renames.meaning(args.arg(0)).is_none())
        {
            return Ok(consumed);
        }
        if request.buffer.len() > BUFFER_MAX_BYTES {
            return Err(End::Closed);
        }
        let (mut buffer, mut requests) = (Vec::new(), Requests::default());
        for args in pipeline {
            let name = match renames.meaning(args.arg(0)) {
                None => args.arg(0).to_vec(),
                // HTTP has decided by the usual names which commands it can carry.
                Some(Renamed::To(name)) if !is_relayed => name.into(),
                Some(_) => [args.arg(0), UNKNOWN_MARK.as_bytes()].concat(),
            };
            requests.push(&mut buffer, [&*name].into_iter().chain(args.iter().skip(1)));
        }
        let translated = buffer.len();
        buffer.extend_from_slice(&request.buffer[consumed..]);
        (request.buffer, request.requests) = (buffer, requests);
        Ok(translated)
    }
}
