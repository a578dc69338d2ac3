//! Settings of the HTTP port.

use super::Settings;
use super::parameter::{Parameter, Section, rows};
use super::value::{Invalid, Kind, PORT, Value, range};
use super::words::{Word, words};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpSettings {
    /// TCP port; 0 for none.
    pub port: u16,
    /// Use of TLS on that port.
    pub tls: HttpTls,
    hosts: HostNames,
    origins: WebOrigins,
    /// Seconds for which the node waits for a client.
    pub timeout_s: u32,
    /// Maximum size of a request's body.
    pub max_request_bytes: u64,
    /// Maximum size of the replies to the commands of one request.
    pub max_response_bytes: u64,
}

/// Use of TLS on the HTTP port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpTls {
    /// If there is a TLS port for clients, so that HTTP is no way around their certificates.
    #[default]
    Auto,
    /// Always.
    Yes,
    /// Never.
    No,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct HostNames(Vec<String>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct WebOrigins(Vec<String>);

impl HttpSettings {
    /// Whether `http-hosts` has this name.
    #[must_use]
    pub fn lists_host(&self, name: &str) -> bool {
        let mut listed = self.hosts.0.iter();
        listed.any(|listed| listed == "*" || listed.eq_ignore_ascii_case(name))
    }

    /// Whether `http-origins` has this origin.
    #[must_use]
    pub fn lists_origin(&self, origin: &str) -> bool {
        let mut listed = self.origins.0.iter();
        listed.any(|listed| listed.eq_ignore_ascii_case(origin))
    }
}

impl Settings {
    /// Whether there is an HTTP port that uses TLS.
    #[must_use]
    pub fn http_uses_tls(&self) -> bool {
        let is_wanted = match self.http.tls {
            HttpTls::Auto => self.tls.is_on(),
            HttpTls::Yes => true,
            HttpTls::No => false,
        };
        self.http.port > 0 && is_wanted
    }

    /// Whether any port for clients uses TLS.
    #[must_use]
    pub fn needs_certificate(&self) -> bool {
        self.tls.is_on() || self.http_uses_tls()
    }
}

words!(HttpTls { "auto" => Auto, "yes" => Yes, "no" => No });

impl Value for HostNames {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        let is_valid = |name: &str| name == "*" || !name.contains([':', '/', '*']);
        list(text, is_valid, "a host name without scheme and port").map(Self)
    }

    fn show(&self) -> String {
        self.0.join(" ")
    }
}

impl Value for WebOrigins {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        let is_valid = |origin: &str| {
            let host = origin.split_once("://").map_or("", |(_, host)| host);
            !host.is_empty() && !host.contains(['/', '*'])
        };
        list(text, is_valid, "an origin such as https://app.example.com").map(Self)
    }

    fn show(&self) -> String {
        self.0.join(" ")
    }
}

fn list(text: &str, is_valid: fn(&str) -> bool, what: &str) -> Result<Vec<String>, Invalid> {
    let words = text.split([' ', ',']).filter(|word| !word.is_empty());
    let checked = words.map(|word| match is_valid(word) {
        true => Ok(word.to_owned()),
        false => Err(Invalid::Other(format!("'{word}' is not {what}").into())),
    });
    checked.collect()
}

const HOSTS: Kind = Kind::Text {
    placeholder: "NAMES",
    expected: "host names without ports, separated by spaces or commas, or *",
};
const ORIGINS: Kind = Kind::Text {
    placeholder: "ORIGINS",
    expected: "origins such as https://app.example.com, separated by spaces or commas",
};
const BODY_SIZE: Kind = Kind::Memory { min: 1024 };

/// The rows.
pub(super) static HTTP: &[Parameter] = rows! {
    Section::Http.row() => {
        http.port "http-port": PORT, "0", AtStart,
            "TCP port for the console, REST and health checks; 0 is none";
        http.tls "http-tls": HttpTls::WORDS.kind(), "auto", AtStart,
            "Whether the HTTP port uses TLS; with auto, it does if there is a TLS port for clients";
        http.hosts "http-hosts": HOSTS, "", AtRunTime,
            "Host names under which users without a password are served, besides localhost; * is \
             any";
        http.origins "http-origins": ORIGINS, "", AtRunTime,
            "Origins of other web pages that may send requests";
        http.timeout_s "http-timeout": range(1, 86_400), "75", AtRunTime,
            "Seconds for which a client may be idle, take to send a request, or leave a response \
             unread";
        http.max_request_bytes "http-max-request": BODY_SIZE, "16777216", AtRunTime,
            "Largest body of a request";
        http.max_response_bytes "http-max-response": BODY_SIZE, "134217728", AtRunTime,
            "Maximum total size of the replies to one request";
    }
};
