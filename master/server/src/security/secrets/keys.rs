//! The file of `--secrets_key`, and the encryption of one value.
//!
//! ```text
//! mesoraft-encrypted:KEY:base64(nonce | ciphertext | tag)
//! ```
//! Text, because most of the fields it stands in are. XChaCha20-Poly1305, whose nonces are long enough to be drawn at random for as
//! long as a key lives. The framework's id is authenticated along, so that no framework gets the value of another one decrypted.

use std::fmt;
use std::path::Path;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use hmac::{Hmac, Mac};
use libprocess::Token;
use memchr::memmem::Finder;
use sha2::{Digest, Sha256};

const PREFIX: &str = "mesoraft-encrypted:";
pub(super) const NONCE_BYTES: usize = 24;
/// In place of a framework's id, which cannot contain a slash.
const AUTHORITY: &str = "/authority";

/// False if an encoded message certainly holds no encrypted value.
pub(crate) fn may_be_encrypted(message: &[u8]) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(PREFIX));
    FINDER.find(message).is_some()
}

/// The keys with which a master encrypts the secrets of tasks, the preferred one first; none by default.
#[derive(Clone, Debug, Default)]
pub struct SecretsKeys(Vec<Key>);

#[derive(Clone)]
pub(super) struct Key {
    /// The beginning of its SHA-256, in hexadecimal.
    id: String,
    cipher: XChaCha20Poly1305,
    /// A hash, so that a Kubernetes manager cannot compute the key from it.
    for_backups: [u8; 32],
    for_snapshots: XChaCha20Poly1305,
    for_tickets: Hmac<Sha256>,
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.id)
    }
}

impl SecretsKeys {
    /// Reads a file with one key a line, 32 bytes in base64. `#` begins a comment.
    ///
    /// Errors: what is wrong with the file, without any of its text.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = user_text::read(path, user_text::Kind::SecretsKey);
        Self::parse(&text.map_err(|error| format!("cannot read it: {error}"))?)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Ok(SecretsKeys(
            credentials::parse_keys(text)?.iter().map(Key::new).collect(),
        ))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A word for each key, by which masters compare what they have.
    pub(crate) fn settings(&self) -> impl Iterator<Item = String> {
        self.iter().map(Key::setting)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.0.iter()
    }

    /// Encrypts a value for the holders of the first key. No framework can have it decrypted.
    pub fn seal(&self, value: &impl serde::Serialize, seams: &seams::Seams) -> Result<String, String> {
        let (key, mut nonce) = (self.0.first().ok_or("--secrets_key is not set")?, [0; NONCE_BYTES]);
        seams.entropy.fill(&mut nonce);
        Ok(key.encrypt(
            AUTHORITY,
            nonce,
            &serde_json::to_vec(value).map_err(|error| error.to_string())?,
        ))
    }

    /// The inverse of [`SecretsKeys::seal`], with any of the keys.
    pub fn unseal<T: serde::de::DeserializeOwned>(&self, sealed: &str) -> Result<T, String> {
        let plain = self
            .decrypt(AUTHORITY, sealed.as_bytes())?
            .ok_or("it is not encrypted")?;
        // The parser's message could quote a secret.
        serde_json::from_slice(&plain).map_err(|_| "its content is of another type".to_owned())
    }

    /// Only the key that has encrypted `sealed`.
    pub(crate) fn key_of(&self, sealed: &str) -> Option<SecretsKeys> {
        let (id, _) = sealed.strip_prefix(PREFIX)?.split_once(':')?;
        self.iter().find(|key| key.id == id).map(Key::alone)
    }

    /// The keys of Kubernetes backups. The first follows from the key of `sealed`, which every master has.
    pub(crate) fn for_backups(&self, sealed: &str) -> Vec<[u8; 32]> {
        let first = self.key_of(sealed).unwrap_or_default();
        let others = self.iter().filter(|key| first.iter().all(|it| it.id != key.id));
        first.iter().chain(others).map(|key| key.for_backups).collect()
    }

    pub(crate) fn first_id(&self) -> Option<&str> {
        Some(&self.0.first()?.id)
    }

    /// The cipher of the snapshots that name this key.
    pub(crate) fn for_snapshots(&self, id: &str) -> Option<XChaCha20Poly1305> {
        Some(self.iter().find(|key| key.id == id)?.for_snapshots.clone())
    }

    /// What only masters can compute from `subject`: one value for each key, the preferred first.
    pub(crate) fn tickets(&self, subject: String) -> impl Iterator<Item = Token> {
        self.iter().filter_map(move |key| {
            let digest = key.for_tickets.clone().chain_update(&subject).finalize().into_bytes();
            Token::parse(&hex::encode(&digest[..16]))
        })
    }

    /// The plain value; `None` if it is not encrypted. Errors: why it cannot be decrypted.
    pub(super) fn decrypt(&self, framework: &str, value: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let text = value
            .strip_prefix(PREFIX.as_bytes())
            .and_then(|rest| str::from_utf8(rest).ok());
        let Some((id, encoded)) = text.and_then(|text| text.split_once(':')) else {
            return Ok(None);
        };
        let key = self.iter().find(|key| key.id == id);
        let key =
            key.ok_or_else(|| format!("its secrets are encrypted with the key {id:.8}, which --secrets_key lacks"))?;
        let plain = STANDARD.decode(encoded).ok().and_then(|bytes| {
            let (nonce, msg) = bytes.split_first_chunk::<NONCE_BYTES>()?;
            key.cipher
                .decrypt(
                    nonce.into(),
                    Payload {
                        msg,
                        aad: framework.as_bytes(),
                    },
                )
                .ok()
        });
        plain
            .map(Some)
            .ok_or_else(|| "an encrypted secret was changed, or belongs to another framework".to_owned())
    }
}

impl Key {
    fn new(bytes: &[u8; 32]) -> Key {
        let for_tickets = Sha256::new_with_prefix("agent tickets").chain_update(bytes).finalize();
        let for_snapshots = Sha256::new_with_prefix("snapshots").chain_update(bytes).finalize();
        Key {
            for_snapshots: XChaCha20Poly1305::new(&for_snapshots),
            for_tickets: Hmac::new_from_slice(&for_tickets).expect("HMAC takes keys of any length"),
            cipher: XChaCha20Poly1305::new(bytes.into()),
            id: format!("{:.8}", hex::encode(Sha256::digest(bytes))),
            for_backups: Sha256::new_with_prefix("Kubernetes backups")
                .chain_update(bytes)
                .finalize()
                .into(),
        }
    }

    pub(super) fn alone(&self) -> SecretsKeys {
        SecretsKeys(vec![self.clone()])
    }

    pub(super) fn setting(&self) -> String {
        format!("--secrets_key={}", self.id)
    }

    pub(super) fn encrypt(&self, framework: &str, nonce: [u8; NONCE_BYTES], msg: &[u8]) -> String {
        let encrypted = self.cipher.encrypt(
            &nonce.into(),
            Payload {
                msg,
                aad: framework.as_bytes(),
            },
        );
        let encrypted = encrypted.expect("the cipher takes 256 GiB, far more than a message can hold");
        format!(
            "{PREFIX}{}:{}",
            self.id,
            STANDARD.encode([&nonce[..], &encrypted].concat())
        )
    }
}
