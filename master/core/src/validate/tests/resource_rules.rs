//! The rules of Mesos for when two resources or executors are the same, and for what a launch may combine.

use super::*;
use crate::fixture::{allocated, dynamic, raise_version, reserve, volume};
use crate::version::EQUIVALENT_RESOURCES;
use v1::Resource;

fn offering(resources: &[Resource]) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(raise_version(EQUIVALENT_RESOURCES.since).into());
    fixture.offered.add(&Resources::from_proto(resources).unwrap());
    fixture
}

impl Fixture {
    fn check_task(&self, task: &v1::TaskInfo) -> Result<Resources, Refusal> {
        launch(
            &self.registry,
            &self.framework,
            &self.agent,
            &Default::default(),
            &self.offered,
            task,
        )
    }

    fn check_resources(&self, resources: &[Resource]) -> Result<Resources, Refusal> {
        self.check_task(&v1::TaskInfo {
            resources: resources.to_vec(),
            ..self.task("")
        })
    }

    fn check_with_executor(&self, of_task: &Resource, of_executor: &Resource) -> Result<Resources, Refusal> {
        let mut executor = self.executor(r#""type":"CUSTOM","command":{"value":"x"}"#);
        executor.resources = vec![of_executor.clone()];
        self.check_task(&v1::TaskInfo {
            resources: vec![of_task.clone()],
            command: None,
            executor: Some(executor),
            ..self.task("")
        })
    }

    /// A group with one task for each of `of_tasks`.
    fn check_members(&self, of_tasks: &[&Resource], of_executor: Option<&Resource>) -> Result<Resources, Refusal> {
        let mut executor = self.executor("");
        executor.resources.extend(of_executor.cloned());
        let tasks = of_tasks.iter().enumerate().map(|(number, resource)| v1::TaskInfo {
            resources: vec![(*resource).clone()],
            ..self.task(&format!(r#""task_id":{{"value":"{number}"}}"#))
        });
        let group = v1::TaskGroupInfo { tasks: tasks.collect() };
        launch_group(
            &self.registry,
            &self.framework,
            &self.agent,
            &Default::default(),
            &self.offered,
            &executor,
            &group,
        )
    }
}

#[track_caller]
fn rejected(result: Result<Resources, Refusal>, cause: &str) {
    let message = result.unwrap_err().message;
    assert!(message.contains(cause), "{message}");
}

fn disk(megabytes: f64, info: &str) -> Resource {
    Resource {
        disk: Some(json(info)),
        ..dynamic("disk", megabytes, "web")
    }
}

fn elsewhere() -> Resource {
    disk(
        64.0,
        r#"{"persistence":{"id":"v","principal":"p"},"volume":{"container_path":"other","mode":"RO"}}"#,
    )
}

fn shared(volume: Resource) -> Resource {
    Resource {
        shared: Some(Default::default()),
        ..volume
    }
}

fn labelled(labels: &str) -> Resource {
    let mut resource = dynamic("cpus", 1.0, "web");
    resource.reservations[0].labels = Some(json(&format!(r#"{{"labels":[{labels}]}}"#)));
    resource
}

#[test]
fn a_volume_is_identified_by_id_size_and_sharing_not_by_path_mode_or_principal() {
    let offered = [volume(64.0, "v")];
    let fixture = offering(&offered);
    assert_eq!(
        fixture.check_resources(&[elsewhere()]).unwrap().to_proto()[0].disk,
        offered[0].disk
    );
    let cpu = allocated("cpus", 1.0);
    fixture.check_with_executor(&cpu, &elsewhere()).unwrap();
    fixture.check_members(&[&elsewhere()], None).unwrap();
    fixture.check_members(&[&cpu], Some(&elsewhere())).unwrap();
    for other in [volume(64.0, "w"), volume(32.0, "v"), shared(elsewhere())] {
        rejected(fixture.check_resources(&[other]), "more than available");
    }
    let being_upgraded = Fixture {
        offered: fixture.offered,
        ..Fixture::new()
    };
    rejected(being_upgraded.check_resources(&[elsewhere()]), "more than available");
}

#[test]
fn labels_have_no_order() {
    let on_disk = |labels: &str| {
        disk(
            1.0,
            &format!(r#"{{"source":{{"type":"PATH","metadata":{{"labels":[{labels}]}}}}}}"#),
        )
    };
    for with in [labelled, on_disk] {
        let fixture = offering(&[with(r#"{"key":"b"},{"key":"a"}"#)]);
        fixture
            .check_resources(&[with(r#"{"key":"a","value":""},{"key":"b"}"#)])
            .unwrap();
        rejected(
            fixture.check_resources(&[with(r#"{"key":"a","value":"1"},{"key":"b"}"#)]),
            "more than available",
        );
    }
}

#[test]
fn the_disks_of_a_launch_are_checked_like_those_of_an_operation() {
    let fixture = offering(&[volume(64.0, "v")]);
    for (info, cause) in [
        (r#"{"persistence":{"id":"v"}}"#, "'volume' to be set"),
        (
            r#"{"persistence":{"id":"v"},"volume":{"container_path":"a","mode":"RW","host_path":"/"}}"#,
            "'host_path' to be unset",
        ),
        (
            r#"{"volume":{"container_path":"a","mode":"RW"}}"#,
            "Non-persistent volume",
        ),
        ("{}", "set but empty"),
    ] {
        rejected(fixture.check_resources(&[disk(64.0, info)]), cause);
        rejected(
            fixture.check_with_executor(&allocated("cpus", 1.0), &disk(64.0, info)),
            cause,
        );
    }
    let mut old_format = elsewhere();
    crate::resources::downgrade_resource(&mut old_format).unwrap();
    fixture.check_resources(&[old_format]).unwrap();
}

#[test]
fn the_parts_of_a_launch_cannot_split_a_disk_share_a_port_or_mix_revocable_resources() {
    let mount = |megabytes| disk(megabytes, r#"{"source":{"type":"MOUNT","mount":{"root":"/m"}}}"#);
    let port: Resource = json(r#"{"name":"ports","type":"RANGES","ranges":{"range":[{"begin":80,"end":80}]}}"#);
    let revocable = Resource {
        revocable: Some(Default::default()),
        ..allocated("cpus", 1.0)
    };
    let fixture = offering(&[volume(64.0, "v"), mount(64.0), port.clone(), revocable.clone()]);
    for (one, other, cause) in [
        (volume(32.0, "v"), volume(32.0, "v"), "duplicate persistence ID"),
        (volume(64.0, "v"), elsewhere(), "duplicate persistence ID"),
        (mount(32.0), mount(32.0), "more than available"),
        (revocable, allocated("cpus", 1.0), "revocable and non-revocable"),
        (port.clone(), port.clone(), "overlapping resources"),
    ] {
        rejected(fixture.check_with_executor(&one, &other), cause);
        rejected(fixture.check_members(&[&one, &other], None), cause);
        rejected(fixture.check_members(&[&one], Some(&other)), cause);
        if one != port {
            rejected(fixture.check_resources(&[one, other]), cause);
        }
    }
}

#[test]
fn only_the_executor_of_a_group_may_hold_a_shared_volume() {
    let fixture = offering(&[shared(volume(64.0, "v"))]);
    let (cpu, volume) = (allocated("cpus", 1.0), shared(elsewhere()));
    fixture.check_members(&[&cpu], Some(&volume)).unwrap();
    rejected(fixture.check_with_executor(&cpu, &volume), "any shared resources");
}

#[test]
fn the_sum_of_gpus_is_whole() {
    let halves = [allocated("gpus", 0.5), dynamic("gpus", 0.5, "web")];
    let fixture = offering(&halves);
    fixture.check_resources(&halves).unwrap();
    rejected(fixture.check_resources(&halves[1..]), "unsigned integer");
    let agent = fixture.registry.agent(&fixture.agent).unwrap();
    assert!(
        operation(agent, None, &reserve(halves[1..].to_vec(), false))
            .unwrap_err()
            .contains("unsigned integer")
    );
}

#[test]
fn changing_a_reservation_cannot_turn_a_volume_into_plain_disk() {
    let fixture = Fixture::new();
    let check = |source| {
        let mut change = reserve(vec![dynamic("disk", 64.0, "other")], false);
        change.reserve.as_mut().unwrap().source = vec![source];
        operation(fixture.registry.agent(&fixture.agent).unwrap(), None, &change)
    };
    check(dynamic("disk", 64.0, "web")).unwrap();
    assert!(check(volume(64.0, "v")).unwrap_err().contains("identical resource"));
}

#[test]
fn limits_checks_and_secrets_are_complete() {
    let fixture = Fixture::new();
    let check = |changes: &str| fixture.check_task(&fixture.task(changes));
    check(r#""resources":[MEM(32.7)],"limits":{"mem":{"value":32.2}}"#).unwrap();
    rejected(
        check(r#""resources":[MEM(32)],"limits":{"cpus":{"value":1}}"#),
        "a CPU request must",
    );
    rejected(
        check(r#""resources":[CPUS(1)],"limits":{"mem":{"value":1}}"#),
        "a memory request must",
    );
    rejected(
        check(r#""health_check":{"type":"COMMAND","command":{}}"#),
        "'shell command'",
    );
    rejected(
        check(r#""check":{"type":"COMMAND","command":{"command":{"shell":false}}}"#),
        "'executable path'",
    );
    for (secret, cause) in [
        (r#""type":"VALUE""#, "must have the 'value'"),
        (r#""type":"REFERENCE""#, "must have the 'reference'"),
        (
            r#""type":"VALUE","value":{"data":""},"reference":{"name":"n"}"#,
            "not have the 'reference'",
        ),
        (
            r#""type":"REFERENCE","value":{"data":""},"reference":{"name":"n"}"#,
            "not have the 'value'",
        ),
        (r#""type":"VALUE","value":{"data":"AA=="}"#, "null bytes"),
    ] {
        let variable = format!(r#"{{"name":"A","type":"SECRET","secret":{{{secret}}}}}"#);
        rejected(
            check(&format!(r#""command":{{"environment":{{"variables":[{variable}]}}}}"#)),
            cause,
        );
    }
}

#[test]
fn executors_are_compared_without_order_defaults_and_labels() {
    let fixture = Fixture::new();
    let is_same = |a: &str, b: &str| same_executor::is_same(&fixture.executor(a), &fixture.executor(b));
    for (list, item, has_order) in [
        (r#""command":{"arguments":[@]}"#, r#""@""#, true),
        (r#""command":{"uris":[@]}"#, r#"{"value":"@"}"#, false),
        (
            r#""command":{"environment":{"variables":[@]}}"#,
            r#"{"name":"A","value":"@"}"#,
            false,
        ),
        (
            r#""command":{"environment":{"variables":[@]}}"#,
            r#"{"name":"A","secret":{"value":{"data":"AAA@"}}}"#,
            false,
        ),
        (
            r#""container":{"type":"MESOS","volumes":[@]}"#,
            r#"{"container_path":"@","mode":"RW"}"#,
            false,
        ),
        (
            r#""container":{"type":"DOCKER","docker":{"image":"i","parameters":[@]}}"#,
            r#"{"key":"@","value":""}"#,
            false,
        ),
        (
            r#""discovery":{"visibility":"CLUSTER","ports":{"ports":[@]}}"#,
            r#"{"number":@}"#,
            false,
        ),
    ] {
        let of = |items: [&str; 2]| list.replace('@', &items.map(|it| item.replace('@', it)).join(","));
        assert_eq!(is_same(&of(["1", "2"]), &of(["2", "1"])), !has_order, "{list}");
        assert!(!is_same(&of(["1", "2"]), &of(["1", "3"])), "{list}");
    }
    for ignored in [
        r#""name":"""#,
        r#""command":{"shell":true}"#,
        r#""labels":{"labels":[{"key":"k"}]}"#,
        r#""shutdown_grace_period":{"nanoseconds":1}"#,
    ] {
        assert!(is_same("", ignored), "{ignored}");
    }
    for compared in [
        r#""name":"n""#,
        r#""command":{"shell":false}"#,
        r#""command":{"user":"root"}"#,
        r#""resources":[CPUS(1)]"#,
    ] {
        assert!(!is_same("", compared), "{compared}");
    }
}
