//! The credentials of a node's links: the cluster's secret, and the files of `[peer-tls]`.
//!
//! Not here: their use in connections (`replication::link`).

use std::collections::BTreeMap;
use std::env;
use std::path::PathBuf;
use std::sync::Arc;

use bailiwick_directory::cluster_file::{
    Cluster, GroupEntry, NodeCertificate, NodeEntry, PeerTls, Secret, SecretError, check_secret,
};
use bailiwick_replication::NodeId;
use bailiwick_replication::link::{Certificates, Secrets};
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;

use super::authorities::Authorities;
use super::{TlsError, fault, faulty, files};
use crate::config::{PeerEncryption, SECRET_VARIABLE, Settings};

/// The cluster of a file that lists only this node, with the credentials that its flags name.
pub fn cluster_of_flags(
    settings: &Settings,
    name: &str,
    root: &GroupEntry,
    own: &NodeEntry,
) -> Result<Cluster, TlsError> {
    let given = &settings.joining;
    let path = |text: &String| (!text.is_empty()).then(|| PathBuf::from(text));
    let peer_tls = match [&given.ca_cert_file, &given.cert_file, &given.key_file].map(path) {
        [None, None, None] => None,
        [Some(ca_cert_file), Some(cert_file), Some(key_file)] => Some(PeerTls {
            ca_cert_file,
            is_required: true,
            nodes: vec![NodeCertificate {
                cert_file,
                key_file,
                key_file_pass: None,
                name: None,
            }],
        }),
        _ => {
            let reason = "it goes with peer-tls-key-file and peer-tls-ca-cert-file; give all three";
            return Err(fault("peer-tls-cert-file", reason.to_owned()));
        }
    };
    Ok(Cluster {
        name: name.to_owned(),
        secret: path(&given.secret_file).map(Secret::File),
        peer_tls,
        nodes: vec![own.clone()],
        groups: vec![root.clone()],
        prefixes: Vec::new(),
    })
}

/// Reads the cluster's secret, if it has one.
pub fn secret(cluster: &Cluster) -> Result<Option<Secrets>, SecretError> {
    match env::var(SECRET_VARIABLE) {
        Ok(secret) => check_secret(&secret, SECRET_VARIABLE).map(Some),
        Err(_) => cluster.secret.as_ref().map(Secret::read).transpose(),
    }
}

/// Refuses `peer-encryption off` together with credentials, which only TLS can prove.
pub fn check_encryption(
    settings: &Settings,
    cluster: &Cluster,
    has_certificates: bool,
) -> Result<(), TlsError> {
    let other = match settings.peer_encryption {
        PeerEncryption::Off if has_certificates => "[peer-tls]",
        PeerEncryption::Off if env::var(SECRET_VARIABLE).is_ok() => SECRET_VARIABLE,
        PeerEncryption::Off if cluster.secret.is_some() => "the cluster's secret",
        _ => return Ok(()),
    };
    let reason =
        format!("off contradicts {other}, which needs encrypted links; remove one of them");
    Err(fault("peer-encryption", reason))
}

/// Reads the files that `[peer-tls]` names for a node; `None` without that table.
pub fn certificates(
    cluster: &Cluster,
    node: NodeId,
) -> Result<Option<Arc<Certificates>>, TlsError> {
    let Some(tls) = &cluster.peer_tls else {
        return Ok(None);
    };
    let place = cluster.nodes.iter().position(|it| it.id == node);
    let missing = || fault("[peer-tls]", format!("the cluster has no node {node}"));
    let own = &tls.nodes[place.ok_or_else(missing)?];
    let key = files::certified_key(
        ("[peer-tls] cert-file", &own.cert_file),
        ("[peer-tls] key-file", &own.key_file),
        ("key-file-pass", own.key_file_pass.as_deref().unwrap_or("")),
    )?;
    if let Err(error) = ParsedCertificate::try_from(&key.cert[0]) {
        let reason = format!("expected version 3 of X.509, with a subjectAltName ({error})");
        return Err(faulty("[peer-tls] cert-file", &own.cert_file, reason));
    }
    let mut trusted = Authorities::default();
    files::add_authorities(&mut trusted, "[peer-tls] ca-cert-file", &tls.ca_cert_file)?;
    let certificates = Certificates::new(key, trusted.roots, names(cluster, tls)?, tls.is_required);
    let certificates = certificates.map_err(|error| fault("[peer-tls]", error.to_string()))?;
    Ok(Some(Arc::new(certificates)))
}

/// The name for which each node's certificate must be valid.
fn names(
    cluster: &Cluster,
    tls: &PeerTls,
) -> Result<BTreeMap<NodeId, ServerName<'static>>, TlsError> {
    let mut names = BTreeMap::new();
    for (node, certificate) in cluster.nodes.iter().zip(&tls.nodes) {
        let (id, name) = (node.id, certificate.name.as_deref());
        let name = name.unwrap_or(node.peer.host());
        let Ok(name) = name.to_owned().try_into() else {
            let reason = format!("name {name:?} of node {id}: expected a host name or IP address");
            return Err(fault("[peer-tls]", reason));
        };
        names.insert(id, name);
    }
    Ok(names)
}
