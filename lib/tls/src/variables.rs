//! The settings of the APIs under the names that Mesos gives them: `LIBPROCESS_SSL_*`, and flags that stand for those.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::{Error, Identity, NameCheck, Settings};

const PREFIX: &str = "LIBPROCESS_SSL_";
/// Mesos still reads its variables under this one.
const FORMER_PREFIX: &str = "SSL_";
/// Protocols that Mesos can be told to speak, and that are broken.
const OLD_PROTOCOLS: [&str; 3] = ["ENABLE_SSL_V3", "ENABLE_TLS_V1_0", "ENABLE_TLS_V1_1"];
/// All other variables, without a prefix.
const NAMES: &str = "CA_DIR CA_FILE CERT_FILE CIPHERS ECDH_CURVES ENABLED ENABLE_TLS_V1_2 ENABLE_TLS_V1_3 \
    HOSTNAME_VALIDATION_SCHEME KEY_FILE REQUIRE_CERT REQUIRE_CLIENT_CERT SUPPORT_DOWNGRADE VERIFICATION_DEPTH VERIFY_CERT \
    VERIFY_IPADD VERIFY_SERVER_CERT";

/// What kind of process reads the variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// A master or an agent. It needs a certificate, and verifies as little by default as Mesos does.
    Server,
    /// A command or a framework. It verifies servers by default, and does not read `SSL_*`: in a shell those are meant for others.
    Client,
}

#[derive(Clone, Debug)]
struct Value {
    /// The variable or flag.
    origin: String,
    text: String,
}

impl Value {
    fn is_not(&self, expected: &str) -> Error {
        Error::Setting(format!("{}: '{}' is not {expected}", self.origin, self.text))
    }
}

/// Settings as texts, by their names without a prefix.
#[derive(Clone, Debug)]
pub struct Variables {
    side: Side,
    values: BTreeMap<String, Value>,
}

impl Variables {
    /// The names of all that are known.
    pub fn names() -> impl Iterator<Item = String> {
        NAMES
            .split(' ')
            .chain(OLD_PROTOCOLS)
            .map(|name| format!("{PREFIX}{name}"))
    }

    /// Those of this process.
    pub fn from_environment(side: Side) -> Self {
        let texts = std::env::vars_os().map(|(name, text)| (name.display().to_string(), text.display().to_string()));
        Self::new(side, texts)
    }

    pub(crate) fn new(side: Side, environment: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut values = BTreeMap::new();
        for (origin, text) in environment {
            if let Some(name) = origin.strip_prefix(PREFIX) {
                values.insert(name.to_owned(), Value { origin, text });
            } else if let (Some(name), Side::Server) = (origin.strip_prefix(FORMER_PREFIX), side) {
                values.entry(name.to_owned()).or_insert(Value { origin, text });
            }
        }
        Variables { side, values }
    }

    /// Puts the value of the flag `--ssl_NAME`, if it has one, in the place of the variable.
    pub fn set(&mut self, name: &str, text: Option<impl ToString>) {
        if let Some(text) = text {
            let (origin, text) = (format!("--ssl_{name}"), text.to_string());
            self.values.insert(name.to_ascii_uppercase(), Value { origin, text });
        }
    }

    /// Whether the curves are chosen, be it only as `auto`.
    pub fn has_curves(&self) -> bool {
        self.values.contains_key("ECDH_CURVES")
    }

    /// What they ask for; `None` without TLS. Logs the variables that have no effect.
    ///
    /// Errors: a value that makes no sense, or a file that is not named.
    pub fn settings(mut self) -> Result<Option<Settings>, Error> {
        if self.boolean("ENABLED")? != Some(true) {
            return Ok(None);
        }
        let defaults = Settings::api(self.identity()?, self.path("CA_FILE"));
        // Mesos heeds the former name of a check and the present one alike: either switches it on.
        let require_client_cert = self.boolean("REQUIRE_CLIENT_CERT")?.max(self.boolean("REQUIRE_CERT")?) == Some(true);
        let verify_server_cert = self.boolean("VERIFY_SERVER_CERT")?.max(self.boolean("VERIFY_CERT")?);
        let settings = Settings {
            ca_dir: self.path("CA_DIR"),
            require_client_cert,
            verify_server_cert: require_client_cert || verify_server_cert.unwrap_or(self.side == Side::Client),
            name_check: self.name_check()?,
            verification_depth: match self.values.remove("VERIFICATION_DEPTH") {
                Some(depth) => depth.text.parse().map_err(|_| depth.is_not("a number"))?,
                None => defaults.verification_depth,
            },
            support_downgrade: self.boolean("SUPPORT_DOWNGRADE")?.unwrap_or(false),
            ciphers: self.text("CIPHERS").unwrap_or(defaults.ciphers),
            ecdh_curves: match self.text("ECDH_CURVES") {
                Some(curves) => (curves != "auto").then_some(curves),
                None => defaults.ecdh_curves,
            },
            tls_v1_2: self.boolean("ENABLE_TLS_V1_2")?.unwrap_or(true),
            tls_v1_3: self.boolean("ENABLE_TLS_V1_3")?.unwrap_or(true),
            ..defaults
        };
        for name in OLD_PROTOCOLS {
            if self.boolean(name)? == Some(true) {
                tracing::warn!("ignored setting: {PREFIX}{name}: only TLS 1.2 and 1.3 are supported");
            }
        }
        for unknown in self.values.values().filter(|value| value.origin.starts_with(PREFIX)) {
            tracing::warn!("ignored setting: {}: Mesos has no such setting either", unknown.origin);
        }
        Ok(Some(settings))
    }

    fn identity(&mut self) -> Result<Option<Identity>, Error> {
        let missing = match (self.path("CERT_FILE"), self.path("KEY_FILE")) {
            (Some(cert_file), Some(key_file)) => return Ok(Some(Identity { cert_file, key_file })),
            (None, None) if self.side == Side::Client => return Ok(None),
            (None, _) => "a certificate: set --tls_dir, --ssl_cert_file or LIBPROCESS_SSL_CERT_FILE",
            (_, None) => "the key of its certificate: set --ssl_key_file or LIBPROCESS_SSL_KEY_FILE",
        };
        Err(Error::Setting(format!("TLS needs {missing}")))
    }

    fn name_check(&mut self) -> Result<NameCheck, Error> {
        let legacy = NameCheck::ReverseLookup {
            or_address: self.boolean("VERIFY_IPADD")?.unwrap_or(false),
        };
        match self.values.remove("HOSTNAME_VALIDATION_SCHEME") {
            None if self.side == Side::Server => Ok(legacy),
            None => Ok(NameCheck::Dialled),
            Some(scheme) if scheme.text == "legacy" => Ok(legacy),
            Some(scheme) if scheme.text == "openssl" => Ok(NameCheck::Dialled),
            Some(scheme) => Err(scheme.is_not("legacy or openssl")),
        }
    }

    fn boolean(&mut self, name: &str) -> Result<Option<bool>, Error> {
        let read = |value: Value| match value.text.as_str() {
            "true" | "1" | "" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(value.is_not("true, 1, false or 0")),
        };
        self.values.remove(name).map(read).transpose()
    }

    fn text(&mut self, name: &str) -> Option<String> {
        Some(self.values.remove(name)?.text).filter(|text| !text.is_empty())
    }

    fn path(&mut self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON: &str = "SSL_ENABLED=1 SSL_CERT_FILE=/cert SSL_KEY_FILE=/key";

    fn variables(side: Side, line: &str) -> Variables {
        let pairs = line.split(' ').map(|word| word.split_once('=').unwrap());
        Variables::new(side, pairs.map(|(name, text)| (name.to_owned(), text.to_owned())))
    }

    #[test]
    fn a_flag_wins_over_the_long_name_and_that_over_the_short_one() {
        let line = format!("LIBPROCESS_SSL_CERT_FILE=/long {ON} LIBPROCESS_SSL_KEY_FILE=/long");
        let mut given = variables(Side::Server, &line);
        given.set("key_file", Some("/flag"));
        let identity = given.settings().unwrap().unwrap().identity.unwrap();
        assert_eq!(
            (identity.cert_file, identity.key_file),
            ("/long".into(), "/flag".into())
        );
        let off = variables(Side::Server, &format!("{ON} LIBPROCESS_SSL_ENABLED=0"));
        assert_eq!(off.settings().unwrap(), None);
    }

    #[test]
    fn servers_verify_as_in_mesos_and_clients_by_default() {
        let read = |side, line: &str| variables(side, line).settings().unwrap().unwrap();
        assert!(!read(Side::Server, ON).verify_server_cert);
        let strict = read(Side::Server, &format!("{ON} SSL_REQUIRE_CERT=true"));
        assert!(strict.verify_server_cert && strict.require_client_cert);
        let client = read(Side::Client, "LIBPROCESS_SSL_ENABLED=1 SSL_CERT_FILE=/of/curl");
        assert_eq!(client, Settings::api(None, None));
    }

    #[test]
    fn curves_are_ours_unless_they_are_named_or_left_to_the_system() {
        let curves = |line: &str| variables(Side::Server, line).settings().unwrap().unwrap().ecdh_curves;
        assert!(curves(ON).unwrap().contains("X25519:P-256"));
        assert_eq!(curves(&format!("{ON} SSL_ECDH_CURVES=P-384")).unwrap(), "P-384");
        assert_eq!(curves(&format!("{ON} SSL_ECDH_CURVES=auto")), None);
    }

    #[test]
    fn a_wrong_value_is_named_with_its_variable() {
        for (word, expected) in [
            ("ENABLED=yes", "LIBPROCESS_SSL_ENABLED: 'yes' is not true"),
            ("HOSTNAME_VALIDATION_SCHEME=x", "'x' is not legacy or openssl"),
            ("VERIFICATION_DEPTH=-1", "'-1' is not a number"),
            ("KEY_FILE=", "TLS needs the key"),
            ("CERT_FILE=", "TLS needs a certificate"),
        ] {
            let error = variables(Side::Server, &format!("{ON} {PREFIX}{word}")).settings();
            assert!(error.unwrap_err().to_string().contains(expected), "{word}");
        }
    }
}
