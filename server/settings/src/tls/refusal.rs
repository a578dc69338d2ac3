//! Log lines about clients whose handshake fails, in words that say what to change.

use std::io;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use bailiwick_frame::KnownError;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use super::authorities::OldVersion;
use crate::clock;

/// Time over which lines are counted.
const PERIOD_MS: i64 = 10_000;
/// Maximum number of lines in that time. A client that cannot connect tries again and again.
const LINES_MAX: u32 = 10;

/// When the present period began, on the monotonic clock, and the lines since then.
static BEGAN_MS: AtomicI64 = AtomicI64::new(0);
static LINES: AtomicU32 = AtomicU32::new(0);

/// The client did not begin with a TLS handshake.
#[derive(Debug, thiserror::Error)]
#[error("the client does not speak TLS")]
pub struct PlainText;

/// Logs that the handshake with a client has failed.
pub fn log(client: &str, error: &io::Error) {
    let Some(reason) = reason(error) else {
        return;
    };
    let now_ms = clock::monotonic_ms();
    if now_ms - BEGAN_MS.load(Ordering::Relaxed) >= PERIOD_MS {
        BEGAN_MS.store(now_ms, Ordering::Relaxed);
        let before = LINES.swap(0, Ordering::Relaxed);
        if before > LINES_MAX {
            let others = before - LINES_MAX;
            tracing::warn!(others, "more clients could not connect by TLS");
        }
    }
    if LINES.fetch_add(1, Ordering::Relaxed) < LINES_MAX {
        tracing::warn!(client, "a client cannot connect by TLS: {reason}");
    }
}

/// Returns the reason for people; `None` for a client that has just gone, as health checks do.
fn reason(error: &io::Error) -> Option<String> {
    if error.kind() == io::ErrorKind::TimedOut {
        return Some("it does not complete the handshake".to_owned());
    }
    let cause = error.get_ref()?;
    if cause.is::<PlainText>() {
        return Some(
            "it does not speak TLS; it needs redis-cli --tls or a rediss:// URL, or the plain port"
                .to_owned(),
        );
    }
    Some(match cause.downcast_ref::<Error>()? {
        Error::NoCertificatesPresented => {
            "it shows no certificate, which tls-auth-clients demands".to_owned()
        }
        Error::InvalidCertificate(error) => format!("its certificate {}", fault(error)),
        Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired
            | AlertDescription::UnsupportedCertificate => {
                format!("it does not trust the certificate of this node ({alert:?})")
            }
            _ => format!("it aborts the handshake ({alert:?})"),
        },
        Error::PeerIncompatible(why) => format!(
            "it has no version or cipher suite in common with tls-protocols, tls-ciphers and \
             tls-ciphersuites ({why:?})"
        ),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not speak TLS".to_owned()
        }
        other => other.to_string(),
    })
}

/// Says what is wrong with a certificate.
pub(super) fn fault(error: &CertificateError) -> String {
    use CertificateError as E;
    match error {
        E::Expired => "has expired".to_owned(),
        E::ExpiredContext { time, not_after } => {
            let since_s = time.as_secs().saturating_sub(not_after.as_secs());
            format!("expired {} ago", rough(since_s))
        }
        E::NotValidYet => "is not valid yet".to_owned(),
        E::NotValidYetContext { time, not_before } => {
            let until_s = not_before.as_secs().saturating_sub(time.as_secs());
            format!(
                "is not valid yet, but will be in {}; compare the clocks",
                rough(until_s)
            )
        }
        E::UnknownIssuer => {
            "is signed by none of the authorities in tls-ca-cert-file and tls-ca-cert-dir"
                .to_owned()
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "is not made for clients: its extended key usage lacks clientAuth".to_owned()
        }
        E::BadSignature => {
            "is signed by another authority than the one of that name in tls-ca-cert-file or \
             tls-ca-cert-dir"
                .to_owned()
        }
        E::Other(error) if KnownError::AuthorityAsCertificate.matches(&error.to_string()) => {
            "is that of an authority; make one with -addext basicConstraints=critical,CA:FALSE, or \
             if it is self-signed, append it to the file of trusted authorities"
                .to_owned()
        }
        E::Other(error) if error.0.is::<OldVersion>() => OldVersion.to_string(),
        other => format!("is refused: {other}"),
    }
}

/// Formats a duration in its largest unit.
fn rough(seconds: u64) -> String {
    for (unit, length) in [("days", 24 * 3600), ("hours", 3600), ("minutes", 60)] {
        if seconds >= 2 * length {
            return format!("{} {unit}", seconds / length);
        }
    }
    format!("{:?}", Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn faults_are_described_for_operators() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let (time, not_after) = (at(300_000), at(100_000));
        let expired = CertificateError::ExpiredContext { time, not_after };
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        for (error, expected) in [
            (
                Error::InvalidCertificate(expired),
                "its certificate expired 2 days ago",
            ),
            (
                Error::NoCertificatesPresented,
                "it shows no certificate, which tls-auth-clients demands",
            ),
        ] {
            assert_eq!(reason(&invalid(error)).unwrap(), expected);
        }
        assert_eq!(reason(&io::ErrorKind::UnexpectedEof.into()), None);
        assert_eq!(rough(119), "119s");
    }
}
