//! Flags about who has to prove his identity, with the names and relations Mesos gives them.

use std::path::PathBuf;

use anyhow::bail;
use master_server::MasterConfig;

use crate::duration::MesosDuration;
use crate::flags::Declaration;

/// Who may speak to the master.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Authentication")]
pub(super) struct AuthenticationFlags {
    /// File with principals and secrets: {"credentials":[{"principal":"ops","secret":"…"}]} or lines of "principal
    /// secret"; reloaded within seconds of a change
    #[arg(long, setting = "FILE")]
    credentials: Option<PathBuf>,

    /// Require agents to authenticate before they register
    #[arg(long, switch = false, alias = "authenticate_slaves")]
    authenticate_agents: bool,

    /// Require frameworks that use a v0 driver to authenticate before they register
    #[arg(long, switch = false, alias = "authenticate")]
    authenticate_frameworks: bool,

    /// Require authentication for the v1 scheduler API
    #[arg(long, switch = false)]
    authenticate_http_frameworks: bool,

    /// Require authentication for read-only endpoints
    #[arg(long, switch = false)]
    authenticate_http_readonly: bool,

    /// Require authentication for the operator API and for endpoints that change state
    #[arg(long, switch = false, alias = "authenticate_http")]
    authenticate_http_readwrite: bool,

    /// Timeout for authenticating an agent or a v0 driver
    #[arg(long, setting = "DURATION", default_value = "15secs")]
    authentication_v0_timeout: MesosDuration,

    /// Authenticator for agents and v0 drivers; only crammd5 is supported
    #[arg(long, setting = "NAME", default_value = "crammd5")]
    authenticators: String,

    /// Authenticator for the operator API and the other HTTP endpoints; only basic is supported
    #[arg(long, setting = "NAME", default_value = "basic")]
    http_authenticators: String,

    /// Authenticator for the v1 scheduler API; only basic is supported
    #[arg(long, setting = "NAME", default_value = "basic")]
    http_framework_authenticators: String,
}

impl AuthenticationFlags {
    /// The flags that close the HTTP port together, and whether each is set.
    pub(super) fn switches(&self) -> [(&'static str, bool); 5] {
        [
            ("authenticate_agents", self.authenticate_agents),
            ("authenticate_frameworks", self.authenticate_frameworks),
            ("authenticate_http_frameworks", self.authenticate_http_frameworks),
            ("authenticate_http_readonly", self.authenticate_http_readonly),
            ("authenticate_http_readwrite", self.authenticate_http_readwrite),
        ]
    }

    /// Puts the flags into `config`.
    ///
    /// Errors: a way to prove principals that is not built in; there are no modules.
    pub(super) fn apply(self, config: &mut MasterConfig) -> anyhow::Result<()> {
        for (flag, given, built_in) in [
            ("authenticators", &self.authenticators, "crammd5"),
            ("http_authenticators", &self.http_authenticators, "basic"),
            (
                "http_framework_authenticators",
                &self.http_framework_authenticators,
                "basic",
            ),
        ] {
            if given != built_in {
                bail!("--{flag}: '{given}' is not built in; only '{built_in}' is supported");
            }
        }

        config.credentials = self.credentials;
        config.authenticate_agents = self.authenticate_agents;
        config.authenticate_frameworks = self.authenticate_frameworks;
        config.authenticate_http_frameworks = self.authenticate_http_frameworks;
        config.authenticate_http_readonly = self.authenticate_http_readonly;
        config.authenticate_http_readwrite = self.authenticate_http_readwrite;
        config.authentication_v0_timeout = self.authentication_v0_timeout.0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Flags {
        #[command(flatten)]
        flags: AuthenticationFlags,
    }

    fn config(arguments: &[&str]) -> anyhow::Result<MasterConfig> {
        let program = ["master"].iter().chain(arguments);
        let mut config = MasterConfig::default();
        Flags::try_parse_from(program)?.flags.apply(&mut config)?;
        Ok(config)
    }

    #[test]
    fn flags_are_written_as_for_mesos() {
        let config = config(&[
            "--authenticate",
            "--authenticate_agents=true",
            "--authenticate_http_readonly=0",
            "--authenticate_http_frameworks",
            "--http_framework_authenticators=basic",
            "--credentials=/etc/mesos/credentials",
        ])
        .unwrap();
        assert!(config.authenticate_frameworks && config.authenticate_agents && config.authenticate_http_frameworks);
        assert!(!config.authenticate_http_readonly && !config.authenticate_http_readwrite);
        assert_eq!(config.credentials, Some("/etc/mesos/credentials".into()));
    }

    #[test]
    fn modules_are_refused_by_name() {
        let error = config(&["--http_authenticators=com_example_ldap"])
            .unwrap_err()
            .to_string();
        assert!(error.contains("--http_authenticators: 'com_example_ldap'"), "{error}");
    }
}
