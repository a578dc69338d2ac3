//! Settings for clients of Redis Sentinel.

use super::parameter::{Parameter, Section, rows};
use super::value::{Invalid, Kind, PORT, TEXT, Value};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SentinelSettings {
    /// TCP port on which the node acts as a Sentinel; 0 for none.
    pub port: u16,
    /// Password of that port; empty for none.
    pub password: String,
    /// Names of the master, separated by spaces.
    pub master_names: String,
    /// Host and port that a node without a cluster gives as its own.
    pub announce: Option<(String, u16)>,
}

impl Value for Option<(String, u16)> {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        let (host, port) = text.rsplit_once(':').unwrap_or_default();
        match (host.trim_matches(['[', ']']), port.parse()) {
            _ if text.is_empty() => Ok(None),
            (host, Ok(port @ 1..)) if !host.is_empty() && !host.contains(' ') => {
                Ok(Some((host.to_owned(), port)))
            }
            _ => Err(Invalid::Fixed("argument must be host:port")),
        }
    }

    fn show(&self) -> String {
        self.as_ref()
            .map_or_else(String::new, |(host, port)| format!("{host}:{port}"))
    }
}

const ADDRESS: Kind = Kind::Text {
    placeholder: "ADDRESS",
    expected: "host:port, or nothing",
};

/// The rows.
pub(super) static SENTINEL: &[Parameter] = rows! {
    Section::Sentinel.row() => {
        sentinel.port "sentinel-port": PORT, "0", AtStart,
            "TCP port on which the node answers like a Redis Sentinel, usually 26379; 0 is none";
        sentinel.password "sentinel-password": TEXT, "", AtRunTime,
            "Password of the Sentinel port, which only reports the addresses of nodes; empty for \
             none";
        sentinel.master_names "sentinel-master-names": TEXT, "mymaster", AtRunTime,
            "Names by which clients ask for the master, separated by spaces";
        sentinel.announce "sentinel-announce": ADDRESS, "", AtRunTime,
            "Host and port that a node without a cluster names as master; by default the address \
             at which it was asked";
    }
};
