use serde_json::{Value, json};

use super::*;

fn needs(mut task: Value, is_member: bool) -> String {
    let ports = json!({"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 31000, "end": 31001}]}});
    (task["name"], task["task_id"], task["agent_id"]) = (json!("t"), json!({"value": "t"}), json!({"value": "a"}));
    task["resources"] = json!([ports]);
    let task: TaskInfo = proto::json::from_slice(task.to_string().as_bytes(), "TaskInfo").unwrap();
    let found = Vec::from_iter(privileges_of(&[Launched::task(&task, is_member)]));
    for privilege in &found {
        assert_eq!(&parse_grant(privilege).unwrap(), privilege, "the advice must work");
    }
    found.join(" ")
}

#[test]
fn docker_parameters_need_a_grant_unless_they_are_known_to_be_harmless() {
    let rows = [
        ("env", "A=b", ""),
        ("user", "root", ""),
        ("privileged", "", "privileged"),
        ("privileged", "False", ""),
        ("pid", "host", "host_pid"),
        ("pid", "container:other", "parameter:pid"),
        ("ipc", "host", "host_ipc"),
        ("ipc", "private", ""),
        ("uts", "host", "host_uts"),
        ("net", "host", ""),
        ("network", "container:other", "parameter:network"),
        ("network", "name=container:other", "parameter:network"),
        ("cap-add", "cap_chown", ""),
        ("cap-add", "net_raw", "capability:NET_RAW"),
        ("cap-add", "ALL", "capability:ALL"),
        ("device", "/dev/fuse:/dev/fuse:rw", "device:/dev/fuse"),
        ("ulimit", "nofile=1:2", ""),
        ("ulimit", "rtprio=99", "rlimit:RTPRIO"),
        ("volume", "/data", ""),
        ("volume", "name:/data", ""),
        ("volume", "/etc//ssl/:/ssl:ro,z", "path:/etc/ssl:ro"),
        ("volume", "/a,b:/data:rshared", "path:/a%2Cb privileged"),
        ("volume", "../..:/data", "parameter:volume"),
        ("volume=/", "/host", "parameter:volume=/"),
        ("volume-driver", "nfs", "volume_driver:nfs"),
        ("volumes-from", "other", "parameter:volumes-from"),
        ("mount", "type=bind,source=/,target=/host", "parameter:mount"),
        ("env-file", "/etc/mesoraft/master", "parameter:env-file"),
        ("publish", "31000:80", ""),
        ("publish", "0.0.0.0:5050:80/tcp", "port:5050"),
        ("publish", "20-30:20-30", "parameter:publish"),
        ("security-opt", "no-new-privileges", ""),
        ("security-opt", "seccomp=unconfined", "unconfined"),
        ("security-opt", "seccomp=profile.json", "parameter:security-opt"),
        ("userns", "host", "parameter:userns"),
    ];
    for (key, value, expected) in rows {
        let docker = json!({"image": "app", "parameters": [{"key": key, "value": value}]});
        let task = json!({"container": {"type": "DOCKER", "docker": docker}});
        assert_eq!(needs(task, false), expected, "{key}={value}");
    }
}

#[test]
fn each_field_that_reaches_beyond_the_sandbox_needs_a_grant() {
    let volume = |mut fields: Value| {
        (fields["container_path"], fields["mode"]) = (json!("/data"), json!("RW"));
        json!({"volumes": [fields]})
    };
    let bind = json!({"parameter": [{"key": "device", "value": "/"}]});
    let capabilities = |set: &str| json!({"linux_info": {set: {"capabilities": ["SETUID", "SYS_ADMIN"]}}});
    let mapping = |port: u32| json!({"network_infos": [{"name": "n", "port_mappings": [{"host_port": port, "container_port": 1}]}]});
    // For a container without an image, and for one of Docker.
    let rows = [
        (volume(json!({"host_path": "data"})), "", ""),
        (volume(json!({"host_path": "/etc"})), "path:/etc", "path:/etc"),
        (volume(json!({"host_path": "a/../.."})), "path:a/../..", "path:a/../.."),
        (
            volume(json!({"source": {"host_path": {"path": "/"}}})),
            "path:/",
            "path:/",
        ),
        (
            volume(json!({"source": {"sandbox_path": {"path": ".."}}})),
            "path:..",
            "path:..",
        ),
        (
            volume(json!({"source": {"docker_volume": {"name": "v"}}})),
            "volume_driver:local",
            "",
        ),
        (
            volume(json!({"source": {"docker_volume": {"name": "v", "driver_options": bind}}})),
            "volume_driver:local",
            "volume_driver:local",
        ),
        (
            json!({"volumes": [{"container_path": "/etc:/host", "mode": "RW"}]}),
            "",
            "parameter:volume",
        ),
        (
            capabilities("effective_capabilities"),
            "capability:SETUID capability:SYS_ADMIN",
            "capability:SYS_ADMIN",
        ),
        (
            capabilities("bounding_capabilities"),
            "capability:SETUID capability:SYS_ADMIN",
            "capability:SYS_ADMIN",
        ),
        (
            capabilities("capability_info"),
            "capability:SETUID capability:SYS_ADMIN",
            "capability:SYS_ADMIN",
        ),
        (
            json!({"linux_info": {"share_pid_namespace": true}}),
            "host_pid",
            "host_pid",
        ),
        (
            json!({"linux_info": {"ipc_mode": "SHARE_PARENT"}}),
            "host_ipc",
            "host_ipc",
        ),
        (
            json!({"linux_info": {"seccomp": {"unconfined": true}}}),
            "unconfined",
            "unconfined",
        ),
        (
            json!({"linux_info": {"seccomp": {"profile_name": "p"}}}),
            "seccomp:p",
            "seccomp:p",
        ),
        (
            json!({"rlimit_info": {"rlimits": [{"type": "RLMT_NICE"}, {"type": "RLMT_CORE"}]}}),
            "rlimit:NICE",
            "rlimit:NICE",
        ),
        (mapping(31001), "", ""),
        (mapping(22), "port:22", ""),
    ];
    for (mut container, of_mesos, of_docker) in rows {
        container["type"] = json!("MESOS");
        assert_eq!(needs(json!({"container": container}), false), of_mesos, "{container}");
        (container["type"], container["docker"]) = (json!("DOCKER"), json!({"image": "app"}));
        assert_eq!(needs(json!({"container": container}), false), of_docker, "{container}");
    }
    let shares = json!({"container": {"type": "MESOS", "linux_info": {"ipc_mode": "SHARE_PARENT"}}});
    assert_eq!(needs(shares, true), "");
    let option = json!({"container": {"type": "DOCKER", "docker": {"image": "--pid=host"}}});
    assert_eq!(needs(option, false), "privileged");
    let fetches = json!({"command": {"uris": [{"value": "/a", "output_file": "../a"}]}});
    assert_eq!(needs(fetches, false), "path:../a");
}

#[test]
fn a_grant_is_taken_however_it_is_typed_and_covers_no_other_path() {
    assert_eq!(parse_grant(" path:/srv//data/:rw").unwrap(), "path:/srv/data");
    assert_eq!(parse_grant("capability:cap_sys_admin").unwrap(), "capability:SYS_ADMIN");
    for mistake in [
        "",
        "root",
        "path:",
        "path:data",
        "port:http",
        "rlimit:core",
        "privileged:yes",
        "znode:kafka",
    ] {
        assert!(parse_grant(mistake).unwrap_err().contains("host_pid"), "{mistake}");
    }
    assert!(covers_privilege("path:/srv", "path:/srv:ro"));
    assert!(!covers_privilege("path:/srv:ro", "path:/srv"));
    assert!(!covers_privilege("path:/srv", "path:/srv/link"));
}
