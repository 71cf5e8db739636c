//! A cluster's certificate authorities, in kubeadm's layout, and the credentials that they issue.

mod keyring;
mod users;

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use kubernetes_api::RotatedKeys;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::keyring::{Keyring, Trust};
use crate::store::keys::Key;

/// Replacing an authority restarts every pod, so it outlives the cluster.
pub(crate) const AUTHORITY_SECONDS: u64 = 50 * 365 * 24 * 3600;
/// Certificates are backdated for hosts whose clock is behind.
const CLOCK_SKEW_SECONDS: u64 = 3600;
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
            service_account_key: KeyPair::generate()?.serialize_pem(),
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
            next.service_account_key = KeyPair::generate()?.serialize_pem();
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

fn parameters(name: &str, hosts: &[&str], expires_at: u64) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>())?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.not_before = (UNIX_EPOCH + Duration::from_secs(crate::now().saturating_sub(CLOCK_SKEW_SECONDS))).into();
    parameters.not_after = (UNIX_EPOCH + Duration::from_secs(expires_at)).into();
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    Ok(parameters)
}

impl Authority {
    fn parameters(name: &str) -> Result<CertificateParams> {
        let mut parameters = parameters(name, &[], crate::now() + AUTHORITY_SECONDS)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages.push(KeyUsagePurpose::KeyCertSign);
        Ok(parameters)
    }

    fn generate(name: &str) -> Result<Authority> {
        let key = KeyPair::generate()?;
        let certificate = Self::parameters(name)?.self_signed(&key)?.pem();
        Ok(Authority {
            name: name.to_owned(),
            identity: Identity {
                certificate,
                key: key.serialize_pem(),
            },
        })
    }

    fn sign(&self, mut parameters: CertificateParams) -> Result<Identity> {
        let issuer = Issuer::new(Self::parameters(&self.name)?, KeyPair::from_pem(&self.identity.key)?);
        // Python's strict verification requires it.
        parameters.use_authority_key_identifier_extension = true;
        parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let key = KeyPair::generate()?;
        Ok(Identity {
            certificate: parameters.signed_by(&key, &issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }

    pub(crate) fn client(&self, user: &str, group: Option<&str>, expires_at: u64) -> Result<Identity> {
        let mut parameters = parameters(user, &[], expires_at)?;
        if let Some(group) = group {
            parameters.distinguished_name.push(DnType::OrganizationName, group);
        }
        self.sign(parameters)
    }

    /// A client that may read the API servers' health endpoints.
    pub(crate) fn probe(&self, expires_at: u64) -> Result<Identity> {
        self.client("mesoraft-probe", Some("system:monitoring"), expires_at)
    }

    /// Also valid for a client, because etcd presents it to its peers and to itself.
    pub(crate) fn server(&self, name: &str, hosts: &[&str], expires_at: u64) -> Result<Identity> {
        let mut parameters = parameters(name, hosts, expires_at)?;
        parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        self.sign(parameters)
    }
}
