//! `--nodes=kubelets`: the framework, and the executor that runs a stock kubelet on each agent.

pub(crate) mod framework;
pub(crate) mod node;
mod nodes_config;
pub(crate) mod registration;
