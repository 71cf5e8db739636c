//! Authorities and certificates for a cluster that has none, and the folders in which they lie.
//!
//! There are two authorities. That of the Raft port signs for masters and operators only, so that no agent can become a member.

mod certificate;
pub mod online;

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use self::certificate::Signed;
use crate::{Error, Identity, context};

/// Longest common name that X.509 allows.
const NAME_LENGTH_MAX: usize = 64;

/// One of the two authorities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// Of the APIs of masters and agents.
    Api,
    /// Of the Raft port.
    Raft,
}

impl Authority {
    /// Its certificate, in its own folder or in that of a holder.
    pub fn ca_file(self, folder: &Path) -> PathBuf {
        self.file(folder, "ca.pem")
    }

    /// What it has signed, in the folder of a holder.
    pub fn identity(self, folder: &Path) -> Identity {
        Identity {
            cert_file: self.file(folder, "cert.pem"),
            key_file: self.file(folder, "key.pem"),
        }
    }

    fn own(self, folder: &Path) -> Identity {
        Identity {
            cert_file: self.ca_file(folder),
            key_file: self.file(folder, "ca-key.pem"),
        }
    }

    fn file(self, folder: &Path, name: &str) -> PathBuf {
        match self {
            Authority::Api => folder.join(name),
            Authority::Raft => folder.join(format!("raft-{name}")),
        }
    }
}

/// Who is to get certificates.
#[derive(Clone, Debug)]
pub struct Holder {
    /// Its common name, and the name of its folder.
    pub name: String,
    /// Names and addresses under which it is reached. Without any, it can only be a client.
    pub hosts: Vec<String>,
    /// Whether it is let in at the Raft port.
    pub has_raft_access: bool,
}

/// Makes both authorities in `folder`.
///
/// Errors: there is one already, or a file cannot be written.
pub fn init(folder: &Path, days: u32) -> Result<(), Error> {
    let authorities = [Authority::Api, Authority::Raft];
    let files = authorities.map(|authority| authority.own(folder));
    let mut files = files.iter().flat_map(|own| [&own.cert_file, &own.key_file]);
    if let Some(file) = files.find(|file| file.exists()) {
        return Err(Error::file(file, "already exists; a CA is never overwritten"));
    }
    for authority in authorities {
        save(&Signed::authority(authority, days)?, &authority.own(folder))?;
    }
    Ok(())
}

/// Fills the holder's folder below that of the authorities with all it needs, and returns it. Earlier files there are replaced.
///
/// Errors: a name that is none, an authority that is missing or has expired, a file that cannot be written.
pub fn issue(folder: &Path, holder: &Holder, days: u32) -> Result<PathBuf, Error> {
    check(holder)?;
    let target = folder.join(&holder.name);
    let raft_key = Authority::Raft.identity(&target).key_file;
    if !holder.has_raft_access && raft_key.exists() {
        return Err(Error::file(
            &target,
            "belongs to a master or an operator: choose another name",
        ));
    }
    let mut made = Vec::new();
    for authority in std::iter::once(Authority::Api).chain(holder.has_raft_access.then_some(Authority::Raft)) {
        let own = authority.own(folder);
        let trusted = context::read(&own.cert_file, user_text::Kind::Certificate)?;
        made.push((authority, trusted, Signed::read(&own)?.issue(authority, holder, days)?));
    }
    for (authority, trusted, signed) in made {
        write(&authority.ca_file(&target), &trusted, 0o644)?;
        save(&signed, &authority.identity(&target))?;
    }
    Ok(target)
}

fn check(Holder { name, hosts, .. }: &Holder) -> Result<(), Error> {
    if !name.split('.').all(is_label) || name.len() > NAME_LENGTH_MAX {
        return Err(Error::Setting(format!(
            "'{name}' is not a name of at most {NAME_LENGTH_MAX} letters, digits, '-' and '_', with dots between them"
        )));
    }
    check_hosts(hosts)
}

fn is_label(label: &str) -> bool {
    !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// Errors: one of them cannot be in a certificate.
pub fn check_hosts(hosts: &[String]) -> Result<(), Error> {
    let is_host = |host: &str| match host.parse::<std::net::IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        // Digits alone are a mistyped address.
        Err(_) => {
            host.contains(char::is_alphabetic) && host.strip_prefix("*.").unwrap_or(host).split('.').all(is_label)
        }
    };
    match hosts.iter().find(|host| !is_host(host)) {
        Some(host) => Err(Error::Setting(format!(
            "'{host}' is neither the name nor the IP address of a host"
        ))),
        None => Ok(()),
    }
}

fn save(signed: &Signed, to: &Identity) -> Result<(), Error> {
    write(&to.key_file, &signed.key.private_key_to_pem_pkcs8()?, 0o600)?;
    write(&to.cert_file, &signed.certificate.to_pem()?, 0o644)
}

/// The file gets its name once it is whole: a running process may be watching it.
fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Error> {
    let written = || -> std::io::Result<()> {
        let folder = path.parent().unwrap_or(path);
        // Whatever the umask, nobody else may replace a key or an authority.
        std::fs::DirBuilder::new().recursive(true).mode(0o755).create(folder)?;
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(bytes)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    written().map_err(|error| Error::file(path, error))
}
