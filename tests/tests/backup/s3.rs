//! An S3 server on this machine: moto.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use bailiwick_harness::server::wait_until;
use bailiwick_harness::{child, ports};
use bailiwick_workloads::libraries;

/// What a client of it needs.
pub(super) const ENVIRONMENT: [&str; 3] = [
    "AWS_ACCESS_KEY_ID=test",
    "AWS_SECRET_ACCESS_KEY=test",
    "NO_PROXY=127.0.0.1",
];

pub(super) struct S3Server {
    process: Child,
    pub(super) address: SocketAddr,
}

/// The target in the bucket of a server at this address.
pub(super) fn target(address: SocketAddr) -> String {
    format!("s3://bucket/shop?endpoint=http://{address}")
}

impl S3Server {
    pub(super) fn start() -> Self {
        let python = libraries::python_s3(Path::new(env!("CARGO_TARGET_TMPDIR"))).unwrap();
        let (address, mut command) = (ports::free_address().unwrap(), Command::new(python));
        let (host, port) = (address.ip().to_string(), address.port().to_string());
        command
            .args(["-m", "moto.server", "-H", &host, "-p", &port])
            .env("MOTO_SERVICE", "s3");
        child::die_with_this_thread(command.stdout(Stdio::null()).stderr(Stdio::null()));
        let server = Self {
            process: command.spawn().unwrap(),
            address,
        };
        wait_until("the S3 server", || TcpStream::connect(address).is_ok()).unwrap();
        let (mut stream, mut reply) = (TcpStream::connect(address).unwrap(), String::new());
        write!(
            stream,
            "PUT /bucket HTTP/1.0\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n"
        )
        .unwrap();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.contains(" 200 "), "{reply}");
        server
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
