//! HTTP basic authentication (RFC 7617).
//!
//! Every call of the APIs is checked, so this is made to cost less than a microsecond: secrets are hashed once when a master
//! starts, and a presented one is hashed with the same key, which also hides its length.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use md5::Md5;
use secrecy::{ExposeSecret, SecretString};

use crate::cram_md5::keyed;
use crate::credential::{Credential, Credentials};

/// The `Authorization` header of whoever holds `credential`.
pub fn basic_authorization(credential: &Credential) -> SecretString {
    let pair = SecretString::from(format!(
        "{}:{}",
        credential.principal,
        credential.secret.expose_secret()
    ));
    format!("Basic {}", STANDARD.encode(pair.expose_secret())).into()
}

/// The principal that a header names, unverified.
pub fn basic_principal(authorization: &str) -> Option<String> {
    Some(decode(authorization)?.expose_secret().split_once(':')?.0.to_owned())
}

fn decode(authorization: &str) -> Option<SecretString> {
    let encoded = authorization.strip_prefix("Basic ")?;
    Some(String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?.into())
}

/// Checks `Authorization` headers against known credentials.
pub struct BasicVerifier {
    /// HMAC under a key of this process.
    hasher: Hmac<Md5>,
    principals: HashMap<Arc<str>, Vec<[u8; 16]>>,
    /// What the secrets of unknown principals are compared with.
    nobody: Vec<[u8; 16]>,
}

impl BasicVerifier {
    /// A verifier for `credentials`; `key` is random.
    pub fn new(credentials: &Credentials, key: &[u8; 16]) -> Self {
        let hasher = keyed(key);
        let hash = |secret: &SecretString| {
            let hash = hasher.clone().chain_update(secret.expose_secret());
            hash.finalize().into_bytes().into()
        };
        let principals = credentials
            .iter()
            .map(|(principal, secrets)| (Arc::from(principal), secrets.iter().map(hash).collect()))
            .collect();
        BasicVerifier {
            hasher,
            principals,
            nobody: vec![[0; 16]],
        }
    }

    /// The principal that the header proves, or `None` if it is absent, malformed, or names a wrong pair.
    pub fn verify(&self, authorization: Option<&str>) -> Option<Arc<str>> {
        let pair = decode(authorization?)?;
        let (principal, secret) = pair.expose_secret().split_once(':')?;
        let known = self.principals.get_key_value(principal);
        let hashes = known.map_or(&self.nobody, |(_, hashes)| hashes);
        let presented = self.hasher.clone().chain_update(secret);
        // Each comparison takes constant time, and all of them are made.
        let matches = hashes
            .iter()
            .filter(|hash| presented.clone().verify_slice(&hash[..]).is_ok())
            .count();
        known.filter(|_| matches > 0).map(|(principal, _)| principal.clone())
    }
}

impl std::fmt::Debug for BasicVerifier {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("BasicVerifier")
            .field("principals", &self.principals.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verifier() -> BasicVerifier {
        let pairs = [("fw1", "fwsecret"), ("fw1", "next:secret"), ("ops", "x")];
        let credentials = pairs.map(|(principal, secret)| Credential::new(principal, secret.into()));
        BasicVerifier::new(&credentials.into_iter().collect(), b"0123456789abcdef")
    }

    #[test]
    fn the_header_of_an_unmodified_framework_is_accepted() {
        // From an exchange with an unmodified master.
        assert_eq!(
            verifier().verify(Some("Basic ZncxOmZ3c2VjcmV0")).as_deref(),
            Some("fw1")
        );
        let credential = Credential::new("fw1", "fwsecret".into());
        assert_eq!(
            basic_authorization(&credential).expose_secret(),
            "Basic ZncxOmZ3c2VjcmV0"
        );
    }

    #[test]
    fn secrets_may_hold_colons_and_be_several() {
        let credential = Credential::new("fw1", "next:secret".into());
        let header = basic_authorization(&credential);
        assert_eq!(verifier().verify(Some(header.expose_secret())).as_deref(), Some("fw1"));
    }

    #[test]
    fn everything_else_is_refused() {
        let of = |principal: &str, secret: &str| {
            let header = basic_authorization(&Credential::new(principal, secret.into()));
            header.expose_secret().to_owned()
        };
        let headers = [
            of("fw1", "wrong"),
            of("fw1", ""),
            of("ops", "fwsecret"),
            of("nobody", "fwsecret"),
            "Basic".to_owned(),
            "Basic !!".to_owned(),
            "Basic ZncxZndzZWNyZXQ=".to_owned(),
            "Basic /w==".to_owned(),
            "Bearer ZncxOmZ3c2VjcmV0".to_owned(),
            String::new(),
        ];
        for header in &headers {
            assert_eq!(verifier().verify(Some(header)), None, "{header}");
        }
        assert_eq!(verifier().verify(None), None);
    }
}
