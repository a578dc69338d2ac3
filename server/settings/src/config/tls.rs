//! Settings for clients that use TLS, under Redis's names.
//!
//! The files that they name are read by the module [`tls`](crate::tls), at the start, by `CONFIG
//! SET`, on SIGHUP, and when they have changed.

use super::Settings;
use super::error::ConfigError;
use super::parameter::{Parameter, Section, rows};
use super::value::{INT, Kind, PORT, SWITCH, TEXT};
use super::words::{Word, words};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// TCP port for clients that use TLS; 0 for none.
    pub port: u16,
    /// TCP port for Redis Cluster clients that use TLS; 0 for none.
    pub cluster_port: u16,
    /// File of the node's certificate, followed by those between it and the authority.
    pub cert_file: String,
    /// File of the key that belongs to the certificate.
    pub key_file: String,
    /// Password of that file; empty for none.
    pub key_file_pass: String,
    /// File of the authorities that sign client certificates; empty for none.
    pub ca_cert_file: String,
    /// Directory of such files; empty for none.
    pub ca_cert_dir: String,
    /// Clients that have to show a certificate.
    pub auth_clients: ClientAuth,
    /// Way in which the certificate of a client determines its user.
    pub auth_clients_user: CertificateUser,
    /// Versions that are offered, separated by spaces; empty for all.
    pub protocols: String,
    /// Cipher suites of TLS 1.2, as OpenSSL writes them; empty for all.
    pub ciphers: String,
    /// Cipher suites of TLS 1.3, as OpenSSL writes them; empty for all.
    pub ciphersuites: String,
    /// True if the node rather than the client chooses among the suites that both have.
    pub prefer_server_ciphers: bool,
    /// True if clients may resume earlier sessions.
    pub session_caching: bool,
    /// Number of sessions that can be resumed.
    pub session_cache_size: usize,
    /// Seconds for which a session can be resumed.
    pub session_cache_timeout_s: u32,
    /// Seconds between two checks for changed files, also those for links; 0 for no checks.
    pub auto_reload_interval_s: u32,
}

impl TlsSettings {
    /// Whether the node listens for clients that use TLS.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.port > 0 || self.cluster_port > 0
    }
}

/// Clients that have to show a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// Nobody; certificates are not asked for.
    No,
    /// Everybody.
    #[default]
    Yes,
    /// Nobody, but a certificate that is shown must be valid.
    Optional,
}

/// Way in which the certificate of a client determines its user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateUser {
    /// It does not.
    #[default]
    Off,
    /// The common name of its subject is the name of the user.
    CommonName,
}

words!(ClientAuth { "no" => No, "yes" => Yes, "optional" => Optional });

words!(CertificateUser { "off" => Off, "CN" => CommonName });

const FILE: Kind = Kind::Text {
    placeholder: "FILE",
    expected: "the path of a file",
};
const DIRECTORY: Kind = Kind::Text {
    placeholder: "DIR",
    expected: "the path of a directory, or nothing",
};

/// The rows.
pub(super) static TLS: &[Parameter] = rows! {
    Section::Tls.row() => {
        tls.port "tls-port": PORT, "0", AtStart,
            "TCP port for clients that use TLS; 0 is none. If it is set, port 0 disables the \
             plaintext port";
        tls.cluster_port "cluster-tls-port": PORT, "0", AtStart,
            "TCP port for Redis Cluster clients that use TLS; 0 disables it";
        tls.cert_file "tls-cert-file": FILE, "", AtRunTime,
            "The node's certificate (PEM), followed by any intermediate certificates";
        tls.key_file "tls-key-file": FILE, "", AtRunTime,
            "Key of that certificate (PEM)";
        tls.key_file_pass "tls-key-file-pass": TEXT, "", AtRunTime,
            "Password of the key's file, if it is encrypted";
        tls.ca_cert_file "tls-ca-cert-file": FILE, "", AtRunTime,
            "CA certificates for verifying client certificates (PEM)";
        tls.ca_cert_dir "tls-ca-cert-dir": DIRECTORY, "", AtRunTime,
            "Directory of CA certificate files";
        tls.auth_clients "tls-auth-clients": ClientAuth::WORDS.kind(), "yes", AtRunTime,
            "Whether clients need a certificate; with optional, a certificate must be valid if \
             presented";
        tls.auth_clients_user "tls-auth-clients-user":
            CertificateUser::WORDS.kind(), "off", AtRunTime,
            "CN authenticates a client as the user named by its certificate's common name";
        tls.protocols "tls-protocols": PROTOCOLS, "", AtRunTime,
            "Versions of TLS to offer, separated by spaces; empty for both";
        tls.ciphers "tls-ciphers": SUITES, "", AtRunTime,
            "Cipher suites for TLS 1.2, as OpenSSL writes them; empty for all";
        tls.ciphersuites "tls-ciphersuites": SUITES, "", AtRunTime,
            "Cipher suites for TLS 1.3, as OpenSSL writes them; empty for all";
        tls.prefer_server_ciphers "tls-prefer-server-ciphers": SWITCH, "no", AtRunTime,
            "Choose the cipher suite by this node's order rather than the client's";
        tls.session_caching "tls-session-caching": SWITCH, "yes", AtRunTime,
            "Let clients resume their last session, which saves most of the cost of connecting";
        tls.session_cache_size "tls-session-cache-size": INT, "20480", AtRunTime,
            "Sessions that can be resumed; 0 stands for the default";
        tls.session_cache_timeout_s "tls-session-cache-timeout": INT, "300", AtRunTime,
            "Seconds for which a session can be resumed";
        tls.auto_reload_interval_s "tls-auto-reload-interval": INT, "2", AtRunTime,
            "Seconds between checks for changed certificates and keys, which are then read again; \
             0 disables the checks";
    }
};

const SUITES: Kind = Kind::Text {
    placeholder: "NAMES",
    expected: "names of cipher suites separated by colons, or nothing",
};

const PROTOCOLS: Kind = Kind::Text {
    placeholder: "VERSIONS",
    expected: "TLSv1.2, TLSv1.3 or both, separated by a space",
};

/// Makes the ports agree with each other. In a cluster, the port of the node's client address may be
/// that for TLS, and then the node has no plain one; the same holds for Redis Cluster clients.
///
/// # Errors
/// Two ports are the same, or there are no Redis Cluster clients because there is no cluster.
pub(super) fn settle_ports(settings: &mut Settings, is_member: bool) -> Result<(), ConfigError> {
    let (port, cluster_port) = (settings.tls.port, settings.tls.cluster_port);
    if is_member {
        for (plain, tls) in [
            (&mut settings.port, port),
            (&mut settings.cluster_port, cluster_port),
        ] {
            if *plain == tls {
                *plain = 0;
            }
        }
    } else if cluster_port != 0 {
        let text = "cluster-tls-port: only a node of a cluster has slots to redirect to; start it \
                    with --cluster and --node, or leave the port out";
        return Err(ConfigError::Usage(text.to_owned()));
    }
    let ports = [
        ("port", settings.port),
        ("cluster-port", settings.cluster_port),
        ("tls-port", port),
        ("cluster-tls-port", cluster_port),
        ("http-port", settings.http.port),
        ("sentinel-port", settings.sentinel.port),
    ];
    for (at, (name, port)) in ports.iter().enumerate().filter(|(_, (_, port))| *port > 0) {
        if let Some((other, _)) = ports[..at].iter().find(|(_, other)| other == port) {
            let text = format!(
                "{name} {port}: {other} is the same; give each a port of its own, or set {other} to 0"
            );
            return Err(ConfigError::Usage(text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled(ports: [u16; 4], is_member: bool) -> Result<[u16; 2], String> {
        let mut settings = Settings::default();
        [settings.port, settings.cluster_port] = [ports[0], ports[1]];
        [settings.tls.port, settings.tls.cluster_port] = [ports[2], ports[3]];
        let settled = settle_ports(&mut settings, is_member);
        settled.map_err(|error| error.to_string())?;
        Ok([settings.port, settings.cluster_port])
    }

    #[test]
    fn in_a_cluster_a_port_with_tls_may_take_the_place_of_a_plain_one() {
        assert_eq!(settled([1, 2, 3, 4], true), Ok([1, 2]));
        assert_eq!(settled([1, 2, 1, 4], true), Ok([0, 2]));
        assert_eq!(settled([1, 2, 3, 2], true), Ok([1, 0]));
        assert_eq!(settled([0, 0, 0, 0], true), Ok([0, 0]));
    }

    #[test]
    fn otherwise_each_port_is_given_once() {
        assert_eq!(settled([0, 0, 3, 0], false), Ok([0, 0]));
        for (ports, is_member, expected) in [
            ([1, 0, 1, 0], false, "tls-port 1: port is the same; "),
            ([1, 2, 2, 0], true, "tls-port 2: cluster-port is the same; "),
            (
                [1, 2, 3, 3],
                true,
                "cluster-tls-port 3: tls-port is the same; ",
            ),
            (
                [1, 0, 0, 4],
                false,
                "cluster-tls-port: only a node of a cluster ",
            ),
        ] {
            let refused = settled(ports, is_member).unwrap_err();
            assert!(refused.starts_with(expected), "{refused}");
        }
    }
}
