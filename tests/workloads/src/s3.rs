//! An S3 server on this machine: moto.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use bailiwick_harness::server::wait_until;
use bailiwick_harness::{child, ports};

use crate::libraries;

/// What a client of it needs.
pub const ENVIRONMENT: [&str; 3] = [
    "AWS_ACCESS_KEY_ID=test",
    "AWS_SECRET_ACCESS_KEY=test",
    "NO_PROXY=127.0.0.1",
];

/// A running server with one bucket.
pub struct S3Server {
    process: Child,
    pub address: SocketAddr,
}

/// The target in the bucket of a server at this address.
#[must_use]
pub fn target(address: SocketAddr) -> String {
    format!("s3://bucket/shop?endpoint=http://{address}")
}

impl S3Server {
    /// Starts it, after installing it below `installed` if it is not there yet.
    ///
    /// # Errors
    /// The installation or the start fails.
    pub fn start(installed: &Path) -> Result<Self> {
        let python = libraries::python_s3(installed)?;
        let (address, mut command) = (ports::free_address()?, Command::new(python));
        let (host, port) = (address.ip().to_string(), address.port().to_string());
        command
            .args(["-m", "moto.server", "-H", &host, "-p", &port])
            .env("MOTO_SERVICE", "s3");
        child::die_with_this_thread(command.stdout(Stdio::null()).stderr(Stdio::null()));
        let server = Self {
            process: command.spawn()?,
            address,
        };
        wait_until("the S3 server", || TcpStream::connect(address).is_ok())?;
        let (mut stream, mut reply) = (TcpStream::connect(address)?, String::new());
        write!(
            stream,
            "PUT /bucket HTTP/1.0\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n"
        )?;
        stream.read_to_string(&mut reply)?;
        ensure!(reply.contains(" 200 "), "{reply}");
        Ok(server)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
