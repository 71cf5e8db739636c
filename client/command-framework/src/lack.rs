//! Why nothing is placed, as far as the offers of a framework show it.

use std::collections::BTreeSet;

use master_common::resources::{Resources, format_number, thousandths_to_f64};

use super::spec::{TaskSpec, with_reservations};

/// Why `task` is not placed; `offered` is what each agent with its attributes has offered last.
pub(super) fn of_task<'a>(task: &TaskSpec, offered: impl Iterator<Item = &'a Resources>) -> String {
    let pooled =
        |resources: &Resources| with_reservations(&resources.filter(|entry| entry.kind().disk().is_none()), &[]);
    let names_role = task
        .resources
        .iter()
        .any(|entry| entry.kind().reservation_role().is_some());
    let offered: Vec<Resources> = match names_role {
        true => offered.cloned().collect(),
        false => offered.filter_map(pooled).collect(),
    };
    let mut text = lack(&task.resources, offered.iter());
    if task.ports > 0 {
        text += &format!("; free ports needed: {}", task.ports);
    }
    for (name, value) in &task.attributes {
        text += &format!("; only agents with {name}:{value} count");
    }
    text
}

/// What a task that takes `wanted` lacks, in words; `offered` is what each agent has offered last.
fn lack<'a>(wanted: &Resources, offered: impl Iterator<Item = &'a Resources> + Clone) -> String {
    if offered.clone().next().is_none() {
        return format!("no offers received; requested: {wanted}");
    }
    let names: BTreeSet<&str> = wanted.iter().map(|entry| entry.kind().name()).collect();
    let lacking: Vec<String> = names
        .into_iter()
        .filter_map(|name| {
            let part = wanted.filter(|entry| entry.kind().name() == name);
            if offered.clone().any(|offered| offered.contains(&part)) {
                return None;
            }
            let most = offered.clone().map(|offered| offered.scalar(name)).max().unwrap_or(0);
            Some(match part.scalar(name) {
                0 => format!("no agent offers {part}"),
                _ => format!(
                    "requested: {part}, largest offer from one agent: {}",
                    format_number(thousandths_to_f64(most))
                ),
            })
        })
        .collect();
    if lacking.is_empty() {
        return format!("no single agent offers all of: {wanted}");
    }
    lacking.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_lacking_is_named_with_what_there_is() {
        let flag = |text: &str| Resources::parse_flag(text, "*").unwrap();
        let offered = [flag("cpus:8;mem:64;ports:[31000-32000]"), flag("cpus:0.5;mem:4096")];
        let lacks = |wanted: &str| lack(&flag(wanted), offered.iter());
        assert_eq!(
            lacks("cpus:100;mem:32"),
            "requested: cpus:100, largest offer from one agent: 8"
        );
        assert_eq!(lacks("cpus:1;ports:[80-80]"), "no agent offers ports:[80-80]");
        assert_eq!(
            lacks("cpus:1;mem:1024"),
            "no single agent offers all of: cpus:1; mem:1024"
        );
        assert_eq!(
            lack(&flag("cpus:1"), [].iter()),
            "no offers received; requested: cpus:1"
        );
    }
}
