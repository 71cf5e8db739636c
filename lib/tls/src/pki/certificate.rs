//! What the certificates of [`super`] say.

use std::net::IpAddr;

use openssl::asn1::Asn1Time;
use openssl::bn::{BigNum, MsbOption};
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName, SubjectKeyIdentifier,
};
use openssl::x509::{X509, X509Builder, X509Name};
use seams::{Clock, SystemClock};

use super::{Authority, Holder};
use crate::{Error, Identity, context};

/// A certificate is valid from so long ago, for machines whose clocks are behind.
const BACKDATED_SECONDS: i64 = 3600;

/// A certificate with its key.
pub(super) struct Signed {
    pub(super) certificate: X509,
    pub(super) key: PKey<Private>,
}

impl Signed {
    /// A new authority, which may sign no further ones.
    pub(super) fn authority(authority: Authority, days: u32) -> Result<Self, ErrorStack> {
        let port = match authority {
            Authority::Api => "API",
            Authority::Raft => "Raft",
        };
        // Told apart from its successor, beside which it is trusted for a while.
        let name = common_name(&format!("mesoraft {port} authority {}", random(32)?.to_hex_str()?))?;
        let (mut draft, key) = draft(authority, &name, days)?;
        draft.set_issuer_name(&name)?;
        draft.append_extension(BasicConstraints::new().critical().ca().pathlen(0).build()?)?;
        draft.append_extension(KeyUsage::new().critical().key_cert_sign().crl_sign().build()?)?;
        draft.sign(&key, MessageDigest::sha256())?;
        let certificate = draft.build();
        Ok(Signed { certificate, key })
    }

    /// An authority that can still sign.
    pub(super) fn read(files: &Identity) -> Result<Self, Error> {
        let (mut chain, key) = context::read_identity(files)?;
        let certificate = chain.swap_remove(0);
        if certificate.not_after() < Asn1Time::days_from_now(0)? {
            return Err(Error::file(
                &files.cert_file,
                format!("expired on {}", certificate.not_after()),
            ));
        }
        Ok(Signed { certificate, key })
    }

    /// A certificate signed by this authority.
    pub(super) fn issue(&self, authority: Authority, holder: &Holder, days: u32) -> Result<Self, ErrorStack> {
        let (mut draft, key) = draft(authority, &common_name(&holder.name)?, days)?;
        draft.set_issuer_name(self.certificate.subject_name())?;
        let (mut usage, mut sides) = (KeyUsage::new(), ExtendedKeyUsage::new());
        if authority == Authority::Api {
            // The key exchange of Mesos's default suites.
            usage.key_encipherment();
        }
        if !holder.hosts.is_empty() {
            sides.server_auth();
            let mut names = SubjectAlternativeName::new();
            for host in &holder.hosts {
                match host.parse::<IpAddr>() {
                    Ok(_) => names.ip(host),
                    Err(_) => names.dns(host),
                };
            }
            draft.append_extension(names.build(&draft.x509v3_context(None, None))?)?;
        }
        let issuer = draft.x509v3_context(Some(&self.certificate), None);
        let issuer = AuthorityKeyIdentifier::new().keyid(false).build(&issuer)?;
        draft.append_extension(issuer)?;
        draft.append_extension(BasicConstraints::new().critical().build()?)?;
        draft.append_extension(usage.critical().digital_signature().build()?)?;
        draft.append_extension(sides.client_auth().build()?)?;
        draft.sign(&self.key, MessageDigest::sha256())?;
        let certificate = draft.build();
        Ok(Signed { certificate, key })
    }
}

/// A new key, and what all certificates have.
fn draft(authority: Authority, name: &X509Name, days: u32) -> Result<(X509Builder, PKey<Private>), ErrorStack> {
    let key = match authority {
        // Apache Mesos with its default suites can use no other kind.
        Authority::Api => PKey::from_rsa(Rsa::generate(2048)?)?,
        Authority::Raft => PKey::from_ec_key(EcKey::generate(&*EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?)?)?,
    };
    let now = (SystemClock.now_micros() / 1_000_000).cast_signed();
    let mut draft = X509::builder()?;
    // Version 3, counted from 0.
    draft.set_version(2)?;
    draft.set_serial_number(&*random(127)?.to_asn1_integer()?)?;
    draft.set_subject_name(name)?;
    draft.set_pubkey(&key)?;
    draft.set_not_before(&*Asn1Time::from_unix(now - BACKDATED_SECONDS)?)?;
    draft.set_not_after(&*Asn1Time::days_from_now(days)?)?;
    draft.append_extension(SubjectKeyIdentifier::new().build(&draft.x509v3_context(None, None))?)?;
    Ok((draft, key))
}

fn common_name(text: &str) -> Result<X509Name, ErrorStack> {
    let mut name = X509Name::builder()?;
    name.append_entry_by_nid(Nid::COMMONNAME, text)?;
    Ok(name.build())
}

fn random(bits: i32) -> Result<BigNum, ErrorStack> {
    let mut number = BigNum::new()?;
    number.rand(bits, MsbOption::ONE, false)?;
    Ok(number)
}
