//! The cluster's secret, and the others that a node accepts while that is rotated.
//!
//! A node proves one secret and accepts the proof of several. So the nodes can first all accept a
//! new secret, then all prove it, and then drop the old one, and any two can connect at any time.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// Why a node refuses another one, if it has a secret itself, and if it has none.
pub(super) const SECRETS_DIFFER: &str =
    "the cluster secrets of the two nodes differ, or one has none";
pub(super) const SECRET_IS_MISSING: &str =
    "the other node has a cluster secret, or the handshake was changed on its way";

/// The secrets of a node at one time.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    /// The one that this node proves.
    pub own: Vec<u8>,
    /// Further ones that other nodes may prove.
    pub accepted: Vec<Vec<u8>>,
}

impl Secrets {
    /// All that other nodes may prove.
    pub fn all(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(&self.own)
            .chain(&self.accepted)
            .map(Vec::as_slice)
    }

    /// Whether another node may prove this secret.
    #[must_use]
    pub fn accepts(&self, secret: &[u8]) -> bool {
        self.all().any(|it| it == secret)
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets(..)")
    }
}

/// The secrets of a node, for all of its links and calls. Clones share them.
#[derive(Clone, Debug)]
pub struct SharedSecrets(Arc<Mutex<Secrets>>);

impl SharedSecrets {
    /// The secrets for a handshake that begins now.
    #[must_use]
    pub fn current(&self) -> Secrets {
        self.0.lock().clone()
    }

    /// Replaces them. Sessions that exist go on.
    pub fn replace(&self, secrets: Secrets) {
        *self.0.lock() = secrets;
    }
}

impl From<Secrets> for SharedSecrets {
    fn from(secrets: Secrets) -> Self {
        Self(Arc::new(Mutex::new(secrets)))
    }
}
