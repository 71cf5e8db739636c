//! Writes and deletes the manager's objects.

use anyhow::{Context, Result};
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use serde::Deserialize;
use serde_json::Value;

use super::concise;

const FIELD_MANAGER: &str = "mesoraft-manager";
/// An operator has taken over an object that has this annotation.
const UNMANAGED: &str = "mesoraft/unmanaged";

/// An object as the manager wants it, and as the API server has it.
pub(crate) struct Object<'a> {
    api: Api<DynamicObject>,
    name: String,
    kind: String,
    wanted: &'a Value,
    stored: Option<DynamicObject>,
}

/// The API server adds defaults.
fn includes(stored: &Value, wanted: &Value) -> bool {
    match (stored, wanted) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, it)| includes(&stored[name], it)),
        (Value::Array(stored), Value::Array(wanted)) => {
            stored.len() == wanted.len() && stored.iter().zip(wanted).all(|(stored, it)| includes(stored, it))
        }
        _ => stored == wanted,
    }
}

impl<'a> Object<'a> {
    pub(crate) async fn read(client: &Client, wanted: &'a Value) -> Result<Object<'a>> {
        let parsed = DynamicObject::deserialize(wanted)?;
        let kind = GroupVersionKind::try_from(parsed.types.as_ref().context("an object has no kind")?)?;
        let (resource, name, kind) = (ApiResource::from_gvk(&kind), parsed.name_any(), kind.kind);
        let api: Api<DynamicObject> = match parsed.namespace() {
            Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &resource),
            None => Api::all_with(client.clone(), &resource),
        };
        let stored = api.get_opt(&name).await.map_err(concise);
        let stored = stored.with_context(|| format!("cannot read the {kind} {name}"))?;
        Ok(Object {
            api,
            name,
            kind,
            wanted,
            stored,
        })
    }

    fn is_unmanaged(&self) -> bool {
        let annotation = self.stored.as_ref().and_then(|it| it.annotations().get(UNMANAGED));
        annotation.is_some_and(|it| it == "true")
    }

    /// A field that is dropped from a manifest stays until another one changes.
    pub(crate) fn is_current(&self) -> Result<bool> {
        Ok(self.is_unmanaged() || includes(&serde_json::to_value(&self.stored)?, self.wanted))
    }

    /// A server-side apply, which keeps the fields that only others have set. One that changes nothing is not sent: it
    /// would pass through admission, whose webhooks are down after a power cut.
    pub(crate) async fn apply(self) -> Result<()> {
        if self.is_current()? {
            return Ok(());
        }
        let (options, patch) = (PatchParams::apply(FIELD_MANAGER).force(), Patch::Apply(self.wanted));
        let applied = self.api.patch(&self.name, &options, &patch).await.map_err(concise);
        applied
            .map(drop)
            .with_context(|| format!("cannot apply the {} {}", self.kind, self.name))
    }

    /// Leaves an operator's replacement of the same name, and a namespace, which may contain other objects.
    /// An object has a field manager only if its manifest sets more than its name.
    pub(crate) async fn delete(self) -> Result<()> {
        let is_own = |it: &&DynamicObject| {
            it.managed_fields()
                .iter()
                .any(|it| it.manager.as_deref() == Some(FIELD_MANAGER))
        };
        let own = self.stored.as_ref().filter(is_own);
        let Some(stored) = own.filter(|_| !self.is_unmanaged() && self.kind != "Namespace") else {
            return Ok(());
        };
        let options = DeleteParams::background().preconditions(Preconditions {
            uid: stored.uid(),
            resource_version: None,
        });
        let deleted = self.api.delete(&self.name, &options).await.map_err(concise);
        deleted
            .map(drop)
            .with_context(|| format!("cannot delete the {} {}", self.kind, self.name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn defaults_need_no_write_but_any_other_difference_does() {
        let wanted = json!({"ports": [{"port": 53}], "isOpen": false});
        assert!(includes(
            &json!({"ports": [{"port": 53, "protocol": "TCP"}], "isOpen": false, "x": 1}),
            &wanted
        ));
        for stored in [
            json!(null),
            json!({"ports": [{"port": 53}]}),
            json!({"ports": [{"port": 54}], "isOpen": false}),
            json!({"ports": [{"port": 53}, {"port": 54}], "isOpen": false}),
        ] {
            assert!(!includes(&stored, &wanted), "{stored}");
        }
    }
}
