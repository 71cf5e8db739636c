//! Verifies a server whose certificate has no IP address, although libprocess connects by address.
//!
//! Such a certificate needs the name that was declared for that address. One with IP addresses needs the address, as before:
//! certificates often share names. A certificate with the [name of a port](seams::address::port_name) is valid at that port,
//! and one with the [name of a driver](seams::address::driver_name) only where that name was declared.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use openssl::error::ErrorStack;
use openssl::ssl::Ssl;
use openssl::x509::verify::X509CheckFlags;
use openssl::x509::{X509, X509Ref, X509StoreContextRef, X509VerifyResult};
use seams::address::{driver_address, is_port_name, port_name};

use crate::stream::refusal;

/// Twice the largest fleet. Names that are still in use are declared again.
const PEERS_MAX: usize = 200_000;
/// `X509_V_ERR_HOSTNAME_MISMATCH`
const HOSTNAME_MISMATCH: i32 = 62;
/// `X509_V_ERR_IP_ADDRESS_MISMATCH`
const IP_ADDRESS_MISMATCH: i32 = 64;

#[derive(Debug, Default)]
pub(crate) struct PeerNames(Mutex<BTreeMap<SocketAddr, String>>);

impl PeerNames {
    fn names(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, address: &str, name: &str) {
        let (Ok(address), mut names) = (address.parse(), self.names()) else {
            return;
        };
        if !is_host_name(name) {
            names.remove(&address);
        } else if names.get(&address).is_none_or(|known| known != name) {
            if names.len() >= PEERS_MAX {
                names.clear();
            }
            names.insert(address, name.to_owned());
        }
    }

    /// Adds the name of `address`, if it has one, to a session that expects the address.
    pub(crate) fn expect(&self, session: &mut Ssl, address: &str) -> Result<(), ErrorStack> {
        let Ok(address) = address.parse() else { return Ok(()) };
        let name = self.names().get(&address).cloned();
        if let Some(name) = &name {
            let expected = session.param_mut();
            expected.set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS | X509CheckFlags::NEVER_CHECK_SUBJECT);
            expected.set_host(name)?;
        }
        let (mode, has_name) = (session.verify_mode(), name.is_some());
        session.set_verify_callback(mode, move |is_valid, check| {
            is_valid || excuse(check, address, has_name)
        });
        Ok(())
    }

    /// Errors: the verified certificate is a driver's, and the peer at `address` is not expected to be that driver.
    pub(crate) fn check_driver(&self, certificate: Option<X509>, address: &str) -> io::Result<()> {
        let names = certificate.and_then(|it| it.subject_alt_names());
        let mut names = names.iter().flatten().filter_map(|it| it.dnsname());
        let Some(name) = names.find(|it| driver_address(it).is_some()) else {
            return Ok(());
        };
        let declared = address.parse().ok().and_then(|it| self.names().get(&it).cloned());
        match declared.as_deref() == Some(name) {
            true => Ok(()),
            false => Err(refusal("the peer's certificate is that of a scheduler driver")),
        }
    }
}

/// OpenSSL takes an empty name as no requirement, and one with a leading dot as a whole domain.
pub(crate) fn is_host_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '_')
        && name.len() <= 254
        && name.bytes().all(|it| it.is_ascii_graphic())
        && name.parse::<std::net::IpAddr>().is_err()
}

/// OpenSSL checks both the name and the address, and reports each mismatch. Exactly one of them applies.
fn excuse(check: &mut X509StoreContextRef, address: SocketAddr, has_name: bool) -> bool {
    let Some(certificate) = check.current_cert() else {
        return false;
    };
    let is_irrelevant = match (check.error().as_raw(), port_name_of(certificate), address) {
        (HOSTNAME_MISMATCH | IP_ADDRESS_MISMATCH, Some(name), SocketAddr::V4(address)) => name == port_name(address),
        (HOSTNAME_MISMATCH, None, _) => has_address(certificate),
        (IP_ADDRESS_MISMATCH, None, _) => has_name && !has_address(certificate),
        _ => false,
    };
    if is_irrelevant {
        check.set_error(X509VerifyResult::OK);
    }
    is_irrelevant
}

/// Whether peers can verify it only by a name that was declared.
pub(crate) fn needs_name(certificate: &X509Ref) -> bool {
    !has_address(certificate) && port_name_of(certificate).is_none()
}

/// Only if that is its only name.
fn port_name_of(certificate: &X509Ref) -> Option<String> {
    let names = certificate.subject_alt_names().filter(|it| it.len() == 1)?;
    Some(names.get(0)?.dnsname().filter(|it| is_port_name(it))?.to_owned())
}

pub(crate) fn has_address(certificate: &X509Ref) -> bool {
    let names = certificate.subject_alt_names();
    names.iter().flatten().any(|name| name.ipaddress().is_some())
}
