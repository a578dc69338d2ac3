//! The commands that client libraries send to a Sentinel.

use std::net::SocketAddr;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option};
use sha2::{Digest as _, Sha256};

use super::events::SentinelEvents;
use crate::commands::{REDIS_VERSION, SentinelView};
use crate::node::Node;

const NO_AUTH: CommandError = CommandError::text("NOAUTH Authentication required.");
const WRONG_PASSWORD: CommandError =
    CommandError::text("WRONGPASS invalid username-password pair or user is disabled.");
const UNKNOWN: CommandError = CommandError::text(
    "ERR unknown command or wrong number of arguments: this is the node's sentinel-port",
);

/// The state of one connection.
pub(super) struct SentinelSession<'a> {
    node: &'a Node,
    local: SocketAddr,
    uses_tls: bool,
    id: i64,
    name: Option<Vec<u8>>,
    protocol: Protocol,
    is_authenticated: bool,
    events: SentinelEvents,
    pub(super) has_quit: bool,
}

impl<'a> SentinelSession<'a> {
    pub(super) fn new(node: &'a Node, local: SocketAddr, uses_tls: bool) -> Self {
        Self {
            node,
            local,
            uses_tls,
            id: node.clients.next_id() as i64,
            name: None,
            protocol: Protocol::Resp2,
            is_authenticated: node.settings.load().sentinel.password.is_empty(),
            events: SentinelEvents::default(),
            has_quit: false,
        }
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.events.is_subscribed()
    }

    pub(super) fn answer(&mut self, args: Args<'_>, out: &mut Vec<u8>) {
        let out = &mut Encoder::new(out, self.protocol);
        if let Err(error) = self.run(args, out) {
            out.error(&error.to_string());
        }
    }

    /// Tells a subscriber of what has changed.
    pub(super) fn report_changes(&mut self, out: &mut Vec<u8>) {
        if self.is_subscribed() {
            let view = self.view();
            self.events
                .report(&view, &mut Encoder::new(out, self.protocol));
        }
    }

    fn view(&mut self) -> SentinelView {
        let view = SentinelView::of(self.node, Some(self.local), self.uses_tls);
        self.events.note_seen(&view);
        view
    }

    fn run(&mut self, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
        let command = &*args.arg(0).to_ascii_lowercase();
        match (command, args.len()) {
            (b"auth", len @ (2 | 3)) => self.authenticate(args.arg(len - 1)).map(|()| out.ok())?,
            (b"hello", _) => self.hello(args, out.buffer())?,
            (b"quit", _) => {
                self.has_quit = true;
                out.ok();
            }
            _ if !self.is_authenticated => return Err(NO_AUTH),
            (b"sentinel", _) => {
                let advertised = self.node.settings.load().joining.advertised_sentinel_port();
                self.view()
                    .answer(args, advertised.or(Some(self.local.port())), out)?;
            }
            (b"ping", 1 | 2) => self.ping(args.get(1), out),
            (b"client", 2..) => self.client(args, out)?,
            (b"info", _) => {
                let (id, port, rest) = (&self.node.run_id, self.local.port(), self.view().info());
                let text = format!(
                    "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n\
                     run_id:{id}\r\ntcp_port:{port}\r\n\r\n{rest}"
                );
                out.verbatim("txt", text.as_bytes());
            }
            (b"role", 1) => {
                let names = self.view().names;
                out.array(2);
                out.bulk(b"sentinel");
                out.array(names.len());
                names.iter().for_each(|name| out.bulk(name.as_bytes()));
            }
            (b"subscribe" | b"psubscribe", 2..) => {
                // Changes are reported from the present master on.
                self.view();
                self.events.subscribe(command, args.from(1), out)?;
            }
            (b"unsubscribe" | b"punsubscribe", _) => {
                self.events.unsubscribe(command, args.from(1), out)
            }
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    /// Without a password any is accepted, since some clients send that of the data.
    fn authenticate(&mut self, given: &[u8]) -> Outcome {
        let password = &self.node.settings.load().sentinel.password;
        // The time that comparing digests takes tells nothing about the password.
        if !password.is_empty() && Sha256::digest(password) != Sha256::digest(given) {
            return Err(WRONG_PASSWORD);
        }
        self.is_authenticated = true;
        Ok(())
    }

    fn hello(&mut self, args: Args<'_>, out: &mut Vec<u8>) -> Outcome {
        let protocol = match args.get(1) {
            None => self.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(_) => return Err(CommandError::text("NOPROTO unsupported protocol version")),
        };
        let mut words = args.iter().skip(2);
        while let Some(option) = words.next() {
            match &*option.to_ascii_lowercase() {
                b"auth" => self.authenticate(words.nth(1).ok_or(CommandError::Syntax)?)?,
                b"setname" => self.name = Some(words.next().ok_or(CommandError::Syntax)?.to_vec()),
                _ => return Err(CommandError::Syntax),
            }
        }
        if !self.is_authenticated {
            return Err(NO_AUTH);
        }
        self.protocol = protocol;
        let mut out = Encoder::new(out, protocol);
        out.map(6);
        for word in ["server", "redis", "version", REDIS_VERSION, "proto"] {
            out.bulk(word.as_bytes());
        }
        out.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
        out.bulk(b"id");
        out.integer(self.id);
        for word in ["mode", "sentinel", "modules"] {
            out.bulk(word.as_bytes());
        }
        out.array(0);
        Ok(())
    }

    fn ping(&self, text: Option<&[u8]>, out: &mut Encoder<'_>) {
        match text {
            _ if self.is_subscribed() && self.protocol == Protocol::Resp2 => {
                out.array(2);
                out.bulk(b"pong");
                out.bulk(text.unwrap_or_default());
            }
            Some(text) => out.bulk(text),
            None => out.simple("PONG"),
        }
    }

    fn client(&mut self, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
        match (&*args.arg(1).to_ascii_lowercase(), args.len(), &self.name) {
            (b"setname", 3, _) => {
                self.name = Some(args.arg(2).to_vec());
                out.ok();
            }
            (b"getname", 2, Some(name)) => out.bulk(name),
            (b"getname", 2, None) => out.null(),
            (b"setinfo", 4, _) => out.ok(),
            // Libraries prepare all their connections alike. Without keys, these have no effect.
            (b"tracking", 3.., _) | (b"no-evict" | b"no-touch", 3, _) => {
                if !is_option(args, 2, "on") && !is_option(args, 2, "off") {
                    return Err(CommandError::Syntax);
                }
                out.ok();
            }
            (b"id", 2, _) => out.integer(self.id),
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }
}
