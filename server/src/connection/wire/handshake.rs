//! The beginning of a TLS connection: the handshake, and the user that the client's certificate
//! names.

use std::io;
use std::time::Duration;

use bailiwick_settings::tls;
use bailiwick_settings::tls::PlainText;
use tokio::io::AsyncWriteExt as _;

use super::{Wire, stream_of};
use crate::connection::caller::Caller;
use crate::connection::{End, denial};
use crate::worker::Stream;

/// Maximum time for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Reply to a client that does not use TLS.
const USE_TLS: &[u8] =
    b"-ERR This port is for TLS: connect with it (redis-cli --tls), or use the plain port\r\n";

/// Reply to a client whose certificate names a user that is off.
const USER_IS_OFF: &[u8] = b"-NOPERM The user of the certificate is off\r\n";

impl Wire {
    /// Completes the handshake of a TLS connection.
    pub(crate) async fn shake_hands(&mut self, caller: &mut Caller) -> Result<(), End> {
        let Stream::Tls(stream) = stream_of(&mut self.socket) else {
            return Ok(());
        };
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.accept()).await;
        if let Err(error) = accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            if error.get_ref().is_some_and(|cause| cause.is::<PlainText>()) {
                // Best effort, as for any refused client.
                let _ = socket2::SockRef::from(&stream.socket).send(USE_TLS);
            }
            tls::refusal::log(&self.client.address, &error);
            return Err(End::Failed);
        }
        let certificate = stream.client_certificate();
        let name = certificate.and_then(|certificate| tls::common_name(certificate));
        if let Some(denial) = denial(&self.worker, &self.client) {
            stream_of(&mut self.socket).write_all(denial).await?;
            return Err(End::Closed);
        }
        if name.is_some_and(|name| !caller.log_in_by_certificate(&name)) {
            stream_of(&mut self.socket).write_all(USER_IS_OFF).await?;
            return Err(End::Closed);
        }
        Ok(())
    }
}
