//! [`Gate`]: what a node without the cluster's secret or certificates asks of others.
//!
//! A node of a cluster can read and change everything. So the peer port must ask for as much as the
//! port for clients asks of an administrator: a password. Both sides prove that they know one,
//! without sending it:
//!
//! ```text
//! dialer:   count u8, a proof of 32 bytes for each of its passwords
//! listener: count u8, its own proof of the first password that both have
//! ```
//!
//! The listener speaks last, so a stranger who connects gets nothing to test guesses against.

use std::fmt;
use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The SHA-256 of a password; nodes have no more of their users' passwords.
pub type PasswordDigest = [u8; 32];
/// A number that only those can compute who know a password and are an end of one connection.
pub(super) type PasswordProof = [u8; 32];

/// Maximum number of passwords that are tried on one connection.
const TRIED_MAX: usize = 16;

/// The connections that must prove something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProofDemand {
    /// Any client is an administrator.
    #[default]
    Nobody,
    /// Only clients on this machine are.
    OtherMachines,
    Everybody,
}

/// The rules of one moment.
#[derive(Clone, Default)]
pub struct GateRules {
    pub demand: ProofDemand,
    /// The passwords of administrators.
    pub passwords: Vec<PasswordDigest>,
}

/// The source of the rules, which change with the node's users. The default one asks for nothing.
#[derive(Clone, Default)]
pub struct Gate(Option<Arc<dyn Fn() -> GateRules + Send + Sync>>);

impl Gate {
    /// A gate that calls `rules` for each connection, on the links' thread.
    pub fn new(rules: impl Fn() -> GateRules + Send + Sync + 'static) -> Gate {
        Gate(Some(Arc::new(rules)))
    }

    pub(super) fn rules(&self) -> GateRules {
        self.0.as_ref().map(|rules| rules()).unwrap_or_default()
    }
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gate(..)")
    }
}

impl ProofDemand {
    /// Whether a connection passes without proof.
    pub(super) fn spares(self, is_near: bool) -> bool {
        self == ProofDemand::Nobody || self == ProofDemand::OtherMachines && is_near
    }
}

/// The dialer's part. `proofs` has for each password the dialer's proof and the listener's. Returns
/// whether the listener knows one of them.
pub(super) async fn offer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    proofs: &[[PasswordProof; 2]],
) -> io::Result<bool> {
    let own: Vec<_> = proofs.iter().take(TRIED_MAX).map(|[own, _]| *own).collect();
    write(stream, &own).await?;
    let theirs = read(stream).await?;
    Ok(proofs.iter().any(|[_, expected]| theirs == [*expected]))
}

/// The listener's part, with `proofs` as for [`offer`].
pub(super) async fn answer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    proofs: &[[PasswordProof; 2]],
) -> io::Result<bool> {
    let theirs = read(stream).await?;
    let shared = proofs.iter().find(|[it, _]| theirs.contains(it));
    write(stream, shared.map(|[_, own]| *own).as_slice()).await?;
    Ok(shared.is_some())
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), proofs: &[PasswordProof]) -> io::Result<()> {
    let message = [&[proofs.len() as u8], proofs.as_flattened()].concat();
    stream.write_all(&message).await?;
    stream.flush().await
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<PasswordProof>> {
    let count = usize::from(stream.read_u8().await?);
    if count > TRIED_MAX {
        return Err(io::Error::other("the other side tries too many passwords"));
    }
    let mut proofs = vec![PasswordProof::default(); count];
    stream.read_exact(proofs.as_flattened_mut()).await?;
    Ok(proofs)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the dialer and the listener conclude, with these passwords.
    fn outcome(dialer: &[u8], listener: &[u8]) -> (bool, bool) {
        let proofs = |of: &[u8]| Vec::from_iter(of.iter().map(|it| [[*it; 32], [!*it; 32]]));
        let (dialer, listener) = (proofs(dialer), proofs(listener));
        let (mut one, mut other) = tokio::io::duplex(1024);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let both =
            async { tokio::try_join!(offer(&mut one, &dialer), answer(&mut other, &listener)) };
        runtime.unwrap().block_on(both).unwrap()
    }

    #[test]
    fn one_common_password_convinces_both_sides_and_none_neither() {
        assert_eq!(outcome(&[1, 2], &[3, 2]), (true, true));
        assert_eq!(outcome(&[1, 2], &[3]), (false, false));
        assert_eq!(outcome(&[], &[3]), (false, false));
        assert_eq!(outcome(&[], &[]), (false, false));
    }
}
