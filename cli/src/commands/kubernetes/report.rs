//! Clusters as text.

use kubernetes_api::{Backups, Details, MemberStatus, Overview, Phase, Status};

use crate::output::{columns, fields, shown, time};

fn members(status: &Status) -> String {
    format!("{}/{} healthy", status.healthy_members(), status.wanted_members)
}

fn nodes(status: &Status) -> String {
    let Some(nodes) = status.node_counts() else {
        return "unknown".to_owned();
    };
    match status.phase {
        Phase::Upgrading => format!("{}/{} ready, {} up to date", nodes.ready, nodes.wanted, nodes.current),
        _ => format!("{}/{} ready", nodes.ready, nodes.wanted),
    }
}

fn agents(status: &Status) -> String {
    let pairs = Vec::from_iter(status.attributes.iter().map(|(name, value)| format!("{name}:{value}")));
    if pairs.is_empty() {
        "all".to_owned()
    } else {
        pairs.join(";")
    }
}

pub(super) fn summary(status: &Status) -> String {
    let phase = status.phase();
    let Status { name, version, .. } = status;
    format!(
        "{name} is {phase}: Kubernetes {version}, members {}, nodes {}",
        members(status),
        nodes(status)
    )
}

pub(super) fn warnings(status: &Status) -> Vec<String> {
    let warnings = status.details.warnings.iter();
    warnings.map(|warning| shown(&format!("warning: {warning}"))).collect()
}

fn date(seconds: u64) -> String {
    time(seconds.saturating_mul(1_000_000))
}

fn backups(backups: Option<&Backups>) -> String {
    match backups.map(|it| it.newest) {
        Some(Some(at)) => format!("the newest is from {}", date(at)),
        Some(None) => "none yet".to_owned(),
        None => "not scheduled; give the managers --backup_dir".to_owned(),
    }
}

pub(super) fn list(overview: &Overview) -> Vec<String> {
    let row = |it: &Status| {
        [
            it.name.clone(),
            it.phase(),
            it.version.to_string(),
            members(it),
            nodes(it),
            it.roles.join(","),
            agents(it),
        ]
    };
    let mut lines = match overview.clusters.as_slice() {
        [] => vec!["no clusters".to_owned()],
        clusters => columns(
            ["name", "phase", "version", "members", "nodes", "roles", "agents"],
            clusters.iter().map(row),
        ),
    };
    let managers = Vec::from_iter(
        overview
            .managers
            .iter()
            .map(|it| match overview.active.as_ref() == Some(it) {
                true => format!("{it} (active)"),
                false => it.to_string(),
            }),
    );
    let managers = if managers.is_empty() {
        "none".to_owned()
    } else {
        shown(&managers.join(", "))
    };
    lines.extend([String::new(), format!("managers: {managers}")]);
    lines
}

fn member(member: &MemberStatus, details: &Details) -> [String; 5] {
    let down = Vec::from_iter(
        member
            .components
            .iter()
            .filter(|it| !it.healthy)
            .map(|it| it.name.as_str()),
    );
    let components = match down.is_empty() {
        true if member.components.is_empty() => "-".to_owned(),
        true => "healthy".to_owned(),
        false => format!("down: {}", down.join(", ")),
    };
    [
        member.hostname.clone(),
        member.ip.clone(),
        member.role.clone(),
        components,
        details
            .database(&member.agent_id)
            .map_or("-".to_owned(), ToString::to_string),
    ]
}

pub(super) fn status(status: &Status) -> Vec<String> {
    let details = &status.details;
    let step = details.progress.as_ref().map(|step| format!("; {step}"));
    let mut sections = vec![fields([
        ("name", status.name.clone()),
        ("phase", status.phase() + &step.unwrap_or_default()),
        ("version", status.version.to_string()),
        ("members", members(status)),
        ("each with", details.member_size.clone()),
        ("nodes", nodes(status)),
        ("roles", status.roles.join(",")),
        ("agents", agents(status)),
        ("API port", status.api_port.to_string()),
        (
            "certificates",
            format!("valid until {}", date(status.certificates_expire)),
        ),
        ("backups", backups(details.backups.as_ref())),
        (
            "tasks",
            format!("mesoraft tasks list --framework={}", status.control_plane_framework),
        ),
    ])];
    if !status.members.is_empty() {
        sections.push(columns(
            ["member", "address", "role", "components", "etcd"],
            status.members.iter().map(|it| member(it, details)),
        ));
    }
    let waits = status.waits.iter().map(|wait| shown(&wait.to_string()));
    let notes = Vec::from_iter(waits.chain(warnings(status)));
    if !notes.is_empty() {
        sections.push(notes);
    }
    sections.join(&String::new())
}
