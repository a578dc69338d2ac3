//! Encryption of connections, and the proof of who is at the other end.
//!
//! After a handshake in which both sides said that they can, the connection goes on as TLS 1.3. Each
//! side shows the public half of its node's key, without a certificate, and
//! [`LinkEvents::admit_key`] decides whether it is the right one.
//! Then each side proves two things with a number that only the two ends of this very connection
//! can compute: that it saw the same handshake, and that it knows the cluster's secret, if there is
//! one. A recorded proof is worthless on any other connection.
//!
//! If both sides have certificates of the operator, TLS uses these, and the node's key follows the
//! proof as a claim (`key`). With neither a secret nor certificates, nodes of level 7 go on to
//! prove a password (`gate`).
//!
//! ```text
//! proof 32 bytes, with certificates a claim 96 bytes
//! proofs of passwords, if any
//! length of a reason u16, the reason why the other side is refused, if it is
//! ```

use std::io;

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::certificates::Certificates;
use super::gate::{self, Gate, PasswordDigest};
use super::key::{self, CLAIM_BYTES, KEY_BYTES, OwnKey};
use super::policy::{PeerEncryption, Policy, Protection};
use super::secrets::{SECRET_IS_MISSING, SECRETS_DIFFER, SharedSecrets};
use super::tls::{self, EncryptedStream, Endpoint};
use super::types::{Hello, LinkEvents, LinkSecurity};
use crate::Feature;

const PROOF_BYTES: usize = 32;
const MAX_REASON_BYTES: usize = 1024;
/// Bits of the byte that each side of a call begins with. The called node sets the second only
/// without the first, which earlier builds compare with the whole byte.
pub(super) const HAS_CERTIFICATE: u8 = 1;
pub(super) const PROVES_PASSWORDS: u8 = 2;
/// Sets the proofs of passwords apart from that of the handshake, which begins with a small length.
const PASSWORD_CONTEXT: &[u8] = b"password";

/// The side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// It opened the connection.
    Dialer,
    /// It accepted the connection.
    Listener,
}

impl Side {
    fn other(self) -> Side {
        match self {
            Side::Dialer => Side::Listener,
            Side::Listener => Side::Dialer,
        }
    }

    fn label(self) -> &'static [u8] {
        match self {
            Side::Dialer => b"EXPORTER-bailiwick-dialer",
            Side::Listener => b"EXPORTER-bailiwick-listener",
        }
    }
}

/// The reason why a connection could not be secured.
#[derive(Debug)]
pub(super) enum Insecure {
    /// It broke.
    Broken(io::Error),
    /// This node refuses the other one.
    RefusedHere(String),
    /// The other node refuses this one.
    RefusedThere(String),
}

impl From<io::Error> for Insecure {
    fn from(error: io::Error) -> Insecure {
        tls::describe(&error).map_or(Insecure::Broken(error), Insecure::RefusedHere)
    }
}

/// A connection whose handshake is over.
pub(super) enum Stream {
    Plain(TcpStream),
    Encrypted(Box<EncryptedStream>),
}

/// The outcome of a handshake in which both sides have accepted.
pub(super) struct Agreement<'a> {
    pub(super) side: Side,
    pub(super) policy: &'a Policy,
    /// The other node, with the best protection that both offer.
    pub(super) peer: &'a Hello,
    /// The messages of the handshake.
    pub(super) seen: &'a [u8],
}

/// The keys of this node, ready for connections.
pub(super) struct Security {
    key: OwnKey,
    endpoint: Endpoint,
    secret: Option<SharedSecrets>,
    gate: Gate,
}

/// The other side of a call.
#[derive(Clone, Copy)]
pub(super) struct CallPartner {
    pub(super) key: [u8; KEY_BYTES],
    pub(super) is_proved: bool,
}

impl Security {
    pub(super) fn new(config: &LinkSecurity) -> Result<Security, rustls::Error> {
        let key = OwnKey::new(&config.key)?;
        Ok(Security {
            endpoint: Endpoint::with_raw_key(key.raw())?,
            key,
            secret: config.secret.clone(),
            gate: config.gate.clone(),
        })
    }

    /// Protects a connection as agreed; `events` decides about the other node's key.
    pub(super) async fn secure(
        &self,
        stream: TcpStream,
        agreement: Agreement<'_>,
        events: &dyn LinkEvents,
    ) -> Result<Stream, Insecure> {
        let Agreement {
            side,
            policy,
            peer,
            seen,
        } = agreement;
        let admitted = policy.admit(peer.node, peer.protection);
        let certificates = match peer.protection {
            Protection::Plain => {
                admitted.map_err(Insecure::RefusedHere)?;
                // With encryption off, the operator vouches for the network.
                let is_spared = policy.encryption == PeerEncryption::Off
                    || self.gate.rules().demand.spares(is_near(&stream));
                if !is_spared {
                    let admitted = events.admit_unproved(peer, None, side == Side::Dialer);
                    admitted.map_err(Insecure::RefusedHere)?;
                }
                return Ok(Stream::Plain(stream));
            }
            Protection::NodeKey => None,
            Protection::Certificate => policy.certificates.as_deref(),
        };
        let (mut stream, key) = self.prove(stream, side, certificates, seen).await?;
        let is_proved = certificates.is_some()
            || key.is_ok()
                && self
                    .pass_gate(
                        &mut stream,
                        side,
                        peer.level.has(Feature::LINK_PASSWORD_PROOF),
                    )
                    .await?;
        let verdict = admitted.and(key).and_then(|key| {
            if let Some(certificates) = certificates {
                let name = policy.names.get(&peer.node).map(String::as_str);
                certificates.check(peer.node, name, shown(&stream))?;
            }
            match is_proved {
                true => events.admit_key(peer, &key),
                false => events.admit_unproved(peer, Some(&key), side == Side::Dialer),
            }
        });
        conclude(&mut stream, verdict).await?;
        Ok(Stream::Encrypted(Box::new(stream)))
    }

    /// Protects a call. `offers` are the bytes that the two sides have begun with.
    pub(super) async fn secure_call(
        &self,
        stream: TcpStream,
        side: Side,
        own: Option<&Certificates>,
        offers: [u8; 2],
    ) -> Result<(EncryptedStream, CallPartner), Insecure> {
        let certificates = own.filter(|_| offers == [HAS_CERTIFICATE; 2]);
        let (mut stream, key) = self.prove(stream, side, certificates, &offers).await?;
        let tells = offers.iter().all(|offer| offer & PROVES_PASSWORDS != 0);
        let is_proved = certificates.is_some()
            || key.is_ok() && self.pass_gate(&mut stream, side, tells).await?;
        let key = key.and_then(|key| match certificates {
            Some(certificates) => certificates.check_issuer(shown(&stream)).map(|()| key),
            None if own.is_some_and(|own| own.are_required) => Err(
                "only one of the two nodes has a certificate for links; see --peer-tls-cert-file"
                    .to_owned(),
            ),
            None => Ok(key),
        });
        conclude(&mut stream, key.clone().map(drop)).await?;
        let key = key.map_err(Insecure::RefusedHere)?;
        Ok((stream, CallPartner { key, is_proved }))
    }

    /// Whether the other side, whose proof of the handshake was right, has shown all that the gate
    /// asks for. Only if it `tells` its passwords are they compared.
    async fn pass_gate(
        &self,
        stream: &mut EncryptedStream,
        side: Side,
        tells: bool,
    ) -> io::Result<bool> {
        if self.secret.is_some() {
            return Ok(true);
        }
        let rules = self.gate.rules();
        let is_spared = rules.demand.spares(is_near(stream.get_ref().0.get_ref()));
        if !tells {
            return Ok(is_spared);
        }
        let of_both = |password: &PasswordDigest| {
            let context = [PASSWORD_CONTEXT, password].concat();
            let of = |side| export(stream, side, &context);
            Ok([of(Side::Dialer)?, of(Side::Listener)?])
        };
        let proofs = rules.passwords.iter().map(of_both);
        let proofs = proofs.collect::<io::Result<Vec<_>>>()?;
        let is_shared = match side {
            Side::Dialer => gate::offer(stream, &proofs).await?,
            Side::Listener => gate::answer(stream, &proofs).await?,
        };
        Ok(is_shared || is_spared)
    }

    /// Begins TLS and exchanges the proofs. Returns the key that the other side has proved to own,
    /// or the reason to refuse it.
    async fn prove(
        &self,
        stream: TcpStream,
        side: Side,
        certificates: Option<&Certificates>,
        seen: &[u8],
    ) -> Result<(EncryptedStream, Result<[u8; KEY_BYTES], String>), Insecure> {
        let endpoint = certificates.map_or(&self.endpoint, |it| &it.endpoint);
        let mut stream = match side {
            Side::Dialer => endpoint.connect(stream).await?,
            Side::Listener => endpoint.accept(stream).await?,
        };
        let secrets = self.secret.as_ref().map(SharedSecrets::current);
        let secrets = secrets.unwrap_or_default();
        let mut own = proof(&stream, side, &secrets.own, seen)?.to_vec();
        if certificates.is_some() {
            own.extend(self.key.claim(&own).map_err(io::Error::other)?);
        }
        stream.write_all(&own).await?;
        stream.flush().await?;
        let theirs = &mut [0; PROOF_BYTES + CLAIM_BYTES][..own.len()];
        stream.read_exact(theirs).await?;
        let valid = (secrets.all()).map(|secret| proof(&stream, side.other(), secret, seen));
        let valid = valid.collect::<io::Result<Vec<_>>>()?;
        let (shown_proof, claim) = theirs.split_at(PROOF_BYTES);
        let Some(&expected) = valid.iter().find(|it| *it == shown_proof) else {
            return Ok((stream, Err(self.wrong_proof().to_owned())));
        };
        let key = match certificates {
            Some(_) => key::from_claim(claim, &expected),
            None => shown(&stream).first().and_then(|raw| key::from_raw(raw)),
        };
        let unproved = || "the other side does not prove that it has a node key".to_owned();
        Ok((stream, key.ok_or_else(unproved)))
    }

    /// The likely reason why the other side's proof is wrong.
    fn wrong_proof(&self) -> &'static str {
        match self.secret {
            Some(_) => SECRETS_DIFFER,
            None => SECRET_IS_MISSING,
        }
    }
}

/// Shows that one side has seen this handshake and knows this secret, which is empty for none.
fn proof(
    stream: &EncryptedStream,
    side: Side,
    secret: &[u8],
    seen: &[u8],
) -> io::Result<[u8; PROOF_BYTES]> {
    let length = (secret.len() as u64).to_le_bytes();
    export(stream, side, &[&length, secret, seen].concat())
}

/// A number that follows from `context`, and belongs to one side of this connection alone.
fn export(stream: &EncryptedStream, side: Side, context: &[u8]) -> io::Result<[u8; PROOF_BYTES]> {
    let (proof, context) = ([0; PROOF_BYTES], Some(context));
    let exported = match stream {
        TlsStream::Client(stream) => {
            let (_, session) = stream.get_ref();
            session.export_keying_material(proof, side.label(), context)
        }
        TlsStream::Server(stream) => {
            let (_, session) = stream.get_ref();
            session.export_keying_material(proof, side.label(), context)
        }
    };
    exported.map_err(io::Error::other)
}

/// Whether the other side is on this machine, in the sense of protected mode.
fn is_near(stream: &TcpStream) -> bool {
    let address = stream.peer_addr();
    address.is_ok_and(|address| address.ip().to_canonical().is_loopback())
}

/// The certificates or the raw key of the other side.
fn shown(stream: &EncryptedStream) -> &[CertificateDer<'static>] {
    let (_, session) = stream.get_ref();
    session.peer_certificates().unwrap_or_default()
}

/// Tells the other side this node's verdict, and hears its verdict in turn.
async fn conclude(
    stream: &mut EncryptedStream,
    verdict: Result<(), String>,
) -> Result<(), Insecure> {
    let own = verdict.as_ref().err().map_or("", String::as_str);
    // Even a node that refuses reads on: a socket that is closed with unread bytes is reset, and
    // the reason may be lost.
    let theirs = exchange_reasons(stream, own).await;
    verdict.map_err(Insecure::RefusedHere)?;
    match theirs?.as_slice() {
        [] => Ok(()),
        reason => Err(Insecure::RefusedThere(plain(reason))),
    }
}

async fn exchange_reasons(stream: &mut EncryptedStream, own: &str) -> io::Result<Vec<u8>> {
    let own = &own.as_bytes()[..own.len().min(MAX_REASON_BYTES)];
    let length = u16::try_from(own.len()).expect("it is cut").to_le_bytes();
    stream.write_all(&[&length[..], own].concat()).await?;
    stream.flush().await?;
    let length = stream.read_u16_le().await?;
    let mut theirs = vec![0; usize::from(length).min(MAX_REASON_BYTES)];
    stream.read_exact(&mut theirs).await?;
    Ok(theirs)
}

/// A text for logs and replies, where control characters could forge lines.
fn plain(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}
