//! Connecting to the first of several addresses that answers.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Time after which the next attempt starts beside those that have no answer yet.
const STAGGER: Duration = Duration::from_millis(300);

/// Tries the addresses in order, without waiting for silent ones. An address that is listed again
/// is tried again, unless it has failed. The caller sets the timeout.
///
/// # Errors
/// The error of the last attempt, when all have failed.
pub async fn connect(addresses: impl IntoIterator<Item = SocketAddr>) -> io::Result<TcpStream> {
    let mut untried = VecDeque::from_iter(addresses);
    let mut remaining = untried.clone();
    let mut attempts = JoinSet::new();
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    while !remaining.is_empty() {
        if let Some(address) = untried.pop_front() {
            attempts.spawn(async move { (address, TcpStream::connect(address).await) });
        }
        tokio::select! {
            Some(ended) = attempts.join_next() => match ended? {
                (_, Ok(stream)) => return Ok(stream),
                (address, Err(error)) => {
                    untried.retain(|other| *other != address);
                    remaining.retain(|other| *other != address);
                    last_error = error;
                }
            },
            () = tokio::time::sleep(STAGGER), if !untried.is_empty() => {}
        }
    }
    Err(last_error)
}
