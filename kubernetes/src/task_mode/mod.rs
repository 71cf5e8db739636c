//! `--nodes=tasks`: the agent runs each pod as a task group, and this process serves the kubelet API for all agents.

pub(crate) mod framework;
pub(crate) mod kubelet_api;
