//! The certificate that all nodes of a round show on their links.

use std::fs;

use anyhow::Result;
use bailiwick_harness::certificates::{Authority, Identity, NOW};
use bailiwick_harness::cluster::Options;

use super::stage::{RELAY_HOST, RELAY_IP};

pub(crate) struct Certificates {
    authority: Authority,
    /// The files that the nodes read.
    installed: Identity,
}

impl Certificates {
    pub(crate) fn new() -> Result<Self> {
        let authority = Authority::new()?;
        Ok(Self {
            installed: sign(&authority)?,
            authority,
        })
    }

    /// Makes the nodes of a cluster require the certificate.
    pub(crate) fn require(&self, options: &mut Options) {
        let files = [
            ("ca-cert-file", &self.authority.file()),
            ("cert-file", &self.installed.certificate),
            ("key-file", &self.installed.key),
        ]
        .map(|(name, path)| (name, path.display().to_string()));
        if options.joined {
            let flags = files.map(|(name, path)| [format!("--peer-tls-{name}"), path]);
            options.arguments.extend(flags.concat());
        } else {
            let lines = files.map(|(name, path)| format!("{name} = {path:?}\n"));
            options.tables.push_str("\n[peer-tls]\n");
            options.tables.extend(lines);
        }
    }

    /// Overwrites one file after the other, as tools for renewal do.
    pub(crate) fn renew(&self) -> Result<()> {
        let renewed = sign(&self.authority)?;
        fs::copy(renewed.key, &self.installed.key)?;
        fs::copy(renewed.certificate, &self.installed.certificate)?;
        Ok(())
    }
}

fn sign(authority: &Authority) -> Result<Identity> {
    authority.sign_for(&[RELAY_IP, RELAY_HOST], "node", NOW)
}
