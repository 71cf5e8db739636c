//! What the certificates of [`super`] say.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use openssl::asn1::Asn1Time;
use openssl::bn::{BigNum, MsbOption};
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName, SubjectKeyIdentifier,
};
use openssl::x509::{X509, X509Builder, X509Extension, X509Name, X509NameRef};

use super::{Authority, Holder};
use crate::inspection::{now_seconds, unix_seconds};
use crate::{Error, Identity, context};

/// A certificate is valid from so long ago, for machines whose clocks are behind.
pub(super) const BACKDATED_SECONDS: i64 = 3600;

/// A certificate with its key.
pub(super) struct Signed {
    pub(super) certificate: X509,
    pub(super) key: PKey<Private>,
}

impl Signed {
    /// A new authority. It has no path length limit, so that a cluster that adopts it can rotate it.
    pub(super) fn authority(authority: Authority, days: u32) -> Result<Self, ErrorStack> {
        let key = new_key(authority)?;
        let certificate = authority_certificate(&*authority_name(authority)?, &key, None, None, validity(days))?;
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
        let key = new_key(authority)?;
        let certificate = self.sign(
            authority,
            draft(&*subject(&holder.name, &[])?, &key, validity(days))?,
            holder,
        )?;
        Ok(Signed { certificate, key })
    }

    /// A self-signed twin of this authority. See [`Signer::limited_to`](super::online::Signer::limited_to).
    pub(super) fn with_name_constraints(&self, hosts: &[String]) -> Result<X509, ErrorStack> {
        let mut subtrees = BTreeSet::from_iter(hosts.iter().map(|host| match host.parse() {
            Ok(IpAddr::V4(address)) => format!("IP:{}/255.255.255.0", address & Ipv4Addr::new(255, 255, 255, 0)),
            Ok(IpAddr::V6(address)) => format!("IP:{address}/{}", Ipv6Addr::from_bits(u128::MAX)),
            Err(_) => format!("DNS:{}", host.trim_start_matches("*.")),
        }));
        // A type of name without a subtree would be unrestricted (RFC 5280, 4.2.1.10).
        for (kind, nothing) in [("DNS:", "invalid"), ("IP:", "0.0.0.0/255.255.255.255")] {
            if !subtrees.iter().any(|it| it.starts_with(kind)) {
                subtrees.insert(format!("{kind}{nothing}"));
            }
        }
        let constraints = String::from_iter(subtrees.iter().map(|it| format!(",permitted;{it}")));
        let own = &self.certificate;
        let mut draft = draft(
            own.subject_name(),
            &self.key,
            unix_seconds(own.not_before())?..unix_seconds(own.not_after())?,
        )?;
        // Firefox rejects a second certificate with the issuer and the serial number of one that it knows.
        let digest = openssl::sha::sha256(&[&own.to_der()?, constraints.as_bytes()].concat());
        draft.set_serial_number(&*BigNum::from_slice(&digest[..15])?.to_asn1_integer()?)?;
        draft.set_issuer_name(own.subject_name())?;
        draft.append_extension(BasicConstraints::new().critical().ca().build()?)?;
        draft.append_extension(KeyUsage::new().critical().key_cert_sign().crl_sign().build()?)?;
        #[expect(
            deprecated,
            reason = "the crate has no builder for this extension, and the hosts are checked"
        )]
        let constraints = X509Extension::new_nid(None, None, Nid::NAME_CONSTRAINTS, &format!("critical{constraints}"))?;
        draft.append_extension(constraints)?;
        draft.sign(&self.key, MessageDigest::sha256())?;
        Ok(draft.build())
    }

    /// Completes the certificate of a holder.
    pub(super) fn sign(
        &self,
        authority: Authority,
        mut draft: X509Builder,
        holder: &Holder,
    ) -> Result<X509, ErrorStack> {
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
        Ok(draft.build())
    }
}

/// Differs from that of its successor, beside which it is trusted for a while.
pub(super) fn authority_name(authority: Authority) -> Result<X509Name, ErrorStack> {
    let port = match authority {
        Authority::Api => "API",
        Authority::Raft => "Raft",
    };
    subject(&format!("mesoraft {port} authority {}", random(32)?.to_hex_str()?), &[])
}

/// Self-signed without an `issuer`.
pub(super) fn authority_certificate(
    name: &X509NameRef,
    key: &PKey<Private>,
    issuer: Option<&Signed>,
    path_length: Option<u32>,
    validity: Range<i64>,
) -> Result<X509, ErrorStack> {
    let (mut draft, mut constraints) = (draft(name, key, validity)?, BasicConstraints::new());
    if let Some(length) = path_length {
        constraints.pathlen(length);
    }
    draft.set_issuer_name(issuer.map_or(name, |it| it.certificate.subject_name()))?;
    if let Some(issuer) = issuer {
        let context = draft.x509v3_context(Some(&issuer.certificate), None);
        draft.append_extension(AuthorityKeyIdentifier::new().keyid(false).build(&context)?)?;
    }
    draft.append_extension(constraints.critical().ca().build()?)?;
    draft.append_extension(KeyUsage::new().critical().key_cert_sign().crl_sign().build()?)?;
    draft.sign(issuer.map_or(key, |it| &it.key), MessageDigest::sha256())?;
    Ok(draft.build())
}

fn validity(days: u32) -> Range<i64> {
    let now = now_seconds();
    now - BACKDATED_SECONDS..now + i64::from(days) * 86_400
}

pub(super) fn new_key(authority: Authority) -> Result<PKey<Private>, ErrorStack> {
    Ok(match authority {
        // Apache Mesos with its default suites can use no other kind.
        Authority::Api => PKey::from_rsa(Rsa::generate(2048)?)?,
        Authority::Raft => PKey::from_ec_key(EcKey::generate(&*EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?)?)?,
    })
}

/// What all certificates have. `validity` is in seconds since the Unix epoch.
pub(super) fn draft(
    name: &X509NameRef,
    key: &PKey<impl HasPublic>,
    validity: Range<i64>,
) -> Result<X509Builder, ErrorStack> {
    let mut draft = X509::builder()?;
    // Version 3, counted from 0.
    draft.set_version(2)?;
    draft.set_serial_number(&*random(127)?.to_asn1_integer()?)?;
    draft.set_subject_name(name)?;
    draft.set_pubkey(key)?;
    draft.set_not_before(&*Asn1Time::from_unix(validity.start)?)?;
    draft.set_not_after(&*Asn1Time::from_unix(validity.end)?)?;
    draft.append_extension(SubjectKeyIdentifier::new().build(&draft.x509v3_context(None, None))?)?;
    Ok(draft)
}

pub(super) fn subject(common_name: &str, units: &[&str]) -> Result<X509Name, ErrorStack> {
    let mut name = X509Name::builder()?;
    for unit in units {
        name.append_entry_by_nid(Nid::ORGANIZATIONALUNITNAME, unit)?;
    }
    name.append_entry_by_nid(Nid::COMMONNAME, common_name)?;
    Ok(name.build())
}

fn random(bits: i32) -> Result<BigNum, ErrorStack> {
    let mut number = BigNum::new()?;
    number.rand(bits, MsbOption::ONE, false)?;
    Ok(number)
}
