//! An authority that signs requests, so that a private key stays with its holder. Everything is PEM text.

use std::ops::Range;
use std::time::Duration;

use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::{Id, PKey, Private, Public};
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509Req, X509VerifyResult};

use super::certificate::{self, BACKDATED_SECONDS, Signed, authority_certificate, authority_name, draft, subject};
use super::{Authority, Holder, check_hosts};
use crate::Error;
use crate::inspection::{self, now_seconds, unix_seconds};

/// 2025-01-01. Tokens pin a root and clients copy it, so it has to stay valid when a clock that was ahead is corrected.
/// An earlier date would bring the warning about its expiry forward, which depends on the lifetime.
const AUTHORITIES_VALID_SINCE: i64 = 1_735_689_600;
const AUTHORITY_LIFETIME_SECONDS: i64 = 3650 * 86_400;
/// Certificates are used at once, so they allow for a leader whose clock is ahead.
const BACKDATED_SECONDS_MAX: i64 = 3 * 86_400;
/// The limit of a root that descends from one with a limit. It leaves room for all bridges, and tells
/// [`Signer::successor`] to keep the name.
const PATH_LENGTH: u32 = 4;

fn authority_validity() -> Range<i64> {
    let now = now_seconds();
    AUTHORITIES_VALID_SINCE.min(now - BACKDATED_SECONDS_MAX)..now + AUTHORITY_LIFETIME_SECONDS
}

/// The authority of one port, with its key.
pub struct Signer {
    port: Authority,
    signed: Signed,
}

impl Signer {
    /// A new root, which may sign its successor.
    pub fn generate(port: Authority) -> Result<Signer, Error> {
        let key = certificate::new_key(port)?;
        let certificate = authority_certificate(&*authority_name(port)?, &key, None, None, authority_validity())?;
        Ok(Signer {
            port,
            signed: Signed { certificate, key },
        })
    }

    /// Reads what [`init`](super::init) has written.
    pub fn read(port: Authority, folder: &std::path::Path) -> Result<Signer, Error> {
        Ok(Signer {
            port,
            signed: Signed::read(&port.own(folder))?,
        })
    }

    /// The inverse of [`Signer::to_pem`].
    pub fn from_pem(port: Authority, certificate: &str, key: &str) -> Result<Signer, Error> {
        let (certificate, key) = (X509::from_pem(certificate.as_bytes())?, private_key(key)?);
        Ok(Signer {
            port,
            signed: Signed { certificate, key },
        })
    }

    /// Its certificate and its key.
    pub fn to_pem(&self) -> Result<(String, String), Error> {
        Ok((
            text(self.signed.certificate.to_pem())?,
            text(self.signed.key.private_key_to_pem_pkcs8())?,
        ))
    }

    /// A replacement for the certificate of an adopted root, if its path length limit leaves no room for bridges. Go counts
    /// even those with the root's own name. The name, the key and the expiry stay, so both verify the same certificates.
    pub fn with_room_for_bridges(&self) -> Result<Option<String>, Error> {
        let Signed { certificate: own, key } = &self.signed;
        if own.pathlen().is_none_or(|limit| limit >= PATH_LENGTH) || own.issued(own) != X509VerifyResult::OK {
            return Ok(None);
        }
        let validity = authority_validity().start..unix_seconds(own.not_after())?;
        let root = authority_certificate(own.subject_name(), key, None, Some(PATH_LENGTH), validity)?;
        // Another program may have derived the identifier differently, and certificates name their issuer by it.
        let [former_id, id] = [own, &root].map(|it| it.subject_key_id().map(|id| id.as_slice()));
        (former_id == id).then(|| text(root.to_pem())).transpose()
    }

    /// A root with this one's name and key that can vouch only for `hosts`, their subdomains and their /24 subnets. A browser
    /// that trusts it does not accept a master for any other site. The same hosts give the same text.
    pub fn limited_to(&self, hosts: &[String]) -> Result<String, Error> {
        check_hosts(hosts)?;
        text(self.signed.with_name_constraints(hosts)?.to_pem())
    }

    /// A new root, and a certificate of this one for the new key ("new with old" in RFC 4210, 4.4).
    pub fn successor(&self) -> Result<(Signer, String), Error> {
        let (port, own, key) = (self.port, &self.signed.certificate, certificate::new_key(self.port)?);
        let (name, limit) = match own.pathlen() {
            // Copies of the first root may allow no intermediate, but one for the same name does not count (RFC 5280, 4.2.1.9).
            Some(_) => (own.subject_name().to_owned()?, Some(PATH_LENGTH)),
            None => (authority_name(port)?, None),
        };
        let bridge = authority_certificate(&name, &key, Some(&self.signed), None, authority_validity())?;
        let certificate = authority_certificate(&name, &key, None, limit, authority_validity())?;
        Ok((
            Signer {
                port,
                signed: Signed { certificate, key },
            },
            text(bridge.to_pem())?,
        ))
    }

    /// A certificate for the key in `request`, whose names and extensions are ignored.
    /// [`TlsNetwork::reject`](crate::TlsNetwork::reject) matches the organizational `units`.
    pub fn issue(&self, request: &str, holder: &Holder, units: &[&str], lifetime: Duration) -> Result<String, Error> {
        check_hosts(&holder.hosts)?;
        let seconds = lifetime
            .as_secs()
            .min(AUTHORITY_LIFETIME_SECONDS.unsigned_abs())
            .cast_signed();
        let (now, backdated) = (
            now_seconds(),
            (seconds / 30).clamp(BACKDATED_SECONDS, BACKDATED_SECONDS_MAX),
        );
        let draft = draft(
            &*subject(&holder.name, units)?,
            &requested_key(request)?,
            now - backdated..now + seconds,
        )?;
        text(self.signed.sign(self.port, draft, holder)?.to_pem())
    }
}

/// A private key of the type that the port needs.
pub fn new_key(port: Authority) -> Result<String, Error> {
    text(certificate::new_key(port)?.private_key_to_pem_pkcs8())
}

/// A certificate signing request (PKCS #10), which proves the possession of `key`.
pub fn request(key: &str) -> Result<String, Error> {
    let (key, mut request) = (private_key(key)?, X509Req::builder()?);
    request.set_pubkey(&key)?;
    request.sign(&key, MessageDigest::sha256())?;
    text(request.build().to_pem())
}

/// Verifies a request, and returns the first half of its key's SHA-256 in hexadecimal.
pub fn key_id(request: &str) -> Result<String, Error> {
    let digest = openssl::sha::sha256(&requested_key(request)?.public_key_to_der()?);
    Ok(digest[..16].iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Errors: why a peer that trusts `roots` would reject `chain` now.
pub fn verify(chain: &str, roots: &str) -> Result<(), Error> {
    let (chain, mut store) = (X509::stack_from_pem(chain.as_bytes())?, X509StoreBuilder::new()?);
    if chain.is_empty() {
        return Err(Error::Setting("no certificate".to_owned()));
    }
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    X509::stack_from_pem(roots.as_bytes())?
        .into_iter()
        .try_for_each(|root| store.add_cert(root))?;
    let (_, problem) = inspection::verify(&store.build(), &chain)?;
    problem.map_or(Ok(()), |problem| Err(Error::Setting(problem.to_string())))
}

fn requested_key(request: &str) -> Result<PKey<Public>, Error> {
    let invalid = || {
        Error::Setting(
            "expected a signed certificate request, with an RSA key of 2048 to 4096 bits or an EC key".to_owned(),
        )
    };
    // OpenSSL would ask for a passphrase on the terminal if the text had an encryption header.
    if request.contains(':') {
        return Err(invalid());
    }
    let request = X509Req::from_pem(request.as_bytes()).map_err(|_| invalid())?;
    let key = request.public_key().map_err(|_| invalid())?;
    let is_valid = matches!((key.id(), key.bits()), (Id::RSA, 2048..=4096) | (Id::EC, 256..=384))
        && matches!(request.verify(&key), Ok(true));
    // A rejection leaves errors in this thread's queue.
    drop(ErrorStack::get());
    is_valid.then_some(key).ok_or_else(invalid)
}

fn private_key(pem: &str) -> Result<PKey<Private>, Error> {
    PKey::private_key_from_pem_passphrase(pem.as_bytes(), b"")
        .map_err(|_| Error::Setting("not a private key in PEM without a passphrase".to_owned()))
}

fn text(pem: Result<Vec<u8>, ErrorStack>) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&pem?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: Authority = Authority::Raft;

    fn issue(signer: &Signer) -> String {
        let holder = Holder {
            name: "a".to_owned(),
            hosts: Vec::new(),
            has_raft_access: true,
        };
        signer
            .issue(
                &request(&new_key(PORT).unwrap()).unwrap(),
                &holder,
                &[],
                Duration::from_secs(600),
            )
            .unwrap()
    }

    /// As from `certs init` up to 0.6.0, unless it has an `issuer`.
    fn limited(issuer: Option<&Signed>) -> Signer {
        let (name, key) = (authority_name(PORT).unwrap(), certificate::new_key(PORT).unwrap());
        let validity = now_seconds() - 60..now_seconds() + 600;
        let certificate = authority_certificate(&name, &key, issuer, Some(0), validity).unwrap();
        Signer {
            port: PORT,
            signed: Signed { certificate, key },
        }
    }

    #[test]
    fn an_adopted_root_and_its_replacement_verify_the_same_certificates_through_three_rotations() {
        let adopted = limited(None);
        let (original, key) = adopted.to_pem().unwrap();
        let replacement = adopted.with_room_for_bridges().unwrap().unwrap();
        verify(&issue(&adopted), &replacement).unwrap();
        let (mut signer, mut bridges) = (Signer::from_pem(PORT, &replacement, &key).unwrap(), String::new());
        assert!(signer.signed.certificate.not_after() == adopted.signed.certificate.not_after());
        for _ in 0..=3 {
            for root in [&original, &replacement] {
                verify(&(issue(&signer) + &bridges), root).unwrap();
            }
            let (next, bridge) = signer.successor().unwrap();
            (signer, bridges) = (next, bridge + &bridges);
        }
    }

    #[test]
    fn an_intermediate_or_a_root_without_a_limit_is_adopted_as_it_is() {
        let root = Signer {
            port: PORT,
            signed: Signed::authority(PORT, 1).unwrap(),
        };
        for signer in [&limited(Some(&root.signed)), &root] {
            assert_eq!(signer.with_room_for_bridges().unwrap(), None);
        }
    }

    #[test]
    fn a_bridge_leads_from_the_old_root_to_the_new_one_and_not_back() {
        for old in [Signer::generate(PORT).unwrap(), limited(None)] {
            let (new, bridge) = old.successor().unwrap();
            let [old_root, new_root] = [&old, &new].map(|it| it.to_pem().unwrap().0);
            let both = format!("{new_root}{old_root}");
            for roots in [&old_root, &new_root, &both] {
                verify(&(issue(&new) + &bridge), roots).unwrap();
            }
            verify(&issue(&old), &both).unwrap();
            assert!(verify(&(issue(&old) + &bridge), &new_root).is_err());
        }
    }

    #[test]
    fn a_limited_root_vouches_only_for_the_masters_names_and_subnets() {
        let signer = Signer::generate(Authority::Api).unwrap();
        let key = request(&new_key(PORT).unwrap()).unwrap();
        let is_valid = |root: &str, host: &str| {
            let holder = Holder {
                name: "master@10.0.0.1".to_owned(),
                hosts: vec![host.to_owned()],
                has_raft_access: false,
            };
            verify(
                &signer.issue(&key, &holder, &[], Duration::from_secs(600)).unwrap(),
                root,
            )
            .is_ok()
        };
        let limited_to = |hosts: &[&str]| {
            signer
                .limited_to(&Vec::from_iter(hosts.iter().map(|it| it.to_string())))
                .unwrap()
        };
        let root = limited_to(&["10.0.0.1", "masters.example.org"]);
        assert_eq!(root, limited_to(&["masters.example.org", "10.0.0.2", "10.0.0.1"]));
        assert!(is_valid(&root, "10.0.0.9") && is_valid(&root, "masters.example.org"));
        for root in [root, limited_to(&["10.0.0.1"])] {
            for host in ["10.0.1.1", "bank.example.org", "::1"] {
                assert!(!is_valid(&root, host), "{host}");
            }
        }
    }

    #[test]
    fn a_request_needs_the_signature_of_its_own_key() {
        let [own, other] = [(); 2].map(|()| certificate::new_key(PORT).unwrap());
        let mut forged = X509Req::builder().unwrap();
        forged.set_pubkey(&other).unwrap();
        forged.sign(&own, MessageDigest::sha256()).unwrap();
        assert!(key_id(&text(forged.build().to_pem()).unwrap()).is_err());
    }
}
