//! [`ListeningPort`]: one port on several addresses of this machine.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

/// Maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Invariant: there is at least one socket, and all are non-blocking and have the same port.
#[derive(Debug)]
pub struct ListeningPort {
    pub(crate) sockets: Vec<TcpListener>,
}

impl ListeningPort {
    /// Listens on each of the addresses that this machine has. Port 0 is any free one.
    ///
    /// # Errors
    /// The machine has none of them, or the port cannot be bound on one.
    pub fn bind(ips: &[IpAddr], mut port: u16) -> io::Result<Self> {
        let has_ipv4 = ips.iter().any(IpAddr::is_ipv4);
        let mut sockets = Vec::new();
        let mut last_error = io::ErrorKind::AddrNotAvailable.into();
        for (index, ip) in ips.iter().enumerate() {
            let covers =
                |it: &IpAddr| it != ip && it.is_unspecified() && it.is_ipv4() == ip.is_ipv4();
            if ips[..index].contains(ip) || ips.iter().any(covers) {
                continue;
            }
            match listen(SocketAddr::new(*ip, port), has_ipv4) {
                Ok(socket) => {
                    port = socket.local_addr()?.port();
                    sockets.push(socket);
                }
                Err(error) if is_unavailable(&error) => last_error = error,
                Err(error) => return Err(error),
            }
        }
        match sockets.is_empty() {
            true => Err(last_error),
            false => Ok(Self { sockets }),
        }
    }

    /// The first of its addresses.
    ///
    /// # Errors
    /// The system call fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets[0].local_addr()
    }

    /// Whether only this machine can connect.
    #[must_use]
    pub fn is_local(&self) -> bool {
        let mut addresses = self.sockets.iter().map(TcpListener::local_addr);
        addresses.all(|address| address.is_ok_and(|it| it.ip().is_loopback()))
    }

    /// Another handle to the same sockets.
    ///
    /// # Errors
    /// The process has no file descriptor left.
    pub fn try_clone(&self) -> io::Result<Self> {
        let sockets = self.sockets.iter().map(TcpListener::try_clone);
        let sockets = sockets.collect::<io::Result<_>>()?;
        Ok(Self { sockets })
    }
}

/// Whether binding has failed because this machine lacks the address, or its version of IP.
#[must_use]
pub fn is_unavailable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::Unsupported
    ) || matches!(
        error.raw_os_error(),
        Some(libc::EAFNOSUPPORT | libc::EPROTONOSUPPORT)
    )
}

fn listen(address: SocketAddr, has_ipv4: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() && has_ipv4 {
        // Otherwise `::` would also claim the port on all IPv4 addresses.
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
