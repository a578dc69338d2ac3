//! TLS where this program is the client: import, export, and following a master.
//!
//! Unlike redis-cli, it also checks that the server's certificate is made for the server's name.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, io};

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, ConfigBuilder, Error,
    WantsVerifier,
};

use super::authorities::Authorities;
use super::master_credentials::MasterCredentials;
use super::verifier::ServerVerifier;
use super::{TlsError, ciphers, fault, files, refusal};
use crate::config::{Settings, TlsArgs};

/// Environment variable with the password of an encrypted key.
const PASSWORD_VARIABLE: &str = "BAILIWICK_KEY_PASSWORD";

/// The files in which Linux distributions keep the authorities that they trust.
const SYSTEM_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Prepares a session with a server on `host`.
pub fn session(args: &TlsArgs, host: &str) -> Result<ClientConnection, TlsError> {
    let of = |flag| move |reason| fault(flag, reason);
    let mut suites = ciphers::for_tls13(&args.ciphersuites).map_err(of("--tls-ciphersuites"))?;
    suites.extend(ciphers::for_tls12(&args.ciphers).map_err(of("--tls-ciphers"))?);
    let provider = CryptoProvider {
        cipher_suites: suites,
        ..aws_lc_rs::default_provider()
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| fault("--tls", error.to_string()))?;
    let name = args.server_name.as_deref().unwrap_or(host);
    let verifier = ServerVerifier {
        authorities: match args.is_insecure {
            true => authorities(args).unwrap_or_default(),
            false => authorities(args)?,
        },
        name: (!args.is_insecure).then(|| name.to_owned()),
    };
    let password = env::var(PASSWORD_VARIABLE).unwrap_or_default();
    let key = args.identity.as_ref().map(|(cert, key)| {
        files::certified_key(
            ("--cert", cert),
            ("--key", key),
            (PASSWORD_VARIABLE, &password),
        )
    });
    connection(builder, verifier, key.transpose()?, [name, host]).map_err(of("--tls"))
}

/// Prepares a session with a master on `host`, by the node's settings.
pub fn session_with_master(settings: &Settings, host: &str) -> Result<ClientConnection, TlsError> {
    let unusable = |reason: String| fault("tls-replication", reason);
    let MasterCredentials { authorities, key } = MasterCredentials::of(settings)?;
    let tls = &settings.tls;
    let mut suites = ciphers::for_tls13(&tls.ciphersuites).map_err(unusable)?;
    suites.extend(ciphers::for_tls12(&tls.ciphers).map_err(unusable)?);
    let provider = CryptoProvider {
        cipher_suites: suites,
        ..aws_lc_rs::default_provider()
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&ciphers::protocols(&tls.protocols).map_err(unusable)?)
        .map_err(|error| unusable(error.to_string()))?;
    let name = Some(settings.follow.server_name.as_str()).filter(|it| !it.is_empty());
    let name = name.unwrap_or(host);
    let verifier = ServerVerifier {
        authorities,
        name: Some(name.to_owned()),
    };
    connection(builder, verifier, key, [name, host]).map_err(unusable)
}

/// The server is told the first of `names` that is one of a host; a common name need not be.
fn connection(
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    verifier: ServerVerifier,
    mut key: Option<CertifiedKey>,
    names: [&str; 2],
) -> Result<ClientConnection, String> {
    if let Some(key) = &mut key {
        verifier.authorities.complete(&mut key.cert);
    }
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    let name = names.iter().find_map(|it| ServerName::try_from(*it).ok());
    let name = name.ok_or_else(|| format!("expected a host name or IP address: {names:?}"))?;
    ClientConnection::new(Arc::new(config), name.to_owned()).map_err(|error| error.to_string())
}

/// Adds the flag that would help to an error of a connection, if there is one.
pub fn with_advice(error: io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "name the authority that signed it with --cacert"
        }
        Some(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            "give one of its names with --sni"
        }
        Some(Error::InvalidCertificate(CertificateError::BadSignature)) => {
            "another authority has signed it than the one in --cacert"
        }
        Some(Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            "renew it, for example with bailiwick init --renew; --insecure connects anyway"
        }
        Some(Error::InvalidCertificate(fault @ CertificateError::Other(_))) => {
            let text = format!("its certificate {}", refusal::fault(fault));
            return io::Error::new(error.kind(), text);
        }
        Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "show a certificate with --cert and --key"
        }
        Some(Error::InvalidMessage(_)) => "--tls needs the node's tls-port",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

/// Describes a failed handshake with a master, with the command that would help.
pub fn advice_for_master(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let Some(Error::InvalidCertificate(fault)) = cause else {
        return format!("{error} (check the master's tls-port, and tls-ca-cert-file)");
    };
    match fault {
        CertificateError::NotValidForNameContext { presented, .. } => {
            match presented.first().and_then(|it| bare_name(it)) {
                Some(name) => format!(
                    "the master's certificate is made for another name; if that is the right \
                     server, run: CONFIG SET tls-replication-server-name {name:?}"
                ),
                None => "the master's certificate has no name that counts; make one with -addext \
                         subjectAltName=DNS:HOST"
                    .to_owned(),
            }
        }
        CertificateError::NotValidForName => {
            "the master's certificate has host names, and tls-replication-server-name is none"
                .to_owned()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the master's certificate lacks serverAuth in its extended key usage".to_owned()
        }
        CertificateError::UnknownIssuer => format!(
            "the master's certificate {}; run: CONFIG SET tls-ca-cert-file FILE, with the master's \
             file of that setting",
            refusal::fault(fault)
        ),
        other => format!("the master's certificate {}", refusal::fault(other)),
    }
}

/// Takes the name out of a text such as `DnsName("a.example.com")`.
fn bare_name(shown: &str) -> Option<String> {
    let name = shown.split_once('(')?.1.strip_suffix(')')?;
    Some(name.trim_matches('"').replacen("*.", "any.", 1))
}

fn authorities(args: &TlsArgs) -> Result<Authorities, TlsError> {
    let mut roots = Authorities::default();
    if let Some(file) = &args.ca_cert_file {
        files::add_authorities(&mut roots, "--cacert", file)?;
    }
    if let Some(directory) = &args.ca_cert_dir {
        files::add_directory(&mut roots, "--cacertdir", directory)?;
    }
    if roots.is_empty() {
        let usual = || {
            SYSTEM_FILES
                .iter()
                .find(|it| Path::new(it).exists())
                .map(PathBuf::from)
        };
        let Some(file) = env::var_os("SSL_CERT_FILE")
            .map(PathBuf::from)
            .or_else(usual)
        else {
            let reason = "this system has no list of authorities; name one with --cacert";
            return Err(fault("--tls", reason.to_owned()));
        };
        files::add_authorities(&mut roots, "the system's authorities in", &file)?;
    }
    Ok(roots)
}
