//! Who may call for a framework, and TEARDOWN.

use libprocess::HttpResponse;
use master_core::command::{FrameworkRemoval, RemoveFramework};
use master_core::ids::FrameworkId;
use master_core::machine::CommandKind;

use crate::actor::reply::Reply;
use crate::leadership::frameworks::drivers::retries::DriverCall;
use crate::leadership::handlers::FrameworkHandler;
use crate::leadership::proposals::Pending;

impl FrameworkHandler<'_> {
    pub(crate) fn check_caller(
        &self,
        framework_id: &FrameworkId,
        principal: Option<&str>,
        stream_id: Option<&str>,
    ) -> Result<(), HttpResponse> {
        let refuse = |status, text: &str| Err(HttpResponse::text(status, text));
        let Some(framework) = self.registry.framework(framework_id) else {
            return refuse(400, "Framework cannot be found");
        };
        if let (Some(principal), Some(expected)) = (principal, framework.info.principal.as_deref())
            && principal != expected
        {
            return refuse(
                400,
                &format!(
                    "Authenticated principal '{principal}' does not match principal '{expected}' set in `FrameworkInfo`"
                ),
            );
        }
        let Some(subscriber) = self.frameworks.subscriber(framework_id) else {
            return refuse(403, "Framework is not subscribed");
        };
        let Some(current) = subscriber.stream_id() else {
            return refuse(403, "Framework is not connected via HTTP");
        };
        match stream_id {
            None => refuse(
                400,
                "All non-subscribe calls should include the 'Mesos-Stream-Id' header",
            ),
            Some(id) if id != current => refuse(
                400,
                &format!(
                    "The stream ID '{id}' included in this request didn't match the stream ID currently associated \
                     with framework ID {framework_id}"
                ),
            ),
            Some(_) => Ok(()),
        }
    }

    /// TEARDOWN, by the framework itself or by an operator.
    pub(crate) fn teardown(&mut self, framework_id: &FrameworkId, reply: Reply) {
        self.frameworks.begin_removal(framework_id);
        let pending = if reply.is_heard() {
            Pending::Call(reply)
        } else {
            Pending::DriverCall(Box::new(DriverCall::Teardown(framework_id.clone())))
        };
        self.proposer().propose(
            CommandKind::RemoveFramework(RemoveFramework {
                framework_id: framework_id.clone(),
                reason: FrameworkRemoval::Teardown,
            }),
            pending,
        );
    }

    /// TEARDOWN of the operator API.
    pub(crate) fn operator_teardown(&mut self, framework_id: &FrameworkId, reply: Reply) {
        if self.registry.framework(framework_id).is_none() {
            reply.send(libprocess::HttpResponse::text(
                400,
                "No framework found with specified ID",
            ));
            return;
        }
        self.teardown(framework_id, reply);
    }
}
