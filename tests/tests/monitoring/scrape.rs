//! Reads `/metrics`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bailiwick_harness::server::DEADLINE;
use bailiwick_workloads::libraries::run;

use super::python;

/// The page at one moment.
pub struct Scrape(String);

impl Scrape {
    pub fn of(http: SocketAddr) -> Self {
        let response = get(http, &[("/metrics", "Accept: */*")]);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        Self(response)
    }

    /// Returns the values of the series that match `name label=value ...`.
    pub fn values(&self, selector: &str) -> Vec<f64> {
        let mut words = selector.split(' ');
        let name = words.next();
        let labels: Vec<_> = words.map(|it| it.replace('=', "=\"") + "\"").collect();
        let lines = self.0.lines().filter(|line| {
            line.split(['{', ' ']).next() == name && labels.iter().all(|it| line.contains(it))
        });
        lines
            .map(|line| line.rsplit(' ').next().unwrap().parse().unwrap())
            .collect()
    }

    pub fn sum(&self, selector: &str) -> f64 {
        self.values(selector).iter().sum()
    }
}

/// Sends requests, each a path and a header, over one connection. Returns all responses.
pub fn get(http: SocketAddr, requests: &[(&str, &str)]) -> String {
    let mut stream = TcpStream::connect(http).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    for (at, (path, header)) in requests.iter().enumerate() {
        let then = if at + 1 < requests.len() {
            "keep-alive"
        } else {
            "close"
        };
        let headers = format!("Host: {http}\r\nConnection: {then}\r\n{header}");
        write!(stream, "GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    }
    let mut responses = String::new();
    stream.read_to_string(&mut responses).unwrap();
    responses
}

/// Checks that Prometheus' parsers accept the page, and find these prefixes in it.
pub fn check_with_parsers(http: SocketAddr, prefixes: &[&str]) {
    run(python("metrics_py.py")
        .arg(http.port().to_string())
        .args(prefixes))
    .unwrap();
}
