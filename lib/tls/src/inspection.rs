//! Checks a process's own certificate the way a peer with the same settings would.
//!
//! Open connections outlast their certificates, so without this a broken certificate shows only at the next restart or failover.

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::{X509StoreBuilder, X509StoreRef};
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509PurposeId, X509StoreContext, X509VerifyResult};
use seams::{Clock, SystemClock};

use crate::context::Context;
use crate::{NameCheck, Purpose, Settings, names};

const DAY_SECONDS: i64 = 86_400;

/// The state of the certificates that one port uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateStatus {
    /// When the first of the own certificate and its authorities expires, in seconds since the Unix epoch.
    pub expires_at: Option<u64>,
    /// Why peers reject new connections now, a message each.
    pub defects: Vec<String>,
    /// Certificates that expire soon, a message each.
    pub expiring: Vec<String>,
    /// Why the files on disk were rejected in favour of the former ones.
    pub reload_error: Option<String>,
}

/// The kind of a defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    Expired,
    NotYetValid,
    Untrusted,
    NoServerAuth,
    NoClientAuth,
    WrongAddress,
    NameNotAllowed,
    Unreadable,
}

/// The result of checking one loaded context at one moment.
#[derive(Debug, Default)]
pub(crate) struct Inspection {
    expires_at: Option<i64>,
    defects: Vec<(Defect, String)>,
    expiring: Vec<String>,
}

impl Inspection {
    /// `host` is the name or address that peers dial, if this process is known to be a server.
    pub(crate) fn of(context: &Context, settings: &Settings, host: Option<&str>) -> Self {
        let mut inspection = Inspection::default();
        if let Err(error) = inspection.check(context, settings, host) {
            let message = format!("the certificates cannot be checked: {error}");
            inspection.defects.push((Defect::Unreadable, message));
        }
        inspection
    }

    pub(crate) fn status(self, reload_error: Option<String>) -> CertificateStatus {
        CertificateStatus {
            expires_at: self.expires_at.map(|at| at.try_into().unwrap_or(0)),
            defects: self.defects.into_iter().map(|(_, message)| message).collect(),
            expiring: self.expiring,
            reload_error,
        }
    }

    /// A defect that `former` does not have. A defect that both share is no reason to hold a renewal back, and nothing is worse
    /// than a certificate that has expired.
    pub(crate) fn regression_from(&self, former: &Inspection) -> Option<&str> {
        let had = |kind| former.defects.iter().any(|(former, _)| *former == kind);
        let (_, message) = self.defects.iter().find(|(kind, _)| !had(*kind))?;
        (!had(Defect::Expired)).then_some(message)
    }

    fn check(&mut self, context: &Context, settings: &Settings, host: Option<&str>) -> Result<(), ErrorStack> {
        let (Some(identity), own) = (&settings.identity, &context.chain) else {
            return Ok(());
        };
        // OpenSSL picks the path: a file may also hold an expired predecessor of an authority, which does no harm.
        let (path, distrust) = verify(context.ssl.cert_store(), own)?;
        let file = identity.cert_file.display().to_string();
        let authorities = settings.ca_file.as_ref().or(settings.ca_dir.as_ref());
        let authorities = authorities.map_or("the system's CAs".to_owned(), |path| path.display().to_string());
        for certificate in &path {
            self.check_dates(
                certificate,
                if own.contains(certificate) { &file } else { &authorities },
            )?;
        }

        // A client's authorities may be for servers only, and it needs no serverAuth.
        if host.is_none() && settings.purpose == Purpose::Api {
            return Ok(());
        }
        if let Some(reason) = distrust.filter(|_| settings.verify_server_cert && self.defects.is_empty()) {
            let message = format!("the certificate in {file} does not chain to {authorities}: {reason}");
            self.defects.push((Defect::Untrusted, message));
        }
        let mut lacks = |kind, what: &str| {
            self.defects
                .push((kind, format!("the certificate in {file} lacks {what}")));
        };
        if settings.require_client_cert && fails(&path, |it| it.set_purpose(X509PurposeId::SSL_CLIENT))? {
            lacks(Defect::NoClientAuth, "the usage clientAuth");
        }
        let Some(host) = host else { return Ok(()) };
        if fails(&path, |it| it.set_purpose(X509PurposeId::SSL_SERVER))? {
            lacks(Defect::NoServerAuth, "the usage serverAuth");
        }
        let is_name_checked = settings.verify_server_cert && settings.name_check == NameCheck::Dialled;
        if is_name_checked && fails(&path, |it| expect_host(it, host))? {
            lacks(Defect::WrongAddress, &format!("the advertised address {host}"));
        }
        if !names::is_allowed(settings, &own[0]) {
            lacks(Defect::NameNotAllowed, "a name from --raft_allowed_names");
        }
        Ok(())
    }

    fn check_dates(&mut self, certificate: &X509, file: &str) -> Result<(), ErrorStack> {
        let now = now_seconds();
        let (not_before, not_after) = (certificate.not_before(), certificate.not_after());
        let (start, end) = (unix_seconds(not_before)?, unix_seconds(not_after)?);
        self.expires_at = Some(self.expires_at.map_or(end, |earliest| earliest.min(end)));
        if now >= end {
            let message = format!("a certificate in {file} expired on {not_after}");
            self.defects.push((Defect::Expired, message));
        } else if now < start {
            let message = format!("a certificate in {file} is not valid before {not_before}");
            self.defects.push((Defect::NotYetValid, message));
        } else if end - now < notice_seconds(end - start) {
            self.expiring
                .push(format!("a certificate in {file} expires on {not_after}"));
        }
        Ok(())
    }
}

/// How long before its end a certificate is reported. Automatic renewal usually happens with a third of the lifetime left, so a
/// fifth means that it has failed. Thirty days are enough to renew by hand, but replacing a ten-year authority deserves a quarter.
pub(crate) fn notice_seconds(lifetime_seconds: i64) -> i64 {
    (lifetime_seconds / 5).min(30 * DAY_SECONDS).max(lifetime_seconds / 40)
}

pub(crate) fn now_seconds() -> i64 {
    (SystemClock.now_micros() / 1_000_000).cast_signed()
}

pub(crate) fn unix_seconds(time: &Asn1TimeRef) -> Result<i64, ErrorStack> {
    let since = Asn1Time::from_unix(0)?.diff(time)?;
    Ok(i64::from(since.days) * DAY_SECONDS + i64::from(since.secs))
}

/// The path from `chain[0]` towards an authority as far as it could be built, and why it is rejected, if it is.
pub(crate) fn verify(
    trusted: &X509StoreRef,
    chain: &[X509],
) -> Result<(Vec<X509>, Option<X509VerifyResult>), ErrorStack> {
    let mut intermediates = Stack::new()?;
    for intermediate in &chain[1..] {
        intermediates.push(intermediate.clone())?;
    }
    X509StoreContext::new()?.init(trusted, &chain[0], &intermediates, |check| {
        let error = (!check.verify_cert()?).then(|| check.error());
        // A rejection leaves errors in this thread's queue, which OpenSSL would blame on the next connection.
        drop(ErrorStack::get());
        let path = check.chain().map(|path| path.iter().map(ToOwned::to_owned).collect());
        Ok((path.unwrap_or_else(|| chain.to_vec()), error))
    })
}

/// Whether `path` fails one requirement, whatever its dates are and whether or not its last certificate is trusted.
fn fails(
    path: &[X509],
    require: impl FnOnce(&mut X509VerifyParam) -> Result<(), ErrorStack>,
) -> Result<bool, ErrorStack> {
    let passes = |parameters: &X509VerifyParam| {
        let mut store = X509StoreBuilder::new()?;
        store.add_cert(path[path.len() - 1].clone())?;
        store.set_param(parameters)?;
        Ok::<_, ErrorStack>(verify(&store.build(), path)?.1.is_none())
    };
    let mut parameters = X509VerifyParam::new()?;
    parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
    if !passes(&parameters)? {
        return Ok(false);
    }
    require(&mut parameters)?;
    Ok(!passes(&parameters)?)
}

fn expect_host(parameters: &mut X509VerifyParam, host: &str) -> Result<(), ErrorStack> {
    parameters.set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS);
    match host.parse::<IpAddr>() {
        Ok(ip) => parameters.set_ip(ip),
        Err(_) => parameters.set_host(host),
    }
}
