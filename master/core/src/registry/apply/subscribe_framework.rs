//! SubscribeFramework, SubscribeRelayed and UpdateFramework.

use proto::v1::FrameworkInfo;

use super::Changes;
use crate::command::{SubscribeFramework, UpdateFramework};
use crate::effect::Effect;
use crate::encoded::Decoded;
use crate::event::Event;
use crate::ids::FrameworkId;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::scheduler::Scheduler;
use crate::registry::{Claim, FAILED_OVER, Framework, Registry, RelaySession};
use crate::version::RELAY_SESSIONS;

fn malformed(error: &prost::DecodeError) -> Rejection {
    Rejection::Malformed {
        what: "framework info",
        why: error.to_string(),
    }
}

impl Registry {
    pub(super) fn subscribe_framework(
        &mut self,
        command: &SubscribeFramework,
        relayed: Option<(&RelaySession, Claim)>,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let info = command.info.decode().map_err(|error| malformed(&error))?;
        let named = info
            .id
            .as_ref()
            .filter(|id| !id.value.is_empty())
            .map(FrameworkId::from);
        let framework_id = match named {
            Some(id) => id,
            None => self.mint_framework_id(),
        };
        if self.is_completed_framework(&framework_id) {
            return Err(Rejection::FrameworkRemoved);
        }
        if relayed.is_some_and(|(session, claim)| !self.admits_claim(&framework_id, session, claim)) {
            return Err(Rejection::OperationRefused(FAILED_OVER.to_owned()));
        }
        let was_known = self.framework(&framework_id).is_some();
        let (framework, info_changed) = self.merged(&framework_id, info, true, changes)?;
        if !was_known {
            self.note_younger_framework(&framework_id);
        }
        let framework = self.put_framework(framework);
        match relayed {
            Some((session, _)) => self.put_relay_session(&framework_id, session),
            None if was_known && self.has(RELAY_SESSIONS) => self.put_scheduler(&framework_id, Some(Scheduler::Direct)),
            None => {}
        }
        if was_known {
            changes.effect(Effect::BroadcastFrameworkUpdate {
                framework_id: framework_id.clone(),
            });
            changes.event(Event::FrameworkUpdated { framework });
        } else {
            changes.event(Event::FrameworkAdded { framework });
        }
        Ok(Outcome::FrameworkSubscribed {
            framework_id,
            is_new: !was_known,
            info_changed,
        })
    }

    pub(super) fn update_framework(
        &mut self,
        command: &UpdateFramework,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let info = command.info.decode().map_err(|error| malformed(&error))?;
        let framework_id = info
            .id
            .as_ref()
            .map(FrameworkId::from)
            .unwrap_or_else(|| FrameworkId::from(""));
        if self.framework(&framework_id).is_none() {
            return Err(Rejection::UnknownFramework(framework_id));
        }
        let (framework, info_changed) = self.merged(&framework_id, info, false, changes)?;
        if info_changed {
            let framework = self.put_framework(framework);
            changes.effect(Effect::BroadcastFrameworkUpdate {
                framework_id: framework_id.clone(),
            });
            changes.event(Event::FrameworkUpdated { framework });
        }
        Ok(Outcome::FrameworkUpdated {
            framework_id,
            info_changed,
        })
    }

    /// What is recorded of a framework that says `info` of itself. As in Mesos, `user` and `checkpoint` stay, and a changed
    /// principal is rejected. [`Registry::may_change_user`] and [`Registry::may_change_principal`] have the exceptions.
    fn merged(
        &self,
        framework_id: &FrameworkId,
        mut info: FrameworkInfo,
        subscribes: bool,
        changes: &Changes,
    ) -> Result<(Framework, bool), Rejection> {
        info.id = Some(framework_id.to_proto());
        let Some(known) = self.framework(framework_id) else {
            let framework = Framework {
                id: framework_id.clone(),
                info: Decoded::new(info),
                registered_at: changes.now,
                reregistered_at: None,
                recovered: false,
            };
            return Ok((framework, true));
        };
        let takes_up_principal = subscribes && self.may_change_principal(&known.info, info.principal());
        if info.principal != known.info.principal && !takes_up_principal {
            return Err(Rejection::PrincipalChanged);
        }
        if !(subscribes && self.may_change_user(info.principal())) {
            info.user.clone_from(&known.info.user);
        }
        info.checkpoint = known.info.checkpoint;
        let info = Decoded::new(info);
        let info_changed = info != known.info;
        let framework = Framework {
            id: framework_id.clone(),
            info,
            registered_at: known.registered_at,
            reregistered_at: if subscribes && !known.recovered {
                Some(changes.now)
            } else {
                known.reregistered_at
            },
            recovered: known.recovered && !subscribes,
        };
        Ok((framework, info_changed))
    }

    /// A new id. One that a framework brought along by chance is passed over.
    fn mint_framework_id(&mut self) -> FrameworkId {
        loop {
            let number = self.cluster().next_framework;
            self.cluster_mut().next_framework = number.saturating_add(1);
            let id = FrameworkId::from(self.minted(&format!("{number:04}")));
            if self.framework(&id).is_none() && !self.is_completed_framework(&id) {
                return id;
            }
        }
    }
}
