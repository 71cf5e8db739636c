//! The calls of `mesoraft tokens` and `mesoraft identities`.

use std::collections::BTreeSet;
use std::sync::Arc;

use enrollment::{Call, Cause, Change, Denial, Directory, Identity};
use seams::Peek;
use serde_json::{Value, json};

use super::{Handler, forbidden};
use crate::security::identities::{Failure, commit, rotation, upkeep};

impl Handler<'_> {
    pub(super) async fn operate(&self, call: Call) -> Result<Value, Failure> {
        let (context, directory, audit) = (self.context, self.directory(), &self.caller.audit);
        // An identity outlasts a migration, so its permissive rules must not yield one.
        if !context
            .strict_rights(Some(self.principal()?), self.caller.is_issued)
            .is_unrestricted()
        {
            return Err(forbidden(
                "managing tokens and identities needs a principal that may do everything",
            ));
        }
        match call {
            Call::Identities => Ok(list_identities(&directory)),
            Call::Update(update) => {
                // Tells the command that this release knows grants.
                let confirmation = json!((!(update.grant.is_empty() && update.withdraw.is_empty())).then_some(true));
                self.update_framework(update).await.map(|()| confirmation)
            }
            Call::Tokens => Ok(json!(Vec::from_iter(directory.tokens()))),
            Call::CreateToken(token) => {
                audit.describe_change(
                    "CREATE_TOKEN",
                    || json!({"token": token.id(), "role": token.role, "principal": token.principal}),
                );
                // A new holder of a name inherits nothing from a former one.
                upkeep::withdraw_stale_concessions(context).await?;
                commit(context, Change::AddToken(token)).await?;
                Ok(json!(self.trust()?))
            }
            Call::RevokeToken(id) => {
                audit.describe_change("REVOKE_TOKEN", || json!({"token": format!("{id:.12}")}));
                let token = directory
                    .tokens()
                    .find(|it| it.id() == id)
                    .ok_or(Denial::UnknownToken)?;
                commit(context, Change::RevokeToken(token.digest.clone()))
                    .await
                    .map(|_| Value::Null)
            }
            Call::Revoke(ids) => self.revoke(ids).await,
            Call::Retire(address) => Ok(json!(self.retire(address).await?)),
            Call::Overview => Ok(json!(rotation::overview(context).await?)),
            Call::Rotate(generation) => {
                audit.describe_change("ROTATE_AUTHORITY", || json!({"generation": generation}));
                rotation::begin(context, generation).await?;
                Ok(json!(rotation::overview(context).await?))
            }
            Call::FinishRotation(generation) => {
                audit.describe_change("FINISH_ROTATION", || json!({"generation": generation}));
                self.finish_rotation(generation).await
            }
            Call::Migration => Ok(json!(self.migration_progress().await?)),
            Call::FinishMigration(force) => Ok(json!(self.finish_migration(force).await?)),
            _ => Err(Denial::Invalid("unknown call".to_owned()).into()),
        }
    }

    async fn finish_rotation(&self, generation: u32) -> Result<Value, Failure> {
        let directory = self.directory();
        let renewed = directory
            .identities()
            .filter(|it| it.is_live() && it.generation >= generation && self.is_member(it));
        // The others would reject a master with old certificates, and that could end the quorum.
        if renewed.count() < self.context.log.status().peek().members().count() {
            return Err(forbidden(
                "not every master has its new certificates yet; wait for it, or remove it",
            ));
        }
        rotation::finish(self.context, generation).await?;
        Ok(json!(rotation::overview(self.context).await?))
    }

    async fn revoke(&self, ids: Vec<String>) -> Result<Value, Failure> {
        let directory = self.directory();
        let identities = Vec::from_iter(ids.iter().filter_map(|id| directory.identity(id)));
        let mut principals = BTreeSet::from_iter(identities.iter().map(|it| &it.principal));
        self.caller
            .audit
            .describe_change("REVOKE", || json!({"principals": principals, "ids": ids}));
        if let Some(member) = identities.iter().find(|it| it.is_live() && self.is_member(it)) {
            return Err(forbidden(format!(
                "{} is still a member; remove it with `mesoraft members remove`",
                member.principal
            )));
        }
        commit(self.context, Change::End(ids, Cause::Revoked)).await?;
        tracing::info!(?principals, "revoked identities");
        principals.retain(|it| self.context.authentication.is_in_file(it));
        Ok(json!(principals))
    }
}

fn list_identities(directory: &Directory) -> Value {
    let entry = |identity: &Arc<Identity>| {
        let mut entry = json!(identity);
        if identity.is_live() && directory.is_exempt(&identity.principal) {
            entry["executor_tokens"] = false.into();
        }
        if identity.is_live() {
            entry["grants"] = directory.privileges_of(&identity.principal).collect();
        }
        entry
    };
    directory.identities().map(entry).collect()
}
