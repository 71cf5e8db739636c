//! Tells a machine what its join would meet, so that it can decide before it changes anything.

use std::sync::Arc;

use enrollment::{Cause, Claim, Denial, Identity, Inspection, Join, Role, Standing, State, Token};
use master_core::AgentId;
use seams::Peek;
use seams::address::host;

use super::Handler;
use crate::security::identities::{Failure, address_of};

impl Handler<'_> {
    pub(super) async fn inspect(&self, join: &Join) -> Result<Inspection, Failure> {
        let (token, mut inspection) = (self.usable_token(&join.secret), Inspection::default());
        inspection.token = token.clone().err();
        for claim in &join.claims {
            let (holder, mut standing) = (self.holder_of(claim)?, Standing::default());
            // A stranger learns nothing.
            if holder.is_some() || token.is_ok() {
                let token = token.as_deref().ok();
                standing.state = holder.as_ref().map_or(State::New, |it| self.state_of(it, token));
                match claim.role {
                    Role::Agent => self.inspect_agent(join, claim, holder, token, &mut standing).await?,
                    Role::Master => self.inspect_master(join, holder, &mut standing).await,
                    Role::Manager => {
                        let directory = self.directory();
                        standing.is_usual = directory
                            .identities()
                            .any(|it| it.is_live() && it.role == Role::Manager);
                    }
                    _ => {}
                }
            }
            inspection.standings.push(standing);
        }
        Ok(inspection)
    }

    /// `Live`, `Ended` or `Barred`. Without a token that is created after its end, an identity has no successor.
    pub(super) fn state_of(&self, holder: &Identity, token: Option<&Token>) -> State {
        let Some((at, cause)) = holder.ended else {
            return if self.is_former_master(holder) {
                State::Ended
            } else {
                State::Live
            };
        };
        let Some(denial) = self.obstacle_to_return(holder) else {
            return State::Live;
        };
        // An agent ends at the time of the log, which stays ahead once a clock has been.
        let is_final = cause == Cause::Revoked || (cause == Cause::Gone && at <= self.now());
        match is_final && token.is_none_or(|it| it.created_at <= at) {
            true => State::Barred(denial),
            false => State::Ended,
        }
    }

    async fn inspect_agent(
        &self,
        join: &Join,
        claim: &Claim,
        holder: Option<Arc<Identity>>,
        token: Option<&Token>,
        standing: &mut Standing,
    ) -> Result<(), Failure> {
        let (published, predecessor) = (self.context.published.load_full(), self.predecessor_of(claim)?);
        let (registry, agent_id) = (&published.registry, claim.agent_id.as_deref().map(AgentId::from));
        let former = holder
            .as_ref()
            .filter(|_| standing.state == State::Live)
            .or(predecessor.as_ref());
        if let Some(id) = &agent_id {
            standing.has_obsolete_data = registry.gone_agent(id).is_some();
            standing.is_recognized = standing.has_obsolete_data
                || registry.last_record(id).is_some()
                || registry.lineage().any(|it| id.as_str().starts_with(&it));
        }
        if let Some(State::Barred(Denial::Revoked)) = predecessor.as_ref().map(|it| self.state_of(it, token))
            && standing.state != State::Live
        {
            standing.state = State::Barred(Denial::Revoked);
        } else if standing.state == State::Barred(Denial::Gone)
            && holder.as_ref().is_some_and(|it| it.address != join.address)
        {
            // Images outlive their template.
            standing.state = State::Ended;
        } else if let Some(former) = former.filter(|it| it.address != join.address) {
            match self.check_departure(former).await {
                Err(Failure::Denied(Denial::Copy(_))) => standing.state = State::Copy,
                outcome => outcome?,
            }
        } else if former.is_none()
            && let Some(other) = agent_id.and_then(|id| address_of(registry.last_record(&id)?))
            && Some(other) != join.address
        {
            standing.state = State::Barred(Denial::Forbidden(format!(
                "the work directory is that of the agent at {other}, and has no proof that it has moved. Join at that address \
                 once, or rename its `meta` to continue as a new agent"
            )));
        }
        Ok(())
    }

    async fn inspect_master(&self, join: &Join, holder: Option<Arc<Identity>>, standing: &mut Standing) {
        let status = self.context.log.status().peek().clone();
        let own = holder.as_ref().filter(|_| standing.state == State::Live);
        let is_member = |id: &u64| status.address_of(*id).is_some();
        standing.has_obsolete_data = own.is_none() && join.node_id.is_some_and(|id| !is_member(&id));
        let claimed = own.and_then(|it| it.node_id).or(join.node_id).filter(is_member);
        let node_id = claimed.or_else(|| self.member_replaced_at(join));
        standing.is_recognized = node_id.is_some();
        standing.is_voter = node_id.is_some_and(|id| status.voters.contains_key(&id));
        if let Some(node_id) = claimed
            && self.runs_elsewhere(node_id, join).await
        {
            standing.state = State::Copy;
        }
    }

    /// Whether the member is running on another machine than the one that asks.
    pub(super) async fn runs_elsewhere(&self, node_id: u64, join: &Join) -> bool {
        let (directory, address) = (self.directory(), join.address.map(|it| it.to_string()));
        let is_here = self.context.log.status().peek().address_of(node_id).map(host) == address.as_deref();
        let mut holders = directory
            .identities()
            .filter(|it| it.is_live() && it.node_id == Some(node_id));
        !is_here && holders.any(|it| it.address != join.address) && self.is_running(node_id).await
    }

    /// The member whose place a new master takes, because it has the same address.
    pub(super) fn member_replaced_at(&self, join: &Join) -> Option<u64> {
        let directory = self.directory();
        let member = directory
            .at(join.address?)
            .find(|it| it.is_live() && self.is_member(it));
        member?.node_id
    }

    /// See [`enrollment::Directory::predecessor_of`].
    pub(super) fn predecessor_of(&self, claim: &Claim) -> Result<Option<Arc<Identity>>, Failure> {
        let (_, secrets) = self.context.authentication.identities.authority()?;
        Ok(self.directory().predecessor_of(&secrets, claim).cloned())
    }
}
