//! Tasks: their launches, kills and status updates, and the messages to and from their executors.

mod calls;
pub(crate) mod executor_messages;
pub(crate) mod former_tasks;
mod late_updates;
mod launch;
pub(crate) mod messages;
mod rejections;
pub(crate) mod state;
mod updates;
