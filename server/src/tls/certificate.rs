//! The fields that the node reads from a certificate itself. Whether a certificate can be trusted
//! is decided by the library, with the exceptions in `authorities`.

use std::time::Duration;

use rustls::CertificateError;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};

/// Tags of the DER encoding.
mod tag {
    pub(super) const BOOLEAN: u8 = 0x01;
    pub(super) const BIT_STRING: u8 = 0x03;
    pub(super) const OCTET_STRING: u8 = 0x04;
    pub(super) const OBJECT_ID: u8 = 0x06;
    pub(super) const BMP_STRING: u8 = 0x1e;
    pub(super) const UTC_TIME: u8 = 0x17;
    pub(super) const SEQUENCE: u8 = 0x30;
    pub(super) const SET: u8 = 0x31;
    /// The version of a certificate, which may be left out.
    pub(super) const VERSION: u8 = 0xa0;
    pub(super) const EXTENSIONS: u8 = 0xa3;
}

/// Object id 2.5.4.3.
const COMMON_NAME: [u8; 3] = [0x55, 0x04, 0x03];
/// Object ids 2.5.29.17, 30 and 37.
const ALTERNATIVE_NAMES: [u8; 3] = [0x55, 0x1d, 17];
const NAME_CONSTRAINTS: [u8; 3] = [0x55, 0x1d, 30];
const EXTENDED_KEY_USAGE: [u8; 3] = [0x55, 0x1d, 37];
/// Object id 1.3.6.1.5.5.7.3, to which a [`Purpose`] is appended.
const KEY_PURPOSES: [u8; 7] = [0x2b, 6, 1, 5, 5, 7, 3];

const SECONDS_A_DAY: i64 = 24 * 3600;

/// The side of a connection on which a certificate is shown.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Server = 1,
    Client = 2,
}

/// Parts of a certificate.
pub(super) struct CertificateFields<'c> {
    pub(super) is_version_1: bool,
    pub(super) issuer: &'c [u8],
    pub(super) subject: &'c [u8],
    /// The first and the last second at which it is valid, since 1970.
    pub(super) validity: (i64, i64),
    /// The public key with its algorithm, as a whole element.
    pub(super) key_info: &'c [u8],
    /// Object id and value of each extension.
    extensions: Vec<(&'c [u8], &'c [u8])>,
    /// The bytes that the issuer has signed.
    signed: &'c [u8],
    signature_algorithm: &'c [u8],
    signature: &'c [u8],
}

impl<'c> CertificateFields<'c> {
    pub(super) fn of(mut certificate: &'c [u8]) -> Option<Self> {
        let mut outer = expect(&mut certificate, tag::SEQUENCE)?;
        let signed = whole(&mut outer)?;
        let mut rest = expect(&mut &*signed, tag::SEQUENCE)?;
        let has_version = rest.first() == Some(&tag::VERSION);
        if has_version {
            element(&mut rest)?;
        }
        let _serial_number = element(&mut rest)?;
        let signature_algorithm = expect(&mut rest, tag::SEQUENCE)?;
        let issuer = expect(&mut rest, tag::SEQUENCE)?;
        let mut times = expect(&mut rest, tag::SEQUENCE)?;
        let subject = expect(&mut rest, tag::SEQUENCE)?;
        let key_info = whole(&mut rest)?;
        // The algorithm is repeated outside of what is signed.
        element(&mut outer)?;
        Some(Self {
            is_version_1: !has_version && rest.is_empty(),
            issuer,
            subject,
            validity: (
                seconds(element(&mut times)?)?,
                seconds(element(&mut times)?)?,
            ),
            key_info,
            extensions: extensions(rest)?,
            signed,
            signature_algorithm,
            signature: bits(&mut outer)?,
        })
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    pub(super) fn has_alternative_names(&self) -> bool {
        self.extension(ALTERNATIVE_NAMES).is_some()
    }

    pub(super) fn constrains_names(&self) -> bool {
        self.extension(NAME_CONSTRAINTS).is_some()
    }

    /// Checks the dates, and the extended key usage if there is one.
    pub(super) fn check_use(
        &self,
        purpose: Purpose,
        time: UnixTime,
    ) -> Result<(), CertificateError> {
        let [not_before, not_after] = [self.validity.0, self.validity.1]
            .map(|it| UnixTime::since_unix_epoch(Duration::from_secs(it.max(0).unsigned_abs())));
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before });
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after });
        }
        let Some(mut usage) = self.extension(EXTENDED_KEY_USAGE) else {
            return Ok(());
        };
        let mut listed = expect(&mut usage, tag::SEQUENCE).unwrap_or_default();
        let mut purposes = std::iter::from_fn(|| expect(&mut listed, tag::OBJECT_ID));
        match purposes.any(|it| it.split_last() == Some((&(purpose as u8), &KEY_PURPOSES[..]))) {
            true => Ok(()),
            false => Err(CertificateError::InvalidPurpose),
        }
    }

    /// Whether the key of this certificate has signed another one.
    pub(super) fn has_signed(
        &self,
        other: &CertificateFields<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        algorithms.all.iter().any(|algorithm| {
            *algorithm.signature_alg_id() == *other.signature_algorithm
                && self.key_verifies(*algorithm, other.signed, other.signature)
        })
    }

    /// Whether the key of this certificate is one for the algorithm, and has made the signature.
    pub(super) fn key_verifies(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let mut info = expect(&mut &*self.key_info, tag::SEQUENCE).unwrap_or_default();
        expect(&mut info, tag::SEQUENCE) == Some(&*algorithm.public_key_alg_id())
            && bits(&mut info)
                .is_some_and(|key| algorithm.verify_signature(key, message, signature).is_ok())
    }

    fn extension(&self, id: [u8; 3]) -> Option<&'c [u8]> {
        let found = self.extensions.iter().find(|(other, _)| *other == id);
        found.map(|(_, value)| *value)
    }
}

/// Returns the first common name of the certificate's subject.
#[must_use]
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let mut names = CertificateFields::of(certificate)?.subject;
    while !names.is_empty() {
        let mut set = expect(&mut names, tag::SET)?;
        while !set.is_empty() {
            let mut attribute = expect(&mut set, tag::SEQUENCE)?;
            if expect(&mut attribute, tag::OBJECT_ID)? == COMMON_NAME {
                return text(element(&mut attribute)?);
            }
        }
    }
    None
}

/// Returns the first and the last second at which a certificate is valid, since 1970.
pub(super) fn validity(certificate: &[u8]) -> Option<(i64, i64)> {
    Some(CertificateFields::of(certificate)?.validity)
}

/// Reads what follows the key.
fn extensions(mut rest: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (tag::EXTENSIONS, mut wrapped) = element(&mut rest)? else {
            continue;
        };
        let mut list = expect(&mut wrapped, tag::SEQUENCE)?;
        while !list.is_empty() {
            let mut extension = expect(&mut list, tag::SEQUENCE)?;
            let id = expect(&mut extension, tag::OBJECT_ID)?;
            if extension.first() == Some(&tag::BOOLEAN) {
                element(&mut extension)?;
            }
            found.push((id, expect(&mut extension, tag::OCTET_STRING)?));
        }
    }
    Some(found)
}

/// Splits the first element off, and returns it with its tag and its length.
fn whole<'c>(bytes: &mut &'c [u8]) -> Option<&'c [u8]> {
    let before = *bytes;
    element(bytes)?;
    Some(&before[..before.len() - bytes.len()])
}

/// Splits off a string of bits that are whole bytes.
fn bits<'c>(bytes: &mut &'c [u8]) -> Option<&'c [u8]> {
    expect(bytes, tag::BIT_STRING)?.strip_prefix(&[0])
}

/// Splits the first element off, and returns its tag and its contents.
fn element<'c>(bytes: &mut &'c [u8]) -> Option<(u8, &'c [u8])> {
    let (&[tag, first], mut rest) = bytes.split_first_chunk()?;
    let mut length = usize::from(first);
    if first >= 0x80 {
        // A longer length follows in this many bytes.
        let (digits, after) = rest.split_at_checked(length - 0x80)?;
        if digits.is_empty() || digits.len() > 3 {
            return None;
        }
        length = digits
            .iter()
            .fold(0, |sum, digit| sum << 8 | usize::from(*digit));
        rest = after;
    }
    let (contents, after) = rest.split_at_checked(length)?;
    *bytes = after;
    Some((tag, contents))
}

fn expect<'c>(bytes: &mut &'c [u8], wanted: u8) -> Option<&'c [u8]> {
    let (tag, contents) = element(bytes)?;
    (tag == wanted).then_some(contents)
}

fn text((tag, bytes): (u8, &[u8])) -> Option<String> {
    if tag != tag::BMP_STRING {
        return String::from_utf8(bytes.to_vec()).ok();
    }
    let (units, []) = bytes.as_chunks() else {
        return None;
    };
    let units: Vec<u16> = units.iter().map(|unit| u16::from_be_bytes(*unit)).collect();
    String::from_utf16(&units).ok()
}

/// Parses `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ`.
fn seconds((tag, digits): (u8, &[u8])) -> Option<i64> {
    let digits = std::str::from_utf8(digits).ok()?.strip_suffix('Z')?;
    let (year, rest) = digits.split_at_checked(if tag == tag::UTC_TIME { 2 } else { 4 })?;
    let mut year: i64 = year.parse().ok()?;
    if tag == tag::UTC_TIME {
        year += if year < 50 { 2000 } else { 1900 };
    }
    let part = |at: usize| rest.get(2 * at..2 * at + 2)?.parse::<i64>().ok();
    let days = days_until(year, part(0)?, part(1)?);
    Some(days * SECONDS_A_DAY + part(2)? * 3600 + part(3)? * 60 + part(4)?)
}

/// Returns the days from 1970 until a day of the Gregorian calendar.
fn days_until(year: i64, month: i64, day: i64) -> i64 {
    // Years begin in March here, so that a leap day is the last day of its year.
    let (year, month) = if month > 2 {
        (year, month - 3)
    } else {
        (year - 1, month + 9)
    };
    let leap_days = year / 4 - year / 100 + year / 400;
    /// Days from March of the year 0 until 1970.
    const UNTIL_1970: i64 = 719_468;
    365 * year + leap_days + (153 * month + 2) / 5 + day - 1 - UNTIL_1970
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds_since_1970() {
        for (tag, digits, expected) in [
            (tag::UTC_TIME, "700101000000Z", 0),
            (tag::UTC_TIME, "491231235959Z", 2_524_607_999),
            (0x18, "20500101000000Z", 2_524_608_000),
            (0x18, "20240229120001Z", 1_709_208_001),
        ] {
            assert_eq!(
                seconds((tag, digits.as_bytes())),
                Some(expected),
                "{digits}"
            );
        }
        assert_eq!(seconds((tag::UTC_TIME, b"7001")), None);
    }

    #[test]
    fn what_is_no_certificate_has_no_name() {
        for bytes in [
            &b""[..],
            b"\x30",
            b"\x30\x84\xff\xff\xff\xff",
            b"\x30\x02\x30\x00",
        ] {
            assert_eq!(common_name(bytes), None);
            assert_eq!(validity(bytes), None);
        }
    }
}
