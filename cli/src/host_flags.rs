//! Flags that masters and agents share: where the host is, what it is called, and which endpoints it serves.

use std::net::Ipv4Addr;

use clap::ArgAction;
use libprocess::Firewall;
use proto::v1::DomainInfo;

use crate::flags::Declaration;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Host")]
pub(crate) struct HostFlags {
    /// Region and zone of this host: {"fault_domain":{"region":{"name":"east"},"zone":{"name":"a"}}} or file:///path
    #[arg(long, setting = "JSON", value_parser = domain)]
    pub(crate) domain: Option<DomainInfo>,

    /// Without --hostname, use the name that reverse DNS gives for the advertised address
    #[arg(long, setting = "BOOL", default_value_t = false, action = ArgAction::Set)]
    pub(crate) hostname_lookup: bool,

    /// Endpoints that answer 403 to everybody: {"disabled_endpoints":{"paths":["/files/browse"]}} or file:///path
    #[arg(long = "firewall_rules", env = "MESOS_FIREWALL_RULES", value_name = "JSON")]
    pub(crate) firewall: Option<Firewall>,
}

/// `None` after a warning: an outage of DNS must not keep a host from starting.
pub(crate) fn look_up_hostname(address: Ipv4Addr) -> Option<String> {
    let name = dns_lookup::lookup_addr(&address.into());
    name.inspect_err(|error| tracing::warn!(%address, %error, "--hostname_lookup found no name"))
        .ok()
}

fn domain(text: &str) -> Result<DomainInfo, String> {
    let domain: DomainInfo = proto::json::from_slice(text.as_bytes(), "DomainInfo").map_err(|it| it.to_string())?;
    match domain.location() {
        None => Err("expected a 'fault_domain' with a 'region' and a 'zone'".to_owned()),
        Some(("", _) | (_, "")) => Err("the names of the region and the zone must not be empty".to_owned()),
        Some(_) => Ok(domain),
    }
}
