//! The private key of a certificate.

mod traditional;

use std::path::Path;
use std::sync::Arc;

use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::crypto::aws_lc_rs::sign;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer};
use rustls::sign::SigningKey;

use super::pem::{self, Block};

const UNSUPPORTED: &str = "it is encrypted in a way that is not supported; convert it with: openssl \
    pkcs8 -topk8 -v2 aes-256-cbc -in THIS.key -out NEW.key";

/// Reads the first key of a file. `setting` is where the password comes from.
///
/// # Errors
/// The file cannot be read, has no key that can be used, or needs another password.
pub(super) fn read(
    path: &Path,
    password: &str,
    setting: &str,
) -> Result<Arc<dyn SigningKey>, String> {
    let blocks = pem::read(path)?;
    let key = blocks
        .into_iter()
        .find(|it| it.label.ends_with("PRIVATE KEY"));
    let key = key.ok_or("there is no private key in it")?;
    let der = decoded(key, password, setting)?;
    sign::any_supported_type(&der).map_err(|_| {
        "this kind of key cannot be used: RSA keys need 2048 to 8192 bits, and elliptic ones the \
         curve P-256, P-384 or Ed25519"
            .to_owned()
    })
}

fn decoded(
    mut key: Block,
    password: &str,
    setting: &str,
) -> Result<PrivateKeyDer<'static>, String> {
    if password.is_empty() && (key.dek_info.is_some() || key.label.starts_with("ENCRYPTED")) {
        return Err(format!("it is encrypted; set {setting}"));
    }
    if let Some(dek_info) = &key.dek_info {
        key.der = traditional::decrypt(dek_info, &key.der, password).ok_or(UNSUPPORTED)?;
        // The padding lets one wrong password in 256 pass.
        if PrivateKeyDer::try_from(&key.der[..]).is_err() {
            return Err(format!("{setting} is not its password"));
        }
    }
    Ok(match &*key.label {
        "RSA PRIVATE KEY" => PrivatePkcs1KeyDer::from(key.der).into(),
        "EC PRIVATE KEY" => PrivateSec1KeyDer::from(key.der).into(),
        "ENCRYPTED PRIVATE KEY" => decrypted(&key.der, password, setting)?.into(),
        "PRIVATE KEY" => PrivatePkcs8KeyDer::from(key.der).into(),
        other => return Err(format!("a {other} cannot be used")),
    })
}

fn decrypted(
    der: &[u8],
    password: &str,
    setting: &str,
) -> Result<PrivatePkcs8KeyDer<'static>, String> {
    let sealed = EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| UNSUPPORTED)?;
    match sealed.decrypt(password) {
        Ok(key) => Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec())),
        Err(_) => Err(format!("{setting} is not its password")),
    }
}

#[cfg(test)]
mod tests;
