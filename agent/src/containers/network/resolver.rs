//! The `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` of a container.

use std::net::IpAddr;
use std::path::Path;

use crate::containers::read_or_empty;
use crate::spec::container::{Attached, ContainerSpec, Dns, NetworkSpec};

/// The servers behind the stub resolver of systemd.
const SYSTEMD_UPLINKS: &str = "/run/systemd/resolve/resolv.conf";

/// The name and content of each file. Without `network`, the container is on the host's network.
pub(crate) fn files(
    container: &ContainerSpec,
    hostname: &str,
    network: Option<&NetworkSpec>,
    attached: &[Attached],
) -> Result<[(&'static str, String); 3], String> {
    let mut resolver = read_or_empty(Path::new("/etc/resolv.conf"))?;
    let mut hosts = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned();
    if let Some(network) = network {
        resolver = without_loopback(&resolver);
        if !resolver.lines().any(|line| line.starts_with("nameserver")) {
            resolver += &without_loopback(&read_or_empty(Path::new(SYSTEMD_UPLINKS))?);
        }
        let of_plugin = attached
            .iter()
            .map(|it| &it.dns)
            .find(|dns| !dns.nameservers.is_empty());
        resolver = overridden(&resolver, of_plugin.unwrap_or(&network.default_dns));
    } else {
        hosts = read_or_empty(Path::new("/etc/hosts"))? + "\n";
        hosts.extend(container.hostname.iter().map(|name| format!("127.0.1.1\t{name}\n")));
    }
    hosts.extend(container.extra_hosts.iter().map(|(name, ip)| format!("{ip}\t{name}\n")));
    hosts.extend(
        attached
            .iter()
            .flat_map(|it| &it.ips)
            .map(|ip| format!("{ip}\t{hostname}\n")),
    );
    Ok([
        ("hosts", hosts),
        ("hostname", format!("{hostname}\n")),
        ("resolv.conf", overridden(&resolver, &container.dns)),
    ])
}

/// Another network namespace cannot reach these servers.
fn without_loopback(resolver: &str) -> String {
    let server = |line: &str| line.strip_prefix("nameserver")?.trim().parse::<IpAddr>().ok();
    let kept = resolver
        .lines()
        .filter(|line| !server(line).is_some_and(|ip| ip.is_loopback()));
    kept.flat_map(|line| [line, "\n"]).collect()
}

/// Replaces the kinds of lines for which `dns` has values.
fn overridden(resolver: &str, dns: &Dns) -> String {
    let mut new: Vec<_> = dns
        .nameservers
        .iter()
        .map(|server| ("nameserver", server.clone()))
        .collect();
    new.extend([
        ("domain", dns.domain.clone().unwrap_or_default()),
        ("search", dns.search.join(" ")),
        ("options", dns.options.join(" ")),
    ]);
    new.retain(|(_, value)| !value.is_empty());
    let kept = resolver
        .lines()
        .filter(|line| !new.iter().any(|(key, _)| line.starts_with(key)));
    kept.map(|line| format!("{line}\n"))
        .chain(new.iter().map(|(key, value)| format!("{key} {value}\n")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_servers_are_dropped_and_given_values_replace_their_kind() {
        let host = without_loopback("nameserver 127.0.0.53\nnameserver 192.0.2.1\nsearch a\noptions edns0");
        let dns = Dns {
            search: vec!["b".into(), "c".into()],
            ..Dns::default()
        };
        assert_eq!(
            overridden(&host, &dns),
            "nameserver 192.0.2.1\noptions edns0\nsearch b c\n"
        );
    }
}
