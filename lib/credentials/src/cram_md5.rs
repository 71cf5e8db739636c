//! CRAM-MD5 (RFC 2195), the only mechanism of Mesos: the answer to a challenge is `<principal> <HMAC-MD5 in hexadecimal>`,
//! keyed with the secret.

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use secrecy::{ExposeSecret, SecretString};

use crate::credential::{Credential, Credentials};

/// Name of the mechanism in SASL messages.
pub const MECHANISM: &str = "CRAM-MD5";

/// Bytes of a digest.
const DIGEST_BYTES: usize = 16;

/// What came of an answer to a challenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// The peer knows the secret of this principal.
    Proved(&'a str),
    /// The principal is unknown or the digest is wrong; which of the two is nobody's business.
    Refused,
    /// The answer has not the form of one.
    Malformed,
}

/// A completed exchange. It shows whether the secret behind a session is still listed, without holding that secret.
#[derive(Clone)]
pub struct Proof {
    pub(crate) principal: Arc<str>,
    pub(crate) challenge: String,
    pub(crate) answer: Vec<u8>,
}

impl Proof {
    /// The principal that was proved.
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// Whether the exchange would succeed with these credentials.
    pub fn holds(&self, credentials: &Credentials) -> bool {
        matches!(
            verify(credentials, self.challenge.as_bytes(), &self.answer),
            Verdict::Proved(_)
        )
    }
}

impl std::fmt::Debug for Proof {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Proof").field(&self.principal).finish()
    }
}

/// The answer of whoever holds `credential`.
pub fn answer(credential: &Credential, challenge: &[u8]) -> Vec<u8> {
    let digest = digest(&credential.secret, challenge).finalize().into_bytes();
    let mut answer = credential.principal.clone().into_bytes();
    answer.push(b' ');
    for byte in digest {
        answer.extend_from_slice(format!("{byte:02x}").as_bytes());
    }
    answer
}

/// Checks an answer. An unknown principal takes as long as a wrong digest.
pub fn verify<'a>(credentials: &Credentials, challenge: &[u8], answer: &'a [u8]) -> Verdict<'a> {
    // The principal may contain blanks, the digest cannot.
    let Some(blank) = answer.iter().rposition(|byte| *byte == b' ') else {
        return Verdict::Malformed;
    };
    let Ok(principal) = std::str::from_utf8(&answer[..blank]) else {
        return Verdict::Malformed;
    };
    let Some(given) = from_hexadecimal(&answer[blank + 1..]) else {
        return Verdict::Refused;
    };
    let secrets = credentials.secrets(principal);
    if secrets.is_empty() {
        // Its result does not count.
        is_digest_of(&SecretString::from("nobody"), challenge, &given);
        return Verdict::Refused;
    }
    // All of them are looked at, whichever is the right one.
    let matches = secrets
        .iter()
        .filter(|secret| is_digest_of(secret, challenge, &given))
        .count();
    if matches > 0 {
        Verdict::Proved(principal)
    } else {
        Verdict::Refused
    }
}

fn is_digest_of(secret: &SecretString, challenge: &[u8], given: &[u8; DIGEST_BYTES]) -> bool {
    // Compares in constant time.
    digest(secret, challenge).verify_slice(given).is_ok()
}

fn digest(secret: &SecretString, challenge: &[u8]) -> Hmac<Md5> {
    keyed(secret.expose_secret().as_bytes()).chain_update(challenge)
}

pub(crate) fn keyed(key: &[u8]) -> Hmac<Md5> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of any length")
}

fn from_hexadecimal(text: &[u8]) -> Option<[u8; DIGEST_BYTES]> {
    let mut bytes = [0; DIGEST_BYTES];
    if text.len() != 2 * DIGEST_BYTES {
        return None;
    }
    for (byte, digits) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
        let digit = |digit: u8| {
            char::from(digit)
                .to_digit(16)
                .and_then(|value| u8::try_from(value).ok())
        };
        *byte = digit(digits[0])? << 4 | digit(digits[1])?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(pairs: &[(&str, &str)]) -> Credentials {
        pairs
            .iter()
            .map(|(principal, secret)| Credential::new(*principal, (*secret).into()))
            .collect()
    }

    #[test]
    fn the_example_of_the_rfc_holds() {
        let challenge = b"<1896.697170952@postoffice.reston.mci.net>";
        let response = b"tim b913a602c7eda7a495b4e6e7334d3890";
        let tim = Credential::new("tim", "tanstaaftanstaaf".into());
        assert_eq!(answer(&tim, challenge), response);
        let known = credentials(&[("tim", "tanstaaftanstaaf")]);
        assert_eq!(verify(&known, challenge, response), Verdict::Proved("tim"));
    }

    #[test]
    fn every_secret_of_a_principal_counts() {
        let known = credentials(&[("a b", "old"), ("a b", "new"), ("c", "other")]);
        for (secret, expected) in [
            ("old", Verdict::Proved("a b")),
            ("new", Verdict::Proved("a b")),
            ("other", Verdict::Refused),
        ] {
            let response = answer(&Credential::new("a b", secret.into()), b"<1.2@h>");
            assert_eq!(verify(&known, b"<1.2@h>", &response), expected, "{secret}");
            assert_eq!(
                verify(&known, b"<1.3@h>", &response),
                Verdict::Refused,
                "another challenge"
            );
        }
    }

    #[test]
    fn other_answers_are_refused_or_malformed() {
        let known = credentials(&[("a", "s")]);
        for (response, expected) in [
            (&b""[..], Verdict::Malformed),
            (b"a", Verdict::Malformed),
            (b"\xff 00", Verdict::Malformed),
            (b"a ", Verdict::Refused),
            (b"a 00", Verdict::Refused),
            (b"a zz13a602c7eda7a495b4e6e7334d3890", Verdict::Refused),
            (b"nobody b913a602c7eda7a495b4e6e7334d3890", Verdict::Refused),
            (b" b913a602c7eda7a495b4e6e7334d3890", Verdict::Refused),
        ] {
            assert_eq!(verify(&known, b"<1.2@h>", response), expected, "{response:?}");
        }
    }
}
