use serde_json::{Value, json};

use super::*;
use crate::AgentConfig;

fn defaults() -> AgentConfig {
    AgentConfig::new(Vec::new(), "/w".into())
}

fn translate(container: &Value, config: &AgentConfig) -> Result<ContainerSpec, String> {
    let mut config = config.clone();
    config.containers.containerd = Some("/socket".into());
    let info: ContainerInfo = proto::json::from_slice(container.to_string().as_bytes(), "ContainerInfo").unwrap();
    let request = Request {
        settings: &config.containers,
        tasks: &config.tasks,
        layout: &Layout::new("/w".into()),
        info: &with_host_paths(&info, "/named".as_ref())?,
        command: &CommandInfo::default(),
        parent: None,
        run: "run",
        is_executor: false,
        run_resources: Vec::new(),
        resources: Vec::new(),
    };
    let mut spec = ProcessSpec::for_tests();
    request.add_container(&mut spec)?;
    Ok(*spec.container.unwrap())
}

/// `parameters` are words of the form `key=value`.
fn docker(parameters: &str) -> Value {
    let pairs = parameters.split(' ').filter_map(|word| word.split_once('='));
    let parameters: Vec<_> = pairs.map(|(key, value)| json!({"key": key, "value": value})).collect();
    json!({"type": "DOCKER", "docker": {"image": "app", "network": "BRIDGE", "parameters": parameters}})
}

#[test]
fn an_unknown_or_invalid_parameter_is_named() {
    let all = "link=db log-driver=gelf log-opt=splunk-token=hush shm-size=1x shm-size=-1 ulimit=nofile=2:1 ulimit=x=1 \
               cap-add=FLY dns=a add-host=a\nb:192.0.2.1 publish=80 publish=70000:80 workdir=a pid=container:a \
               tmpfs=/a:bind volume=../a:/b volume=/a:/b:rshared label=containerd.io/gc.root=1 stop-signal=0 env==hush";
    for parameter in all.split(' ') {
        let error = translate(&docker(parameter), &defaults()).unwrap_err();
        let key = parameter.split('=').next().unwrap();
        assert!(
            error.starts_with(&format!("Docker parameter '{key}'")) && !error.contains("hush"),
            "{error}"
        );
    }
}

#[test]
fn the_operator_limits_privileges() {
    let mut strict = defaults();
    strict.containers.allow_privileged_containers = false;
    let all = "privileged=true pid=host ipc=host uts=host device=/dev/fuse security-opt=seccomp=unconfined \
               cap-add=SYS_ADMIN cap-add=all";
    for parameter in all.split(' ') {
        translate(&docker(parameter), &defaults()).unwrap();
        let error = translate(&docker(parameter), &strict).unwrap_err();
        assert!(error.contains("not allowed"), "{error}");
    }
    let mut bounded = defaults();
    let allowed = br#"{"capabilities": ["CHOWN", "NET_ADMIN"]}"#;
    bounded.tasks.bounding_capabilities = Some(proto::json::from_slice(allowed, "CapabilityInfo").unwrap());
    let bounding = |text| translate(&docker(text), &bounded).map(|it| Vec::from_iter(it.confinement.bounding));
    assert_eq!(bounding("").unwrap(), ["CHOWN"]);
    assert_eq!(bounding("cap-add=cap_net_admin cap-drop=ALL").unwrap(), ["NET_ADMIN"]);
    assert!(bounding("cap-add=NET_RAW").is_err() && bounding("privileged=true").is_err());
}

#[test]
fn a_mapped_port_must_be_allocated_and_a_profile_must_be_the_operators() {
    let mut config = defaults();
    config.containers.seccomp_config_dir = Some("/profiles".into());
    let mut container = docker("");
    container["docker"]["port_mappings"] = json!([{"host_port": 22, "container_port": 80}]);
    assert_eq!(
        translate(&container, &config).unwrap_err(),
        "Port [22] not included in resources"
    );
    for name in ["../tmp/mine", "/tmp/mine"] {
        container["linux_info"] = json!({"seccomp": {"profile_name": name}});
        assert!(
            translate(&container, &config)
                .unwrap_err()
                .contains("--seccomp_config_dir")
        );
    }
}
