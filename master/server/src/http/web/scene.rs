//! What the pages of the leader are built from: the registry, who is connected, and what is offered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::registry::Framework;
use pages::view::{Named, Offer};
use tokio::time::Instant;

use super::query::Query;
use super::{Web, locked};
use crate::actor::reply::Answer;
use crate::actor::{self};
use crate::leadership::Leadership;
use crate::leadership::views::soft_state::OfferSoftState;
use crate::leadership::views::sums::Sums;
use crate::leadership::views::web::{Census, Subscription};
use crate::security::visible::Visible;

/// A census is used for so many times as long as it took, so that pages take at most 1% of the actor's time for it.
const REUSE_FACTOR: u32 = 100;
/// And never for longer than this.
const REUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RecentCensus {
    census: Arc<Census>,
    good_until: Instant,
}

pub(super) struct Scene {
    pub(super) web: Arc<Web>,
    pub(super) query: Query,
    pub(super) registry: Registry,
    pub(super) subscriptions: BTreeMap<FrameworkId, Subscription>,
    pub(super) census: Arc<Census>,
}

impl Web {
    /// Reads from the leadership, in one turn of the actor.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Leadership) -> T + Send + 'static,
    ) -> Result<T, Answer> {
        actor::ask(&self.context, |leadership| read(leadership))
            .await
            .ok_or(Answer::AskLeader)
    }

    pub(super) fn census(&self, leadership: &Leadership) -> Arc<Census> {
        let (mut recent, began) = (locked(&self.census), Instant::now());
        recent.take_if(|recent| recent.good_until <= began);
        let take = || RecentCensus {
            census: Arc::new(leadership.view().census()),
            good_until: began + (began.elapsed() * REUSE_FACTOR).min(REUSE_MAX),
        };
        recent.get_or_insert_with(take).census.clone()
    }

    pub(super) async fn scene(self: &Arc<Self>, query: &Query) -> Result<Arc<Scene>, Answer> {
        let (web, query) = (self.clone(), query.clone());
        self.ask(move |leadership| {
            let (registry, subscriptions) = leadership.view().glance();
            Arc::new(Scene {
                census: web.census(leadership),
                web,
                query,
                registry,
                subscriptions,
            })
        })
        .await
    }
}

impl Scene {
    /// Builds a view away from the threads that serve connections.
    pub(super) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        build: impl FnOnce(&Scene) -> Result<T, Answer> + Send + 'static,
    ) -> Result<T, Answer> {
        let scene = self.clone();
        self.web.blocking(move || build(&scene)).await
    }

    /// Those that are not removed and that the reader may see.
    pub(super) fn frameworks(&self) -> impl Iterator<Item = &Framework> {
        let all = self.registry.frameworks().map(|framework| &**framework);
        all.filter(|framework| self.query.rights.sees_framework(framework))
    }

    /// `None` if the reader may not see its framework or its role.
    pub(super) fn offer(&self, (id, offer): &(OfferId, OfferSoftState)) -> Option<Offer> {
        self.query.rights.sees_role(&offer.role).then_some(Offer {
            id: id.to_string(),
            framework: framework_name(visible_framework(&self.registry, &self.query, &offer.framework_id)?),
            agent: agent_name(&self.registry, &offer.agent_id),
            role: offer.role.clone(),
            resources: Sums::of(&offer.resources).amounts(),
        })
    }
}

/// A framework, also a removed one, if the reader may see it.
pub(super) fn visible_framework<'a>(registry: &'a Registry, query: &Query, id: &FrameworkId) -> Option<&'a Framework> {
    let removed = || registry.completed_framework(id).map(|completed| &completed.framework);
    let framework = registry.framework(id).map(|framework| &**framework).or_else(removed);
    framework.filter(|framework| query.rights.sees_framework(framework))
}

pub(super) fn framework_name(framework: &Framework) -> Named {
    Named {
        id: framework.id.to_string(),
        name: framework.info.name.clone(),
    }
}

pub(super) fn agent_name(registry: &Registry, id: &AgentId) -> Named {
    let of_gone = || Some(registry.gone_agent(id)?.info.as_ref()?.decode().ok()?.hostname);
    let hostname = registry
        .last_record(id)
        .map(|record| record.hostname().to_owned())
        .or_else(of_gone);
    Named {
        id: id.to_string(),
        name: hostname.unwrap_or_default(),
    }
}

/// `ip:port` of an admitted or unreachable agent.
pub(super) fn agent_address(registry: &Registry, id: &AgentId) -> Option<String> {
    libprocess::Upid::parse(&registry.last_record(id)?.pid).map(|pid| pid.address.to_string())
}
