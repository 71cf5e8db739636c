//! `update`: checks new settings, says what they will do, and stores them. `plan/` then applies them.

use kubernetes_api::{Changes, Phase, Spec};
use serde_json::Value;

use crate::cluster::task::inputs;
use crate::operations::{find, is_retry};
use crate::plan::observed::Observed;
use crate::record::{Record, control_plane_role};
use crate::sizing::Size;
use crate::state::{Component, Operation, State, Update};
use crate::validate::NODE_PROGRAMS;
use crate::{Error, Service, overrides, validate};

/// Each setting by its flag, as a person would write it.
fn settings(spec: &Spec) -> Vec<(String, String)> {
    let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
    let attributes = spec.attributes.iter().map(|(name, value)| format!("{name}:{value}"));
    let kubelet_config = spec.kubelet_config.as_deref().map(|text| Value::from(text).to_string());
    let optional = crate::addons::OPTIONAL.map(|(name, _)| name);
    let mut settings = vec![
        ("--roles", spec.roles.join(",")),
        ("--attributes", Vec::from_iter(attributes).join(";")),
        ("--members", spec.members.to_string()),
        ("--member_cpus", spec.member_cpus.to_string()),
        ("--member_memory", format!("{}MB", spec.member_memory_mb)),
        ("--member_disk", format!("{}MB", spec.member_disk_mb)),
        ("--pod_cidr", spec.pod_cidr.to_string()),
        ("--service_cidr", spec.service_cidr.to_string()),
        ("--image_repository", spec.image_repository.clone().unwrap_or_default()),
        (
            "--disable_addons",
            Vec::from_iter(optional.into_iter().filter(|it| !spec.has_addon(it))).join(","),
        ),
        ("--kubelet_config", kubelet_config.unwrap_or_default()),
        ("--certificate_lifetime", format!("{}secs", spec.certificate_seconds)),
    ]
    .into_iter()
    .map(|(flag, value)| (flag.to_owned(), or_none(value)))
    .collect::<Vec<_>>();
    for program in Component::ALL.map(Component::name).into_iter().chain(NODE_PROGRAMS) {
        let flags = spec.flags.get(program).map(|flags| flags.join(" "));
        settings.push((format!("--flag={program}"), or_none(flags.unwrap_or_default())));
    }
    settings
}

fn restarted(old: &Spec, new: &Spec) -> Vec<Component> {
    let differs = |it: &Component| inputs(old, Size::of(old), *it) != inputs(new, Size::of(new), *it);
    Component::ALL.into_iter().filter(differs).collect()
}

/// A node's settings are fixed when it starts, and a pod's task keeps its role.
fn replaces_nodes(old: &Spec, new: &Spec) -> bool {
    let of_framework =
        |spec| ["kube-proxy", "runtime-socket"].map(|it| overrides::values(spec, Component::Framework.name(), it));
    old.kubelet_config != new.kubelet_config
        || of_framework(old) != of_framework(new)
        || NODE_PROGRAMS.iter().any(|it| old.flags.get(*it) != new.flags.get(*it))
        || !new.roles.starts_with(&old.roles)
}

/// The changes, and what they cause.
fn describe(record: &Record, new: &Spec) -> Vec<String> {
    let old = &record.spec;
    let pairs = settings(old).into_iter().zip(settings(new));
    if old == new {
        let current = pairs.map(|((flag, value), _)| format!("{flag}: {value}"));
        return current.chain(["nothing changes".to_owned()]).collect();
    }
    let changed = pairs.filter(|(old, new)| old != new);
    let mut lines = Vec::from_iter(changed.map(|((flag, old), (_, new))| format!("{flag}: {old} -> {new}")));
    let restarted = restarted(old, new);
    let names = Vec::from_iter(restarted.iter().map(|it| it.name())).join(", ");
    let restarts_api = restarted.iter().any(|it| *it <= Component::ApiServer);
    let role = &record.control_plane_role;
    let effects = [
        (
            old.members != new.members,
            "members join or leave, one at a time".to_owned(),
        ),
        (
            !Size::of(old).covers(Size::of(new)),
            "each member grows on its agent, or moves if that has no room".to_owned(),
        ),
        (
            !restarted.is_empty(),
            format!("these restart, one member at a time: {names}"),
        ),
        (
            restarts_api && new.members == 1,
            "the API is down meanwhile, because there is one member".to_owned(),
        ),
        (
            replaces_nodes(old, new),
            "each node is emptied and replaced, one at a time".to_owned(),
        ),
        (
            old.attributes != new.attributes,
            "members and nodes leave the agents that lack the attributes".to_owned(),
        ),
        (
            old.image_repository != new.image_repository,
            "the add-ons' pods are replaced".to_owned(),
        ),
        (
            !new.disabled_addons.is_subset(&old.disabled_addons),
            "the objects of the disabled add-ons are deleted".to_owned(),
        ),
        (
            new.has_addon(Spec::NETWORK_POLICY) && !old.has_addon(Spec::NETWORK_POLICY),
            "the existing NetworkPolicies take effect".to_owned(),
        ),
        (
            new.has_addon(Spec::LOAD_BALANCER) && !old.has_addon(Spec::LOAD_BALANCER),
            "the ports of LoadBalancer Services open on the nodes' addresses".to_owned(),
        ),
        (
            new.has_addon(Spec::INGRESS) && !old.has_addon(Spec::INGRESS),
            "Traefik serves the Ingresses of the class traefik and those without a class, on ports 80 and 443"
                .to_owned(),
        ),
        (
            old.roles != new.roles && control_plane_role(new) != *role,
            format!("the control plane keeps the role {role}"),
        ),
    ];
    lines.extend(
        effects
            .into_iter()
            .filter_map(|(applies, effect)| applies.then_some(effect)),
    );
    lines
}

fn check(record: &Record, new: &Spec, records: &[Record], observed: &Observed) -> anyhow::Result<()> {
    anyhow::ensure!(
        record.state.operation != Some(Operation::Delete),
        "the cluster is being deleted"
    );
    validate::fixed_settings(&record.spec, new)?;
    validate::spec(new)?;
    overrides::check(new, Some(record))?;
    for other in records.iter().filter(|other| other.uid != record.uid) {
        validate::beside(new, &other.spec)?;
    }
    let used_mb = observed.databases().map(|it| it.used_mb).max().unwrap_or(0);
    let (old_quota, quota) = (
        Size::of(&record.spec).quota_mb(record.quota_share),
        Size::of(new).quota_mb(record.quota_share),
    );
    anyhow::ensure!(
        quota >= old_quota || used_mb <= quota * 3 / 4,
        "etcd has {used_mb} MB in use, and members of this size have a quota of {quota} MB"
    );
    Ok(())
}

/// Stores what is needed to apply the new settings, to judge them and to undo them.
pub(crate) fn begin(state: &mut State, old: &Spec, new: &Spec, observed: &Observed) {
    // An update that corrects an unfinished one returns to the settings from before both.
    let unfinished = state.update.take().unwrap_or_default();
    let (previous, generation) = unfinished
        .previous
        .unwrap_or_else(|| (Box::new(old.clone()), state.generation));
    let mut unproven = Vec::new();
    for component in restarted(old, new) {
        let healthy = state.active().filter(|member| observed.is_healthy(member, component));
        unproven.extend(healthy.map(|member| (member.agent.clone(), component.to_string())));
    }
    if replaces_nodes(old, new) {
        state.replace_nodes(observed.now);
    }
    state.change_lifetime(old, new, observed.now);
    state.rollback = None;
    state.update = Some(Update {
        changes_nodes: unfinished.changes_nodes || state.generation != generation || old.attributes != new.attributes,
        previous: Some((previous, generation)),
        unproven,
        failing_since: None,
    });
}

impl Service {
    /// Changes the record, and none of its settings. `change` returns its effects.
    async fn amend(
        &self,
        request: &str,
        name: &str,
        is_dry_run: bool,
        change: impl Fn(&mut Record) -> Result<Vec<String>, Error>,
    ) -> Result<Vec<String>, Error> {
        let mut effects = Vec::new();
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            effects = change(&mut record)?;
            (record.request, record.state.rollback) = (request.to_owned(), None);
            Ok((!is_dry_run && !effects.is_empty()).then_some(record))
        };
        self.leadership()?.start(Phase::Upgrading, decide).await?;
        effects.extend(effects.is_empty().then(|| "nothing changes".to_owned()));
        Ok(effects)
    }

    /// Starts to apply the changes, unless it is a dry run. Returns a description of them.
    pub async fn update(
        &self,
        request: &str,
        name: &str,
        changes: &Changes,
        is_dry_run: bool,
    ) -> Result<Vec<String>, Error> {
        let leadership = self.leadership()?;
        let records = leadership.records().await;
        if is_retry(&records, name, request) {
            return Ok(Vec::new());
        }
        let (record, observed) = (find(&records, name)?, leadership.observed(name)?);
        let (old, new) = (&record.spec, changes.apply(&record.spec).map_err(Error::Rejected)?);
        validate::enabled_addons(&changes.enabled_addons, &new).map_err(Error::rejected)?;
        let declares_safe = !changes.safe_disks.is_empty();
        if changes.trust_record {
            if new != *old || declares_safe {
                return Err(Error::rejected("--trust_record cannot be combined with a change"));
            }
            return self.amend(request, name, is_dry_run, |it| it.trust(&observed)).await;
        }
        record.check_verified()?;
        if declares_safe {
            if new != *old {
                return Err(Error::rejected("--safe_disks cannot be combined with a change"));
            }
            let declare = |record: &mut Record| {
                record
                    .lockout
                    .declare_safe(&changes.safe_disks)
                    .map_err(Error::Rejected)?;
                Ok(vec!["these machines no longer call for a rotation".to_owned()])
            };
            return self.amend(request, name, is_dry_run, declare).await;
        }
        check(record, &new, &records, &observed).map_err(Error::rejected)?;
        // Anything else must be possible while agents are missing.
        if !Size::of(old).covers(Size::of(&new)) || new.members > old.members || new.attributes != old.attributes {
            self.check_room(&new, Some(record)).await?;
        }
        let description = describe(record, &new);
        let phase = match record.state.operation {
            Some(Operation::Create) => Phase::Creating,
            Some(Operation::Restore) => Phase::Restoring,
            _ => Phase::Upgrading,
        };
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            if record.spec != *old {
                return Err(Error::unavailable("the cluster's settings have changed meanwhile"));
            }
            record.check_verified()?;
            check(&record, &new, records, &observed).map_err(Error::rejected)?;
            if new == *old {
                // This acknowledges a rollback, which the command would otherwise report as its own.
                let has_news = record.state.rollback.take().is_some();
                record.state.update.get_or_insert_default();
                return Ok(has_news.then_some(record));
            }
            begin(&mut record.state, old, &new, &observed);
            record.spec = new;
            request.clone_into(&mut record.request);
            Ok(Some(record))
        };
        if !is_dry_run {
            leadership.start(phase, decide).await?;
        }
        Ok(description)
    }
}
