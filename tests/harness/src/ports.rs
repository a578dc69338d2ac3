//! Ports for servers that must know theirs before they start, or need the same one again.
//!
//! The kernel does not assign these ports to outgoing connections, so none is taken by chance while
//! its server is down. Another process may still take one: then the server reports that its address
//! is in use, and whoever has started it chooses another.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, bail};
use socket2::{Domain, Socket, Type};

/// The lowest port that is chosen.
const FIRST: u16 = 10_000;

/// Number of ports that are tried before the search is given up.
const ATTEMPTS: usize = 10_000;

/// Ports that this process has been given, whether they are in use yet or not.
static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// An unused local address that this process has not been given before.
///
/// # Errors
/// No port is free.
pub fn free_address() -> Result<SocketAddr> {
    // The kernel may assign all ports of a machine; then a collision is left to chance.
    let end = first_outgoing_port().max(FIRST + 10_000);
    let mut given = GIVEN.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..ATTEMPTS {
        let port = fastrand::u16(FIRST..end);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if !given.contains(&port) && is_unused(address)? {
            given.insert(port);
            return Ok(address);
        }
    }
    bail!("there is no free port")
}

/// Binds the address without listening. A process that another thread starts meanwhile holds a copy
/// of the socket until it has replaced its program, and a listening one would keep the server out.
fn is_unused(address: SocketAddr) -> Result<bool> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    Ok(socket.bind(&address.into()).is_ok())
}

/// This many such addresses.
///
/// # Errors
/// There are not enough free ports.
pub fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    (0..count).map(|_| free_address()).collect()
}

/// The first port that the kernel may assign to an outgoing connection.
fn first_outgoing_port() -> u16 {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first = range.split_whitespace().next();
    first
        .and_then(|first| first.parse().ok())
        .unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_addresses_are_all_different_and_none_is_for_outgoing_connections() {
        let addresses = free_addresses(20).unwrap();
        let ports: BTreeSet<u16> = addresses.iter().map(SocketAddr::port).collect();
        assert_eq!(ports.len(), 20);
        assert!(ports.iter().all(|port| *port < first_outgoing_port()));
    }
}
