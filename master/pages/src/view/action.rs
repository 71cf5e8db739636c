//! Changes that an operator makes from a page.

use serde::{Deserialize, Serialize};

words! {
    /// A change; the parameter `id` names its agent, framework, task or role.
    Action {
        Drain = "drain",
        Deactivate = "deactivate",
        Reactivate = "reactivate",
        MarkGone = "mark-gone",
        Teardown = "teardown",
        /// Also takes `framework`.
        Kill = "kill",
        /// Also takes `guarantees`, `limits` and `force`.
        Quota = "quota",
        /// Also takes `weight`.
        Weight = "weight",
    }
}

/// What a change would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Preview {
    pub action: Action,
    /// The name of what is changed.
    pub subject: String,
    /// A sentence each.
    pub consequences: Vec<String>,
    /// Why it would be refused.
    pub refusal: Option<String>,
    /// The path of the page that shows what is changed.
    pub page: String,
}
