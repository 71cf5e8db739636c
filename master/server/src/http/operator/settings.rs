//! What the reads and writes of quotas and weights share: how a change gets to the leadership and back.

use master_core::machine::CommandKind;

use crate::actor::reply::Answer;
use crate::actor::{Context, Input};
use crate::http::shared::caller::{Caller, forbidden};
use crate::http::shared::guard;
use crate::http::shared::state::request_change;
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
    let change = |reply| Change {
        command,
        answering,
        reply,
    };
    request_change(context, |reply| Input::Change(Box::new(change(reply)))).await
}
