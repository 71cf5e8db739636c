//! The rights that the calls of the agent's operator API need, and how the audit log describes them.
//!
//! Calls that this agent does not implement are judged too, so that they are guarded from the day it does.

use authorization::audit::RequestAudit;
use authorization::{Action, Rights, process_user};
use libprocess::HttpResponse;
use proto::v1::agent::Call;
use proto::v1::agent::call::Type;
use proto::v1::{CommandInfo, ContainerId};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::Port;
use super::sessions::not_found;
use crate::actor::Input;
use crate::book::Ownership;
use crate::sessions::text_of;

/// Who makes a request.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) rights: Rights,
    pub(super) audit: RequestAudit,
}

impl Caller {
    /// Errors: the answer to a caller who lacks this right.
    pub(super) fn require(&self, action: Action, object: Option<&str>) -> Result<(), HttpResponse> {
        let is_allowed = self.rights.allows(action, object);
        is_allowed.then_some(()).ok_or_else(|| HttpResponse::status(403))
    }
}

impl Port {
    /// Errors: the answer to a caller who may not make this call. Reads that are filtered pass.
    pub(super) async fn authorize(&self, caller: &Caller, call: &Call) -> Result<(), HttpResponse> {
        let kind = call.r#type();
        if let Some((id, command)) = container_of(call) {
            let user = command.and_then(|command| command.user.as_deref()).map(process_user);
            return self.authorize_container(caller, kind, id, user).await;
        }
        caller.audit.describe(kind.as_str_name(), || Value::Null);
        let action = match kind {
            Type::GetFlags => Action::ViewFlags,
            Type::SetLoggingLevel => Action::SetLogLevel,
            Type::AddResourceProviderConfig
            | Type::UpdateResourceProviderConfig
            | Type::RemoveResourceProviderConfig => Action::ModifyResourceProviderConfigs,
            Type::MarkResourceProviderGone => Action::MarkResourceProvidersGone,
            Type::PruneImages => Action::PruneImages,
            _ => return Ok(()),
        };
        caller.require(action, None)
    }

    /// The same for a call about the container `id`; `user` is whom a new one is asked to run as.
    pub(super) async fn authorize_container(
        &self,
        caller: &Caller,
        kind: Type,
        id: &ContainerId,
        user: Option<&str>,
    ) -> Result<(), HttpResponse> {
        let object = || json!({"container_id": text_of(id), "user": user});
        match kind {
            Type::WaitContainer | Type::WaitNestedContainer => caller.audit.describe(kind.as_str_name(), object),
            _ => caller.audit.describe_change(kind.as_str_name(), object),
        }
        // Those that exist without a parent here are the containers of executors, so their owners count as well.
        let if_standalone = |action| match id.parent {
            None => caller.require(action, None),
            Some(_) => Ok(()),
        };
        let on_owner = match kind {
            Type::LaunchContainer | Type::LaunchNestedContainer if id.parent.is_none() => {
                return caller.require(Action::LaunchStandaloneContainers, None);
            }
            Type::LaunchContainer | Type::LaunchNestedContainer => {
                caller.require(Action::LaunchNestedContainersAsUser, user)?;
                Action::LaunchNestedContainersUnderParentWithUser
            }
            Type::LaunchNestedContainerSession => {
                caller.require(Action::LaunchNestedContainerSessionsAsUser, user)?;
                Action::LaunchNestedContainerSessionsUnderParentWithUser
            }
            Type::WaitContainer | Type::WaitNestedContainer => {
                if_standalone(Action::WaitStandaloneContainers)?;
                Action::WaitNestedContainers
            }
            Type::KillContainer | Type::KillNestedContainer => {
                if_standalone(Action::KillStandaloneContainers)?;
                Action::KillNestedContainers
            }
            Type::RemoveContainer | Type::RemoveNestedContainer => {
                if_standalone(Action::RemoveStandaloneContainers)?;
                Action::RemoveNestedContainers
            }
            Type::AttachContainerInput => Action::AttachContainersInput,
            Type::AttachContainerOutput => Action::AttachContainersOutput,
            _ => return Err(HttpResponse::status(501)),
        };
        if caller.rights.allows_all(on_owner) {
            return Ok(());
        }
        match self.ownerships().await.iter().find(|it| it.container_id == root_of(id)) {
            Some(ownership) => caller.require(on_owner, Some(&ownership.user)),
            None => Err(not_found(id)),
        }
    }

    /// The runs that the caller may do this to; `None` stands for everything, known or not.
    pub(super) async fn permitted(&self, rights: &Rights, action: Action) -> Option<Vec<Ownership>> {
        if rights.allows_all(action) {
            return None;
        }
        let mut runs = self.ownerships().await;
        runs.retain(|run| rights.allows_of(action, &run.user, run.principal.as_deref()));
        Some(runs)
    }

    /// Empty when the agent is stopping, which permits nothing.
    async fn ownerships(&self) -> Vec<Ownership> {
        let (reply, answer) = oneshot::channel();
        self.put(Input::Ownerships { reply }).await;
        answer.await.unwrap_or_default()
    }
}

/// The outermost container around `id`.
pub(super) fn root_of(id: &ContainerId) -> &str {
    id.parent.as_deref().map_or(&id.value, root_of)
}

/// The container that a call is about, and what is to run in a new one.
fn container_of(call: &Call) -> Option<(&ContainerId, Option<&CommandInfo>)> {
    Some(match call.r#type() {
        Type::LaunchContainer => {
            let launch = call.launch_container.as_ref()?;
            (&launch.container_id, launch.command.as_ref())
        }
        Type::LaunchNestedContainer => {
            let launch = call.launch_nested_container.as_ref()?;
            (&launch.container_id, launch.command.as_ref())
        }
        Type::LaunchNestedContainerSession => {
            let launch = call.launch_nested_container_session.as_ref()?;
            (&launch.container_id, launch.command.as_ref())
        }
        Type::WaitContainer => (&call.wait_container.as_ref()?.container_id, None),
        Type::WaitNestedContainer => (&call.wait_nested_container.as_ref()?.container_id, None),
        Type::KillContainer => (&call.kill_container.as_ref()?.container_id, None),
        Type::KillNestedContainer => (&call.kill_nested_container.as_ref()?.container_id, None),
        Type::RemoveContainer => (&call.remove_container.as_ref()?.container_id, None),
        Type::RemoveNestedContainer => (&call.remove_nested_container.as_ref()?.container_id, None),
        Type::AttachContainerOutput => (&call.attach_container_output.as_ref()?.container_id, None),
        _ => return None,
    })
}
