//! Fault domains.

use crate::v1::DomainInfo;

impl DomainInfo {
    /// The names by which constraints refer to the region and the zone, as in Marathon.
    pub const ATTRIBUTES: [&str; 2] = ["@region", "@zone"];

    /// The names of the region and the zone.
    pub fn location(&self) -> Option<(&str, &str)> {
        let domain = self.fault_domain.as_ref()?;
        Some((&domain.region.name, &domain.zone.name))
    }

    /// The value of one of [`Self::ATTRIBUTES`].
    pub fn attribute(&self, name: &str) -> Option<&str> {
        let (region, zone) = self.location()?;
        let mut values = Self::ATTRIBUTES.into_iter().zip([region, zone]);
        values.find_map(|(known, value)| (known == name).then_some(value))
    }
}
