//! Settings for following a Redis master, and for taking over Redis's files.

use bailiwick_directory::cluster_file::Address;

use super::parameter::{Parameter, Section, rows};
use super::value::{Invalid, Kind, SWITCH, TEXT, Value};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowSettings {
    /// The master to follow from the start; later, the one that is followed.
    pub master: Option<Address>,
    /// User on the master; empty for the default one.
    pub user: String,
    /// Password on the master; empty for none.
    pub password: Vec<u8>,
    pub uses_tls: bool,
    /// Name that the master's certificate must have; empty for its host.
    pub server_name: String,
    /// Certificate that is shown to the master; empty for the one that clients see.
    pub cert_file: String,
    pub key_file: String,
    pub key_file_pass: String,
    /// True if clients cannot write while a master is followed.
    pub is_read_only: bool,
    pub aof_directory: String,
    pub aof_name: String,
    /// True if the last append-only file may end in the middle of a command.
    pub loads_truncated: bool,
    /// True if the node starts even though some data in Redis's files cannot be loaded.
    pub forces_takeover: bool,
}

/// Joins the two words that name a master; `None` if they are no host and port.
#[must_use]
pub fn master_address(host: &str, port: &str) -> Option<Address> {
    let address = format!("{host}:{port}").parse();
    address.or_else(|_| format!("[{host}]:{port}").parse()).ok()
}

impl Value for Option<Address> {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        const INVALID: Invalid = Invalid::Fixed("argument must be a host and a port");
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            [] => Ok(None),
            _ if text.eq_ignore_ascii_case("no one") => Ok(None),
            [address] => address.parse().map(Some).map_err(|_| INVALID),
            [host, port] => master_address(host, port).map(Some).ok_or(INVALID),
            _ => Err(INVALID),
        }
    }

    fn show(&self) -> String {
        self.as_ref()
            .map_or_else(String::new, |it| format!("{} {}", it.host(), it.port()))
    }
}

const MASTER: Kind = Kind::Text {
    placeholder: "HOST:PORT",
    expected: "a host and a port",
};

/// The rows.
pub(super) static FOLLOW: &[Parameter] = rows! {
    Section::Migration.row() => {
        follow.master "replicaof" or "slaveof": MASTER, "", AtStart,
            "Redis server to follow until REPLICAOF NO ONE; its data replaces all data here";
        follow.user "masteruser": TEXT, "", AtRunTime,
            "User on that server";
        follow.password "masterauth": TEXT, "", AtRunTime,
            "Password on that server"
            { bytes: Some(|settings| &mut settings.follow.password) };
        follow.uses_tls "tls-replication": SWITCH, "no", AtRunTime,
            "Whether that server is reached by TLS";
        follow.server_name "tls-replication-server-name": TEXT, "", AtRunTime,
            "Name that the certificate of that server must have; empty for its host";
        follow.cert_file "tls-client-cert-file": TEXT, "", AtRunTime,
            "Client certificate to present to that server; empty for tls-cert-file";
        follow.key_file "tls-client-key-file": TEXT, "", AtRunTime,
            "Key of that certificate";
        follow.key_file_pass "tls-client-key-file-pass": TEXT, "", AtRunTime,
            "Password of that key";
        follow.is_read_only "replica-read-only" or "slave-read-only": SWITCH, "yes", AtRunTime,
            "Whether writes of clients are refused while a Redis server is followed";
        follow.aof_directory "appenddirname": TEXT, "appendonlydir", AtStart,
            "Directory of Redis's append-only files, which the first start takes over";
        follow.aof_name "appendfilename": TEXT, "appendonly.aof", AtStart,
            "Base name of the append-only files";
        follow.loads_truncated "aof-load-truncated": SWITCH, "yes", AtRunTime,
            "Whether the last append-only file may end in the middle of a command";
        follow.forces_takeover "takeover-force": SWITCH, "no", AtStart,
            "Whether the node starts even though some data in Redis's files cannot be loaded";
    }
};
