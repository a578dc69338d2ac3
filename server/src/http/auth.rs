//! The user of a request.
//!
//! A token is `user:password`, or the password of the default user. So there is nothing to store or
//! replicate besides users, a token ends with its password, and the hashes that `ACL LIST` shows
//! are no help in making one.

use std::sync::Arc;

use bailiwick_frame::RequestBuf;
use bailiwick_services::acl;
use bailiwick_settings::clock;
use bailiwick_settings::config::CertificateUser;
use bailiwick_state_machine::acl::{DEFAULT_USER, Reason, User, refusal};
use bailiwick_state_machine::commands::lookup;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;

use super::peer::HttpPeer;
use super::request::{HttpRequest, TOKEN_PARAMETER, query};
use super::response::HttpError;
use crate::clients::Client;
use crate::commands::client_line;

const PROTECTED: HttpError = HttpError::fixed(
    StatusCode::FORBIDDEN,
    "DENIED Bailiwick runs in protected mode: no password is set, so only clients on the same \
     machine are served. Set a password (requirepass), or switch protected-mode off if the network \
     is trusted.",
);
const NO_TOKEN: HttpError = HttpError::fixed(
    StatusCode::UNAUTHORIZED,
    "NOAUTH Authentication required: send the header Authorization: Bearer USER:PASSWORD",
);
const WRONG_PASSWORD: HttpError = HttpError::fixed(
    StatusCode::UNAUTHORIZED,
    "WRONGPASS invalid username-password pair or user is disabled.",
);
const USER_IS_OFF: HttpError = HttpError::fixed(
    StatusCode::FORBIDDEN,
    "NOPERM The user of the certificate is off",
);

/// The user of a request, and how it was established.
pub(super) struct Login {
    pub(super) user: Arc<User>,
    /// True if the credentials cannot come from a link or an image on a foreign page.
    pub(super) is_deliberate: bool,
}

/// Finds the user by the header, the query or the certificate, in this order.
pub(super) fn log_in(peer: &HttpPeer, request: &HttpRequest) -> Result<Login, HttpError> {
    let node = peer.node();
    let default = node.users.default_user();
    let is_near = peer.address.ip().to_canonical().is_loopback();
    if node.settings.load().protected_mode && default.needs_no_password() && !is_near {
        return Err(PROTECTED);
    }
    if let Some(header) = request.headers().get("authorization") {
        return by_header(peer, header.as_bytes());
    }
    let mut parameters = query(request).into_iter();
    if let Some((_, token)) = parameters.find(|(name, _)| name == TOKEN_PARAMETER) {
        let user = by_token(peer, &token.unwrap_or_default())?;
        // Anybody can write a token into a link if every token is right.
        let is_deliberate = !user.needs_no_password();
        return Ok(Login {
            user,
            is_deliberate,
        });
    }
    let anonymous = || default.needs_no_password().then(|| default.clone());
    let user = by_certificate(peer)?.or_else(anonymous).ok_or(NO_TOKEN)?;
    Ok(Login {
        user,
        is_deliberate: false,
    })
}

/// Refuses a user who may not run this command, for pages that show what it does.
pub(super) fn check_permission(user: &User, line: &str) -> Result<(), HttpError> {
    let words = RequestBuf::of(line.split(' ').map(str::as_bytes));
    let command = lookup(words.get(0)).expect("the command is in the table");
    user.denies(command, words.get(0)).map_or(Ok(()), |denied| {
        let text = refusal(&user.name, denied, command).to_string();
        Err(HttpError::new(StatusCode::FORBIDDEN, text))
    })
}

fn by_header(peer: &HttpPeer, header: &[u8]) -> Result<Login, HttpError> {
    let (scheme, value) = split_at(header, b' ').unwrap_or((header, b""));
    let value = value.trim_ascii();
    let (user, is_deliberate) = match &*scheme.to_ascii_lowercase() {
        b"bearer" => (by_token(peer, value)?, true),
        // Browsers add this by themselves once a proxy has asked for it.
        b"basic" => {
            let token = STANDARD.decode(value).map_err(|_| NO_TOKEN)?;
            (by_token(peer, &token)?, false)
        }
        _ => return Err(NO_TOKEN),
    };
    Ok(Login {
        user,
        is_deliberate,
    })
}

fn by_token(peer: &HttpPeer, token: &[u8]) -> Result<Arc<User>, HttpError> {
    let (users, default) = (&peer.node().users, DEFAULT_USER.as_bytes());
    let (name, password) = split_at(token, b':').unwrap_or((b"", token));
    let name = if name.is_empty() { default } else { name };
    // The default user's password may have a colon. But a wrong password of another user must not
    // give the rights of a default user who accepts any.
    let as_default = || {
        users
            .authenticate(default, token)
            .filter(|user| !user.needs_no_password())
    };
    // As with AUTH, a password alone is a mistake if the default user has none.
    let is_named = password.len() < token.len();
    let found = users
        .authenticate(name, password)
        .filter(|_| is_named)
        .or_else(as_default);
    found.ok_or_else(|| {
        // A name that no user has may be the beginning of a password.
        let known = users.get(&String::from_utf8_lossy(name));
        let name = known.as_ref().map_or(DEFAULT_USER, |user| &user.name);
        log_denial(peer, Reason::Auth, b"AUTH", name);
        WRONG_PASSWORD
    })
}

fn by_certificate(peer: &HttpPeer) -> Result<Option<Arc<User>>, HttpError> {
    let node = peer.node();
    let names_user = node.settings.load().tls.auth_clients_user != CertificateUser::Off;
    let Some(name) = peer.common_name.as_ref().filter(|_| names_user) else {
        return Ok(None);
    };
    let user = node.users.get(name);
    if user.as_ref().is_some_and(|user| user.rules().is_on()) {
        return Ok(user);
    }
    log_denial(peer, Reason::TlsCertificate, b"", name);
    user.map_or(Ok(None), |_| Err(USER_IS_OFF))
}

fn log_denial(peer: &HttpPeer, reason: Reason, object: &[u8], name: &str) {
    let now_ms = clock::monotonic_ms();
    let (address, local) = (peer.address.to_string(), peer.local_address.to_string());
    let client = Client::new(0, address, local, -1, now_ms);
    let entry = acl::AclLogEntry {
        reason,
        context: acl::AclLogContext::Toplevel,
        object: object.to_vec(),
        username: name.to_owned(),
        client: client_line(&client, now_ms, None),
        time_ms: clock::now_ms(),
    };
    peer.node().note_denial(entry, &client, "http");
}

fn split_at(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}
