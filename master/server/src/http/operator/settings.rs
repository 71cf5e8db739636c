//! What the reads and writes of quotas and weights share: how a change gets to the leadership and back.

use libprocess::HttpResponse;
use master_core::machine::CommandKind;

use crate::actor::reply::{Answer, Reply};
use crate::actor::{Context, Input};
use crate::http::shared::caller::{Caller, forbidden};
use crate::http::shared::guard;
use crate::leadership::offers::settings::{Answering, Change};

/// Has the leadership change something; answered once that is committed, or certainly not carried out, or unknown.
pub(crate) async fn change(
    context: &Context,
    caller: &Caller,
    command: impl Into<CommandKind>,
    answering: Answering,
) -> Answer {
    let command = command.into();
    if !guard::allows_command(caller, &command) {
        return forbidden().into();
    }
    let (reply, answer) = Reply::channel();
    let change = Change {
        command,
        answering,
        reply,
    };
    if context.mailbox.send(Input::Change(Box::new(change))).await.is_err() {
        return HttpResponse::text(503, "The master is stopping").into();
    }
    answer
        .await
        .unwrap_or_else(|_| crate::leadership::unknown_outcome().into())
}
