//! From settings and their files to OpenSSL's context. What would fail every handshake later is refused here, with the file's name.

use std::path::Path;

use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{
    SslContext, SslContextBuilder, SslFiletype, SslMethod, SslMode, SslOptions, SslSessionCacheMode, SslVersion,
};
use openssl::x509::store::{X509Lookup, X509Store, X509StoreBuilder, X509StoreRef};
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509VerifyResult};
use user_text::Kind;

use crate::{Error, Identity, Purpose, Settings, inspection};

/// What handshakes are made with.
pub(crate) struct Context {
    pub(crate) ssl: SslContext,
    /// Its own certificate, then intermediate authorities; empty without an identity.
    pub(crate) chain: Vec<X509>,
    /// Those of the CA file.
    pub(crate) authorities: Vec<X509>,
    /// Verifies without regard to dates. `None` with the system's authorities, which are not watched.
    timeless: Option<X509Store>,
    /// Those of `former_ca_file`.
    pub(crate) former_authorities: Vec<X509>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Context").finish_non_exhaustive()
    }
}

impl Context {
    pub(crate) fn load(settings: &Settings) -> Result<Self, Error> {
        let mut builder = protocols(settings)?;
        let authorities = trust(&mut builder, settings)?;
        let identity = settings.identity.as_ref();
        let chain = identity.map(|identity| show(&mut builder, identity)).transpose()?;
        let ssl = builder.build();
        if let Some((identity, chain)) = identity.zip(chain.as_ref())
            && settings.purpose != Purpose::Api
        {
            check_own(ssl.cert_store(), chain, &identity.cert_file)?;
        }
        check_kept_apart(&settings.purpose, &authorities)?;
        let chain = chain.unwrap_or_default();
        Ok(Context {
            ssl,
            chain,
            former_authorities: settings
                .former_ca_file
                .as_deref()
                .map_or(Ok(Vec::new()), read_certificates)?,
            timeless: timeless_store(settings, &authorities)?,
            authorities,
        })
    }

    /// Whether a peer's chain leads to a trusted authority, expired or not. `None` if that is unknown.
    pub(crate) fn trusts(&self, chain: &[X509]) -> Option<bool> {
        let (_, problem) = inspection::verify(self.timeless.as_ref()?, chain).ok()?;
        Some(problem.is_none())
    }

    /// Whether both have the same CA file, and the same of its authorities behind their own certificates.
    pub(crate) fn has_authorities_of(&self, other: &Context) -> bool {
        let has_issued_both_or_neither = |it| has_issued(it, &self.chain) == has_issued(it, &other.chain);
        self.authorities == other.authorities && self.authorities.iter().all(has_issued_both_or_neither)
    }
}

fn timeless_store(settings: &Settings, authorities: &[X509]) -> Result<Option<X509Store>, ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    match settings.ca_dir.as_deref().map(Path::to_str) {
        Some(Some(folder)) => store
            .add_lookup(X509Lookup::hash_dir())?
            .add_dir(folder, SslFiletype::PEM)?,
        None if !authorities.is_empty() => {}
        _ => return Ok(None),
    }
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
    for authority in authorities {
        store.add_cert(authority.clone())?;
    }
    Ok(Some(store.build()))
}

fn protocols(settings: &Settings) -> Result<SslContextBuilder, Error> {
    let mut builder = SslContext::builder(SslMethod::tls())?;
    let (oldest, newest) = match (settings.tls_v1_2, settings.tls_v1_3) {
        (true, true) => (SslVersion::TLS1_2, SslVersion::TLS1_3),
        (true, false) => (SslVersion::TLS1_2, SslVersion::TLS1_2),
        (false, true) => (SslVersion::TLS1_3, SslVersion::TLS1_3),
        (false, false) => return Err(Error::Setting("TLS 1.2 and 1.3 are both disabled".to_owned())),
    };
    builder.set_min_proto_version(Some(oldest))?;
    builder.set_max_proto_version(Some(newest))?;
    let unknown = |what, list| Error::Setting(format!("OpenSSL does not support the {what} '{list}'"));
    let ciphers = &settings.ciphers;
    builder
        .set_cipher_list(ciphers)
        .map_err(|_| unknown("ciphers", ciphers))?;
    if let Some(curves) = &settings.ecdh_curves {
        builder.set_groups_list(curves).map_err(|_| unknown("curves", curves))?;
    }
    // No session is resumed: every connection is judged by the authorities of that moment, and nothing can be replayed.
    builder.set_options(SslOptions::CIPHER_SERVER_PREFERENCE | SslOptions::NO_RENEGOTIATION | SslOptions::NO_TICKET);
    builder.set_session_cache_mode(SslSessionCacheMode::OFF);
    builder.set_num_tickets(0)?;
    // Writes behave like those of a socket, and idle connections, of which there are tens of thousands, hold no buffers.
    builder.set_mode(SslMode::ENABLE_PARTIAL_WRITE | SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::RELEASE_BUFFERS);
    builder.set_read_ahead(true);
    Ok(builder)
}

/// Sets whom to trust, and returns the authorities of the file. As in Mesos nothing is opened unless something is verified.
fn trust(builder: &mut SslContextBuilder, settings: &Settings) -> Result<Vec<X509>, Error> {
    if !settings.verify_server_cert && !settings.require_client_cert {
        return Ok(Vec::new());
    }
    builder.set_verify_depth(settings.verification_depth);
    // An intermediate authority can be trusted without its root, and so without its siblings.
    builder.cert_store_mut().set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    if let Some(folder) = &settings.ca_dir {
        std::fs::read_dir(folder).map_err(|error| Error::file(folder, error))?;
        builder.load_verify_locations(None, Some(folder))?;
    } else if settings.ca_file.is_none() {
        builder.set_default_verify_paths()?;
    }
    let authorities = settings.ca_file.as_deref().map_or(Ok(Vec::new()), read_certificates)?;
    for authority in &authorities {
        builder.cert_store_mut().add_cert(authority.clone())?;
    }
    // OpenSSL completes our chain from these in every handshake. Where it could only add a root, that is work for nothing on both sides.
    let is_root = |authority: &X509| authority.issued(authority) == X509VerifyResult::OK;
    if settings.ca_dir.is_none() && authorities.iter().all(is_root) {
        builder.set_mode(SslMode::NO_AUTO_CHAIN);
    }
    Ok(authorities)
}

/// Sets what to show, and returns that chain.
fn show(builder: &mut SslContextBuilder, identity: &Identity) -> Result<Vec<X509>, Error> {
    let (chain, key) = read_identity(identity)?;
    let refused = |error: ErrorStack| Error::file(&identity.cert_file, reason(&error));
    builder.set_certificate(&chain[0]).map_err(refused)?;
    for intermediate in &chain[1..] {
        builder.add_extra_chain_cert(intermediate.clone()).map_err(refused)?;
    }
    builder.set_private_key(&key)?;
    Ok(chain)
}

/// Replicas trust the same authorities: one that would refuse its own certificate would be refused by all others.
fn check_own(trusted: &X509StoreRef, chain: &[X509], file: &Path) -> Result<(), Error> {
    let (_, problem) = inspection::verify(trusted, chain)?;
    problem.map_or(Ok(()), |problem| {
        Err(Error::file(file, format!("not valid for the Raft port: {problem}")))
    })
}

/// Refuses settings under which the certificate of any agent would make a member.
fn check_kept_apart(purpose: &Purpose, authorities: &[X509]) -> Result<(), Error> {
    let api_files = match purpose {
        Purpose::Raft {
            allowed_names,
            api_files,
        } if allowed_names.is_empty() => api_files,
        _ => return Ok(()),
    };
    for file in api_files {
        let theirs = read_certificates(file)?;
        if authorities
            .iter()
            .any(|ours| theirs.contains(ours) || has_issued(ours, &theirs))
        {
            let problem = "the APIs and the Raft port share a CA, so an agent's certificate would be accepted as a \
                 member's: use two CAs, or list masters and operators in --raft_allowed_names";
            return Err(Error::file(file, problem));
        }
    }
    Ok(())
}

fn has_issued(authority: &X509, certificates: &[X509]) -> bool {
    certificates
        .iter()
        .any(|certificate| authority.issued(certificate) == X509VerifyResult::OK)
}

/// At least one certificate, and the key of the first.
pub(crate) fn read_identity(Identity { cert_file, key_file }: &Identity) -> Result<(Vec<X509>, PKey<Private>), Error> {
    let chain = read_certificates(cert_file)?;
    // Without any passphrase OpenSSL would ask for one on the terminal.
    let key = PKey::private_key_from_pem_passphrase(&read(key_file, Kind::PrivateKey)?, b"")
        .map_err(|_| Error::file(key_file, "not a private key in PEM without a passphrase"))?;
    if !chain[0].public_key()?.public_eq(&key) {
        return Err(Error::file(key_file, format!("not the key of {}", cert_file.display())));
    }
    Ok((chain, key))
}

/// At least one.
pub(crate) fn read_certificates(file: &Path) -> Result<Vec<X509>, Error> {
    match X509::stack_from_pem(&read(file, Kind::Certificate)?) {
        Ok(certificates) if certificates.is_empty() => Err(Error::file(file, "contains no certificate in PEM format")),
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(Error::file(
            file,
            format!("contains a damaged certificate: {}", reason(&error)),
        )),
    }
}

pub(crate) fn read(file: &Path, kind: Kind) -> Result<Vec<u8>, Error> {
    user_text::read(file, kind)
        .map(String::into_bytes)
        .map_err(|error| Error::file(file, error))
}

/// OpenSSL's words without its codes and source lines.
pub(crate) fn reason(error: &ErrorStack) -> String {
    let first = error.errors().iter().find_map(|error| error.reason());
    first.map_or_else(|| error.to_string(), str::to_owned)
}
