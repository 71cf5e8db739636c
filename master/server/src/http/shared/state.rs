//! The leader's state, for the endpoints that read or change it.

use libprocess::HttpResponse;
use replicated_log::ReadError;
use seams::Peek;

use super::caller::Caller;
use crate::actor::reply::{Answer, Reply};
use crate::actor::{self, Context, Input};
use crate::leadership::{SoftState, unknown_outcome};
use crate::overload::{ReadQueue, ReadTurn};

/// The soft state of the leadership, confirmed by a quorum: what a read that must be current is answered from.
pub(crate) async fn current_state(context: &Context, caller: &Caller) -> Result<SoftState, Answer> {
    let (state, _turn) = queued_state(context, &context.overload.small_reads, caller).await?;
    Ok(state)
}

/// The same with the caller's turn in `queue`, for a response whose encoding takes long.
pub(crate) async fn queued_state(
    context: &Context,
    queue: &ReadQueue,
    caller: &Caller,
) -> Result<(SoftState, ReadTurn), Answer> {
    // First, so that no turn is spent waiting for the network.
    confirm_lead(context).await?;
    let turn = queue.enter(caller.identity(), &context.overload.usage).await?;
    Ok((local_state(context).await.ok_or(Answer::AskLeader)?, turn))
}

/// Has a quorum confirm that this replica leads, and everything committed until now applied; or says what to answer.
pub(crate) async fn confirm_lead(context: &Context) -> Result<(), Answer> {
    if let Err(error) = context.log.read_barrier().await {
        tracing::info!(%error, "a read could not be confirmed");
        let leads = context.leader.peek().is_here();
        return Err(match error {
            ReadError::Unavailable { .. } | ReadError::Fatal { .. } if leads => HttpResponse::text(
                503,
                "This master cannot confirm that it still leads, so its state may be stale: no quorum of masters \
                 responds",
            )
            .into(),
            _ => Answer::AskLeader,
        });
    }
    Ok(())
}

/// Has the leadership carry out an operator's change. A rejection is a read of the state, so it needs a quorum too: a deposed leader
/// would say that a framework or an agent does not exist.
pub(crate) async fn request_change(context: &Context, input: impl FnOnce(Reply) -> Input) -> Answer {
    let (reply, answer) = Reply::channel();
    if context.mailbox.send(input(reply)).await.is_err() {
        return HttpResponse::text(503, "The master is stopping").into();
    }
    let answer = answer.await.unwrap_or_else(|_| unknown_outcome().into());
    match &answer {
        Answer::Response(response) if (400..500).contains(&response.status) => {
            confirm_lead(context).await.err().unwrap_or(answer)
        }
        _ => answer,
    }
}

/// The soft state without a confirmation: what this replica believes. `None` when it does not lead.
pub(crate) async fn local_state(context: &Context) -> Option<SoftState> {
    actor::ask(context, |leadership| leadership.view().soft_state()).await
}
