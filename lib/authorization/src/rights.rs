//! The rules as they apply to one caller.

use std::sync::Arc;

use proto::v1::Resource;
use proto::v1::offer::Operation;

use crate::objects::{old_role, reservation_role};
use crate::{Acls, Action, Demand, operation_demands};

/// What one caller may do. Cheap to clone. The default, without rules, allows everything and allocates nothing.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    acls: Option<Arc<Acls>>,
    principal: Option<Arc<str>>,
}

impl Rights {
    /// The rights of `principal`, or of a caller without one.
    pub fn new(acls: Option<&Arc<Acls>>, principal: Option<&str>) -> Self {
        Rights {
            acls: acls.cloned(),
            principal: acls.and(principal).map(Arc::from),
        }
    }

    /// Whether the caller may do this to `object`; `None` is an object without a name.
    pub fn allows(&self, action: Action, object: Option<&str>) -> bool {
        let acls = self.acls.as_ref();
        acls.is_none_or(|acls| acls.allows(self.principal.as_deref(), action, object, false))
    }

    /// The same for what belongs to `user` in a framework whose principal is `owner`.
    pub fn allows_of(&self, action: Action, user: &str, owner: Option<&str>) -> bool {
        let (acls, principal) = (self.acls.as_ref(), self.principal.as_deref());
        acls.is_none_or(|acls| acls.allows(principal, action, Some(user), owner.is_some() && owner == principal))
    }

    /// Whether the caller may do this to every object there could be, so that nothing has to be looked up or filtered.
    pub fn allows_all(&self, action: Action) -> bool {
        let acls = self.acls.as_ref();
        acls.is_none_or(|acls| acls.allows_all(self.principal.as_deref(), action))
    }

    /// Whether the caller may do everything that a client can.
    pub fn is_unrestricted(&self) -> bool {
        Action::ALL
            .iter()
            .all(|action| *action == Action::RegisterAgents || self.allows_all(*action))
    }

    /// The rules that apply to the caller, for another process; `None` if it is unrestricted.
    pub fn export(&self) -> Option<String> {
        let mut acls = Acls::clone(self.acls.as_ref().filter(|_| !self.is_unrestricted())?);
        for rules in &mut acls.rules {
            rules.retain(|rule| rule.principals.matches(self.principal.as_deref()));
        }
        Some(acls.to_string())
    }

    /// Whether the caller may do this to each of `objects`. An empty list counts as one object without a name.
    pub fn allows_each<'a>(&self, action: Action, objects: impl IntoIterator<Item = &'a str>) -> bool {
        let mut objects = objects.into_iter();
        self.allows(action, objects.next()) && objects.all(|object| self.allows(action, Some(object)))
    }

    /// Whether a framework may subscribe with these roles. Without any, `permissive` alone decides, as in Mesos.
    pub fn allows_framework(&self, roles: &[&str]) -> bool {
        match roles {
            [] => self.acls.as_ref().is_none_or(|acls| acls.permissive),
            _ => self.allows_each(Action::RegisterFrameworks, roles.iter().copied()),
        }
    }

    /// Whether an agent may register with these resources. Static reservations need the right to reserve for every role
    /// among them, `*` included.
    pub fn allows_agent(&self, resources: &[Resource]) -> bool {
        let roles = || resources.iter().map(reservation_role);
        self.allows(Action::RegisterAgents, None)
            && (roles().all(|role| role == "*") || self.allows_each(Action::ReserveResources, roles()))
    }

    /// The first of the [`operation_demands`] that is not met.
    pub fn refused_demand<'a>(&self, operation: &'a Operation) -> Option<Demand<'a>> {
        self.acls.as_ref()?;
        let mut demands = operation_demands(operation).into_iter();
        demands.find(|demand| !self.allows(demand.action, demand.object))
    }

    /// Whether the caller may know of this role.
    pub fn sees_role(&self, role: &str) -> bool {
        self.allows(Action::ViewRoles, Some(role))
    }

    /// Takes out the resources that the caller does not see.
    pub fn redact(&self, resources: &mut Vec<Resource>) {
        if !self.allows_all(Action::ViewRoles) {
            resources.retain(|resource| self.sees_resource(resource));
        }
    }

    /// Whether the caller sees every role that a resource is reserved for or allocated to.
    pub fn sees_resource(&self, resource: &Resource) -> bool {
        let reserved = resource.reservations.iter().map(|reservation| reservation.role());
        let allocated = resource.allocation_info.as_ref().map(|allocation| allocation.role());
        let mut roles = reserved.chain(old_role(resource)).chain(allocated);
        roles.all(|role| self.sees_role(role))
    }
}
