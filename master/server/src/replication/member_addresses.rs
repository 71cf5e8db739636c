//! Where clients reach the voters. `/redirect` tells them, so that they follow the cluster when its masters are replaced.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use arc_swap::ArcSwap;
use enrollment::Identity;
use libprocess::Upid;
use master_core::Registry;
use seams::Peek;

use crate::actor::Context;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MemberAddress {
    /// `host:port`, as in redirects.
    name: String,
    /// In its pid.
    address: SocketAddrV4,
}

impl MemberAddress {
    pub(crate) fn new(hostname: &str, address: SocketAddrV4) -> Self {
        let name = format!("{hostname}:{}", address.port());
        MemberAddress { name, address }
    }

    /// As of its last leadership.
    fn announced(registry: &Registry, node_id: u64) -> Option<Self> {
        let info = registry.cluster().masters.get(&node_id)?.decode().ok()?;
        Some(MemberAddress::new(info.hostname(), Upid::parse(info.pid())?.address))
    }
}

/// By node id. `None` for a voter that has never led, and has not responded since this master started.
#[derive(Default)]
pub(crate) struct MemberAddresses(ArcSwap<BTreeMap<u64, Option<MemberAddress>>>);

impl MemberAddresses {
    /// `reported` is what a voter says now.
    pub(crate) fn update(&self, context: &Context, reported: impl Fn(u64) -> Option<MemberAddress>) {
        let (known, published) = (self.0.load(), context.published.load());
        let entry = |&node_id: &u64| {
            let address = reported(node_id).or_else(|| known.get(&node_id)?.clone());
            (
                node_id,
                address.or_else(|| MemberAddress::announced(&published.registry, node_id)),
            )
        };
        let voters = BTreeMap::from_iter(context.log.status().peek().voters.keys().map(entry));
        if **known != voters {
            self.0.store(Arc::new(voters));
        }
    }

    /// A move is committed to the master's identity seconds before that master is seen to report its new address. The holders
    /// of identities keep this list, and may have no other way to the cluster.
    pub(crate) fn names(&self, identity_of: impl Fn(u64, Ipv4Addr) -> Option<Arc<Identity>>) -> Vec<String> {
        let name = |(node_id, member): (&u64, &Option<MemberAddress>)| {
            let MemberAddress { name, address } = member.as_ref()?;
            let known = [seams::address::host(name).to_owned(), address.ip().to_string()];
            let moved =
                identity_of(*node_id, *address.ip()).filter(|it| !known.iter().any(|host| it.hosts.contains(host)));
            Some(
                moved
                    .and_then(|it| it.address)
                    .map_or_else(|| name.clone(), |ip| format!("{ip}:{}", address.port())),
            )
        };
        self.0.load().iter().filter_map(name).collect()
    }

    pub(crate) fn ip_of(&self, node_id: u64) -> Option<Ipv4Addr> {
        Some(*self.0.load().get(&node_id)?.as_ref()?.address.ip())
    }

    pub(crate) fn has_ip(&self, ip: Ipv4Addr) -> bool {
        self.0.load().values().flatten().any(|it| *it.address.ip() == ip)
    }

    pub(crate) fn contains(&self, target: &str) -> bool {
        let voters = self.0.load();
        (voters.values().flatten()).any(|it| it.name == target || target.parse() == Ok(it.address))
    }

    /// `1 host:port ip:port, 2`, where the address of node 2 is unknown.
    pub(crate) fn header(&self) -> String {
        let entry = |(node_id, member): (&u64, &Option<MemberAddress>)| match member {
            Some(MemberAddress { name, address }) => format!("{node_id} {name} {address}"),
            None => node_id.to_string(),
        };
        Vec::from_iter(self.0.load().iter().map(entry)).join(", ")
    }
}
