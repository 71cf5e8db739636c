//! Tasks: their launches, kills and status updates, and the messages to and from their executors.

pub(crate) mod executor_messages;
pub(crate) mod former_tasks;
pub(crate) mod messages;
pub(crate) mod state;
