//! The labels that mesoraft's agent adds to status updates.

use crate::v1::TaskStatus;

impl TaskStatus {
    /// The key of a label that says which setting of the task has no effect, and why.
    pub const IGNORED_SETTING: &str = "mesoraft/ignored";

    /// The values of those labels.
    pub fn ignored_settings(&self) -> impl Iterator<Item = &str> {
        let labels = self.labels.iter().flat_map(|it| &it.labels);
        labels.filter(|it| it.key == Self::IGNORED_SETTING).map(|it| it.value())
    }
}
