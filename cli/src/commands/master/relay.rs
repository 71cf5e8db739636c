//! `--follower_mode` and the flags of the relay.

use anyhow::ensure;
use master_server::{FollowerMode, RelaySettings};

use super::leader_detection::DetectionFlags;
use crate::duration::MesosDuration;
use crate::flags::Declaration;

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
    relay_zk_port: Option<u16>,

    /// Also serve the ZooKeeper store on --relay_zk_port, for frameworks with one address for their state and the master
    #[arg(long, switch = false)]
    relay_zk_store: bool,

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

    pub(super) fn settings(&self, detection: &DetectionFlags) -> anyhow::Result<Option<RelaySettings>> {
        if self.follower_mode != Mode::Relay {
            ensure!(
                self.relay_zk_port.is_none(),
                "--relay_zk_port needs --follower_mode=relay"
            );
            ensure!(!self.relay_zk_store, "--relay_zk_store needs --follower_mode=relay");
            return Ok(None);
        }
        let mut settings = RelaySettings::default();
        settings.timeout = self.relay_timeout.0;
        settings.detection = self.relay_zk_port.map(|port| (port, detection.zk_path.clone()));
        settings.serves_store = self.relay_zk_store;
        Ok(Some(settings))
    }
}
