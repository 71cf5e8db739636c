//! Resources and attributes as texts, the host's own resources, and the older format that masters are told.

use std::collections::BTreeSet;
use std::path::Path;

use master_common::resources::{Resources, flag_items, parse_flag_items, parse_ranges};
use proto::ext::resource;
use proto::v1::resource::disk_info::source;
use proto::v1::resource::{ReservationInfo, reservation_info};
use proto::v1::{Attribute, Resource, value};

use crate::AgentConfig;

/// Kept free for the system when the host's memory is offered, in MB, as Mesos does.
const MEMORY_RESERVE_MB: f64 = 1024.0;

/// Kept free when the work directory's disk is offered, in MB, as Mesos does.
const DISK_RESERVE_MB: f64 = 5.0 * 1024.0;

/// Ports offered when none are named.
const DEFAULT_PORTS: (u64, u64) = (31_000, 32_000);

/// What `--room_for_master` leaves: enough for 10,000 agents and their backups.
const MASTER_NEEDS: Capacity = Capacity {
    cpus: 1.0,
    memory_megabytes: 1024.0,
    disk_megabytes: 10.0 * 1024.0,
};

/// The amounts that a host has for tasks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capacity {
    cpus: f64,
    memory_megabytes: f64,
    pub(crate) disk_megabytes: f64,
}

impl Capacity {
    pub(crate) fn detect(work_dir: &Path) -> Capacity {
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let disk = nix::sys::statvfs::statvfs(work_dir).map_or(0.0, |fs| {
            fs.blocks() as f64 * fs.fragment_size() as f64 / 1024.0 / 1024.0
        });
        let without = |total: f64, reserve: f64| (total - reserve).max(total / 2.0).floor();
        Capacity {
            // A machine has far fewer than 2^32 processors.
            cpus: f64::from(u32::try_from(cpus).unwrap_or(1)),
            memory_megabytes: without(memory_megabytes().unwrap_or(MEMORY_RESERVE_MB), MEMORY_RESERVE_MB),
            disk_megabytes: without(disk, DISK_RESERVE_MB),
        }
    }

    /// What the agent offers of it. Room for a master never costs the `reserved` resources, without which it would not start.
    pub(crate) fn for_tasks(self, config: &AgentConfig, reserved: &[Resource]) -> Capacity {
        if !config.room_for_master {
            return self;
        }
        // The master of a small machine has a small cluster.
        let without = |total: f64, needed: f64| total - needed.min(total / 4.0);
        let rest = Capacity {
            cpus: without(self.cpus, MASTER_NEEDS.cpus),
            memory_megabytes: without(self.memory_megabytes, MASTER_NEEDS.memory_megabytes).floor(),
            disk_megabytes: without(self.disk_megabytes, MASTER_NEEDS.disk_megabytes).floor(),
        };
        let resources = offered(&config.resources, &config.default_role, &config.work_dir, rest);
        if resources.is_ok_and(|it| Resources::agent_total(&it, reserved).is_err()) {
            tracing::warn!("leaving no room for the master, because the reservations and volumes would not fit");
            return self;
        }
        rest
    }
}

/// What the agent offers: `--resources`, and what the host has of cpus, mem, disk and ports where these are not named. Always in the same
/// order, whatever that of the flag is.
///
/// Errors: the entry that cannot be read, or that this agent cannot offer, and why.
pub(crate) fn offered(
    text: &str,
    default_role: &str,
    work_dir: &Path,
    capacity: Capacity,
) -> Result<Vec<Resource>, String> {
    let mut named = parse(text, default_role)?;
    named.iter().try_for_each(|resource| prepare_disk(resource, work_dir))?;
    named.extend(host_defaults(&named, default_role, capacity));
    let all = Resources::from_proto(&named).map_err(|error| error.to_string())?;
    Ok(all.to_proto())
}

/// Reads `--resources` as Mesos agents do: `name[(role)]:value;…`, or JSON.
///
/// Errors: the entry that cannot be read, or that this agent cannot offer, and why.
pub(crate) fn parse(text: &str, default_role: &str) -> Result<Vec<Resource>, String> {
    let named = parse_flag_items(text, default_role).map_err(|error| error.to_string())?;
    let has_source = |resource: &&Resource| resource.disk.as_ref().is_some_and(|disk| disk.source.is_some());
    match named.iter().filter(has_source).find(|disk| disk_root(disk).is_none()) {
        Some(disk) => Err(format!(
            "the 'disk.source' of resource '{}' has to be PATH or MOUNT, with a 'root'",
            disk.name
        )),
        None => Ok(named),
    }
}

/// Where a PATH or MOUNT disk is; a relative path begins at the work directory.
pub(crate) fn disk_root(resource: &Resource) -> Option<&str> {
    let source = resource.disk.as_ref()?.source.as_ref()?;
    match source.r#type() {
        source::Type::Path => source.path.as_ref()?.root.as_deref(),
        source::Type::Mount => source.mount.as_ref()?.root.as_deref(),
        _ => None,
    }
}

/// Creates the root of a PATH disk. Errors: it cannot be, or a MOUNT disk is not mounted: its volumes would fill another one.
fn prepare_disk(resource: &Resource, work_dir: &Path) -> Result<(), String> {
    let Some(root) = disk_root(resource).map(|root| work_dir.join(root)) else {
        return Ok(());
    };
    let failed = |why: &dyn std::fmt::Display| format!("the disk at {}: {why}", root.display());
    let source = resource.disk.as_ref().and_then(|disk| disk.source.as_ref());
    if source.is_some_and(|source| source.r#type() == source::Type::Path) {
        return crate::store::create_directories(&root).map_err(|error| failed(&error.with_source()));
    }
    let place = root.canonicalize().map_err(|error| failed(&error))?;
    let mounts = std::fs::read_to_string("/proc/self/mounts").map_err(|error| failed(&error))?;
    let mut places = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    match places.any(|mounted| Path::new(&mounted.replace("\\040", " ")) == place) {
        true => Ok(()),
        false => Err(failed(&"nothing is mounted there")),
    }
}

/// Reads `name:value;…`; a value is a number, `[a-b]` or a text. What is no amount, like `infinity` or `-1`, is a text.
///
/// Errors: the entry that does not read.
pub(crate) fn parse_attributes(text: &str) -> Result<Vec<Attribute>, String> {
    flag_items(text).map(parse_attribute).collect()
}

fn parse_attribute(entry: &str) -> Result<Attribute, String> {
    let split = entry.split_once(':').map(|(name, value)| (name.trim(), value.trim()));
    let (name, value) = split
        .filter(|(name, value)| !name.is_empty() && !value.is_empty())
        .ok_or_else(|| format!("'{entry}' is not name:value"))?;
    let mut attribute = Attribute {
        name: name.to_owned(),
        ..Default::default()
    };
    let number = value
        .parse()
        .ok()
        .filter(|number: &f64| number.is_finite() && !number.is_sign_negative());
    if value.starts_with('[') {
        attribute.r#type = value::Type::Ranges as i32;
        let ranges = parse_ranges(value).ok_or_else(|| format!("'{entry}' is not of the form name:[begin-end, …]"))?;
        attribute.ranges = Some(ranges);
    } else if let Some(number) = number {
        attribute.r#type = value::Type::Scalar as i32;
        attribute.scalar = Some(value::Scalar { value: number });
    } else {
        attribute.r#type = value::Type::Text as i32;
        attribute.text = Some(value::Text {
            value: value.to_owned(),
        });
    }
    Ok(attribute)
}

/// The host's cpus, mem, disk and ports where nothing is named, not even an amount of zero.
fn host_defaults(named: &[Resource], default_role: &str, capacity: Capacity) -> Vec<Resource> {
    let mut defaults = vec![
        resource::scalar("cpus", capacity.cpus),
        resource::scalar("mem", capacity.memory_megabytes),
        resource::scalar("disk", capacity.disk_megabytes),
        resource::ranges("ports", &[DEFAULT_PORTS]),
    ];
    defaults.retain(|default| named.iter().all(|resource| resource.name != default.name));
    for resource in &mut defaults {
        resource.role = Some(default_role.to_owned());
    }
    defaults
}

/// The names of the resources that a valid `--resources` leaves to the host.
pub(crate) fn detected_names(text: &str, default_role: &str) -> BTreeSet<String> {
    let named = parse(text, default_role).unwrap_or_default();
    let defaults = host_defaults(&named, default_role, Capacity::default());
    defaults.into_iter().map(|resource| resource.name).collect()
}

/// The memory of the host.
pub(crate) fn memory_megabytes() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kilobytes: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes / 1024.0)
}

/// Whether a reservation was made at run time.
pub(crate) fn is_dynamic(reservation: &ReservationInfo) -> bool {
    reservation.r#type == Some(reservation_info::Type::Dynamic as i32)
}

/// The sum of a scalar resource, if any of it is there.
pub(crate) fn scalar_total(resources: &[&Resource], name: &str) -> Option<f64> {
    let amounts = resources.iter().filter(|resource| resource.name == name);
    let amounts: Vec<f64> = amounts
        .filter_map(|resource| Some(resource.scalar.as_ref()?.value))
        .collect();
    (!amounts.is_empty()).then(|| amounts.iter().sum())
}

/// The format from before refined reservations, where every resource of the list allows it: this is what Mesos agents
/// send to masters.
pub(crate) fn downgraded(resources: &[Resource]) -> Vec<Resource> {
    if resources.iter().any(|resource| resource.reservations.len() > 1) {
        return resources.to_vec();
    }
    resources
        .iter()
        .map(|resource| {
            let mut old = resource.clone();
            match old.reservations.pop() {
                None => old.role = Some("*".to_owned()),
                Some(reservation) => {
                    old.role = reservation.role.clone();
                    if is_dynamic(&reservation) {
                        old.reservation = Some(ReservationInfo {
                            principal: reservation.principal,
                            labels: reservation.labels,
                            ..Default::default()
                        });
                    }
                }
            }
            old
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(text: &str, default_role: &str, work_dir: &Path) -> Result<Vec<Resource>, String> {
        super::offered(text, default_role, work_dir, Capacity::detect(work_dir))
    }

    fn offer(text: &str) -> Vec<Resource> {
        offered(text, "*", Path::new("/")).unwrap()
    }

    #[test]
    fn the_same_things_in_another_order_or_form_are_the_same() {
        let plain = "cpus:4;mem(web):512;disk:0;ports:[31000-31100, 32000-32001];bugs:{a,b}";
        let json = r#"[{"name":"bugs","type":"SET","set":{"item":["b","a"]}},
            {"name":"ports","type":"RANGES","ranges":{"range":[{"begin":32000,"end":32001},{"begin":31000,"end":31100}]}},
            {"name":"mem","type":"SCALAR","scalar":{"value":512},"role":"web"}, {"name":"disk","type":"SCALAR","scalar":{"value":0}},
            {"name":"cpus","type":"SCALAR","scalar":{"value":4}}]"#;
        let other = " bugs : {b, a}\ncpus:1;cpus:3; disk:0;\nports:[32000-32001,\n 31050-31100, 31000-31060] ;mem( web ):512;none:{}\n";
        let expected = offer(plain);
        assert_eq!(expected.len(), 4, "{expected:?}");
        for text in [json, other] {
            assert_eq!(offer(text), expected, "{text}");
        }
        let expected = [
            ("web/dev", "cpus(web/dev):1"),
            ("a:b(c)", "cpus(a:b(c)):1"),
            ("ö-1.x", "cpus(ö-1.x):1"),
        ];
        for (role, text) in expected {
            assert_eq!(parse(text, "*").unwrap()[0].reservations[0].role.as_deref(), Some(role));
        }
    }

    #[test]
    fn what_cannot_be_offered_is_refused_with_the_reason() {
        for (text, reason) in [
            ("cpus", "expected '<name>:<value>'"),
            ("cpus:x", "expected a number"),
            ("cpus:inf", "expected a number"),
            ("cpus:-1", "value <= 0"),
            (":4", "Empty resource name"),
            ("ports:[9-5]", "begin <= end"),
            ("mem(web:5", "the role's ')' is missing"),
            ("mem(a b):5", "whitespace"),
            ("mem():5", "empty string"),
            ("cpus:4;cpus:{a}", "two types"),
            ("bugs:{a,a}", "duplicated elements"),
            ("[{\"name\":\"cpus\"}]", "cannot read resources"),
            (
                r#"[{"name":"disk","type":"SCALAR","scalar":{"value":5},"disk":{"source":{"type":"BLOCK"}}}]"#,
                "PATH or MOUNT",
            ),
            (
                r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":5},"revocable":{}}]"#,
                "revocable",
            ),
        ] {
            let refusal = parse(text, "*").unwrap_err();
            assert!(refusal.contains(reason), "{text}: {refusal}");
        }
    }

    #[test]
    fn further_disks_are_offered_if_they_are_there_and_hold_their_own_volumes() {
        let work_dir = tempfile::tempdir().unwrap();
        let disk = |kind: &str, root: &str| {
            let source = serde_json::json!({"type": kind.to_uppercase(), kind: {"root": root}});
            let list = serde_json::json!([{"name": "disk", "type": "SCALAR", "scalar": {"value": 5}, "role": "db", "disk": {"source": source}}]);
            let all = offered(&list.to_string(), "*", work_dir.path())?;
            Ok::<_, String>(all.into_iter().find(|resource| resource.name == "disk").unwrap())
        };
        let layout = crate::store::Layout::new(work_dir.path().to_owned());
        let volume_on = |mut disk: Resource| {
            disk.disk.as_mut().unwrap().persistence.get_or_insert_default().id = "v1".to_owned();
            layout.volume(&disk).unwrap()
        };
        assert!(disk("mount", "data").unwrap_err().contains("No such file"));
        assert_eq!(
            volume_on(disk("path", "data").unwrap()),
            work_dir.path().join("data/volumes/roles/db/v1")
        );
        assert!(
            disk("mount", "data")
                .unwrap_err()
                .ends_with("/data: nothing is mounted there")
        );
        assert_eq!(
            volume_on(disk("mount", "/proc").unwrap()),
            Path::new("/proc/volumes/roles/db/v1")
        );
    }

    #[test]
    fn what_the_host_has_is_offered_where_nothing_is_named() {
        let names = |text: &str| -> Vec<String> { offer(text).into_iter().map(|resource| resource.name).collect() };
        assert_eq!(names("gpus:2").len(), 5);
        assert!(!names("cpus:0").contains(&"cpus".to_owned()));
        let reserved = offered("mem(*):5", "web", Path::new("/")).unwrap();
        for resource in reserved {
            assert_eq!(resource.reservations.is_empty(), resource.name == "mem", "{resource:?}");
        }
    }

    #[test]
    fn room_for_a_master_costs_at_most_a_quarter_and_never_a_reservation() {
        let mut config = AgentConfig::new(Vec::new(), "/".into());
        config.room_for_master = true;
        let rest = |[cpus, memory_megabytes, disk_megabytes]: [f64; 3], reserved_cpus| {
            let mut reserved = resource::scalar("cpus", reserved_cpus);
            reserved.reservations.push(ReservationInfo {
                r#type: Some(reservation_info::Type::Dynamic as i32),
                role: Some("db".to_owned()),
                ..Default::default()
            });
            let host = Capacity {
                cpus,
                memory_megabytes,
                disk_megabytes,
            };
            let rest = host.for_tasks(&config, &[reserved]);
            [rest.cpus, rest.memory_megabytes, rest.disk_megabytes]
        };
        assert_eq!(rest([8.0, 15_000.0, 100_000.0], 7.0), [7.0, 13_976.0, 89_760.0]);
        assert_eq!(rest([1.0, 1_001.0, 8_000.0], 0.5), [0.75, 750.0, 6_000.0]);
        assert_eq!(rest([8.0, 15_000.0, 100_000.0], 7.5), [8.0, 15_000.0, 100_000.0]);
    }

    #[test]
    fn masters_are_told_the_older_format() {
        let old = downgraded(&offer("cpus:4;mem(web):512"));
        let role = |name: &str| {
            old.iter()
                .find(|resource| resource.name == name)
                .unwrap()
                .role
                .as_deref()
        };
        assert_eq!((role("cpus"), role("mem")), (Some("*"), Some("web")));
        assert!(old.iter().all(|resource| resource.reservations.is_empty()));
    }

    #[test]
    fn attributes_are_numbers_ranges_or_texts() {
        let read = parse_attributes(
            "rack:r1;level:3;slots:[4-5, 1-4];url:http://h:1/;limit:infinity;shift:-1;is:nan\nos:Debian 12",
        )
        .unwrap();
        assert_eq!(read[1].scalar.as_ref().unwrap().value, 3.0);
        let slots = &read[2].ranges.as_ref().unwrap().range;
        assert_eq!((slots.len(), slots[0].begin, slots[0].end), (1, 1, 5));
        let texts: Vec<_> = read
            .iter()
            .filter_map(|attribute| Some(attribute.text.as_ref()?.value.as_str()))
            .collect();
        assert_eq!(texts, ["r1", "http://h:1/", "infinity", "-1", "nan", "Debian 12"]);
        for bad in ["rack", "rack:", ":r1", "slots:[2-1]", "slots:[1-2"] {
            assert!(parse_attributes(bad).is_err(), "{bad}");
        }
    }
}
