//! Who a client is, and what an access control list allows it.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::{Acl, Code};

/// Entries of one list; every access scans them.
const ENTRIES_MAX: usize = 256;
/// Longest id in a list, in bytes.
pub const ID_BYTES_MAX: usize = 1024;

/// The identities of a connection. The default has none, and matches only `world`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// For the scheme `ip`.
    pub address: Option<IpAddr>,
    /// For the scheme `digest`: `user:hash`.
    pub digests: Vec<Arc<str>>,
    /// Whether ACLs are bypassed.
    pub is_superuser: bool,
}

impl Credentials {
    /// Whether `acl` grants any of `permissions`.
    pub fn allows(&self, acl: &[Acl], permissions: i32) -> bool {
        let grants = |entry: &Acl| entry.permissions & permissions != 0 && self.matches(entry);
        self.is_superuser || acl.is_empty() || acl.iter().any(grants)
    }

    fn matches(&self, entry: &Acl) -> bool {
        match entry.scheme.as_str() {
            "world" => entry.id == "anyone",
            "digest" => self.digests.iter().any(|digest| **digest == entry.id),
            "ip" => self
                .address
                .zip(Subnet::parse(&entry.id))
                .is_some_and(|(address, subnet)| subnet.contains(address)),
            _ => false,
        }
    }

    /// Validates a requested list, drops duplicates and replaces the scheme `auth` with these identities.
    pub(crate) fn resolve(&self, requested: &[Acl]) -> Result<Vec<Acl>, Code> {
        if !(1..=ENTRIES_MAX).contains(&requested.len()) {
            return Err(Code::INVALID_ACL);
        }
        let mut resolved = Vec::with_capacity(requested.len());
        for (index, entry) in requested.iter().enumerate() {
            if requested[..index].contains(entry) {
                continue;
            }
            if entry.scheme == "auth" && !self.digests.is_empty() {
                resolved.extend(self.digests.iter().map(|digest| Acl {
                    permissions: entry.permissions,
                    scheme: "digest".to_owned(),
                    id: digest.to_string(),
                }));
            } else if is_valid(entry) {
                resolved.push(entry.clone());
            } else {
                return Err(Code::INVALID_ACL);
            }
            if resolved.len() > ENTRIES_MAX {
                return Err(Code::INVALID_ACL);
            }
        }
        Ok(resolved)
    }
}

fn is_valid(entry: &Acl) -> bool {
    let is_well_formed = match entry.scheme.as_str() {
        "world" => entry.id == "anyone",
        "digest" => entry.id.trim_end_matches(':').split(':').count() == 2,
        "ip" => Subnet::parse(&entry.id).is_some(),
        _ => false,
    };
    is_well_formed && entry.id.len() <= ID_BYTES_MAX
}

struct Subnet {
    address: IpAddr,
    host_bits: u32,
}

impl Subnet {
    /// Parses `ADDRESS` or `ADDRESS/BITS`.
    fn parse(text: &str) -> Option<Subnet> {
        let mut parts = text.splitn(2, '/');
        let address: IpAddr = parts.next()?.parse().ok()?;
        let width: u32 = if address.is_ipv4() { 32 } else { 128 };
        let host_bits = width.checked_sub(parts.next().map_or(Ok(width), str::parse).ok()?)?;
        Some(Subnet { address, host_bits })
    }

    fn contains(&self, address: IpAddr) -> bool {
        let difference = match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => u128::from(own.to_bits() ^ other.to_bits()),
            (IpAddr::V6(own), IpAddr::V6(other)) => own.to_bits() ^ other.to_bits(),
            _ => return false,
        };
        difference.unbounded_shr(self.host_bits) == 0
    }
}
