//! `rename-command`: requests get the names of the command table before anything else reads them.
//!
//! So the log and other nodes never see a name that only this node knows, and a node without such
//! names pays nothing for each request.

use bailiwick_frame::Requests;
use bailiwick_settings::config::Renamed;

use crate::connection::{Connection, End};

/// Appended to a name that was renamed away, so that no lookup finds it.
const UNKNOWN_MARK: &str = "\0renamed";

/// Size up to which a buffer stays below the 4 GiB of its ranges, even with longer names.
const BUFFER_MAX_BYTES: usize = u32::MAX as usize - (1 << 20);

/// Returns the text of an error with the name of its command as the client sent it.
pub(super) fn unmarked(error: &str) -> String {
    error.replacen(UNKNOWN_MARK, "", 1)
}

impl Connection {
    /// Translates the batch, which takes the first `consumed` bytes of the buffer. Returns how many
    /// it takes afterwards.
    #[cold]
    pub(crate) fn translate_names(&mut self, consumed: usize) -> Result<usize, End> {
        let settings = self.guard.worker.node.settings.load();
        let (renames, is_relayed) = (&settings.directives.renames, self.is_relayed);
        let proposal = self.proposal();
        let batch = (0..proposal.request.requests.len()).map(|at| proposal.request.args(at));
        if batch
            .clone()
            .all(|args| renames.meaning(args.arg(0)).is_none())
        {
            return Ok(consumed);
        }
        if proposal.request.buffer.len() > BUFFER_MAX_BYTES {
            return Err(End::Closed);
        }
        let (mut buffer, mut requests) = (Vec::new(), Requests::default());
        for args in batch {
            let name = match renames.meaning(args.arg(0)) {
                None => args.arg(0).to_vec(),
                // HTTP has decided by the usual names which commands it can carry.
                Some(Renamed::To(name)) if !is_relayed => name.into(),
                Some(_) => [args.arg(0), UNKNOWN_MARK.as_bytes()].concat(),
            };
            requests.push(&mut buffer, [&*name].into_iter().chain(args.iter().skip(1)));
        }
        let translated = buffer.len();
        buffer.extend_from_slice(&proposal.request.buffer[consumed..]);
        (proposal.request.buffer, proposal.request.requests) = (buffer, requests);
        Ok(translated)
    }
}
