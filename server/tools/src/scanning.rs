//! Lists the databases and keys of a running server.

use bailiwick_frame::ErrorCode;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_services::node_client::{NodeClient, NodeError};

/// Number of keys in a page.
const PAGE_KEYS: &[u8] = b"256";

/// Selects a database; false if the node does not have it.
pub(crate) fn select(node: &mut NodeClient, database: u64) -> Result<bool, NodeError> {
    let number = database.to_string();
    match node.call(&[b"SELECT", number.as_bytes()])? {
        // Other errors, such as LOADING and BUSY, do not mean that the databases end here.
        Resp2Frame::Error(reply)
            if database > 0
                && matches!(
                    ErrorCode::of(&reply),
                    ErrorCode::Generic | ErrorCode::NoPerm
                ) =>
        {
            Ok(false)
        }
        Resp2Frame::Error(reply) => Err(node.refused(&format!("SELECT {number}"), reply)),
        _ => Ok(true),
    }
}

/// Returns the next cursor and a page of keys.
pub(crate) fn scan_page(
    node: &mut NodeClient,
    cursor: &[u8],
    pattern: Option<&[u8]>,
) -> Result<(Vec<u8>, Vec<Vec<u8>>), NodeError> {
    let mut words: Vec<&[u8]> = vec![b"SCAN", cursor, b"COUNT", PAGE_KEYS];
    words.extend(pattern.into_iter().flat_map(|it| [&b"MATCH"[..], it]));
    let reply = node.call(&words)?;
    let complaint = match &reply {
        Resp2Frame::Error(reply) => reply.clone(),
        _ => "something other than a page of keys".to_owned(),
    };
    page_of(reply).ok_or_else(|| node.refused("SCAN", complaint))
}

/// Parses cursor and keys from a reply to SCAN.
pub(crate) fn page_of(reply: Resp2Frame) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let Resp2Frame::Array(parts) = reply else {
        return None;
    };
    let Ok([Resp2Frame::BulkString(cursor), Resp2Frame::Array(keys)]) =
        <[Resp2Frame; 2]>::try_from(parts)
    else {
        return None;
    };
    let key = |key| match key {
        Resp2Frame::BulkString(key) => Some(key),
        _ => None,
    };
    let keys: Option<Vec<Vec<u8>>> = keys.into_iter().map(key).collect();
    Some((cursor, keys?))
}

/// The pattern that matches the keys with a prefix.
pub(super) fn pattern_of(prefix: &[u8]) -> Vec<u8> {
    let escape = |byte: &u8| b"*?[]\\".contains(byte).then_some(b'\\');
    let escaped = prefix
        .iter()
        .flat_map(|it| escape(it).into_iter().chain([*it]));
    escaped.chain(*b"*").collect()
}
