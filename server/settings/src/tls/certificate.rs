//! The fields that the node reads from a certificate itself. Whether a certificate can be trusted
//! is decided by rustls, with the exceptions in `authorities`.

use std::time::Duration;

use rustls::CertificateError;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use x509_parser::asn1_rs::{Any, BmpString, FromDer as _, Oid, Tag};
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::nom::Parser as _;
use x509_parser::oid_registry::{
    OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::x509::{AlgorithmIdentifier, X509Version};

/// The side of a connection on which a certificate is shown.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Server,
    Client,
}

/// A parsed certificate.
pub(super) struct CertificateFields<'c>(X509Certificate<'c>);

impl<'c> CertificateFields<'c> {
    pub(super) fn of(certificate: &'c [u8]) -> Option<Self> {
        // Anybody may show a certificate, so no more of it is parsed than is needed.
        let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
        Some(Self(parser.parse(certificate).ok()?.1))
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.0.version == X509Version::V1 && self.0.extensions().is_empty()
    }

    /// Returns the first and the last second at which it is valid, since 1970.
    pub(super) fn validity(&self) -> (i64, i64) {
        let dates = &self.0.validity;
        (dates.not_before.timestamp(), dates.not_after.timestamp())
    }

    /// Returns the public key with its algorithm, encoded.
    pub(super) fn key_info(&self) -> &'c [u8] {
        self.0.subject_pki.raw
    }

    /// Whether it names the subject of another certificate as its issuer.
    pub(super) fn is_issued_by(&self, other: &CertificateFields<'_>) -> bool {
        self.0.issuer.as_raw() == other.0.subject.as_raw()
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.is_issued_by(self)
    }

    pub(super) fn has_organization(&self, name: &str) -> bool {
        let mut organizations = self.0.subject.iter_organization();
        organizations.any(|it| it.attr_value().data == name.as_bytes())
    }

    pub(super) fn has_alternative_names(&self) -> bool {
        self.extension(&OID_X509_EXT_SUBJECT_ALT_NAME).is_some()
    }

    pub(super) fn constrains_names(&self) -> bool {
        self.extension(&OID_X509_EXT_NAME_CONSTRAINTS).is_some()
    }

    /// Checks the dates, and the extended key usage if there is one.
    pub(super) fn check_use(
        &self,
        purpose: Purpose,
        time: UnixTime,
    ) -> Result<(), CertificateError> {
        let [not_before, not_after] = <[i64; 2]>::from(self.validity())
            .map(|it| UnixTime::since_unix_epoch(Duration::from_secs(it.max(0).unsigned_abs())));
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before });
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after });
        }
        let usage = self.extension(&OID_X509_EXT_EXTENDED_KEY_USAGE);
        match (purpose, usage.map(ExtendedKeyUsage::from_der)) {
            (_, None) => Ok(()),
            (Purpose::Server, Some(Ok((_, usage)))) if usage.server_auth => Ok(()),
            (Purpose::Client, Some(Ok((_, usage)))) if usage.client_auth => Ok(()),
            _ => Err(CertificateError::InvalidPurpose),
        }
    }

    /// Whether the key of this certificate has signed another one.
    pub(super) fn has_signed(
        &self,
        other: &CertificateFields<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let (signed, signature) = (&other.0.tbs_certificate, &other.0.signature_value);
        algorithms.all.iter().any(|algorithm| {
            is_algorithm(&signed.signature, &algorithm.signature_alg_id())
                && signature.unused_bits == 0
                && self.key_verifies(*algorithm, signed.as_ref(), &signature.data)
        })
    }

    /// Whether the key of this certificate is one for the algorithm, and has made the signature.
    pub(super) fn key_verifies(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let (info, key) = (&self.0.subject_pki, &self.0.subject_pki.subject_public_key);
        is_algorithm(&info.algorithm, &algorithm.public_key_alg_id())
            && key.unused_bits == 0
            && algorithm
                .verify_signature(&key.data, message, signature)
                .is_ok()
    }

    fn extension(&self, id: &Oid<'_>) -> Option<&'c [u8]> {
        let found = self.0.extensions().iter().find(|it| it.oid == *id);
        found.map(|it| it.value)
    }
}

/// Returns the first common name of the certificate's subject.
#[must_use]
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let fields = CertificateFields::of(certificate)?;
    let name = fields.0.subject.iter_common_name().next()?.attr_value();
    match name.tag() {
        Tag::BmpString if name.data.len() % 2 == 1 => None,
        Tag::BmpString => Some(BmpString::try_from(name).ok()?.string()),
        _ => String::from_utf8(name.data.to_vec()).ok(),
    }
}

/// Returns the first certificate of a PEM text, in DER.
#[must_use]
pub fn first_certificate(pem: &str) -> Option<Vec<u8>> {
    let mut blocks = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
    let block = blocks.find(|block| block.label == "CERTIFICATE")?;
    Some(block.contents)
}

/// Returns the first and the last valid second, since 1970, of the certificate in a PEM text that is
/// for the public key with this encoding; of several, the latest.
#[must_use]
pub fn validity_for_key(pem: &str, key_info: &[u8]) -> Option<(i64, i64)> {
    let blocks = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
    let periods = blocks.filter_map(|block| {
        let fields = CertificateFields::of(&block.contents)?;
        (fields.key_info() == key_info).then(|| fields.validity())
    });
    periods.max_by_key(|(_, last_s)| *last_s)
}

/// Returns the first and the last second at which a certificate is valid, since 1970.
pub(super) fn validity(certificate: &[u8]) -> Option<(i64, i64)> {
    Some(CertificateFields::of(certificate)?.validity())
}

/// Whether an algorithm is the one that rustls describes by an encoded object id and parameters.
fn is_algorithm(algorithm: &AlgorithmIdentifier<'_>, encoded: &[u8]) -> bool {
    Oid::from_der(encoded).is_ok_and(|(rest, id)| {
        let parameters = Any::from_der(rest).ok().map(|(_, parameters)| parameters);
        id == algorithm.algorithm && parameters == algorithm.parameters
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UTF8_STRING: u8 = 0x0c;
    const TELETEX_STRING: u8 = 0x14;
    const BMP_STRING: u8 = 0x1e;

    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let contents = parts.concat();
        let len = u8::try_from(contents.len()).unwrap();
        let head: &[u8] = if len < 0x80 {
            &[tag, len]
        } else {
            &[tag, 0x81, len]
        };
        [head, &contents].concat()
    }

    /// Encodes a certificate with what strict parsers refuse: a padded serial number, a unit named by
    /// a UniversalString, and an extension whose object id has a number beyond 32 bits.
    fn odd_certificate((tag, common_name): (u8, &[u8]), time: &str) -> Vec<u8> {
        let sequence = |parts: &[&[u8]]| element(0x30, parts);
        let attribute =
            |id, value: &[u8]| element(0x31, &[&sequence(&[&[6, 3, 0x55, 4, id], value])]);
        let unit = attribute(11, b"\x1c\x04\0\0\0u");
        let name = sequence(&[&unit, &attribute(3, &element(tag, &[common_name]))]);
        let time = element(
            if time.len() == 13 { 0x17 } else { 0x18 },
            &[time.as_bytes()],
        );
        let (ed25519, bits) = (b"\x30\x05\x06\x03\x2b\x65\x70", b"\x03\x02\x00\x01");
        let extension = sequence(&[b"\x06\x08\x69\xff\xff\xff\xff\xff\xff\x7f", b"\x04\x00"]);
        let signed = sequence(&[
            b"\xa0\x03\x02\x01\x02",
            b"\x02\x03\x00\x00\x01",
            ed25519,
            &name,
            &sequence(&[&time, &time]),
            &name,
            &sequence(&[ed25519, bits]),
            &element(0xa3, &[&sequence(&[&extension])]),
        ]);
        sequence(&[&signed, ed25519, bits])
    }

    #[test]
    fn times_are_seconds_since_1970() {
        let read = |time| validity(&odd_certificate((UTF8_STRING, b"a"), time));
        for (time, expected) in [
            ("691231235959Z", -1),
            ("700101000000Z", 0),
            ("491231235959Z", 2_524_607_999),
            ("20500101000000Z", 2_524_608_000),
            ("20240229120001Z", 1_709_208_001),
            ("99991231235959Z", 253_402_300_799),
        ] {
            assert_eq!(read(time), Some((expected, expected)), "{time}");
        }
        assert_eq!(read("7001"), None);
    }

    #[test]
    fn the_common_name_of_an_odd_certificate_is_read() {
        for (name, expected) in [
            ((UTF8_STRING, "zoë".as_bytes()), Some("zoë")),
            ((TELETEX_STRING, b"a_b"), Some("a_b")),
            ((BMP_STRING, b"\0z\0o\0\xeb"), Some("zoë")),
            ((BMP_STRING, b"\0z\0"), None),
            ((UTF8_STRING, b"\xff"), None),
        ] {
            let certificate = odd_certificate(name, "700101000000Z");
            assert_eq!(common_name(&certificate).as_deref(), expected, "{name:?}");
        }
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
