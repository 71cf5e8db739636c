//! What a member reserves, and the limits and settings that follow from it. `docs/kubernetes/sizing.md` has the results.

use std::fmt::{self, Display, Formatter};

use kubernetes_api::Spec;
use serde::{Deserialize, Serialize};

use crate::state::Component;

/// The most by which the limit of a program that cannot start is raised.
pub(crate) const LIMIT_FACTOR_MAX: u32 = 16;
/// The largest database that etcd recommends.
const QUOTA_MB_MAX: u64 = 8192;

/// The part of a member's memory that etcd's database may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum QuotaShare {
    /// For clusters that 0.4.0 or an earlier release created. A lower quota could make them or their backups read-only.
    #[default]
    Quarter,
    /// An API server caches every object, and holds several more copies while it lists them from etcd again.
    Eighth,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Size {
    pub(crate) millicpus: u64,
    pub(crate) memory_mb: u64,
    pub(crate) disk_mb: u64,
}

impl Size {
    pub(crate) fn of(spec: &Spec) -> Size {
        Size {
            millicpus: (spec.member_cpus * 1000.0).round() as u64,
            memory_mb: spec.member_memory_mb,
            disk_mb: spec.member_disk_mb,
        }
    }

    /// As Mesos resources.
    pub(crate) fn amounts(self) -> [(&'static str, f64); 3] {
        [
            ("cpus", self.millicpus as f64 / 1000.0),
            ("mem", self.memory_mb as f64),
            ("disk", self.disk_mb as f64),
        ]
    }

    /// What `other` leaves uncovered.
    pub(crate) fn beyond(self, other: Size) -> Size {
        Size {
            millicpus: self.millicpus.saturating_sub(other.millicpus),
            memory_mb: self.memory_mb.saturating_sub(other.memory_mb),
            disk_mb: self.disk_mb.saturating_sub(other.disk_mb),
        }
    }

    pub(crate) fn covers(self, other: Size) -> bool {
        other.beyond(self) == Size::default()
    }

    /// What the component's task is allocated. Its limit is the whole member. The percentages must not change: tasks are
    /// restarted one at a time, and a larger one would not fit beside the others.
    pub(crate) fn share(self, component: Component) -> Size {
        let percent = match component {
            Component::Etcd => 20,
            Component::ApiServer => 48,
            Component::ControllerManager => 14,
            Component::Scheduler | Component::Framework => 9,
        };
        Size {
            millicpus: self.millicpus * percent / 100,
            memory_mb: self.memory_mb * percent / 100,
            disk_mb: if component == Component::Etcd { self.disk_mb } else { 0 },
        }
    }

    /// `GOMEMLIMIT`. It exceeds the share, because Go spends up to half of its time collecting garbage beyond it.
    pub(crate) fn heap_mb(self, component: Component, limit_factor: u32) -> u64 {
        match u64::from(limit_factor) {
            1 => self.share(component).memory_mb + self.memory_mb / 10,
            factor => self.memory_mb * factor * 3 / 4,
        }
    }

    /// An API server keeps each change of the last 75 s in memory, and frees it only as further changes of that kind
    /// arrive. Beyond this size it is restarted while the others serve, before the kernel kills them all at once.
    pub(crate) fn api_restart_mb(self) -> u64 {
        self.memory_mb * 2 / 3
    }

    /// The disk also needs room for the log, and for a second copy of the database during a defragmentation.
    pub(crate) fn quota_mb(self, share: QuotaShare) -> u64 {
        let of_memory = match share {
            QuotaShare::Quarter => self.memory_mb / 4,
            QuotaShare::Eighth => self.memory_mb / 8,
        };
        QUOTA_MB_MAX.min(of_memory).min(self.disk_mb / 4)
    }

    /// etcd keeps this many entries of up to 1.5 MB in memory, and reads as many when it starts. Its own defaults, 5,000
    /// and 10,000, assume small ones.
    pub(crate) fn log_entries(self) -> u64 {
        (self.memory_mb / 6).min(self.disk_mb / 8).min(5000)
    }

    /// Read requests in flight; writes get half as many. Kubernetes's default of 400 is reached at 9.4 GB.
    pub(crate) fn requests_in_flight(self) -> u64 {
        (self.memory_mb / 24).min(1600)
    }

    /// At about 1 KB each, the events of their hour of life fill a quarter of the quota.
    pub(crate) fn events_per_second(self, share: QuotaShare) -> u64 {
        self.quota_mb(share) / 16
    }
}

impl Display for Size {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let [(_, cpus), (_, memory), (_, disk)] = self.amounts();
        write!(formatter, "{cpus} CPU, {memory} MB of memory, {disk} MB of disk")
    }
}
