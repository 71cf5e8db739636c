//! The kinds of files, and how each is recognized.

use encoding_rs::Encoding;

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Principals with their secrets.
    Credentials,
    /// Access control lists.
    Acls,
    /// Rate limits of frameworks.
    RateLimits,
    /// The resources of an agent.
    Resources,
    /// The attributes of an agent.
    Attributes,
    /// Addresses of masters, or a `zk://` URL.
    Masters,
    /// The value of any other flag.
    FlagValue,
    /// The keys that encrypt the secrets of tasks.
    SecretsKey,
    /// Certificates in PEM.
    Certificate,
    /// A private key in PEM.
    PrivateKey,
    /// The `config.toml` of the commands.
    Config,
    /// How to reach a Kubernetes API server.
    Kubeconfig,
    /// The settings of a kubelet.
    KubeletConfig,
    /// The output of `mesoraft import`.
    Import,
    /// The output of `mesoraft snapshot save`.
    Snapshot,
    /// Either of the previous two.
    InitialState,
    /// The history of a chaos run.
    History,
    /// An audit log.
    AuditLog,
    /// Binary data of no known format.
    Binary,
    /// A format that nothing accepts, with its description.
    Foreign(&'static str),
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Credentials => "credentials",
            Kind::Acls => "ACLs",
            Kind::RateLimits => "rate limits",
            Kind::Resources => "resources",
            Kind::Attributes => "attributes",
            Kind::Masters => "master addresses",
            Kind::FlagValue => "the value of a flag",
            Kind::SecretsKey => "a secrets key",
            Kind::Certificate => "a PEM certificate",
            Kind::PrivateKey => "a PEM private key",
            Kind::Config => "a mesoraft config file",
            Kind::Kubeconfig => "a kubeconfig",
            Kind::KubeletConfig => "a KubeletConfiguration",
            Kind::Import => "the output of `mesoraft import`",
            Kind::Snapshot => "a cluster snapshot",
            Kind::InitialState => "a cluster snapshot or the output of `mesoraft import`",
            Kind::History => "a chaos history",
            Kind::AuditLog => "an audit log",
            Kind::Binary => "binary data",
            Kind::Foreign(description) => description,
        }
    }

    pub(crate) fn bytes_max(self) -> u64 {
        match self {
            // 50,000 agents take a few hundred MiB.
            Kind::Import | Kind::InitialState => 2 << 30,
            _ => 16 << 20,
        }
    }

    /// Whether the parser skips comments and other text around its data, whose encoding then does not matter.
    pub(crate) fn ignores_surrounding_text(self) -> bool {
        matches!(self, Kind::Certificate | Kind::PrivateKey | Kind::SecretsKey)
    }

    /// Whether a valid file of this kind can look like `found`.
    pub(crate) fn tolerates(self, found: Kind) -> bool {
        match (self, found) {
            (Kind::InitialState, Kind::Import)
            | (Kind::Attributes | Kind::FlagValue, Kind::Resources)
            // Any two words.
            | (Kind::FlagValue, Kind::Credentials)
            // A power loss can leave zeros in a file that was being appended to.
            | (Kind::AuditLog | Kind::History, Kind::Binary) => true,
            _ => self == found,
        }
    }

    /// Whether `text` has the marks of this kind. It may have those of others too, as a certificate with its key does.
    pub(crate) fn describes(self, text: &str) -> bool {
        let lines = || {
            text.lines()
                .map(str::trim)
                .filter(|line| !line.is_empty() && !line.starts_with('#'))
        };
        let Some(first) = lines().next() else { return false };
        let json = |keys: &[&str]| first.starts_with(['{', '[']) && keys.iter().any(|key| has_key(text, key));
        let pem = |end: &str| lines().any(|line| line.starts_with("-----BEGIN ") && line.ends_with(end));
        let begins_with = |names: &[&str], separators: &[char]| {
            first
                .split_once(separators)
                .is_some_and(|(name, _)| names.contains(&name.trim()))
        };
        match self {
            Kind::Credentials => json(&["credentials", "secret"]) || lines().all(is_credential),
            Kind::Acls => json(&["permissive", "principals"]),
            Kind::RateLimits => json(&["qps", "aggregate_default_qps"]),
            Kind::Resources => json(&["scalar", "ranges"]) || begins_with(&["cpus", "mem", "gpus"], &[':', '(']),
            Kind::SecretsKey => lines().all(is_base64_key),
            Kind::Certificate => pem("CERTIFICATE-----"),
            Kind::PrivateKey => pem("PRIVATE KEY-----"),
            Kind::Config => begins_with(&["master", "raft", "credential", "tls_dir"], &['=']),
            Kind::Kubeconfig => json(&["clusters"]) || lines().any(|line| line.starts_with("clusters:")),
            Kind::KubeletConfig => text.contains("KubeletConfiguration"),
            Kind::Import | Kind::InitialState => json(&["get_master", "get_agents", "get_quota", "get_weights"]),
            Kind::History => first.starts_with("{\"record\":"),
            Kind::AuditLog => first.starts_with("{\"time\":"),
            _ => false,
        }
    }
}

fn has_key(json: &str, key: &str) -> bool {
    json.split(&format!("\"{key}\""))
        .skip(1)
        .any(|rest| rest.trim_start().starts_with(':'))
}

fn is_credential(line: &str) -> bool {
    const SYNTAX: [char; 9] = [':', '=', ',', ';', '{', '[', '(', '<', '"'];
    let words: Vec<&str> = line.split_ascii_whitespace().take(3).collect();
    matches!(words[..], [principal, secret] if !principal.contains(SYNTAX) && !secret.starts_with(SYNTAX))
}

/// 32 bytes in base64.
fn is_base64_key(line: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_alphanumeric() || c == '+' || c == '/';
    line.strip_suffix('=')
        .is_some_and(|digits| digits.len() == 43 && digits.chars().all(is_digit))
}

/// The kind of a text. Those that can contain others come first.
pub(crate) fn text(text: &str) -> Option<Kind> {
    const KINDS: [Kind; 13] = [
        Kind::History,
        Kind::AuditLog,
        Kind::Import,
        Kind::Kubeconfig,
        Kind::KubeletConfig,
        Kind::PrivateKey,
        Kind::Certificate,
        Kind::Acls,
        Kind::RateLimits,
        Kind::Config,
        Kind::Resources,
        Kind::SecretsKey,
        Kind::Credentials,
    ];
    const FOREIGN: [(&str, &str); 6] = [
        ("{\\rtf", "rich text; save it as plain text"),
        ("<!DOCTYPE", "an HTML page"),
        ("<!doctype", "an HTML page"),
        ("<html", "an HTML page"),
        ("-----BEGIN CERTIFICATE REQUEST", "a certificate signing request"),
        ("-----BEGIN PUBLIC KEY", "a public key"),
    ];
    match FOREIGN.iter().find(|(start, _)| text.trim_start().starts_with(start)) {
        Some((_, description)) => Some(Kind::Foreign(description)),
        None => KINDS.into_iter().find(|kind| kind.describes(text)),
    }
}

/// The kind of a file that begins with `head`, unless it is text.
pub(crate) fn binary(head: &[u8]) -> Option<Kind> {
    // Some tools end a text with a zero, as C does.
    let has_zeros = head.split_last().is_some_and(|(_, rest)| rest.contains(&0));
    Some(Kind::Foreign(match head {
        [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [0xfd, b'7', b'z', ..] => {
            "a compressed file; unpack it first"
        }
        [0x30, 0x81 | 0x82, ..] => "DER or PKCS #12; `openssl` converts those to PEM",
        _ if !has_zeros || Encoding::for_bom(head).is_some() => return None,
        _ if head.starts_with(b"MESORAFT") => return Some(Kind::Snapshot),
        _ if head.starts_with(b"RLOGSNAP") => {
            "a file of a member's data directory; back that up with `mesoraft snapshot save FILE --work_dir=DIR`"
        }
        _ if head.get(257..262) == Some(b"ustar") => "a tar archive; unpack it first",
        [0x7f, b'E', b'L', b'F', ..] => "an executable",
        [1..0x7f, 0, 1..0x7f, 0, ..] | [0, 1..0x7f, 0, 1..0x7f, ..] => {
            "UTF-16 without a byte order mark; save it as UTF-8"
        }
        _ => return Some(Kind::Binary),
    }))
}
