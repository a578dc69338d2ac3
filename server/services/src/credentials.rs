//! The reply of `CLUSTER CREDENTIALS`, which `bailiwick rotate` reads. Fields may be added, but not
//! changed or removed.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// What is in force on all nodes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CredentialsReply {
    pub nodes: Vec<NodeCredentials>,
    /// The nodes that have not answered, and why.
    pub missing: Option<String>,
}

/// What is in force on one node, each as its [`digest`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCredentials {
    pub node: u64,
    /// Where clients reach it.
    pub address: String,
    /// The cluster secret that it proves, and then those that it also accepts.
    pub secrets: Vec<String>,
    /// Those of the default user.
    pub passwords: Vec<String>,
    /// The one for clients, in DER.
    pub certificate: Option<String>,
    /// Why its files are not what is in force.
    pub rejected: Vec<String>,
}

/// SHA-256 in hexadecimal digits, as `ACL LIST` shows passwords.
#[must_use]
pub fn digest(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// Two hexadecimal digits for each byte.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
