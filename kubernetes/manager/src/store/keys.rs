//! Encryption with the keys of `--secrets_key`.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const NONCE_BYTES: usize = 24;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Key(pub(crate) [u8; 32]);

impl Key {
    pub(crate) fn random() -> Key {
        Key(rand::random())
    }

    /// An independent key for one purpose.
    pub(crate) fn derive(&self, purpose: &str) -> Key {
        Key(Sha256::new_with_prefix(purpose).chain_update(self.0).finalize().into())
    }

    pub(crate) fn hex(&self) -> String {
        self.0.map(|byte| format!("{byte:02x}")).concat()
    }

    /// `aad` is authenticated, but not included.
    pub(crate) fn encrypt(&self, msg: &[u8], aad: &[u8]) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let encrypted = XChaCha20Poly1305::new(&self.0.into()).encrypt(&nonce.into(), Payload { msg, aad });
        Ok([&nonce[..], &encrypted.map_err(|_| anyhow!("too much data to encrypt"))?].concat())
    }

    pub(crate) fn decrypt(&self, bytes: &[u8], aad: &[u8]) -> Option<Vec<u8>> {
        let (nonce, msg) = bytes.split_first_chunk::<NONCE_BYTES>()?;
        XChaCha20Poly1305::new(&self.0.into())
            .decrypt(nonce.into(), Payload { msg, aad })
            .ok()
    }
}

/// The first key encrypts, and any decrypts.
#[derive(Clone)]
pub(crate) struct Keys(pub(crate) Vec<Key>);

impl Keys {
    pub(crate) fn read(path: &Path) -> Result<Keys> {
        let keys = credentials::parse_keys(&user_text::read(path, user_text::Kind::SecretsKey)?);
        // Derived, because the masters decrypt with the same file whatever a framework puts into a task.
        let keys = keys
            .map_err(anyhow::Error::msg)?
            .into_iter()
            .map(|key| Key(key).derive("Kubernetes manager"));
        Ok(Keys(keys.collect()))
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>> {
        self.0.first().context("there is no key")?.encrypt(plain, b"")
    }

    pub(crate) fn decrypt(&self, bytes: &[u8]) -> Result<Vec<u8>> {
        let plain = self.0.iter().find_map(|key| key.decrypt(bytes, b""));
        plain.context("it is damaged, or was encrypted with a key that --secrets_key lacks")
    }

    /// Identifies the key that encrypts.
    pub(crate) fn id(&self) -> String {
        self.0.first().map(|key| key.derive("id").hex()).unwrap_or_default()
    }

    /// A `user:password` for each key, so that managers can work together during a rotation.
    pub(super) fn store_credentials(&self) -> Vec<String> {
        self.0
            .iter()
            .map(|key| format!("kubernetes-manager:{}", key.derive("store").hex()))
            .collect()
    }
}
