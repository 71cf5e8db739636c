//! The frameworks, and one of them.

use std::sync::Arc;

use master_core::ids::FrameworkId;
use master_core::registry;
use pages::page::FrameworkPage;
use pages::view::{FrameworkRow, FrameworkState, List, Offer};

use super::query::Window;
use super::scene::{Scene, visible_framework};
use super::task_index::Filter;
use super::totals::TaskTotals;
use super::{refusal, tasks};
use crate::actor::reply::Answer;
use crate::leadership::views::sums::Sums;

pub(super) fn state(scene: &Scene, id: &FrameworkId) -> FrameworkState {
    match scene.subscriptions.get(id) {
        _ if scene.registry.is_completed_framework(id) => FrameworkState::Removed,
        Some(subscription) if subscription.is_active => FrameworkState::Connected,
        Some(subscription) if subscription.since.is_some() => FrameworkState::Inactive,
        _ => FrameworkState::Disconnected,
    }
}

/// The one that the parameter `id` names.
pub(super) fn find(scene: &Scene) -> Result<&registry::Framework, Answer> {
    let id = scene.query.required("id")?;
    visible_framework(&scene.registry, &scene.query, &id.into())
        .ok_or_else(|| refusal(404, format!("No framework has the id '{id}'.")))
}

fn row(scene: &Scene, totals: &TaskTotals, framework: &registry::Framework) -> FrameworkRow {
    let id = &framework.id;
    let subscription = scene.subscriptions.get(id);
    let removed_at = scene
        .registry
        .completed_framework(id)
        .map(|completed| completed.removed_at.0);
    let removal_in = subscription.and_then(|subscription| u64::try_from(subscription.removal_in?.as_micros()).ok());
    let offered = scene
        .census
        .offered
        .range((id.clone(), String::new())..)
        .take_while(|((to, _), _)| to == id);
    FrameworkRow {
        id: id.to_string(),
        name: framework.info.name.clone(),
        state: state(scene, id),
        since: removed_at.or(subscription.and_then(|subscription| subscription.since)),
        removal_at: removal_in.and_then(|left| scene.web.now().checked_add(left)),
        roles: framework.roles().into_iter().map(str::to_owned).collect(),
        tasks: totals.counts([id]),
        used: totals.used(id).amounts(),
        offered: offered.map(|(_, sums)| sums).sum::<Sums>().amounts(),
    }
}

pub(super) fn list(scene: &Scene) -> Result<List<FrameworkRow>, Answer> {
    let (registry, query) = (&scene.registry, &scene.query);
    let (search, meant, window) = (query.search(), query.word::<FrameworkState>("state")?, query.window()?);
    let removed = registry
        .completed_frameworks()
        .filter_map(|it| visible_framework(registry, query, &it.framework.id));
    let mut found: Vec<_> = scene
        .frameworks()
        .chain(removed)
        .map(|it| (state(scene, &it.id), it))
        .collect();
    found.retain(|(state, it)| {
        meant.is_none_or(|meant| meant == *state) && search.finds(&[&it.info.name, it.id.as_str()])
    });
    found.sort_by_key(|&(state, framework)| (state, &framework.info.name));
    let shown = found.iter().skip(window.offset).take(window.limit);
    Ok(scene
        .web
        .task_totals
        .read(|totals, _| window.list(found.len(), shown.map(|(_, it)| row(scene, totals, it)))))
}

pub(super) async fn one(scene: Arc<Scene>) -> Result<FrameworkPage, Answer> {
    let (id, window) = (find(&scene)?.id.clone(), Window::EXCERPT);
    let (total, offers) = scene
        .web
        .ask(move |leadership| leadership.view().open_offers_of_framework(&id, window.limit))
        .await?;
    let offers = window.list(total, offers.iter().filter_map(|offer| scene.offer(offer)));
    scene.read(move |scene| details(scene, offers)).await
}

fn details(scene: &Scene, offers: List<Offer>) -> Result<FrameworkPage, Answer> {
    let framework = find(scene)?;
    let info = &framework.info;
    let subscription = scene.subscriptions.get(&framework.id).cloned().unwrap_or_default();
    let filter = Filter {
        framework: Some(framework.id.as_str()),
        ..Filter::default()
    };
    let tasks = tasks::newest(scene, &filter);
    let page = FrameworkPage {
        framework: scene.web.task_totals.read(|totals, _| row(scene, totals, framework)),
        user: info.user.clone(),
        principal: info.principal.clone(),
        hostname: info.hostname.clone(),
        webui_url: info.webui_url.clone(),
        registered_at: framework.registered_at.0,
        failover_timeout_seconds: Some(info.failover_timeout().max(0.0)).filter(|seconds| seconds.is_finite()),
        checkpoint: framework.checkpoints(),
        capabilities: info
            .capabilities
            .iter()
            .map(|it| it.r#type().as_str_name().to_owned())
            .collect(),
        suppressed_roles: subscription.suppressed_roles,
        offers,
        tasks,
    };

    Ok(page)
}
