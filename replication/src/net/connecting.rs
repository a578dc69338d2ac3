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
    first_to_answer(addresses, TcpStream::connect).await
}

/// Like [`connect`], for an attempt that also waits for the other side's first words.
pub(crate) async fn first_to_answer<T, F>(
    addresses: impl IntoIterator<Item = SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let mut untried = VecDeque::from_iter(addresses);
    let mut remaining = untried.clone();
    let mut attempts = JoinSet::new();
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    while !remaining.is_empty() {
        if let Some(address) = untried.pop_front() {
            let answer = attempt(address);
            attempts.spawn(async move { (address, answer.await) });
        }
        tokio::select! {
            Some(ended) = attempts.join_next() => match ended? {
                (_, Ok(answer)) => return Ok(answer),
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
