//! The ways in which frameworks differ.

use std::time::Duration;

use proto::v1::FrameworkInfo;
use proto::v1::framework_info::{Capability, capability};

use crate::lifecycle::Settings;
use crate::lifecycle::ledger::TaskKind;
use crate::random::Random;

/// Marathon's failover timeout.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Debug, Default)]
pub(in crate::lifecycle) struct Profile {
    /// Also its own role, if it has one.
    pub(in crate::lifecycle) name: String,
    pub(in crate::lifecycle) failover_timeout: Option<Duration>,
    /// Whether it has a role of its own, with persistent volumes, and can change its roles.
    pub(in crate::lifecycle) has_role: bool,
    pub(super) is_v0: bool,
    pub(super) is_relayed: bool,
    checkpoints: bool,
    is_partition_aware: bool,
    has_groups: bool,
    has_executors: bool,
}

impl Profile {
    /// The first framework has only defaults, and the second is like Marathon, so that every run has both kinds.
    pub(super) fn draw(number: usize, settings: &Settings, draw: &mut Random) -> Profile {
        let name = format!("lifecycle-{number}");
        let drawn = Profile {
            name: name.clone(),
            failover_timeout: [None, Some(settings.failover_timeout), Some(WEEK)][draw.weighted(&[2, 2, 1])],
            has_role: draw.percent(40),
            is_v0: draw.percent(40),
            is_relayed: false,
            checkpoints: draw.percent(45),
            is_partition_aware: draw.percent(40),
            has_groups: draw.percent(45),
            has_executors: draw.percent(45),
        };
        let mut profile = match number {
            0 => Profile {
                name,
                ..Profile::default()
            },
            1 => Profile {
                failover_timeout: Some(WEEK),
                has_role: true,
                checkpoints: true,
                has_groups: true,
                has_executors: true,
                ..drawn
            },
            _ => drawn,
        };
        // The driver calls every master `master`, and a relay takes those messages.
        profile.is_relayed = settings.has_relays && (profile.is_v0 || draw.percent(80));
        profile
    }

    pub(super) fn task_kind(&self, draw: &mut Random) -> TaskKind {
        let weights = [2, usize::from(self.has_groups), usize::from(self.has_executors)];
        [TaskKind::Command, TaskKind::Group, TaskKind::Custom][draw.weighted(&weights)]
    }

    /// The roles with which it starts; none stands for the default role.
    pub(super) fn own_roles(&self) -> Vec<String> {
        self.has_role.then(|| self.name.clone()).into_iter().collect()
    }

    pub(super) fn info(&self, settings: &Settings, id: Option<&str>, roles: &[String]) -> FrameworkInfo {
        let capabilities = [
            (self.is_partition_aware, capability::Type::PartitionAware),
            (self.has_role, capability::Type::MultiRole),
            (self.has_role, capability::Type::ReservationRefinement),
        ];
        let capabilities = capabilities.into_iter().filter(|(has, _)| *has);
        FrameworkInfo {
            user: settings.user.clone(),
            name: self.name.clone(),
            id: id.map(Into::into),
            failover_timeout: self.failover_timeout.map(|it| it.as_secs_f64()),
            checkpoint: self.checkpoints.then_some(true),
            roles: roles.to_vec(),
            capabilities: capabilities
                .map(|(_, kind)| Capability {
                    r#type: Some(kind.into()),
                })
                .collect(),
            ..FrameworkInfo::default()
        }
    }
}
