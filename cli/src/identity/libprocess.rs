//! The file with the variables that make libmesos use the identity of a framework or an agent.

use std::net::Ipv4Addr;
use std::path::Path;

use enrollment::{Bundle, Role};
use seams::address::driver_address;

pub(super) const FILE: &str = "libprocess.env";

/// For a shell, systemd's `EnvironmentFile` and Docker's `--env-file`. `None` for other roles. `directory` is absolute.
pub(super) fn variables(bundle: &Bundle, directory: &Path) -> Option<String> {
    if !matches!(bundle.identity.role, Role::Framework { .. } | Role::Agent) {
        return None;
    }
    let file = |name| quoted(&directory.join(name).to_string_lossy());
    let mut variables = vec![
        ("SSL_ENABLED", "true".to_owned()),
        ("SSL_CERT_FILE", file("cert.pem")),
        ("SSL_KEY_FILE", file("key.pem")),
        ("SSL_CA_FILE", file("ca.pem")),
        ("SSL_VERIFY_SERVER_CERT", "true".to_owned()),
        ("SSL_VERIFY_IPADD", "true".to_owned()),
        ("SSL_HOSTNAME_VALIDATION_SCHEME", "openssl".to_owned()),
    ];
    if bundle.identity.role == Role::Agent {
        // Apache's agent would otherwise end the tasks of all executors that have no TLS.
        variables.push(("SSL_SUPPORT_DOWNGRADE", "true".to_owned()));
    }
    // libmesos would take the address of its host name, which is often a loopback one. Addresses from a token may be behind
    // NAT, so it may not be able to listen on them.
    let address: Option<Ipv4Addr> = bundle.identity.hosts.iter().find_map(|it| driver_address(it));
    variables.extend(address.map(|it| ("IP", it.to_string())));
    let lines = variables
        .iter()
        .map(|(name, value)| format!("LIBPROCESS_{name}={value}\n"));
    Some(lines.collect())
}

/// Only where a shell needs it, because Docker keeps the quotes.
fn quoted(text: &str) -> String {
    match text
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/._-+@:,".contains(it))
    {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}
