//! The checks of a trusted certificate's names that OpenSSL does not make during the handshake.

use std::io;
use std::net::IpAddr;

use openssl::nid::Nid;
use openssl::x509::X509;

use crate::stream::refusal;
use crate::{NameCheck, Purpose, Settings};

static HOST_NAMES: seams::NameCache<String> = seams::NameCache::new();

/// Whom a certificate is for.
#[derive(Default)]
struct Names {
    /// DNS names and the common name.
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Names {
    fn of(certificate: &X509) -> Self {
        let mut names = Names::default();
        for name in certificate.subject_alt_names().iter().flatten() {
            names.hosts.extend(name.dnsname().map(str::to_owned));
            names.addresses.extend(name.ipaddress().and_then(address));
        }
        for entry in certificate.subject_name().entries_by_nid(Nid::COMMONNAME) {
            names
                .hosts
                .push(String::from_utf8_lossy(entry.data().as_slice()).into_owned());
        }
        names
    }

    fn has(&self, name: &str) -> bool {
        match name.parse() {
            Ok(address) => self.addresses.contains(&address),
            Err(_) => self.hosts.iter().any(|own| own.eq_ignore_ascii_case(name)),
        }
    }

    fn are_allowed(&self, settings: &Settings) -> bool {
        match &settings.purpose {
            Purpose::Raft { allowed_names, .. } if !allowed_names.is_empty() => {
                allowed_names.iter().any(|allowed| self.has(allowed))
            }
            _ => true,
        }
    }

    fn are_not(&self, expected: &str) -> io::Error {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        let all: Vec<String> = self.hosts.iter().cloned().chain(addresses).collect();
        refusal(format!("the peer's certificate is for {all:?}, not for {expected}"))
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Whether the certificate has one of the allowed names, where the port has such a list.
pub(crate) fn is_allowed(settings: &Settings, certificate: &X509) -> bool {
    Names::of(certificate).are_allowed(settings)
}

/// Checks the verified certificate of the peer at `host`, a name or an address.
pub(crate) async fn check(settings: &Settings, certificate: Option<X509>, host: &str) -> io::Result<()> {
    // Anonymous suites, if somebody allows them, pass verification without a certificate.
    let names = Names::of(&certificate.ok_or_else(|| refusal("the peer has no certificate"))?);
    if !names.are_allowed(settings) {
        return Err(names.are_not("one of --raft_allowed_names"));
    }
    match settings.name_check {
        NameCheck::ReverseLookup { or_address } => check_host(&names, or_address, host).await,
        NameCheck::Dialled => Ok(()),
    }
}

/// Whether a certificate has this address, or the name that reverse DNS gives it.
pub(crate) async fn has_host(certificate: &X509, address: IpAddr) -> bool {
    check_host(&Names::of(certificate), true, &address.to_string())
        .await
        .is_ok()
}

/// Whether the certificate in a file has this address, or the name that reverse DNS gives it.
pub async fn is_for_host(cert_file: &std::path::Path, address: IpAddr) -> Result<bool, crate::Error> {
    Ok(has_host(&crate::context::read_certificates(cert_file)?[0], address).await)
}

async fn check_host(names: &Names, or_address: bool, host: &str) -> io::Result<()> {
    let expected = match host.parse::<IpAddr>() {
        Ok(_) if or_address && names.has(host) => return Ok(()),
        Ok(address) => HOST_NAMES
            .get_blocking(host, move || Ok(dns_lookup::lookup_addr(&address)?))
            .await
            .map_err(|error| {
                refusal(format!(
                    "{address} has no name to compare its certificate with: {error}"
                ))
            })?,
        Err(_) => host.to_owned(),
    };
    match names.has(&expected) {
        true => Ok(()),
        false => Err(names.are_not(&format!("{expected:?}"))),
    }
}
