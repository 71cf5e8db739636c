//! A token as people copy it: `mesoraft1-ROLE-BASE64`.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Role, Trust};

const PREFIX: &str = "mesoraft1-";
/// Tells a copying mistake from a foreign cluster.
const CHECKSUM_BYTES: usize = 4;

/// Everything that a new machine has to know.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// What to install. The masters go by their own record.
    pub role: Role,
    /// As `host:port`.
    pub masters: Vec<String>,
    /// Random.
    pub secret: [u8; 16],
    /// The SHA-256 of the API root's PEM text.
    fingerprint: [u8; 32],
}

impl JoinToken {
    /// Begins every token.
    pub const PREFIX: &str = PREFIX;

    /// `trust` must come from a verified connection.
    pub fn new(role: Role, trust: &Trust, secret: [u8; 16]) -> JoinToken {
        let fingerprint = Sha256::digest(trust.roots.first().map_or("", String::as_str)).into();
        JoinToken {
            role,
            masters: trust.masters.clone(),
            secret,
            fingerprint,
        }
    }

    /// The root that this token pins, out of an unverified response.
    pub fn pinned_root<'a>(&self, trust: &'a Trust) -> Option<&'a String> {
        trust
            .roots
            .iter()
            .find(|root| Sha256::digest(root)[..] == self.fingerprint)
    }

    /// Contains the secret.
    pub fn to_text(&self) -> String {
        let mut bytes = postcard::to_vec(self).expect("postcard encodes texts and lists of known length");
        let checksum = Sha256::digest(&bytes);
        bytes.extend(&checksum[..CHECKSUM_BYTES]);
        format!("{PREFIX}{}-{}", self.role.name(), BASE64.encode(bytes))
    }

    /// Ignores white space, such as a terminal's line breaks. Errors: what is wrong, without any of the text.
    pub fn parse(text: &str) -> Result<JoinToken, &'static str> {
        let text = String::from_iter(text.split_whitespace());
        let rest = text
            .strip_prefix(PREFIX)
            .ok_or("this is not a join token, which begins with mesoraft1-")?;
        let token = rest
            .split_once('-')
            .and_then(|(_, encoded)| postcard::from_bytes::<JoinToken>(&BASE64.decode(encoded).ok()?).ok());
        token
            .filter(|it| it.to_text() == text)
            .ok_or("the token is truncated or mistyped; copy it again")
    }
}
