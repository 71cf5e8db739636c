//! `/allocator/offer_constraints_debug`: which roles a framework has suppressed and which agents its constraints exclude.

use authorization::Rights;
use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::http::visible::Visible;
use crate::leadership::SoftState;

/// The body; without a leadership there are no frameworks in it.
pub(super) struct ConstraintsDebug<'a>(pub(super) Option<&'a SoftState>, pub(super) &'a Rights);

impl Serialize for ConstraintsDebug<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("frameworks", &Frameworks(self.0, self.1))?;
        map.end()
    }
}

struct Frameworks<'a>(Option<&'a SoftState>, &'a Rights);

impl Serialize for Frameworks<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let frameworks = self.0.into_iter().flat_map(|state| {
            let is_shown = |id| state.registry.framework(id).is_some_and(|it| self.1.sees_framework(it));
            state.frameworks.iter().filter(move |(id, _)| is_shown(*id))
        });
        serializer.collect_map(frameworks.map(|(id, soft)| (id.as_str(), Framework(&soft.suppressed_roles))))
    }
}

struct Framework<'a>(&'a [String]);

impl Serialize for Framework<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("suppressed_roles", self.0)?;
        // This master knows no offer constraints yet.
        map.serialize_entry("excluded_by_attribute_constraints", &super::list::NoMembers)?;
        map.end()
    }
}
