//! Socket options of the connections between nodes.

use std::sync::LazyLock;
use std::{fs, io};

use socket2::SockRef;
use tokio::net::TcpStream;

/// Limit on the unsent bytes that the system may hold for a connection; more would delay urgent
/// frames.
const UNSENT_BYTES: u32 = 256 << 10;
/// The send buffer to ask for, which Linux doubles. It holds what is in flight, and so limits the
/// bytes per round trip. It takes memory only as far as it is filled.
const SEND_BUFFER_BYTES: usize = 8 << 20;

/// Asking for a size turns automatic sizing off, and the two have different limits.
static FIXED_BUFFER_IS_LARGER: LazyLock<bool> = LazyLock::new(|| {
    let limits = system_limit("core/wmem_max").zip(system_limit("ipv4/tcp_wmem"));
    limits.is_some_and(|(fixed, automatic)| 2 * fixed.min(SEND_BUFFER_BYTES) > automatic)
});

/// Sets the options of every connection.
pub(super) fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // Some systems lack the first option. There a larger buffer would delay urgent frames further.
    if socket.set_tcp_notsent_lowat(UNSENT_BYTES).is_ok() && *FIXED_BUFFER_IS_LARGER {
        socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    }
    Ok(())
}

fn system_limit(name: &str) -> Option<usize> {
    let text = fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?;
    text.split_whitespace().last()?.parse().ok()
}
