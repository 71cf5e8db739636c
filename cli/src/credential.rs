//! Which masters client commands speak to, over which network, and the credential that these are shown.

use std::path::PathBuf;

use anyhow::Context;
use client::{Encoding, MasterList, Operator};
use credentials::Credential;

use crate::flags::Declaration;
use crate::identity::renewal::BRIEF_TIMEOUT;
use crate::tls_flags::{self, ClientTlsFlags, TlsDir};

const LOCAL_MASTER: &str = "127.0.0.1:5050";

/// The same for every command that speaks to masters. The secret is in a file: command lines are seen by all.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CredentialFlag {
    /// File with the credential to authenticate with: {"principal":"ops","secret":"…"} or one line "principal secret"
    #[arg(long, setting = "FILE", global = true)]
    credential: Option<PathBuf>,

    #[command(flatten)]
    tls: ClientTlsFlags,
}

impl CredentialFlag {
    /// The masters, to be shown the credential and to be reached with [`MasterList::seams`].
    ///
    /// Errors: a file cannot be used.
    pub(crate) fn for_masters(&self, masters: MasterList) -> anyhow::Result<MasterList> {
        let credential = self.credential.as_deref().map(Credential::read).transpose();
        let seams = tls_flags::for_requests(self.tls.settings(masters.asks_for_tls())?)?;
        let lineage = self.tls.folder.identity().map(|it| it.lineage_for(&masters));
        let masters = masters
            .with_lineage(&lineage.unwrap_or_default(), Some(BRIEF_TIMEOUT))
            .with_network(seams.network);
        Ok(masters.with_credential(credential.context("--credential")?))
    }

    /// The certificate that masters with TLS are shown.
    pub(crate) fn cert_file(&self) -> anyhow::Result<Option<PathBuf>> {
        Ok(self.tls.settings(false)?.and_then(|it| Some(it.identity?.cert_file)))
    }

    /// See [`crate::identity::IdentityDir::remaining_masters`]. A failed refresh is only a warning, as before any command.
    pub(crate) async fn remaining_masters(&self, masters: &MasterList) -> Option<MasterList> {
        let identity = self.tls.folder.identity()?;
        identity.remaining_masters(masters).await.unwrap_or_else(|error| {
            identity.warn_of_failed_refresh(&error);
            None
        })
    }

    /// Like [`Self::for_masters`], for a command that would otherwise retry in vain.
    ///
    /// Errors: also, the masters cannot be reached with these flags.
    pub(crate) async fn checked(&self, masters: MasterList) -> anyhow::Result<MasterList> {
        let masters = self.for_masters(masters)?;
        crate::ports::check_masters(&masters).await?;
        Ok(masters)
    }
}

/// The flags of commands that speak to the leader of the cluster, with subcommands or without.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct MasterFlags {
    /// Master addresses, preferably all: host:port[,host:port…], zk://host:port/path or file:///path
    #[arg(long, setting = "MASTERS", default_value = LOCAL_MASTER, global = true)]
    master: MasterList,

    #[command(flatten)]
    credential: CredentialFlag,
}

impl MasterFlags {
    /// Empty if nothing has set `--master`.
    pub(crate) fn chosen_addresses(&self) -> Vec<String> {
        Vec::from_iter(self.master.addresses().iter().filter(|it| *it != LOCAL_MASTER).cloned())
    }

    /// For commands that speak to the Raft port as well.
    pub(crate) fn tls_dir(&self) -> &TlsDir {
        &self.credential.tls.folder
    }

    /// The masters, to be shown the credential.
    ///
    /// Errors: the credential's file cannot be used.
    pub(crate) fn masters(self) -> anyhow::Result<MasterList> {
        self.credential.for_masters(self.master)
    }

    /// See [`CredentialFlag::checked`].
    pub(crate) async fn checked(self) -> anyhow::Result<MasterList> {
        self.credential.checked(self.master).await
    }

    /// Speaks to the leader of these masters.
    ///
    /// Errors: those of [`CredentialFlag::checked`].
    pub(crate) async fn operator(self) -> anyhow::Result<Operator> {
        let masters = self.checked().await?;
        Ok(Operator::new(&masters, Encoding::Protobuf, masters.seams()))
    }
}
