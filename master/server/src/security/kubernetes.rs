//! The rights that a caller needs for a managed Kubernetes cluster.

use authorization::{Action, Rights};

/// The user of a cluster's tasks.
pub(crate) const ROOT: Option<&str> = Some("root");

/// An ACL action and its object; `None` stands for all objects.
pub(crate) type Need<'a> = (Action, Option<&'a str>);

pub(crate) fn is_met(rights: &Rights, (action, object): Need<'_>) -> bool {
    match object {
        Some(_) => rights.allows(action, object),
        None => rights.allows_all(action),
    }
}

/// Without `roles`, they are unknown and could be any.
pub(crate) fn on_roles(action: Action, roles: &[String]) -> impl Iterator<Item = Need<'_>> {
    let objects = roles
        .iter()
        .map(|role| Some(role.as_str()))
        .chain(roles.is_empty().then_some(None));
    objects.map(move |object| (action, object))
}

/// A status names frameworks and tasks, and quotes their messages.
pub(crate) fn needs_to_view(roles: &[String]) -> impl Iterator<Item = Need<'_>> {
    on_roles(Action::ViewRoles, roles).chain([(Action::ViewFrameworks, ROOT), (Action::ViewTasks, ROOT)])
}

pub(crate) fn may_view(rights: &Rights, roles: &[String]) -> bool {
    needs_to_view(roles).all(|need| is_met(rights, need))
}
