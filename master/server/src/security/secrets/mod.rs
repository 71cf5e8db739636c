//! Keeps the secrets of tasks unreadable in the log and in snapshots.
//!
//! The leader encrypts them before it proposes a command, and decrypts them for the agent that runs the task. In between they are
//! opaque: a replica applies the log and opens a snapshot without any key, so a lost key never costs the cluster.

mod fields;
mod keys;
#[cfg(test)]
mod tests;

use master_core::Encoded;
use master_core::ids::FrameworkId;
use master_core::machine::CommandKind;
use prost::Message;
use replicated_log::Survey;
use seams::{Peek, Seams};

use self::fields::HasSecrets;
pub use self::keys::SecretsKeys;
pub(crate) use self::keys::may_be_encrypted;
use self::keys::{Key, NONCE_BYTES};
use crate::actor::Context;

/// Encrypts the secrets in a command, if whoever leads next can decrypt them.
pub(crate) fn encrypt(context: &Context, command: &mut CommandKind) {
    let keys = &context.config.secrets_keys;
    let has_tasks = matches!(command, CommandKind::LaunchTasks(_) | CommandKind::ReregisterAgent(_));
    if keys.is_empty() || !has_tasks {
        return;
    }
    let key = common_key(keys, &context.log.survey().peek());
    if let Some(key) = key {
        encrypt_command(key, &context.seams, command);
    }
}

/// The first key that no member is known to lack. So keys are added and replaced by restarting one master after the other.
fn common_key<'a>(keys: &'a SecretsKeys, survey: &Survey) -> Option<&'a Key> {
    keys.iter().find(|key| {
        let wanted = key.setting();
        let mut members = survey.members.values().flatten();
        members.all(|member| {
            member
                .settings
                .iter()
                .flat_map(|words| words.split_whitespace())
                .any(|word| word == wanted)
        })
    })
}

/// Only the first key that every member is known to have.
pub(crate) fn shared_key(context: &Context) -> Option<SecretsKeys> {
    let survey = context.log.survey().peek().clone();
    survey.supported_by_all()?;
    common_key(&context.config.secrets_keys, &survey).map(Key::alone)
}

fn encrypt_command(key: &Key, seams: &Seams, command: &mut CommandKind) {
    match command {
        CommandKind::LaunchTasks(launch) => {
            let framework = launch.framework_id.as_str();
            encrypt_each(key, seams, &mut launch.tasks, |_| framework.to_owned());
            encrypt_each(key, seams, launch.group.as_mut_slice(), |_| framework.to_owned());
        }
        CommandKind::ReregisterAgent(report) => {
            encrypt_each(key, seams, &mut report.tasks, |task| task.framework_id.value.clone());
            encrypt_each(key, seams, &mut report.executors, |executor| {
                executor.framework_id.clone().unwrap_or_default().value
            });
        }
        _ => {}
    }
}

/// An upper bound for the bytes that encryption adds to a task or an executor.
pub(crate) fn growth(message: &mut impl HasSecrets) -> usize {
    /// The prefix, the key's id, the nonce and the tag, in base64.
    const PER_SECRET: usize = 160;
    message.secrets().map(|field| field.get().len() / 3 + PER_SECRET).sum()
}

fn encrypt_each<M>(key: &Key, seams: &Seams, messages: &mut [Encoded<M>], framework_of: impl Fn(&M) -> String)
where
    M: HasSecrets + Message + Default,
{
    for encoded in messages {
        // `apply` refuses what does not decode.
        let Ok(mut message) = encoded.decode() else { continue };
        let framework = framework_of(&message);
        for field in message.secrets() {
            let mut nonce = [0; NONCE_BYTES];
            seams.entropy.fill(&mut nonce);
            let encrypted = key.encrypt(&framework, nonce, field.get());
            field.set(encrypted.into_bytes());
        }
        *encoded = Encoded::new(&message);
    }
}

impl SecretsKeys {
    /// A stored task or executor as its framework has sent it. Errors: why it cannot be read.
    pub(crate) fn open<M>(&self, framework_id: &FrameworkId, stored: &Encoded<M>) -> Result<M, String>
    where
        M: HasSecrets + Message + Default,
    {
        let mut message = stored.decode().map_err(|error| error.to_string())?;
        for field in message.secrets() {
            if let Some(plain) = self.decrypt(framework_id.as_str(), field.get())? {
                field.set(plain);
            }
        }
        Ok(message)
    }
}
