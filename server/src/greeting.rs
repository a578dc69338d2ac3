//! The first lines of a node's log: what it is, and how to connect to it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bailiwick_directory::cluster_file::Port;
use bailiwick_settings::config::{Fsync, Settings, Storage};

use crate::node::Node;

/// Logs that the node is up. The command that connects to it is on a line of its own, so that it
/// can be copied as it is.
pub(crate) fn greet(node: &Node, settings: &Settings) {
    let shown = |ports: &[Port]| {
        let addresses = ports.iter().flat_map(|port| node.addresses(*port));
        let addresses: Vec<_> = addresses.map(ToString::to_string).collect();
        addresses.join(" ")
    };
    let tls = Some(shown(&[Port::Tls, Port::ClusterTls])).filter(|addresses| !addresses.is_empty());
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        pid = std::process::id(),
        listening = shown(&[Port::Plain]),
        tls,
        data = %settings.data.display(),
        fsync = (settings.storage != Storage::Memory).then_some(match settings.fsync {
            Fsync::Always => "always",
            Fsync::Interval => "interval",
            Fsync::Never => "never",
        }),
        threads = settings.worker_threads(),
        "Bailiwick starts"
    );
    let is_member = node.settings.cluster().is_some() || settings.joining.is_on();
    if settings.storage == Storage::Memory && is_member && !settings.has_memory_shards() {
        tracing::warn!(
            memory_dir = %settings.memory_dir.display(),
            "storage memory: this node begins empty, as one that has lost its data directory; a \
             group loses its data if all members restart at once"
        );
    } else if settings.storage == Storage::Memory {
        let directives = &settings.directives;
        let reason = (directives.is_redis_conf && !directives.has_storage)
            .then_some("save \"\" and appendonly no, in a directory that cannot be written");
        tracing::warn!(
            reason,
            "storage memory: no log is written, so a restart loses all data that is not in the RDB \
             file"
        );
    }
    settings.log_ignored();
    settings.backup.log_ambiguous(|_| true);
    if let Some(address) = node.http_addresses().first() {
        let scheme = if settings.http_uses_tls() {
            "https"
        } else {
            "http"
        };
        let host = match address.ip().is_unspecified() {
            true => format!("localhost:{}", address.port()),
            false => address.to_string(),
        };
        tracing::info!("the console is at {scheme}://{host}/");
    }
    let has_password = !node.users.default_user().needs_no_password();
    let plain = command(
        node.addresses(Port::Plain),
        &settings.unixsocket,
        has_password,
    );
    let over_tls = || {
        let command = command(node.addresses(Port::Tls), "", has_password)?;
        Some(format!("{command} --tls --cacert FILE"))
    };
    if let Some(command) = plain.or_else(over_tls) {
        tracing::info!(to_paste = %command, "connect with:");
    }
}

/// Recommends the standalone view. The node must know the settings of its cluster by now.
pub(crate) fn recommend_view(node: &Node) {
    if !node.has_standalone_view() {
        tracing::info!(
            "client-view is member, so some libraries take this node for a replica, a Redis Cluster \
             or a Sentinel; client-view unified shows them one Redis"
        );
    }
}

/// Returns the command that connects to a node from its own machine; `None` if it does not listen.
fn command(addresses: &[SocketAddr], socket: &str, has_password: bool) -> Option<String> {
    let at = |address: &SocketAddr| {
        let port = address.port();
        match address.ip() {
            // The default of redis-cli.
            IpAddr::V4(Ipv4Addr::LOCALHOST | Ipv4Addr::UNSPECIFIED) => format!("-p {port}"),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => format!("-h ::1 -p {port}"),
            ip => format!("-h {ip} -p {port}"),
        }
    };
    let ways = addresses.iter().map(at);
    let way = ways.min_by_key(String::len).or_else(|| {
        let quoted = format!("-s '{}'", socket.replace('\'', "'\\''"));
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
        match socket {
            "" => None,
            safe if safe.bytes().all(is_safe) => Some(format!("-s {safe}")),
            _ => Some(quoted),
        }
    })?;
    let password = if has_password { " --askpass" } else { "" };
    Some(format!("redis-cli {way}{password}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(addresses: &[&str], socket: &str) -> Option<String> {
        let addresses: Vec<SocketAddr> = addresses.iter().map(|a| a.parse().unwrap()).collect();
        command(&addresses, socket, false)
    }

    #[test]
    fn the_command_names_what_redis_cli_does_not_assume() {
        for (addresses, expected) in [
            (&["127.0.0.1:7000"][..], "redis-cli -p 7000"),
            (&["0.0.0.0:7000"], "redis-cli -p 7000"),
            (&["10.0.0.5:7000"], "redis-cli -h 10.0.0.5 -p 7000"),
            (&["10.0.0.5:7000", "127.0.0.1:7000"], "redis-cli -p 7000"),
            (&["[::]:7000"], "redis-cli -h ::1 -p 7000"),
        ] {
            assert_eq!(shown(addresses, "/s").as_deref(), Some(expected));
        }
        assert_eq!(
            shown(&[], "/run/b.sock").unwrap(),
            "redis-cli -s /run/b.sock"
        );
        assert_eq!(shown(&[], "/a b").unwrap(), "redis-cli -s '/a b'");
        assert_eq!(shown(&[], ""), None);
        let address = ["127.0.0.1:1".parse().unwrap()];
        assert_eq!(
            command(&address, "", true).unwrap(),
            "redis-cli -p 1 --askpass"
        );
    }
}
