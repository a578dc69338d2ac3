//! Cipher suites by the names that OpenSSL, and so Redis's settings, give them.

use rustls::crypto::aws_lc_rs::cipher_suite as suite;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

/// The suites of TLS 1.3, the preferred ones first.
const TLS13: [(&str, SupportedCipherSuite); 3] = [
    ("TLS_AES_256_GCM_SHA384", suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_AES_128_GCM_SHA256", suite::TLS13_AES_128_GCM_SHA256),
    (
        "TLS_CHACHA20_POLY1305_SHA256",
        suite::TLS13_CHACHA20_POLY1305_SHA256,
    ),
];

/// The suites of TLS 1.2.
const TLS12: [(&str, SupportedCipherSuite); 6] = [
    (
        "ECDHE-ECDSA-AES256-GCM-SHA384",
        suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-RSA-AES256-GCM-SHA384",
        suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-ECDSA-AES128-GCM-SHA256",
        suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-RSA-AES128-GCM-SHA256",
        suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-ECDSA-CHACHA20-POLY1305",
        suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "ECDHE-RSA-CHACHA20-POLY1305",
        suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// Returns the versions that `tls-protocols` names; both if it is empty.
///
/// # Errors
/// It names another one.
pub(super) fn protocols(text: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut versions = Vec::new();
    for word in text.split_whitespace() {
        versions.push(match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => &version::TLS12,
            "tlsv1.3" => &version::TLS13,
            _ => {
                return Err(format!(
                    "{word} is not supported, only TLSv1.2 and TLSv1.3 are"
                ));
            }
        });
    }
    if versions.is_empty() {
        versions = vec![&version::TLS13, &version::TLS12];
    }
    Ok(versions)
}

/// Returns the suites for TLS 1.3 that `tls-ciphersuites` names, in its order; all if it is empty.
///
/// # Errors
/// It names one that does not exist.
pub(super) fn for_tls13(text: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let find = |name: &str| {
        let known = TLS13
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        known
            .map(|(_, suite)| *suite)
            .ok_or_else(|| unknown(name, &TLS13))
    };
    let chosen: Vec<_> = words(text).map(find).collect::<Result<_, _>>()?;
    Ok(if chosen.is_empty() {
        TLS13.map(|(_, suite)| suite).to_vec()
    } else {
        chosen
    })
}

/// Returns the suites for TLS 1.2 that `tls-ciphers` describes, in its order; all if it is empty.
/// Like OpenSSL, it ignores words that describe none of them, as long as something is left.
///
/// # Errors
/// Nothing is left.
pub(super) fn for_tls12(text: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let all = || TLS12.iter().map(|(name, _)| *name);
    let mut chosen: Vec<&str> = Vec::new();
    for word in words(text) {
        match word.strip_prefix(['!', '-']) {
            Some(without) => chosen.retain(|name| !describes(without, name)),
            None => {
                let more = all().filter(|name| describes(word, name));
                let more: Vec<_> = more.filter(|name| !chosen.contains(name)).collect();
                chosen.extend(more);
            }
        }
    }
    if words(text).next().is_none() {
        chosen = all().collect();
    }
    if chosen.is_empty() {
        return Err(unknown(text, &TLS12));
    }
    let suite = |name| TLS12.iter().find(|(known, _)| *known == name);
    Ok(chosen
        .into_iter()
        .filter_map(suite)
        .map(|(_, suite)| *suite)
        .collect())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split([':', ',', ' ']).filter(|word| !word.is_empty())
}

/// Whether a word of OpenSSL's cipher lists describes a suite: its name, or a part such as `AES128`;
/// parts that are joined by `+` all have to.
fn describes(word: &str, name: &str) -> bool {
    word.split('+').all(|part| match part {
        "ALL" | "DEFAULT" | "HIGH" | "TLSv1.2" | "EECDH" | "kEECDH" | "kECDHE" | "AEAD" => true,
        "AESGCM" => name.contains("-GCM-"),
        "AES" => name.contains("-AES"),
        "aRSA" => name.contains("-RSA-"),
        "aECDSA" => name.contains("-ECDSA-"),
        part => name == part || name.split('-').any(|of_name| of_name == part),
    })
}

fn unknown(text: &str, known: &[(&str, SupportedCipherSuite)]) -> String {
    let names: Vec<_> = known.iter().map(|(name, _)| *name).collect();
    format!(
        "{text:?} names none of the cipher suites that there are: {}",
        names.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<&'static str> {
        let suites = for_tls12(text).unwrap_or_default();
        let name = |suite| TLS12.iter().find(|(_, known)| *known == suite).unwrap().0;
        suites.into_iter().map(name).collect()
    }

    #[test]
    fn lists_are_those_of_openssl() {
        assert_eq!(names("").len(), 6);
        assert_eq!(names("DEFAULT:!MEDIUM").len(), 6);
        assert_eq!(
            names("ECDHE-RSA-AES128-GCM-SHA256:AES256-SHA"),
            ["ECDHE-RSA-AES128-GCM-SHA256"]
        );
        assert_eq!(
            names("HIGH:!aECDSA:!CHACHA20"),
            ["ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-AES128-GCM-SHA256"]
        );
        assert_eq!(names("ECDSA+AES128"), ["ECDHE-ECDSA-AES128-GCM-SHA256"]);
        assert!(for_tls12("AES256-SHA").is_err() && for_tls12("ALL:!ALL").is_err());
    }

    #[test]
    fn versions_and_suites_that_do_not_exist_are_refused() {
        assert_eq!(protocols("tlsv1.3").unwrap(), [&version::TLS13]);
        assert_eq!(protocols(" ").unwrap().len(), 2);
        assert!(protocols("TLSv1.1 TLSv1.2").is_err());
        assert_eq!(for_tls13("TLS_AES_128_GCM_SHA256").unwrap().len(), 1);
        assert!(for_tls13("TLS_AES_128_CCM_SHA256").is_err());
    }
}
