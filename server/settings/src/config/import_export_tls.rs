//! The flags for TLS of the subcommands that connect to a node, named as those of redis-cli.

use std::path::PathBuf;

use clap::{Arg, ArgMatches};

use super::error::ConfigError;
use super::subcommand::{flag, switch, text};

/// Name, value and help of each flag. Switches have no value.
const FLAGS: [(&str, &str, &str); 9] = [
    ("tls", "", "Connects by TLS"),
    (
        "cacert",
        "FILE",
        "CA certificates to trust [default: the system's]",
    ),
    ("cacertdir", "DIR", "Directory of CA certificates to trust"),
    ("cert", "FILE", "Client certificate to present to the node"),
    ("key", "FILE", "Key of that certificate"),
    (
        "sni",
        "HOST",
        "Name that the node's certificate must have [default: the node's host]",
    ),
    ("insecure", "", "Accepts any certificate of the node"),
    ("tls-ciphers", "LIST", "Ciphers for TLS 1.2"),
    ("tls-ciphersuites", "LIST", "Cipher suites for TLS 1.3"),
];

/// TLS for a connection to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsArgs {
    /// File of the authorities that are trusted.
    pub ca_cert_file: Option<PathBuf>,
    /// Directory of such files.
    pub ca_cert_dir: Option<PathBuf>,
    /// Files of the client's certificate and of its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Name of the node, instead of its host.
    pub server_name: Option<String>,
    /// True if the node's certificate is not checked.
    pub is_insecure: bool,
    /// Ciphers for TLS 1.2; the default ones if empty.
    pub ciphers: String,
    /// Cipher suites for TLS 1.3; the default ones if empty.
    pub ciphersuites: String,
}

impl TlsArgs {
    /// The words of a command line that would give these values.
    #[must_use]
    pub fn words(&self) -> Vec<String> {
        let shown = |path: Option<&PathBuf>| path.map(|it| it.to_string_lossy().into_owned());
        let list = |text: &String| Some(text.clone()).filter(|it| !it.is_empty());
        let mut words = vec!["--tls".to_owned()];
        for (flag, value) in [
            ("--cacert", shown(self.ca_cert_file.as_ref())),
            ("--cacertdir", shown(self.ca_cert_dir.as_ref())),
            ("--cert", shown(self.identity.as_ref().map(|it| &it.0))),
            ("--key", shown(self.identity.as_ref().map(|it| &it.1))),
            ("--sni", self.server_name.clone()),
            ("--tls-ciphers", list(&self.ciphers)),
            ("--tls-ciphersuites", list(&self.ciphersuites)),
        ] {
            words.extend(value.into_iter().flat_map(|it| [flag.to_owned(), it]));
        }
        words.extend(self.is_insecure.then(|| "--insecure".to_owned()));
        words
    }

    /// Reads the flags; `None` without `--tls`, unless a URL `asks_for_tls`.
    pub(super) fn given(
        given: &ArgMatches,
        asks_for_tls: bool,
    ) -> Result<Option<Self>, ConfigError> {
        let text = |name: &str| text(given, name);
        let path = |name: &str| text(name).map(PathBuf::from);
        let needs =
            |flag: &str, other: &str| Err(ConfigError::Usage(format!("--{flag}: needs --{other}")));
        if !given.get_flag("tls") && !asks_for_tls {
            // Whoever names a certificate does not want the data to travel in the clear.
            let stray = FLAGS.iter().find(|(name, value, _)| match *value {
                "" => given.get_flag(name),
                _ => given.contains_id(name),
            });
            return stray.map_or(Ok(None), |(name, ..)| needs(name, "tls"));
        }
        let identity = match (path("cert"), path("key")) {
            (Some(_), None) => return needs("cert", "key"),
            (None, Some(_)) => return needs("key", "cert"),
            (cert, key) => cert.zip(key),
        };
        Ok(Some(Self {
            ca_cert_file: path("cacert"),
            ca_cert_dir: path("cacertdir"),
            identity,
            server_name: text("sni"),
            is_insecure: given.get_flag("insecure"),
            ciphers: text("tls-ciphers").unwrap_or_default(),
            ciphersuites: text("tls-ciphersuites").unwrap_or_default(),
        }))
    }
}

pub(super) fn flags() -> [Arg; FLAGS.len()] {
    FLAGS.map(|(name, value, help)| match value {
        "" => switch(name, help).help_heading("TLS"),
        _ => flag(name, value, help).help_heading("TLS"),
    })
}
