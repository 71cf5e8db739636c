//! The certificates and keys that the framework, the managers and `mesoraft local` create.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use openssl::asn1::{Asn1Time, Asn1Type};
use openssl::bn::{BigNum, MsbOption};
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, PKey, Private};
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName, SubjectKeyIdentifier,
};
use openssl::x509::{X509, X509Builder, X509Name};

/// Certificates are backdated for hosts whose clock is behind.
const CLOCK_SKEW_SECONDS: u64 = 3600;
const SERIAL_BITS: i32 = 127;
/// Version 3, counted from 0.
const X509_VERSION: i32 = 2;
/// The end of the year 9999, which RFC 5280 reserves for certificates that do not expire.
const NEVER: u64 = 253_402_300_799;

/// A new P-256 key.
pub fn new_key() -> Result<PKey<Private>, ErrorStack> {
    PKey::from_ec_key(EcKey::generate(&*EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?)?)
}

/// A certificate for `ip` that is its own root, and its key.
pub fn self_signed(ip: IpAddr) -> Result<(X509, PKey<Private>), ErrorStack> {
    let (key, host) = (new_key()?, ip.to_string());
    let subject = Subject {
        name: "mesoraft",
        groups: &[],
        hosts: &[&host],
        expires_at: NEVER,
    };
    let mut builder = subject.builder(&key, None)?;
    builder.sign(&key, MessageDigest::sha256())?;
    Ok((builder.build(), key))
}

/// What a certificate says about its holder.
pub struct Subject<'a> {
    /// The user, for Kubernetes.
    pub name: &'a str,
    /// That user's groups.
    pub groups: &'a [&'a str],
    /// The names and addresses of a server. Empty for a mere client.
    pub hosts: &'a [&'a str],
    /// In seconds since the Unix epoch.
    pub expires_at: u64,
}

impl Subject<'_> {
    /// The certificate of a root authority with this key.
    pub fn authority(&self, key: &PKey<Private>) -> Result<X509, ErrorStack> {
        let mut builder = self.builder(key, None)?;
        builder.append_extension(BasicConstraints::new().critical().ca().build()?)?;
        builder.append_extension(KeyUsage::new().critical().digital_signature().key_cert_sign().build()?)?;
        builder.append_extension(SubjectKeyIdentifier::new().build(&builder.x509v3_context(None, None))?)?;
        builder.sign(key, MessageDigest::sha256())?;
        Ok(builder.build())
    }

    /// A certificate for `key`. A server's is also valid for a client, because etcd presents it to its peers and to itself.
    pub fn issue(&self, key: &PKey<impl HasPublic>, issuer: &X509, signer: &PKey<Private>) -> Result<X509, ErrorStack> {
        let (mut builder, mut usage) = (self.builder(key, Some(issuer))?, ExtendedKeyUsage::new());
        if !self.hosts.is_empty() {
            usage.server_auth();
        }
        builder.append_extension(usage.client_auth().build()?)?;
        builder.append_extension(KeyUsage::new().critical().digital_signature().build()?)?;
        // Python's strict verification requires it.
        let authority = AuthorityKeyIdentifier::new()
            .keyid(true)
            .build(&builder.x509v3_context(Some(issuer), None))?;
        builder.append_extension(authority)?;
        builder.sign(signer, MessageDigest::sha256())?;
        Ok(builder.build())
    }

    fn builder(&self, key: &PKey<impl HasPublic>, issuer: Option<&X509>) -> Result<X509Builder, ErrorStack> {
        let (mut builder, mut serial, mut subject) = (X509::builder()?, BigNum::new()?, X509Name::builder()?);
        serial.rand(SERIAL_BITS, MsbOption::ONE, false)?;
        // With a type, OpenSSL accepts a principal of more than 64 characters, as Kubernetes does.
        subject.append_entry_by_nid_with_type(Nid::COMMONNAME, self.name, Asn1Type::UTF8STRING)?;
        for group in self.groups {
            subject.append_entry_by_nid(Nid::ORGANIZATIONNAME, group)?;
        }
        let (subject, now) = (
            subject.build(),
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        );
        let time = |seconds: u64| Asn1Time::from_unix(seconds.min(NEVER).cast_signed());
        builder.set_version(X509_VERSION)?;
        builder.set_serial_number(&*serial.to_asn1_integer()?)?;
        builder.set_subject_name(&subject)?;
        builder.set_issuer_name(issuer.map_or(&subject, |it| it.subject_name()))?;
        builder.set_not_before(&*time(now.as_secs().saturating_sub(CLOCK_SKEW_SECONDS))?)?;
        builder.set_not_after(&*time(self.expires_at)?)?;
        builder.set_pubkey(key)?;
        if !self.hosts.is_empty() {
            let mut names = SubjectAlternativeName::new();
            for host in self.hosts {
                match host.parse::<IpAddr>() {
                    Ok(_) => names.ip(host),
                    Err(_) => names.dns(host),
                };
            }
            builder.append_extension(names.build(&builder.x509v3_context(None, None))?)?;
        }
        Ok(builder)
    }
}
