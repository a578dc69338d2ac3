//! One elliptic key in the forms in which OpenSSL saves keys, and an RSA key. They were made for
//! these tests and are used nowhere else.

use std::fs;

use rustls::SignatureAlgorithm;

use super::*;

fn check(text: &str, password: &str) -> Result<SignatureAlgorithm, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), text).unwrap();
    read(file.path(), password, "tls-key-file-pass").map(|key| key.algorithm())
}

#[test]
fn keys_are_read_in_every_form() {
    for text in [SEC1, PKCS8] {
        assert_eq!(check(text, ""), Ok(SignatureAlgorithm::ECDSA));
    }
    for text in [AES, DES3, OLD, OLD_AES256, OLD_DES3] {
        assert_eq!(check(text, "secret"), Ok(SignatureAlgorithm::ECDSA));
    }
    assert_eq!(check(PKCS1, ""), Ok(SignatureAlgorithm::RSA));
}

#[test]
fn a_key_that_cannot_be_used_is_refused_with_the_way_out() {
    for (text, password, expected) in [
        (AES, "", "it is encrypted; set tls-key-file-pass"),
        (AES, "wrong", "tls-key-file-pass is not its password"),
        (OLD, "", "it is encrypted; set tls-key-file-pass"),
        (OLD, "wrong", "tls-key-file-pass is not its password"),
        (
            &OLD.replace("AES-128", "ARIA-128"),
            "secret",
            "it is encrypted in a way that is not supported; convert it with: openssl pkcs8 ",
        ),
        ("nothing", "", "there is no private key in it"),
    ] {
        let refused = check(text, password).unwrap_err();
        assert!(refused.starts_with(expected), "{refused}");
    }
}

/// The key as `openssl ecparam -genkey` writes it, with the curve in a block of its own.
const SEC1: &str = "\
-----BEGIN EC PARAMETERS-----
BggqhkjOPQMBBw==
-----END EC PARAMETERS-----
-----BEGIN EC PRIVATE KEY-----
MHcCAQEEIEnijkPpIGvKm1Mto1WYXMUrDn280DVaIUn3MuFXL9YWoAoGCCqGSM49
AwEHoUQDQgAEXsXPh8cmapD+Ej8r+an1rvSRssgQNNT7C0M5ja7qRGCNtOY4zEj8
OaY/79FQLLty23yZXo6bgdGwh58lGPEW7g==
-----END EC PRIVATE KEY-----
";

/// The key in PKCS#8.
const PKCS8: &str = "\
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgSeKOQ+kga8qbUy2j
VZhcxSsOfbzQNVohSfcy4Vcv1hahRANCAARexc+HxyZqkP4SPyv5qfWu9JGyyBA0
1PsLQzmNrupEYI205jjMSPw5pj/v0VAsu3LbfJlejpuB0bCHnyUY8Rbu
-----END PRIVATE KEY-----
";

/// The key encrypted with AES; the password is `secret`.
const AES: &str = "\
-----BEGIN ENCRYPTED PRIVATE KEY-----
MIHsMFcGCSqGSIb3DQEFDTBKMCkGCSqGSIb3DQEFDDAcBAg02Km9rvWF5AICCAAw
DAYIKoZIhvcNAgkFADAdBglghkgBZQMEASoEEOHuDJJFeI8VDTCPepGexwAEgZAA
//rLkmMKePDaHzbWnughnl7oaAY6UhPjJeuEsSZaeNm89MPyNXp7bk1lOxLjIi0v
7tqiAAkKHunlIJxU/n0A2avV4Lf3VmsDzetmxrJ9UeodQzTSZT/lf79cQ6Khz5U5
W8LsSinm3iHPlmwqdmX23bsKWYvIUOPQ9BKx/NtA8jUuQHY3gp10qIBYDTaHjcI=
-----END ENCRYPTED PRIVATE KEY-----
";

/// The key encrypted with triple DES.
const DES3: &str = "\
-----BEGIN ENCRYPTED PRIVATE KEY-----
MIHjME4GCSqGSIb3DQEFDTBBMCkGCSqGSIb3DQEFDDAcBAhWEPUTVUFetQICCAAw
DAYIKoZIhvcNAgkFADAUBggqhkiG9w0DBwQImwv/3cvFrGIEgZB0tJURAzNFbH9+
q9fb1Bic3Inlo7uw8Q/dVrReVWcVt9YTMy0CcpLO22ncUYafdBmBjIfyXO1rWxe/
yhGtwj67LcDQkL6AYr1VHceQ3Yih1A8oWD2kKvdlyGdtmIZNryRi91kYnF9CgcIu
s0ngIkQb8CSw7Uiy+Alm6CvJiQcjF+1pJoCN0xmtMxtkhd94Fgo=
-----END ENCRYPTED PRIVATE KEY-----
";

/// The key encrypted in the old form.
const OLD: &str = "\
-----BEGIN EC PRIVATE KEY-----
Proc-Type: 4,ENCRYPTED
DEK-Info: AES-128-CBC,F343245CDAA38EBE2B41C8968C35560D

SumVvKtM6AJmRNOCj/H7kgJ1BcctANatDwDUWlxGzPUwcsHng1es4NDiuuWaKATj
0+KKk9ZhE6hIaexNALWkHELgmaczcDY1MW2hdlCZs9CheSeNl1M8QcribRoUc0CT
Vp6o4IOJaCZwA8LTT1bVDKxKxiEc6EtlaVYZbKNIFio=
-----END EC PRIVATE KEY-----
";

/// The same with a cipher whose key takes two rounds of MD5.
const OLD_AES256: &str = "\
-----BEGIN EC PRIVATE KEY-----
Proc-Type: 4,ENCRYPTED
DEK-Info: AES-256-CBC,9803000C7C4DB09646915003EBB407E9

uwWAKtSBwC41Ika5anJ86BuwT/RfNuqtwfKPlu9O+YgGCRKot38y226IxezIjqCc
0DgUsQELvTnYRPaXCGG8gLaU+E2/pXDHHHuz6BExbxb01CCNpV7UvfMGIFW/L8ez
+sku3pvvKv1s0hPIKMNHirVdQirZojx0VZ60WUY3nMo=
-----END EC PRIVATE KEY-----
";

/// The same with triple DES.
const OLD_DES3: &str = "\
-----BEGIN EC PRIVATE KEY-----
Proc-Type: 4,ENCRYPTED
DEK-Info: DES-EDE3-CBC,5E139FCCFC580371

M/myFjuWnNew0WBmUzkBUpT85tSGUdDjsNoNTkb8dArh6JGeigPBoQAvnI4L2lQJ
2oqdt2iIoRqUJ5ucUNvrpBnnb/r3TkYYND3E+mou63G+FY6TqlcqeFA0cna5mDrc
7hlU9oqyF5jWYjhALmJ35tyHWDMs6ihNbgKDt7muBIc=
-----END EC PRIVATE KEY-----
";

/// An RSA key in PKCS#1.
const PKCS1: &str = "\
-----BEGIN RSA PRIVATE KEY-----
MIIEowIBAAKCAQEAuQhyJZVCCKb/q1MmML9nYaARKtO0Ts6VmzX/d6iIoPQF5EEz
HiPqXcGRKYvaqcNuA3/1nVPy7kApz4sThoDiEqKVW5SOYPenDWej6pR64IEVW0fs
pXTm7N7Vewu7sa+Q3ZhVFU3UAP6mrLKj09htJE6TDLEoH49XOHXRLjbFqaqGqifp
iai5MmVAvS5Qb1Dcn8sZDFplbmZooS0sks7Tfxa3zIzhGU3TshP7eQGlpdX31Zjb
QwMFIgas7DU7/6VnPZ94GWajIKTPr8bDFEbHi2f7qdnNYVMERLDPpbJrCOK+esVW
09AhiQM+/42rGwRELez4e3bav2KtkN2KzWdtcQIDAQABAoIBAAXSLfMgO7RVeqAb
bM1mTByOYlPgVqEPDzZTj86mIuw7WQ8Z/P9y/k3GR+iQcYfbMdQS27mAGVmk85vH
oozd857F9iBsL0F+MQdzLf00gBwde3xEaj23TIeBqCInl5dKsGpEP1L9AJEqcbhn
o09IFQDqJuakkSBTDFmmnTbQus2wVbf2FOv6VFrCxhrXYEdfLmVndnaQWzRwAEAH
q9FTDtTu0mqDH4HcTnE5OhDpVnIF62cfwx3Tc/W/p3js2jqrZr9TWGhbcFQoWCPo
Scv5WOnjW4+7DzlAWK1pee4qu4Wc/hSugbOjfaRRN11KyeMX+ZKv0I2YTIDhmWu+
n6/GlmUCgYEA5Gj5+K0fVGjNjF2OceV5D1okw2khipigyOwcsFsiwEcgu9mu5WlP
mwMr6zvo+O7gBeUi8yThazYMovQ070UEOF12GtB60Y68aS6NqJyyJtFXVg+rq3Oi
IJZ6M9eBFRJ01L4welWQUGenYMlaqyVzxLBVTZwdQDgijnbkBf2LQR0CgYEAz2Ij
rj0jUZexXJLYcXVkO1W/Lyx6uQZ7UWqi7WVJp2GZf72oL4dp7d6IyrgoPojJoHsS
Y3dOHEV8iphiP3DD9cMQaLbL4oG2sma48DfNolfA8DcciaGBl0FM4o//BmQg5+Ix
ayRsDCIXJoGsYZmDISKXqzGw0XsJ0sIu+x+6IWUCgYEAmNuUJpMde2zj2oMl+B09
JkQKhGgQFWPNfoldLbzgBdPUGUM2I7uVlcTKmJOwdx/N9sQA3r2YyhoS3N8XqeUD
TQFnL8zD1Qh0GOQZ03SCWS4SB7tXBNfO8YYi5Bzd+w8t9s4NPWGTweuMfV5jelQH
JONpQxYuETNAFR2FvmiO0BUCgYBj1sx0ssxRGKVzeuKm5KwngKV1EYXXk85EqQDd
JzkpUuxyOh1BHIEb2lmitrvxNytSjk2RAzvgknddxfTus9wzcgBxWSeY2XfaNWft
hgACmxqwyud7PvzDk9Vu8YIGUqgg2p2OBk/aG4Nnr2AM8LnXdu7rpRWKFCDrjT7O
+TxDnQKBgCz6ot4KAfJEoRl/WMpdnSImqP7JSMUteAz+KWQ6TQEp7RWVZnfN1Tjf
YjfEAbQEHKtXoQoILhQqWgwcHusw09FUlM7NOaIZ2sxQLSD8wk/aQsrNRAoqBq5g
HOiaiGhGVq2eEkVNFN6pHtxVbe52HyO4cBA+zqj3oB1xhlfX4gr9
-----END RSA PRIVATE KEY-----
";
