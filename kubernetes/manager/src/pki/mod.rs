//! A cluster's certificate authorities, in kubeadm's layout, and the credentials that they issue.

mod keyring;

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use kubernetes::certificates::{Subject, new_key};
use kubernetes_api::RotatedKeys;
use openssl::pkey::{HasPublic, PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::X509;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::keyring::{Keyring, Trust};
use crate::store::keys::Key;

/// Replacing an authority restarts every pod, so it outlives the cluster.
pub(crate) const AUTHORITY_SECONDS: u64 = 50 * 365 * 24 * 3600;
const USER_KEY_BITS: u32 = 2048;
/// The name that clients verify, at whichever address they reach an API server.
pub(crate) const API_NAME: &str = "kubernetes";
/// Bound to `cluster-admin`. Unlike with `system:masters`, RBAC and admission apply.
pub(crate) const ADMINS: &str = "mesoraft:cluster-admins";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Secrets {
    pub(crate) kubernetes: Authority,
    pub(crate) etcd: Authority,
    pub(crate) front_proxy: Authority,
    /// Signs service account tokens.
    pub(crate) service_account_key: String,
    /// The source of the symmetric keys and tokens.
    pub(crate) seed: Key,
    /// Each stored Secret names the key that has encrypted it.
    #[serde(default = "first_key_name")]
    key_name: String,
    /// See [`Secrets::origin`].
    #[serde(default)]
    origin: Option<String>,
}

fn first_key_name() -> String {
    "1".to_owned()
}

impl Secrets {
    pub(crate) fn generate() -> Result<Secrets> {
        Ok(Secrets {
            kubernetes: Authority::generate("kubernetes")?,
            etcd: Authority::generate("etcd-ca")?,
            front_proxy: Authority::generate("front-proxy-ca")?,
            service_account_key: pkcs8(&new_key()?)?,
            seed: Key::random(),
            key_name: first_key_name(),
            origin: None,
        })
    }

    /// A copy in which these keys are new.
    pub(crate) fn rotated(&self, keys: RotatedKeys) -> Result<Secrets> {
        let (mut next, suffix) = (self.clone(), format!("{:08x}", rand::random::<u32>()));
        next.origin = Some(self.origin());
        if keys.authorities {
            // Some TLS libraries try only the first authority with the issuer's name.
            next.kubernetes = Authority::generate(&format!("kubernetes-{suffix}"))?;
            next.etcd = Authority::generate(&format!("etcd-ca-{suffix}"))?;
            next.front_proxy = Authority::generate(&format!("front-proxy-ca-{suffix}"))?;
        }
        if keys.service_account {
            next.service_account_key = pkcs8(&new_key()?)?;
        }
        if keys.secrets {
            (next.seed, next.key_name) = (Key::random(), suffix);
        }
        Ok(next)
    }

    /// Identifies the cluster through rotations, and after it has been restored under another uid.
    pub(crate) fn origin(&self) -> String {
        self.origin.clone().unwrap_or_else(|| self.seed.derive("origin").hex())
    }

    /// The name and the key with which the API servers encrypt Secrets.
    pub(crate) fn encryption_key(&self) -> (String, Key) {
        (self.key_name.clone(), self.seed.derive("Secrets"))
    }

    pub(crate) fn bootstrap_token(&self, issued_at: u64, replaced_at: u64) -> (String, String) {
        let purpose = match replaced_at {
            0 => format!("bootstrap token {issued_at}"),
            _ => format!("bootstrap token {issued_at} {replaced_at}"),
        };
        let digits = self.seed.derive(&purpose).hex();
        (digits[..6].to_owned(), digits[6..22].to_owned())
    }
}

/// A certificate and its key, as PEM.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Identity {
    /// The `user` of a kubeconfig.
    pub(crate) fn user(&self) -> Value {
        json!({
            "client-certificate-data": BASE64_STANDARD.encode(&self.certificate),
            "client-key-data": BASE64_STANDARD.encode(&self.key),
        })
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Authority {
    pub(crate) name: String,
    pub(crate) identity: Identity,
}

fn pkcs8(key: &PKey<Private>) -> Result<String> {
    Ok(String::from_utf8(key.private_key_to_pem_pkcs8()?)?)
}

/// The public half of a key, both as PEM.
pub(crate) fn public_key(key: &str) -> Result<String> {
    Ok(String::from_utf8(
        PKey::private_key_from_pem(key.as_bytes())?.public_key_to_pem()?,
    )?)
}

impl Authority {
    fn generate(name: &str) -> Result<Authority> {
        let (key, expires_at) = (new_key()?, crate::now() + AUTHORITY_SECONDS);
        let certificate = Subject {
            name,
            groups: &[],
            hosts: &[],
            expires_at,
        }
        .authority(&key)?;
        Ok(Authority {
            name: name.to_owned(),
            identity: Identity {
                certificate: String::from_utf8(certificate.to_pem()?)?,
                key: pkcs8(&key)?,
            },
        })
    }

    pub(crate) fn certify(&self, subject: &Subject<'_>, key: &PKey<impl HasPublic>) -> Result<String> {
        let issuer = X509::from_pem(self.identity.certificate.as_bytes())?;
        let signer = PKey::private_key_from_pem(self.identity.key.as_bytes())?;
        Ok(String::from_utf8(subject.issue(key, &issuer, &signer)?.to_pem()?)?)
    }

    fn issue(&self, subject: &Subject<'_>) -> Result<Identity> {
        let key = new_key()?;
        Ok(Identity {
            certificate: self.certify(subject, &key)?,
            key: pkcs8(&key)?,
        })
    }

    pub(crate) fn client(&self, name: &str, group: Option<&str>, expires_at: u64) -> Result<Identity> {
        self.issue(&Subject {
            name,
            groups: group.as_slice(),
            hosts: &[],
            expires_at,
        })
    }

    /// A client that may read the API servers' health endpoints.
    pub(crate) fn probe(&self, expires_at: u64) -> Result<Identity> {
        self.client("mesoraft-probe", Some("system:monitoring"), expires_at)
    }

    pub(crate) fn server(&self, name: &str, hosts: &[&str], expires_at: u64) -> Result<Identity> {
        self.issue(&Subject {
            name,
            groups: &[],
            hosts,
            expires_at,
        })
    }

    /// For the kubeconfigs of people and their programs. The key is RSA, because the fabric8 client takes an EC key in PKCS#8
    /// for RSA, and reads one in SEC1 only with BouncyCastle, which is an optional dependency.
    pub(crate) fn user(&self, name: &str, groups: &[&str], expires_at: u64) -> Result<Identity> {
        let key = Rsa::generate(USER_KEY_BITS)?;
        Ok(Identity {
            key: String::from_utf8(key.private_key_to_pem()?)?,
            certificate: self.certify(
                &Subject {
                    name,
                    groups,
                    hosts: &[],
                    expires_at,
                },
                &PKey::from_rsa(key)?,
            )?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_has_a_long_name_and_all_groups() {
        let (authority, name) = (Authority::generate("test").unwrap(), "ü".repeat(100));
        let identity = authority.user(&name, &["dev", "ops"], crate::now()).unwrap();
        let certificate = X509::from_pem(identity.certificate.as_bytes()).unwrap();
        let subject = certificate.subject_name().entries();
        let subject: Vec<_> = subject.map(|it| it.data().as_slice()).collect();
        assert_eq!(subject, [name.as_bytes(), b"dev", b"ops"]);
    }
}
