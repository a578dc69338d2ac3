//! Sends values whose dump has a listpack that not every server can read.

use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::rdb::portable::Recipient;
use bailiwick_keyspace::rdb::{StreamTail, WRITE_VERSION};
use bailiwick_state_machine::commands::{CommandError, Outcome, restored_entry};

use super::Migration;

/// Maximum number of requests that are sent before their replies are read.
const PIPELINE_REQUESTS: usize = 1000;

impl Migration<'_> {
    /// Has the effect of this RESTORE on any target. The inner error is a refusal by the target.
    pub(super) async fn restore_portably(
        &mut self,
        restore: &[&[u8]],
    ) -> Result<Outcome, CommandError> {
        let (entry, replaces) = restored_entry(RequestBuf::of(restore.iter().copied()).get(0), 0)?;
        let recipient = Recipient {
            version: WRITE_VERSION,
            form: None,
        };
        let dump = recipient.dump(&entry, 0);
        let mut restore = restore.to_vec();
        restore[3] = &dump;
        let Some(tail) = StreamTail::of(&entry) else {
            return self.send_all(&[restore]).await;
        };
        if !replaces {
            // A transaction would go on after BUSYKEY, and append to somebody else's stream.
            if let Err(refusal) = self.send_all(std::slice::from_ref(&restore)).await? {
                return Ok(Err(refusal));
            }
            restore.push(b"REPLACE");
        }
        if let Err(refusal) = self.send_all(&[vec![&b"MULTI"[..]]]).await? {
            return Ok(Err(refusal));
        }
        let mut commands = Vec::new();
        tail.send(|words| commands.push(RequestBuf::of(words.iter().copied())));
        let mut requests = vec![restore];
        requests.extend(commands.iter().map(|it| it.get(0).iter().collect()));
        requests.push(vec![&b"EXEC"[..]]);
        self.send_all(&requests).await
    }

    /// Sends all requests, and returns the first refusal.
    async fn send_all(&mut self, requests: &[Vec<&[u8]>]) -> Result<Outcome, CommandError> {
        let mut outcome = Ok(());
        for requests in requests.chunks(PIPELINE_REQUESTS) {
            outcome = outcome.and(self.send(requests).await?.into_iter().collect());
        }
        Ok(outcome)
    }
}
