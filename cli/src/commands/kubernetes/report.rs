//! Clusters as text.

use kubernetes_api::{MemberStatus, Overview, Phase, Status};

use crate::output::{columns, fields, shown, time};

fn members(status: &Status) -> String {
    format!("{}/{} healthy", status.healthy_members(), status.wanted_members)
}

fn nodes(Status { nodes, phase, .. }: &Status) -> String {
    match phase {
        Phase::Upgrading => format!("{}/{} ready, {} upgraded", nodes.ready, nodes.wanted, nodes.current),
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
    let Status {
        name, phase, version, ..
    } = status;
    let state = format!(
        "Kubernetes {version}, members {}, nodes {}",
        members(status),
        nodes(status)
    );
    match phase {
        Phase::Deleting => format!("deleting {name}"),
        Phase::Creating | Phase::Upgrading | Phase::Restoring => format!("{phase} {name}: {state}"),
        _ => format!("{name} is {phase}: {state}"),
    }
}

pub(super) fn list(overview: &Overview) -> Vec<String> {
    let row = |it: &Status| {
        [
            it.name.clone(),
            it.phase.to_string(),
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

fn member(member: &MemberStatus) -> [String; 4] {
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
    ]
}

pub(super) fn status(status: &Status) -> Vec<String> {
    let mut sections = vec![fields([
        ("name", status.name.clone()),
        ("phase", status.phase.to_string()),
        ("version", status.version.to_string()),
        ("members", members(status)),
        ("nodes", nodes(status)),
        ("roles", status.roles.join(",")),
        ("agents", agents(status)),
        ("API port", status.api_port.to_string()),
        (
            "certificates",
            format!(
                "valid until {}",
                time(status.certificates_expire.saturating_mul(1_000_000))
            ),
        ),
        (
            "tasks",
            format!("mesoraft tasks list --framework={}", status.control_plane_framework),
        ),
    ])];
    if !status.members.is_empty() {
        sections.push(columns(
            ["member", "address", "role", "components"],
            status.members.iter().map(member),
        ));
    }
    if !status.waits.is_empty() {
        sections.push(status.waits.iter().map(|wait| shown(&wait.to_string())).collect());
    }
    sections.join(&String::new())
}
