//! A file beside the data of a master or an agent that says whose it is. It outlasts a reinstallation of the system.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use enrollment::{Bundle, Role};
use serde::{Deserialize, Serialize};

use super::IdentityDir;
use crate::exposure::Refusal;
use crate::private;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Owner {
    /// Without the password and the certificates. A master's authority is encrypted, as it is in the log beside it.
    pub(crate) bundle: Bundle,
    /// Those that the data depends on, by flag.
    pub(crate) settings: BTreeMap<String, String>,
    /// By `mesoraft leave`, so another cluster may have the machine.
    pub(crate) has_left: bool,
}

/// A work directory, which a master and an agent may share.
#[derive(Clone, Debug)]
pub(crate) struct DataDir {
    file: PathBuf,
    settings: BTreeMap<String, String>,
}

impl DataDir {
    pub(crate) fn new(work_dir: PathBuf, role: &Role) -> DataDir {
        DataDir {
            file: work_dir.join(format!("{}-owner.json", role.name())),
            settings: BTreeMap::new(),
        }
    }

    /// Of a master.
    pub(crate) fn with_settings(mut self, cluster: &str, is_learner: bool, is_spare: bool) -> DataDir {
        let switches = [("learner", is_learner), ("spare", is_spare)];
        let set = switches.into_iter().filter(|it| it.1).map(|it| (it.0, "true"));
        let all = set.chain([("cluster", cluster)]);
        self.settings = all.map(|(flag, value)| (flag.to_owned(), value.to_owned())).collect();
        self
    }

    /// Whether the data has ever belonged to an installed service.
    pub(crate) fn exists(&self) -> bool {
        self.file.exists()
    }

    pub(crate) fn owner(&self) -> Result<Option<Owner>> {
        let parse = |text: String| {
            let damage = || format!("{} is damaged; delete that file, and repeat this", self.file.display());
            serde_json::from_str(&text).ok().with_context(damage)
        };
        private::read(&self.file)?.map(parse).transpose()
    }

    /// Errors: `data` is that of a secured cluster, and the service has lost the settings that protect it. `--insecure`
    /// does not override this, because an operator could add it on the advice of another error.
    pub(crate) fn check_holder(&self, identity: Option<IdentityDir>, data: &Path) -> Result<()> {
        let has_data = data.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        if identity.is_some_and(|it| it.has_identity()) || !has_data || self.owner()?.is_none_or(|it| it.has_left) {
            return Ok(());
        }
        Err(Refusal(format!(
            "{} belongs to a secured cluster, as {} records, but --tls_dir holds no identity from `mesoraft join`. Run \
             `mesoraft join` on this machine, which restores the service's settings",
            data.display(),
            self.file.display()
        ))
        .into())
    }

    pub(crate) fn assign(&self, bundle: &Bundle) -> Result<()> {
        let mut bundle = bundle.clone();
        (bundle.secret, bundle.certificates, bundle.interval) = (String::new(), None, 0);
        self.write(&Owner {
            bundle,
            settings: self.settings.clone(),
            has_left: false,
        })
    }

    /// For a running service, which may have been given the wrong disk. An agent may not have created its directory yet.
    pub(crate) fn keep_current(&self, bundle: &Bundle) -> Result<()> {
        let key = |it: &Bundle| (it.cluster_uid.clone(), it.identity.node_id);
        let exists = self.file.parent().is_some_and(|it| it.is_dir());
        match exists && self.owner()?.is_none_or(|it| key(&it.bundle) == key(bundle)) {
            true => self.assign(bundle),
            false => Ok(()),
        }
    }

    pub(crate) fn release(&self) -> Result<()> {
        self.write(&Owner {
            has_left: true,
            ..self.owner()?.unwrap_or_default()
        })
    }

    /// Once the data is gone.
    pub(crate) fn forget(&self) -> Result<()> {
        private::remove(&self.file)
    }

    fn write(&self, owner: &Owner) -> Result<()> {
        private::replace(&self.file, &format!("{:#}\n", serde_json::json!(owner)))
    }
}
