//! Keys that are encrypted in OpenSSL's traditional form, with a `DEK-Info` header.

use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::TdesEde3;
use md5::{Digest as _, Md5};

/// Number of bytes of the initialisation vector that are also the salt.
const SALT_BYTES: usize = 8;

/// Decrypts a key; `dek_info` is a cipher, a comma and a vector in hexadecimal. `None` if that is
/// not supported, and no bytes if the password is found to be wrong.
pub(super) fn decrypt(dek_info: &str, sealed: &[u8], password: &str) -> Option<Vec<u8>> {
    let (cipher, digits) = dek_info.split_once(',')?;
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let iv: Vec<u8> = (0..digits.len())
        .step_by(2)
        .map(byte)
        .collect::<Option<_>>()?;
    let salted = [password.as_bytes(), iv.get(..SALT_BYTES)?].concat();
    let first = Md5::digest(&salted).to_vec();
    let second = Md5::digest([&first[..], &salted].concat()).to_vec();
    let key = [first, second].concat();
    match cipher {
        "AES-128-CBC" => decrypt_with::<Aes128>(&key[..16], &iv, sealed),
        "AES-192-CBC" => decrypt_with::<Aes192>(&key[..24], &iv, sealed),
        "AES-256-CBC" => decrypt_with::<Aes256>(&key, &iv, sealed),
        "DES-EDE3-CBC" => decrypt_with::<TdesEde3>(&key[..24], &iv, sealed),
        _ => None,
    }
}

fn decrypt_with<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    sealed: &[u8],
) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    let mut buffer = sealed.to_vec();
    let decrypted = decryptor.decrypt_padded::<Pkcs7>(&mut buffer);
    Some(decrypted.unwrap_or_default().to_vec())
}
