//! The flags with which a tool reaches a node: its own, and those of redis-cli.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};
use percent_encoding::percent_decode_str;

use super::error::ConfigError;
use super::import_export_tls::{self, TlsArgs};
use super::init_folder;
use super::subcommand::{directory, flag, text};

/// The environment variable with the password, as for redis-cli.
pub const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: &str = "6379";
const HEADING: &str = "Connection";

/// How a tool reaches a node.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeLogin {
    /// `host:port`, a host or a port; or several with commas between them, of which the first that
    /// answers is used.
    pub address: String,
    /// `None` for the default user.
    pub user: Option<String>,
    pub password: Option<Vec<u8>>,
    /// `None` for a connection without TLS.
    pub tls: Option<TlsArgs>,
    /// The name of the cluster that the node must belong to, if the addresses are those of a folder.
    pub cluster: Option<String>,
}

impl fmt::Debug for NodeLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeLogin")
            .field("address", &self.address)
            .field("user", &self.user)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}

/// The parts of `redis[s]://[[user:]password@]host[:port][/database]`.
#[derive(Default)]
struct RedisUrl {
    address: String,
    user: Option<String>,
    password: Option<Vec<u8>>,
    uses_tls: bool,
}

/// Adds the flags for the connection, apart from the tool's own flag for the address.
pub(super) fn with_login(command: Command) -> Command {
    let password = format!(
        "The password. Other users of the machine can read flags [default: ${PASSWORD_VARIABLE}]"
    );
    let flags = [
        flag(
            "host",
            "HOST",
            &format!("The node's host, or several with commas [default: {DEFAULT_HOST}]"),
        ),
        flag(
            "port",
            "PORT",
            &format!("Its port [default: {DEFAULT_PORT}]"),
        )
        .short('p'),
        flag(
            "uri",
            "URL",
            "redis://user:password@host:port, or rediss:// for TLS",
        )
        .short('u')
        .alias("url"),
        directory(
            "folder",
            "The folder of bailiwick init, which has the addresses, the password and the CA",
        ),
        flag("user", "NAME", "The user [default: default]"),
        flag("pass", "PASSWORD", &password)
            .short('a')
            .allow_hyphen_values(true)
            .value_parser(clap::value_parser!(OsString)),
    ];
    command
        .args(flags.map(|it| it.help_heading(HEADING)))
        .args(import_export_tls::flags())
}

/// Describes the tool's own flag for the address, such as `--from`.
pub(super) fn address_flag(name: &'static str) -> Arg {
    let help = format!(
        "The node's address or URL, or several addresses with commas; a port alone means this machine [default: \
         {DEFAULT_HOST}:{DEFAULT_PORT}]"
    );
    flag(name, "HOST:PORT", &help)
}

/// Reads the flags; without an address, the node is the default one of this machine.
pub(super) fn read(given: &ArgMatches, address_flag: &str) -> Result<NodeLogin, ConfigError> {
    let mut url = address(given, address_flag)?;
    let folder = given.get_one::<PathBuf>("folder");
    let of_folder = folder.map(|it| init_folder::login(it)).transpose();
    let of_folder = of_folder.map_err(|it| ConfigError::Usage(format!("--folder: {it}")))?;
    let mut tls = TlsArgs::given(given, url.uses_tls || folder.is_some())?;
    let mut cluster = None;
    if let Some((of_folder, tls)) = of_folder.zip(tls.as_mut()) {
        if !has_address(given, address_flag) {
            (url.address, cluster) = (of_folder.address, of_folder.cluster);
        }
        // It is that of the default user.
        if url.user.is_none() && !given.contains_id("user") {
            url.password = url.password.or(of_folder.password);
        }
        tls.ca_cert_file = (tls.ca_cert_file.take()).or_else(|| of_folder.tls?.ca_cert_file);
    }
    let password = given.get_one::<OsString>("pass").cloned();
    let from_environment = || std::env::var_os(PASSWORD_VARIABLE).map(OsString::into_encoded_bytes);
    Ok(NodeLogin {
        address: url.address,
        user: text(given, "user").or(url.user),
        password: (password.map(OsString::into_encoded_bytes))
            .or(url.password)
            .or_else(from_environment),
        tls,
        cluster,
    })
}

/// Whether the command line names a node. A tool that replaces data has no default one.
pub(super) fn names_node(given: &ArgMatches, address_flag: &str) -> bool {
    has_address(given, address_flag) || given.contains_id("folder")
}

fn has_address(given: &ArgMatches, address_flag: &str) -> bool {
    [address_flag, "uri", "host", "port"]
        .iter()
        .any(|it| given.contains_id(it))
}

fn address(given: &ArgMatches, address_flag: &str) -> Result<RedisUrl, ConfigError> {
    let (host, port) = (text(given, "host"), text(given, "port"));
    let has_parts = host.is_some() || port.is_some();
    let address = match (text(given, address_flag), text(given, "uri"), has_parts) {
        (None, Some(url), false) => return parse_url(&url, "uri"),
        (Some(url), None, false) if url.contains("://") => return parse_url(&url, address_flag),
        (Some(address), None, false) => address,
        (None, None, _) => {
            let host = host.as_deref().unwrap_or(DEFAULT_HOST);
            let port = port.as_deref().unwrap_or(DEFAULT_PORT);
            let hosts = host.split(',').map(str::trim);
            Vec::from_iter(hosts.map(|it| with_port(it, port))).join(",")
        }
        _ => {
            return Err(ConfigError::Usage(format!(
                "name the node once: with --{address_flag}, with -u, or with --host and --port"
            )));
        }
    };
    Ok(RedisUrl {
        address,
        ..RedisUrl::default()
    })
}

/// `host:port`, with brackets around an IPv6 address.
pub(super) fn with_port(host: &str, port: impl fmt::Display) -> String {
    match host.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

/// Errors do not repeat the URL, which may have a password.
fn parse_url(url: &str, flag: &str) -> Result<RedisUrl, ConfigError> {
    let refuse = |reason: &str| Err(ConfigError::Usage(format!("--{flag}: {reason}")));
    let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
    let uses_tls = match &*scheme.to_ascii_lowercase() {
        "redis" | "valkey" => false,
        "rediss" | "valkeys" => true,
        _ => return refuse("expected a URL that begins with redis:// or rediss://"),
    };
    let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
    if address.contains('?') || database.contains('?') {
        return refuse("options after ? are not supported; use flags such as --cacert");
    }
    if !matches!(database, "" | "0") {
        return refuse("this tool works on all databases; remove the number from the URL");
    }
    // As in redis-cli, a single word is a password.
    let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
    let decode = |text: &str| (!text.is_empty()).then(|| Vec::from_iter(percent_decode_str(text)));
    Ok(RedisUrl {
        address: address.to_owned(),
        user: decode(user).map(|it| String::from_utf8_lossy(&it).into_owned()),
        password: decode(password),
        uses_tls,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(line: &str) -> Result<String, String> {
        let command = with_login(Command::new("tool").arg(address_flag("from")));
        let given = command.get_matches_from(format!("tool {line}").split_whitespace());
        let login = read(&given, "from").map_err(|it| it.to_string())?;
        let password = String::from_utf8(login.password.unwrap_or_default()).unwrap();
        let (user, has_tls) = (login.user.unwrap_or_default(), login.tls.is_some());
        Ok(format!("{} {user}:{password} {has_tls}", login.address))
    }

    #[test]
    fn a_node_is_named_as_for_redis_cli() {
        for (line, expected) in [
            ("-a -x", "127.0.0.1:6379 :-x false"),
            ("-p 7000 -a x --user app", "127.0.0.1:7000 app:x false"),
            ("--host ::1 --port 7000 -a x --tls", "[::1]:7000 :x true"),
            ("-u redis://x@db", "db :x false"),
            ("-u REDIS://:x@db:1/0", "db:1 :x false"),
            (
                "-u rediss://a:p%40s:@s@db:1 --cacert c",
                "db:1 a:p@s:@s true",
            ),
            ("--from rediss://a:b@[::1]:1/ -a x", "[::1]:1 a:x true"),
        ] {
            assert_eq!(login(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn contradictions_are_refused_without_showing_the_password() {
        for (line, reason) in [
            ("--from db -p 1", "name the node once"),
            ("-u redis://db --host db", "name the node once"),
            ("-u http://a:hidden@db", "begins with redis://"),
            ("-u redis://a:hidden@db/2", "all databases"),
            ("-u rediss://db?ssl_ca_certs=x", "use flags"),
            ("-u redis://db --cacert c", "needs --tls"),
        ] {
            let refusal = login(line).unwrap_err();
            assert!(refusal.contains(reason), "{line}: {refusal}");
            assert!(!refusal.contains("hidden"), "{refusal}");
        }
    }
}
