//! What the Kubernetes managers publish in the store, and the authorization of their callers.

use authorization::{Action, Rights};
use kubernetes_api::{Access, Grant, LEADER, MANAGERS, Manager, Overview, STATUSES, Status, Verb};
use libprocess::{HttpRequest, HttpResponse};
use proto::limits::at_most;
use serde::de::DeserializeOwned;
use serde_json::json;
use zookeeper_tree::Node;

use super::zookeeper::child_path;
use crate::Protection;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::shared::answer::{Parameters, json};
use crate::http::shared::caller::Caller;
use crate::http::shared::limits;
use crate::http::shared::state::confirm_lead;
use crate::security::kubernetes::{Need, ROOT, is_met, may_view, needs_to_view, on_roles};

const ACCESS_BYTES_MAX: usize = 64 << 10;

/// The manager acts under its own principal, so a caller needs the rights to do the same directly. Otherwise permissive ACLs that
/// predate the manager would not restrict it.
fn needs(verb: Verb, roles: &[String]) -> Vec<Need<'_>> {
    let mut needs = vec![(Action::RunTasks, ROOT)];
    needs.extend(on_roles(Action::RegisterFrameworks, roles).chain(needs_to_view(roles)));
    if matches!(verb, Verb::Create | Verb::Restore | Verb::Rebuild | Verb::Update) {
        needs.extend(on_roles(Action::ReserveResources, roles).chain(on_roles(Action::CreateVolumes, roles)));
    }
    if matches!(verb, Verb::Delete | Verb::Restore | Verb::Rebuild | Verb::Update) {
        needs.extend(
            [
                Action::TeardownFrameworks,
                Action::UnreserveResources,
                Action::DestroyVolumes,
            ]
            .map(|it| (it, None)),
        );
    }
    needs
}

fn require<'a>(rights: &Rights, needs: impl IntoIterator<Item = Need<'a>>) -> Result<(), Answer> {
    let lacking = match needs.into_iter().find(|need| !is_met(rights, *need)) {
        None => return Ok(()),
        Some((action, Some(object))) => format!("{} for '{object}'", action.entry()),
        Some((action, None)) => format!("unrestricted {}", action.entry()),
    };
    Err(HttpResponse::text(403, format!("the masters' ACLs do not grant your principal {lacking}")).into())
}

fn decode<T: DeserializeOwned>(path: &str, node: &Node) -> Result<T, Answer> {
    serde_json::from_slice(node.data().unwrap_or_default())
        .map_err(|error| HttpResponse::text(500, format!("Invalid data in {path}: {error}")).into())
}

pub(crate) fn overview(context: &Context, rights: &Rights) -> Result<Overview, Answer> {
    let (published, mut overview) = (context.published.load(), Overview::default());
    let tree = published.registry.zookeeper();
    overview.has_store = context.config.store.is_some();
    overview.active = tree.node(LEADER).map(|node| decode(LEADER, node)).transpose()?;
    for (_, node) in tree.children(MANAGERS) {
        overview.managers.push(decode(MANAGERS, node)?);
    }
    // A manager that has just restarted has two sessions.
    overview.managers.sort_by_cached_key(Manager::to_string);
    overview.managers.dedup();
    for (_, node) in tree.children(STATUSES) {
        let status: Status = decode(STATUSES, node)?;
        if may_view(rights, &status.roles) {
            overview.details.insert(status.name.clone(), status.details.clone());
            overview.clusters.push(status);
        }
    }
    Ok(overview)
}

fn check(context: &Context, rights: &Rights, access: &Access) -> Result<(), Answer> {
    require(rights, [(Action::GetEndpoints, Some(access.verb.path().as_str()))])?;
    let published = context.published.load();
    let node = published
        .registry
        .zookeeper()
        .node(&child_path(STATUSES, &access.cluster));
    let roles = match (access.verb, node) {
        (Verb::Create, _) => access.roles.clone(),
        (_, Some(node)) => [decode::<Status>(STATUSES, node)?.roles, access.roles.clone()].concat(),
        // The roles of a deleted cluster are in its encrypted backup.
        (Verb::Restore, None) => Vec::new(),
        (_, None) => return Err(HttpResponse::text(404, format!("there is no cluster {:?}", access.cluster)).into()),
    };
    require(rights, needs(access.verb, &roles))
}

/// `POST /kubernetes/authorize`. It changes nothing, but is audited as the operation that it permits.
pub(crate) async fn authorize(context: &Context, caller: &Caller, request: &HttpRequest) -> Answer {
    if request.method != "POST" {
        return HttpResponse::method_not_allowed(&["POST"], request.method).into();
    }
    if let Err(rejection) = at_most("The body", request.body.len(), "bytes", ACCESS_BYTES_MAX) {
        return limits::rejected(rejection).into();
    }
    let access: Access = match serde_json::from_slice(&request.body) {
        Ok(access) => access,
        Err(error) => return HttpResponse::text(400, format!("Invalid request: {error}")).into(),
    };
    caller
        .audit
        .describe_change(&format!("POST {}", access.verb.path()), || json!(access));
    if let Err(answer) = confirm_lead(context)
        .await
        .and_then(|()| check(context, &caller.rights, &access))
    {
        return answer;
    }
    let grant = Grant {
        principal: caller.principal.as_deref().map(str::to_owned),
        needs_client_certificate: matches!(context.config.encryption.api, Protection::Mutual),
    };
    json(&Parameters::new(), &grant).into()
}
