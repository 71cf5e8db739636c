//! What a framework has got wrong about its identity, with the remedy.

use authorization::{Action, Rights, process_user};
use master_core::Registry;
use seams::Peek;
use user_text::printable;

use crate::actor::Context;

const SHOWN_MAX: usize = 5;
const NAME_CHARS_MAX: usize = 100;

/// A list of an identity with the `missing` names, as a word for a shell.
fn extended(present: &[String], missing: &[&str]) -> String {
    let all = present.iter().map(String::as_str).chain(missing.iter().copied());
    let list = printable(&Vec::from_iter(all).join(","), 2 * NAME_CHARS_MAX);
    let is_plain = list
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || ",./_-".contains(it));
    // A framework chooses these names, and an operator pastes them into a shell.
    match is_plain {
        true => list,
        false => format!("'{}'", list.replace('\'', "'\\''")),
    }
}

/// Whether `role` is one of the roles of an identity, or a descendant of one.
pub(crate) fn covers(roles: &[String], role: &str) -> bool {
    let mut rests = roles.iter().filter_map(|own| role.strip_prefix(own));
    rests.any(|it| it.is_empty() || it.starts_with('/'))
}

/// Follows the rejection of a subscription. Empty if the cause is not the principal's identity.
pub(crate) fn advice_on_roles(registry: &Registry, principal: &str, wanted: &[&str]) -> String {
    let directory = registry.enrollment();
    let Some((roles, _)) = directory.framework(principal) else {
        let other = directory.of_principal(principal).find(|it| it.is_live());
        let advice = other.map(|it| {
            format!(
                ": '{principal}' has the identity of a {}; create one with `mesoraft tokens create framework`",
                it.role.name()
            )
        });
        return advice.unwrap_or_default();
    };
    let missing = Vec::from_iter(wanted.iter().copied().filter(|role| !covers(roles, role)));
    if missing.is_empty() {
        return String::new();
    }
    format!(
        ": use a role of its identity, or run `mesoraft identities update {principal} --roles={}`",
        extended(roles, &missing)
    )
}

/// The same for a launch.
pub(crate) fn advice_on_user(registry: &Registry, principal: &str, user: &str) -> String {
    match registry.enrollment().framework(principal) {
        Some((_, users)) if !users.iter().any(|it| it == user) => format!(
            ": use the user {}, or run `mesoraft identities update {principal} --users={}`",
            users.join(" or "),
            extended(users, &[user])
        ),
        _ => String::new(),
    }
}

/// For `status`. A framework whose user is not allowed is admitted, because each of its tasks may name another.
pub(crate) fn warnings(context: &Context, rights: &Rights) -> Vec<String> {
    let published = context.published.load();
    let registry = &published.registry;
    if registry.enrollment().authority().is_err() {
        return Vec::new();
    }
    let leads = context.leader.peek().is_here();
    let frameworks = registry.frameworks().filter(|_| leads).filter_map(|framework| {
        let (info, user) = (&framework.info, process_user(&framework.info.user));
        let advice = advice_on_user(registry, info.principal(), user);
        let is_stuck = !advice.is_empty()
            && registry.tasks_of_framework(&framework.id).next().is_none()
            && !context
                .rights(info.principal.as_deref(), true)
                .allows(Action::RunTasks, Some(user));
        (is_stuck && rights.allows_of(Action::ViewFrameworks, &info.user, info.principal.as_deref())).then(|| {
            format!(
                "framework {} may not run tasks as its user '{}'{advice}",
                printable(&info.name, NAME_CHARS_MAX),
                printable(user, NAME_CHARS_MAX)
            )
        })
    });
    let clients = context.seams.network.misconfigured_clients().into_iter();
    let clients = clients.filter(|_| rights.allows_all(Action::ViewFrameworks));
    let clients = clients.map(|(address, reason)| {
        format!(
            "a client at {address} keeps failing to connect: {reason}; give a scheduler the libprocess.env or ca.pem of \
             its identity, or a relay if it has no TLS"
        )
    });
    frameworks.take(SHOWN_MAX).chain(clients.take(SHOWN_MAX)).collect()
}
