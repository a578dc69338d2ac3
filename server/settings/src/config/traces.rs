//! The values of the settings for traces.

use std::fmt;

use bailiwick_directory::cluster_file::Address;

use super::value::{Invalid, Kind, Value};

pub(super) const ENDPOINT: Kind = Kind::Text {
    placeholder: "URL",
    expected: "a URL such as http://localhost:4318, without TLS or a password",
};

pub(super) const RATIO: Kind = Kind::Text {
    placeholder: "RATIO",
    expected: "a number from 0 to 1, such as 0.01",
};

/// A collector that takes OTLP over HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEndpoint {
    /// Its host and port.
    pub address: Address,
    /// The path to which spans are posted.
    pub path: String,
}

impl fmt::Display for TraceEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}{}", self.address, self.path)
    }
}

impl Value for Option<TraceEndpoint> {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        const INVALID: Invalid = Invalid::Fixed("argument must be http://host[:port][/path]");
        if text.is_empty() {
            return Ok(None);
        }
        let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
        let rest = text
            .strip_prefix("http://")
            .filter(|_| is_printable)
            .ok_or(INVALID)?;
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let address = host.parse().or_else(|_| format!("{host}:80").parse());
        Ok(Some(TraceEndpoint {
            address: address.map_err(|_| INVALID)?,
            path: if path.len() > 1 { path } else { "/v1/traces" }.to_owned(),
        }))
    }

    fn show(&self) -> String {
        self.as_ref().map_or_else(String::new, ToString::to_string)
    }
}

/// A number from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Ratio(pub f64);

impl Value for Ratio {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        match text.parse() {
            Ok(ratio @ 0.0..=1.0) => Ok(Self(ratio)),
            _ => Err(Invalid::Fixed("argument must be a number from 0 to 1")),
        }
    }

    fn show(&self) -> String {
        self.0.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_completed_or_refused() {
        let shown = |text| Option::<TraceEndpoint>::parse(text, &ENDPOINT).map(|it| it.show());
        assert_eq!(shown("http://a:4318/").unwrap(), "http://a:4318/v1/traces");
        assert_eq!(shown("http://[::1]/in").unwrap(), "http://[::1]:80/in");
        for text in [
            "a:4318",
            "https://a",
            "http://",
            "http://a:0",
            "http://u:p@a",
            "http://a/b c",
        ] {
            assert!(shown(text).is_err(), "{text}");
        }
    }
}
