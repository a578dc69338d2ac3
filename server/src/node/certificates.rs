//! The certificates that the node shows to clients and to other nodes: replacing them, and their
//! dates. Not here: when that happens (`reload`).

use std::error::Error;

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_group::group::Host;
use bailiwick_settings::tls::{CertificateExpiry, TlsError, peers};

use super::Node;

impl Node {
    /// Reads the certificate, its key and the authorities for clients again.
    pub(crate) fn reload_client_certificate(&self) -> Result<(), TlsError> {
        self.settings
            .while_unchanged(|settings| self.tls.reload(&settings.tls))
    }

    /// Reads the certificates of the links again, from the cluster's file or else the settings.
    ///
    /// # Errors
    /// They cannot be used; the links keep those that they have.
    pub fn replace_peer_certificates(&self, host: &Host) -> Result<(), Box<dyn Error>> {
        let mut source = self.peer_tls_source.lock();
        let cluster = self.configured_cluster(host)?;
        self.load_peer_certificates(host, &cluster)?;
        if let Some(source) = &mut *source {
            *source = cluster;
        }
        Ok(())
    }

    /// The same without reading the cluster's file, whose changes wait for SIGHUP.
    pub(crate) fn renew_peer_certificates(&self, host: &Host) -> Result<(), Box<dyn Error>> {
        let source = self.peer_tls_source.lock();
        match &*source {
            Some(cluster) => self.load_peer_certificates(host, cluster),
            None => self.load_peer_certificates(host, &self.configured_cluster(host)?),
        }
    }

    /// When the certificates in use expire, by who is shown them: `clients` or `peers`.
    pub(crate) fn certificate_expiries(&self) -> Vec<(String, CertificateExpiry)> {
        let of_links = self.core.host().and_then(|it| it.links().certificates());
        let of_links = of_links.and_then(|it| CertificateExpiry::of(it.own_chain()));
        let all = [("clients", self.tls.expiry()), ("peers", of_links)].into_iter();
        all.filter_map(|(audience, expiry)| Some((audience.to_owned(), expiry?)))
            .collect()
    }

    fn load_peer_certificates(&self, host: &Host, cluster: &Cluster) -> Result<(), Box<dyn Error>> {
        let node = host.me().node;
        let certificates = peers::certificates(cluster, node)?;
        if let Some(certificates) = &certificates {
            peers::check_encryption(&self.settings.load(), cluster, true)?;
            // A wrong certificate would go unnoticed until a link breaks, and then keep it down.
            certificates.check_own(node)?;
        }
        host.links().set_certificates(certificates);
        Ok(())
    }
}
