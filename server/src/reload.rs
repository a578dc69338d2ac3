//! Files that a running node reads again on SIGHUP: the log's file, the configuration file, the ACL
//! file, those for TLS, the cluster's secret, and `[peer-tls]` of the cluster's file.
//!
//! They are independent: a file that cannot be read is named in the log, changes nothing, and does
//! not keep the others from being read. In the configuration file, only changes since it was last
//! read count, so a nightly SIGHUP does not undo what `CONFIG SET` has changed.
//!
//! Certificates and their keys need no signal; see [`CertificateWatch`].

mod certificate_watch;

use std::path::Path;
use std::sync::Arc;

use bailiwick_services::acl::UserChange;
use bailiwick_settings::config::Settings;

use crate::node::{Node, thresholds};
pub(crate) use certificate_watch::CertificateWatch;

/// The names of these files in the log and the status.
const CLIENT_CERTIFICATE: &str = "TLS certificate";
const CLUSTER_SECRET: &str = "cluster secret";
const LINK_CERTIFICATE: &str = "certificate for links";

/// Reads all files again, and logs the results.
pub(crate) fn reload(node: &Arc<Node>) {
    node.rejected_by_reload.lock().clear();
    let has_log_file = reopen_log(node);
    let has_settings = reload_settings(node);
    let has_users = reload_users(node);
    let has_certificate = reload_certificate(node);
    let has_peer_tls = reload_peer_tls(node);
    let has_secret = reload_secret(node);
    let has_credentials = has_certificate || has_peer_tls || has_secret;
    if !has_log_file && !has_settings && !has_users && !has_credentials {
        tracing::info!(
            "SIGHUP received; this node has no configuration file, users' file, certificate or log \
             file to read again"
        );
    }
}

/// Reads the cluster's secret and the certificate for clients again, as SIGHUP would. Returns the reasons
/// why files were rejected.
pub(crate) fn reload_credentials(node: &Node) -> Vec<String> {
    let secret = node
        .core
        .host()
        .map(|host| node.replace_cluster_secret(host));
    if let Some(Ok(true)) = secret {
        tracing::info!("the cluster secret was changed");
    }
    let needs_certificate = node.settings.load().needs_certificate();
    let certificate = needs_certificate.then(|| node.reload_client_certificate());
    let outcomes = [
        (
            CLUSTER_SECRET,
            secret.and_then(|it| Some(it.err()?.to_string())),
        ),
        (
            CLIENT_CERTIFICATE,
            certificate.and_then(|it| Some(it.err()?.to_string())),
        ),
    ];
    let mut rejected = node.rejected_by_reload.lock();
    let mut reasons = Vec::new();
    for (file, error) in outcomes {
        match error {
            Some(_) => rejected.insert(file),
            None => rejected.remove(file),
        };
        reasons.extend(error.map(|error| format!("{file}: {error}")));
    }
    reasons
}

/// Reopens the log's file; false if there is none.
fn reopen_log(node: &Node) -> bool {
    match node.logging.reopen() {
        Ok(false) => return false,
        Ok(true) => tracing::info!("SIGHUP received; the log file was reopened"),
        Err(error) => {
            tracing::error!(%error, "SIGHUP received; the log file could not be reopened")
        }
    }
    true
}

/// Reads the configuration file again; false if there is none.
fn reload_settings(node: &Arc<Node>) -> bool {
    let Some(file) = node.settings.file() else {
        return false;
    };
    let file = file.display();
    let check = |new: &Settings| node.check_peer_encryption(new).map_err(|it| it.to_string());
    match node.settings.reload(check) {
        Ok(reloaded) => {
            node.apply_settings();
            node.settings.load().log_ignored_among(&reloaded.changed);
            thresholds::propose(node, &reloaded.changed);
            if reloaded.changed.contains(&"requirepass") {
                share_password(node);
            }
            tracing::info!(
                %file,
                changed = reloaded.changed.join(" "),
                "SIGHUP received; the configuration file was read again"
            );
            if !reloaded.at_start.is_empty() {
                tracing::warn!(
                    %file,
                    settings = reloaded.at_start.join(" "),
                    "these settings were changed in the file and wait for a restart"
                );
            }
            if !reloaded.overruled.is_empty() {
                tracing::warn!(
                    %file,
                    settings = reloaded.overruled.join(" "),
                    "these settings were changed in the file, but flags override them"
                );
            }
            if !reloaded.hidden.is_empty() {
                tracing::warn!(
                    %file,
                    settings = reloaded.hidden.join(" "),
                    "these settings were changed in the file, but the cluster's values override them"
                );
            }
        }
        Err(error) => {
            let error = error.to_string();
            tracing::error!(error, "SIGHUP received; all settings stay as they were");
            node.rejected_by_reload.lock().insert("configuration file");
        }
    }
    true
}

/// Gives the cluster's default user, if there is one, the password of `requirepass`.
fn share_password(node: &Node) {
    let change = UserChange::of_requirepass(&node.settings.load().requirepass);
    if node.users.shares_default()
        && let Err(error) = node.change_users(&change, None)
    {
        tracing::error!(%error, "the new requirepass is not in force; set it with CONFIG SET");
    }
}

/// Reads the certificate, its key and the authorities for clients again; false if there are none.
fn reload_certificate(node: &Node) -> bool {
    if !node.settings.load().needs_certificate() {
        return false;
    }
    match node.reload_client_certificate() {
        Ok(()) => {
            tracing::info!("SIGHUP received; new connections get the certificate as it is now")
        }
        Err(error) => {
            tracing::error!(%error, "SIGHUP received; the certificate for TLS stays as it was");
            node.rejected_by_reload.lock().insert(CLIENT_CERTIFICATE);
        }
    }
    true
}

/// Reads `[peer-tls]` and its files again; false if there neither was nor is such a table.
fn reload_peer_tls(node: &Node) -> bool {
    let Some(host) = node.core.host() else {
        return false;
    };
    let had_certificates = host.links().has_certificates();
    match node.replace_peer_certificates(host) {
        Ok(()) if host.links().has_certificates() => {
            tracing::info!("SIGHUP received; [peer-tls] and its files were read again");
        }
        Ok(()) if had_certificates => {
            tracing::warn!("SIGHUP received; [peer-tls] is gone, so links use no certificates");
        }
        Ok(()) => return false,
        Err(error) => {
            let error = error.to_string();
            tracing::error!(error, "SIGHUP received; [peer-tls] stays as it was");
            node.rejected_by_reload.lock().insert(LINK_CERTIFICATE);
        }
    }
    true
}

/// Reads the cluster's secret again; false if there is none, or it has not changed.
fn reload_secret(node: &Node) -> bool {
    let Some(host) = node.core.host() else {
        return false;
    };
    match node.replace_cluster_secret(host) {
        Ok(false) => return false,
        Ok(true) => tracing::info!("SIGHUP received; the cluster secret was changed"),
        Err(error) => {
            let error = error.to_string();
            tracing::error!(error, "SIGHUP received; the cluster secret stays as it was");
            node.rejected_by_reload.lock().insert(CLUSTER_SECRET);
        }
    }
    true
}

/// Reads the ACL file again; false if there is none.
fn reload_users(node: &Node) -> bool {
    let file = node.settings.load().aclfile.clone();
    if file.is_empty() {
        return false;
    }
    match node.read_acl_file(Path::new(&file)) {
        Ok(()) => tracing::info!(file, "SIGHUP received; the users were read again"),
        Err(error) => tracing::error!(%error, "SIGHUP received; all users stay as they were"),
    }
    true
}
