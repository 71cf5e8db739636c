//! The authority's private part, and what is derived from it with HMAC-SHA-256.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::{Identity, Pems, SECOND, Voucher};

const GRANT_LIFETIME: u64 = 60 * SECOND;

/// Stored only in encrypted form.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Secrets {
    /// Of the newest roots.
    pub keys: Pems,
    /// Random.
    pub seed: [u8; 32],
    /// The `--secrets_key` file of the Kubernetes managers.
    pub manager_key: String,
}

impl Secrets {
    /// Begins every issued secret, so that clients and secret scanners recognize it.
    pub const PREFIX: &str = "mesoraft-secret-";

    fn mac(&self, parts: &[&str]) -> Hmac<Sha256> {
        let mac = Hmac::new_from_slice(&self.seed).expect("HMAC takes keys of any length");
        parts.iter().fold(mac, |mac, part| {
            mac.chain_update((part.len() as u64).to_be_bytes()).chain_update(part)
        })
    }

    fn identity_mac(&self, identity: &Identity) -> Hmac<Sha256> {
        self.mac(&[
            "secret",
            &identity.id,
            &identity.principal,
            &identity.enrolled_at.to_string(),
        ])
    }

    /// The password of an identity. CRAM-MD5 needs it in plain text, so it is derived instead of stored.
    pub fn secret_of(&self, identity: &Identity) -> String {
        format!("{}{}", Self::PREFIX, encode(self.identity_mac(identity)))
    }

    /// Proves the identity's id, principal and time of enrollment.
    pub fn is_secret_of(&self, identity: &Identity, secret: &str) -> bool {
        secret
            .strip_prefix(Self::PREFIX)
            .is_some_and(|tag| matches(self.identity_mac(identity), tag))
    }

    fn voucher_mac(&self, identity: &Identity) -> Hmac<Sha256> {
        self.mac(&["voucher", &identity.id, &identity.enrolled_at.to_string()])
    }

    pub(crate) fn voucher_of(&self, identity: &Identity) -> Voucher {
        let (id, proof) = (identity.id.clone(), encode(self.voucher_mac(identity)));
        Voucher { id, proof }
    }

    pub(crate) fn is_voucher_of(&self, identity: &Identity, voucher: &Voucher) -> bool {
        matches(self.voucher_mac(identity), &voucher.proof)
    }

    /// Stands for the `Authorization` header of `principal` at one agent. The header cannot be recovered from it.
    pub fn grant(&self, principal: &str, header: &str, agent_id: &str, now: u64) -> String {
        let claims = format!("{}.{}", BASE64.encode(principal), now + GRANT_LIFETIME);
        format!("{claims}.{}", encode(self.mac(&["grant", &claims, agent_id, header])))
    }

    /// The principal and the expiry of a grant, if it is for this agent and stands for one of that principal's valid headers.
    pub fn verify_grant(
        &self,
        grant: &str,
        agent_id: &str,
        headers_of: impl FnOnce(&str) -> Vec<String>,
    ) -> Option<(String, u64)> {
        let (claims, tag) = grant.rsplit_once('.')?;
        let (principal, expires_at) = claims.split_once('.')?;
        let principal = String::from_utf8(BASE64.decode(principal).ok()?).ok()?;
        let is_valid = headers_of(&principal)
            .iter()
            .any(|header| matches(self.mac(&["grant", claims, agent_id, header]), tag));
        is_valid.then_some((principal, expires_at.parse().ok()?))
    }
}

fn encode(mac: Hmac<Sha256>) -> String {
    BASE64.encode(mac.finalize().into_bytes())
}

/// In constant time.
fn matches(mac: Hmac<Sha256>, tag: &str) -> bool {
    BASE64.decode(tag).is_ok_and(|tag| mac.verify_slice(&tag).is_ok())
}
