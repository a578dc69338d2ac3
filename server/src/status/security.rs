//! The part of a node's report about how it protects its clients.

use bailiwick_directory::cluster_file::Port;
use bailiwick_group::attention::Condition;
use bailiwick_settings::config::ClientAuth;
use serde::{Deserialize, Serialize};

use crate::node::Node;

/// What a node demands of all clients that come over the network.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientDemands {
    pub(super) tls: bool,
    pub(super) password: bool,
    pub(super) certificate: bool,
}

impl ClientDemands {
    /// `None` while the node loads, since it may not know the users of its cluster yet.
    pub(super) fn of(node: &Node) -> Option<Self> {
        if node.attention.has(Condition::Loading) {
            return None;
        }
        let settings = node.settings.load();
        let tls = [Port::Plain, Port::Cluster]
            .iter()
            .all(|port| node.addresses(*port).is_empty())
            && (settings.http.port == 0 || settings.http_uses_tls());
        Some(Self {
            tls,
            password: !node.users.default_user().needs_no_password(),
            certificate: tls && settings.tls.auth_clients == ClientAuth::Yes,
        })
    }
}

/// How a node's certificate differs from what the clients of `bailiwick init` expect.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CertificateMismatch {
    OtherAuthority,
    /// It is not valid for this host, which the node announces.
    LacksHost(String),
}

impl CertificateMismatch {
    pub(super) fn of(node: &Node) -> Option<Self> {
        if !node.tls.is_signed_by_init()? {
            return Some(Self::OtherAuthority);
        }
        let host = node.core.host()?;
        let cluster = host.cluster();
        let announced = cluster.node(host.me().node)?.client.host();
        (!node.tls.is_valid_for(announced)).then(|| Self::LacksHost(announced.to_owned()))
    }
}

/// Returns who is shown a certificate that is not valid yet: `clients` or `peers`.
pub(super) fn early_certificates(node: &Node) -> Vec<String> {
    let all = node.certificate_expiries().into_iter();
    all.filter(|(_, dates)| dates.is_early())
        .map(|(audience, _)| audience)
        .collect()
}
