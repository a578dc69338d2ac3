//! The command line of `bailiwick compare`; `bailiwick_services::follow` carries it out.

use bailiwick_directory::cluster_file::Address;
use clap::{Arg, ArgMatches, Command};

use super::error::ConfigError;
use super::login::{self, address_flag, with_login};
use super::subcommand::{flag, subcommand, switch, text};
use super::{NodeLogin, Settings, Startup};

const ABOUT: &str = "\
Compares all keys, values, expiry times and functions of a Redis server or Redis Cluster with those
of a running node or cluster. It changes nothing. Pause writes first: a key that keeps changing may
be reported as different.";

const EPILOGUE: &str = "\
The password for Redis is taken from the environment variable BAILIWICK_MASTERAUTH, and the one for
the node from REDISCLI_AUTH.

Exit codes: 0 the data is equal, 1 the comparison failed, 2 invalid arguments, 3 the data differs.";

/// Arguments of `bailiwick compare`.
#[derive(Debug)]
pub struct CompareArgs {
    /// The Redis server, or any server of a Redis Cluster.
    pub redis: Address,
    /// The settings with which a node would connect to that server.
    pub settings: Box<Settings>,
    pub node: NodeLogin,
}

pub(super) fn command() -> Command {
    let usage = "bailiwick compare HOST:PORT [--to [HOST:]PORT]";
    let redis = Arg::new("REDIS").value_name("HOST:PORT");
    let command = subcommand("compare", ABOUT, usage).args([
        redis.help("The Redis server, or any server of a Redis Cluster"),
        flag("masteruser", "NAME", "User on Redis"),
        switch("tls-replication", "Connects to Redis by TLS"),
        flag(
            "tls-replication-server-name",
            "NAME",
            "Name in Redis's certificate [default: its host]",
        ),
        flag(
            "tls-ca-cert-file",
            "FILE",
            "CA certificate for verifying Redis",
        ),
        flag(
            "tls-client-cert-file",
            "FILE",
            "Client certificate to present to Redis",
        ),
        flag("tls-client-key-file", "FILE", "Key of that certificate"),
        address_flag("to"),
    ]);
    with_login(command).after_help(EPILOGUE)
}

/// Reads the flags of [`command`].
pub(super) fn read(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let value = |name| text(given, name).unwrap_or_default();
    let Ok(redis) = value("REDIS").parse() else {
        let usage = "expected HOST:PORT of a Redis server (see bailiwick compare --help)";
        return Err(ConfigError::Usage(usage.to_owned()));
    };
    let mut settings = Box::<Settings>::default();
    let password = std::env::var_os("BAILIWICK_MASTERAUTH").unwrap_or_default();
    settings.follow.password = password.into_encoded_bytes();
    settings.follow.user = value("masteruser");
    settings.follow.uses_tls = given.get_flag("tls-replication");
    settings.follow.server_name = value("tls-replication-server-name");
    settings.follow.cert_file = value("tls-client-cert-file");
    settings.follow.key_file = value("tls-client-key-file");
    settings.tls.ca_cert_file = value("tls-ca-cert-file");
    let node = login::read(given, "to")?;
    Ok(Startup::Compare(CompareArgs {
        redis,
        settings,
        node,
    }))
}
