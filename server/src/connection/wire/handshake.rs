//! The beginning of a TLS connection: the handshake, and the user that the client's certificate
//! names.

use std::io;
use std::time::Duration;

use bailiwick_services::acl;
use bailiwick_settings::clock;
use bailiwick_settings::config::CertificateUser;
use bailiwick_settings::tls::{self, PlainText};
use bailiwick_state_machine::acl::Reason;
use tokio::io::AsyncWriteExt as _;

use crate::commands::client_line;
use crate::connection::{Connection, End, denial, stream_of};
use crate::worker::Stream;

/// Maximum time for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Reply to a client that does not use TLS.
const USE_TLS: &[u8] =
    b"-ERR This port is for TLS: connect with it (redis-cli --tls), or use the plain port\r\n";

/// Reply to a client whose certificate names a user that is off.
const USER_IS_OFF: &[u8] = b"-NOPERM The user of the certificate is off\r\n";

impl Connection {
    /// Completes the handshake of a TLS connection.
    pub(crate) async fn shake_hands(&mut self) -> Result<(), End> {
        let Stream::Tls(stream) = stream_of(&mut self.socket) else {
            return Ok(());
        };
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.accept()).await;
        if let Err(error) = accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            if error.get_ref().is_some_and(|cause| cause.is::<PlainText>()) {
                // Best effort, as for any refused client.
                let _ = socket2::SockRef::from(&stream.socket).send(USE_TLS);
            }
            tls::refusal::log(&self.guard.client.address, &error);
            return Err(End::Failed);
        }
        let certificate = stream.client_certificate();
        let name = certificate.and_then(|certificate| tls::common_name(certificate));
        if let Some(denial) = denial(&self.guard.worker, &self.guard.client) {
            stream_of(&mut self.socket).write_all(denial).await?;
            return Err(End::Closed);
        }
        if name.is_some_and(|name| !self.log_in(&name)) {
            stream_of(&mut self.socket).write_all(USER_IS_OFF).await?;
            return Err(End::Closed);
        }
        Ok(())
    }

    /// Makes the client the user whom its certificate names, if the settings say so. Without such a
    /// user it is still the default one. Returns false if the user is off: it must not get the
    /// rights of another one instead.
    fn log_in(&mut self, name: &str) -> bool {
        let node = &self.guard.worker.node;
        if node.settings.load().tls.auth_clients_user == CertificateUser::Off {
            return true;
        }
        let user = node.users.get(name);
        let is_known = user.is_some();
        if let Some(user) = user.filter(|user| user.rules().is_on()) {
            self.session.set_user(user);
            self.session.is_authenticated = true;
            return true;
        }
        let now_ms = clock::monotonic_ms();
        let entry = acl::AclLogEntry {
            reason: Reason::TlsCertificate,
            context: acl::AclLogContext::Toplevel,
            object: Vec::new(),
            username: name.to_owned(),
            client: client_line(&self.guard.client, now_ms, None),
            time_ms: clock::now_ms(),
        };
        node.users.log.lock().add(entry);
        !is_known
    }
}
