//! `/roles`: who subscribes to a role and what it holds.

use master_core::registry::{Amounts, Quota};
use master_core::resources::thousandths_to_f64;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::list::List;
use crate::http::shared::roles::{Role, Roles};
use crate::leadership::views::sums::Sums;

/// The body of `/roles`.
pub(super) struct RolesJson<'a>(pub(super) &'a Roles<'a>);

impl Serialize for RolesJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let roles = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry(
            "roles",
            &List(|| roles.iter().map(|(name, role)| RoleJson { name, role })),
        )?;
        map.end()
    }
}

struct RoleJson<'a> {
    name: &'a str,
    role: Role<'a>,
}

impl Serialize for RoleJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", self.name)?;
        map.serialize_entry("weight", &self.role.weight())?;
        map.serialize_entry(
            "quota",
            &QuotaJson {
                name: self.name,
                quota: self.role.quota,
                consumed: &self.role.consumed,
            },
        )?;
        map.serialize_entry("resources", &self.role.held().amounts())?;
        map.serialize_entry("allocated", &self.role.allocated.amounts())?;
        map.serialize_entry("offered", &self.role.offered.amounts())?;
        map.serialize_entry("reserved", &self.role.reserved.amounts())?;
        map.serialize_entry(
            "frameworks",
            &List(|| self.role.frameworks.iter().map(|id| id.as_str())),
        )?;
        map.end()
    }
}

struct QuotaJson<'a> {
    name: &'a str,
    quota: Option<&'a Quota>,
    consumed: &'a Sums,
}

impl Serialize for QuotaJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let of = |amounts: fn(&Quota) -> &Amounts| AmountsJson(self.quota.map(amounts));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("role", self.name)?;
        map.serialize_entry("guarantee", &of(|quota| &quota.guarantees))?;
        map.serialize_entry("limit", &of(|quota| &quota.limits))?;
        map.serialize_entry("consumed", &self.consumed.amounts())?;
        map.end()
    }
}

struct AmountsJson<'a>(Option<&'a Amounts>);

impl Serialize for AmountsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let amounts = self.0.into_iter().flatten();
        serializer.collect_map(amounts.map(|(name, amount)| (name, thousandths_to_f64(*amount))))
    }
}
