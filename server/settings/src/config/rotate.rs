//! The command line of `bailiwick rotate`; `bailiwick_tools` carries it out.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};

use super::Startup;
use super::error::ConfigError;
use super::subcommand::{directory, flag, subcommand, text};

const ABOUT: &str = "\
Replaces a credential of a cluster from bailiwick init, while it serves clients. Each run takes one step,
and says what to do before the next. A step is refused until every node has the previous one.

  secret         with which the nodes prove themselves to each other
  password       of the default user, with which applications log in
  certificates   that the nodes show to clients; the CA stays the same";

const EPILOGUE: &str = "\
Exit codes: 0 a step was taken, 1 it was not, 2 invalid arguments.";

/// Arguments of `bailiwick rotate`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotateArgs {
    pub credential: Credential,
    /// The folder of `bailiwick init`.
    pub folder: PathBuf,
}

/// What is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    Secret,
    Password,
    Certificates {
        /// A further name under which clients reach any node.
        hostname: Option<String>,
    },
}

pub(super) fn command() -> Command {
    let usage = "bailiwick rotate secret|password|certificates --folder DIR [--hostname NAME]";
    let args = [
        Arg::new("CREDENTIAL").help("secret, password or certificates"),
        directory("folder", "The folder that bailiwick init has written"),
        flag(
            "hostname",
            "NAME",
            "For certificates: adds a DNS name or load balancer for all nodes, and puts it into the URL",
        ),
    ];
    subcommand("rotate", ABOUT, usage)
        .args(args)
        .after_help(EPILOGUE)
}

/// Reads the flags of [`command`].
pub(super) fn read(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let expected =
        |what| ConfigError::Usage(format!("expected {what} (see bailiwick rotate --help)"));
    let hostname = text(given, "hostname")
        .map(super::init::hostname)
        .transpose()?;
    let word = text(given, "CREDENTIAL").unwrap_or_default().to_lowercase();
    let credential = match (&*word, hostname) {
        ("certificates", hostname) => Credential::Certificates { hostname },
        ("secret", None) => Credential::Secret,
        ("password", None) => Credential::Password,
        ("secret" | "password", Some(_)) => {
            return Err(expected("--hostname only for certificates"));
        }
        _ => return Err(expected("secret, password or certificates")),
    };
    let folder = given.get_one::<PathBuf>("folder").cloned();
    Ok(Startup::Rotate(RotateArgs {
        credential,
        folder: folder.ok_or_else(|| expected("--folder DIR"))?,
    }))
}
