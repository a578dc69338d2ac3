//! What the tools read from the folder of `bailiwick init` in order to reach its cluster.

use std::path::Path;

use bailiwick_directory::text_file;

use super::login::with_port;
use super::{NodeLogin, TlsArgs};

/// The file with the certificate of the cluster's authority.
pub const CA_FILE: &str = "ca.crt";
/// The file with the password of the default user.
pub const PASSWORD_FILE: &str = "password";

/// The file with what was chosen for the whole cluster.
pub const CLUSTER_RECORD: &str = "records/cluster.json";

/// The file with the key of the backup.
pub const BACKUP_KEY_FILE: &str = "backup.key";

/// The path of that file, if the folder has it.
pub(super) fn backup_key_file(folder: &Path) -> Option<String> {
    let path = Some(folder.join(BACKUP_KEY_FILE)).filter(|it| it.exists());
    path?.to_str().map(str::to_owned)
}

/// The path of the record of a node within the folder. Their numbers count from 1.
#[must_use]
pub fn node_record_path(number: usize) -> String {
    format!("records/node-{number}.json")
}

/// Returns the login of the default user, at the addresses of all nodes.
///
/// # Errors
/// A file cannot be read.
pub fn login(folder: &Path) -> Result<NodeLogin, String> {
    let read = |path: &Path| {
        let text = text_file::read(path).and_then(|it| it.map_err(std::io::Error::other));
        text.map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    let mut addresses = Vec::new();
    let paths = (1..).map(|number| folder.join(node_record_path(number)));
    for path in paths.take_while(|it| it.exists()) {
        let address = address_in(&read(&path)?);
        let address = address.ok_or_else(|| format!("{} is damaged", path.display()))?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() {
        return Err(format!(
            "{} has no files of bailiwick init",
            folder.display()
        ));
    }
    // Somebody who has a user of their own may have got the folder without its secrets.
    let password = Some(folder.join(PASSWORD_FILE)).filter(|it| it.exists());
    let password = password.map(|path| read(&path)).transpose()?;
    let record = read(&folder.join(CLUSTER_RECORD)).ok();
    Ok(NodeLogin {
        cluster: record.and_then(|it| cluster_name_in(&it)),
        address: addresses.join(","),
        user: None,
        password: password.map(|it| it.trim().into()),
        tls: Some(TlsArgs {
            ca_cert_file: Some(folder.join(CA_FILE)),
            ..TlsArgs::default()
        }),
    })
}

fn cluster_name_in(record: &str) -> Option<String> {
    let record: serde_json::Value = serde_json::from_str(record).ok()?;
    let name = record["distinct_name"].as_str().or(record["name"].as_str());
    name.map(str::to_owned)
}

fn address_in(record: &str) -> Option<String> {
    let record: serde_json::Value = serde_json::from_str(record).ok()?;
    Some(with_port(
        record["host"].as_str()?,
        record["port"].as_u64()?,
    ))
}
