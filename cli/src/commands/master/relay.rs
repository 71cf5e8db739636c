//! `--follower_mode` and the flags of the relay.

use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use credentials::Credential;
use master_server::{FollowerMode, LocalClients, RelaySettings, StoreSettings};

use super::leader_detection::DetectionFlags;
use crate::duration::MesosDuration;
use crate::flags::Declaration;
use crate::identity::IdentityDir;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Mode {
    Redirect,
    Proxy,
    Relay,
}

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Followers and relays")]
pub(super) struct RelayFlags {
    /// How requests for the leader are handled. A relay redirects them too, except those of frameworks: to these it
    /// poses as a leader that never changes
    #[arg(long, setting = "MODE", value_enum, default_value_t = Mode::Redirect)]
    follower_mode: Mode,

    /// Port at which zk:// frameworks, such as Marathon, find this relay as their master [default: disabled]
    #[arg(long, setting = "PORT")]
    pub(super) relay_zk_port: Option<u16>,

    /// Also serve the ZooKeeper store on --relay_zk_port, for frameworks with one address for their state and the master
    #[arg(long, switch = false)]
    pub(super) relay_zk_store: bool,

    /// Accept plain text from this host, and serve it the ZooKeeper store on --zk_port and --relay_zk_port, whatever
    /// --zk_store and --zk_tls_only say
    #[arg(long, switch = false)]
    relay_local: bool,

    /// File with a framework's credential, which the relay lends to every client on this host that presents none
    #[arg(long, setting = "FILE")]
    relay_credential: Option<PathBuf>,

    /// How long a relay keeps its frameworks connected without a leader or a quorum
    #[arg(long, setting = "DURATION", default_value = "15secs")]
    relay_timeout: MesosDuration,
}

impl RelayFlags {
    pub(super) fn follower_mode(&self) -> FollowerMode {
        match self.follower_mode {
            Mode::Redirect | Mode::Relay => FollowerMode::Redirect,
            Mode::Proxy => FollowerMode::Proxy,
        }
    }

    /// `addresses` are from [`own_addresses`].
    pub(super) fn settings(
        &self,
        detection: &DetectionFlags,
        addresses: Vec<IpAddr>,
        store: StoreSettings,
        identity: Option<IdentityDir>,
    ) -> anyhow::Result<Option<RelaySettings>> {
        ensure!(
            self.relay_local || self.relay_credential.is_none(),
            "--relay_credential needs --relay_local"
        );
        if self.follower_mode != Mode::Relay {
            ensure!(
                self.relay_zk_port.is_none(),
                "--relay_zk_port needs --follower_mode=relay"
            );
            ensure!(!self.relay_zk_store, "--relay_zk_store needs --follower_mode=relay");
            ensure!(!self.relay_local, "--relay_local needs --follower_mode=relay");
            return Ok(None);
        }
        let mut settings = RelaySettings {
            timeout: self.relay_timeout.0,
            detection: self.relay_zk_port.map(|port| (port, detection.zk_path.clone())),
            serves_store: self.relay_zk_store,
            ..RelaySettings::default()
        };
        if self.relay_local {
            let local = settings.local.insert(LocalClients::default());
            (local.addresses, local.store, local.credential) = (addresses, store, self.lent_credential()?);
            local.agent_identity = identity.map(|it| it.path().with_file_name(enrollment::Role::Agent.name()));
        }
        Ok(Some(settings))
    }

    /// Also starts to renew the identity that it belongs to, for which a rotation would otherwise wait.
    fn lent_credential(&self) -> anyhow::Result<Option<Credential>> {
        let Some(file) = &self.relay_credential else {
            return Ok(None);
        };
        let credential = Credential::read(file).context("--relay_credential")?;
        let directory = IdentityDir::new(file.with_file_name(""));
        if directory.has_identity() {
            directory.keep_current(None).map(drop)?;
        }
        Ok(Some(credential))
    }
}

/// The sources of this host's connections to a master that listens at `ip`. Behind NAT, other hosts may share the advertised
/// address.
pub(super) fn own_addresses(ip: Ipv4Addr, advertised: Option<Ipv4Addr>) -> Vec<IpAddr> {
    let advertised = advertised.filter(|it| ip.is_unspecified() && TcpListener::bind((*it, 0)).is_ok());
    let own = [Ipv4Addr::LOCALHOST, ip].into_iter().chain(advertised);
    own.filter(|it| !it.is_unspecified()).map(Into::into).collect()
}
