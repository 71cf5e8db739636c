//! What people do with kubectl, and Kubernetes beside other frameworks on the same machines.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::kube::is_ready;
use cluster_tests::kube::stage::{Stage, condition, maker, manifest, pod, restarts};
use cluster_tests::node::Node;
use cluster_tests::pki::Pki;
use cluster_tests::terminal::Terminal;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{image, network, processes};
use serde_json::{Value, json};

/// Of a range that is kept for documentation.
const ADDRESS: &str = "192.0.2.1";

#[test]
#[ignore = "needs root and Go"]
fn kubectl_does_what_it_does_elsewhere() -> Result<()> {
    let images = tempfile::tempdir()?;
    let layer = image::Layer::of_host("demo:1")?;
    layer.write(images.path(), "demo:1", &["/bin/sh"], &["-c", "exec sleep 100000"])?;
    let cluster = Cluster::builder().agents(2);
    let stage = Stage::set(cluster.agent_flag(&format!("--image_dir={}", images.path().display())))?;
    let metrics = std::fs::read_to_string(manifest("metrics.yaml"))?;
    let port = stage.framework.flag("port").context("no port")?.to_owned();
    let control_plane = &stage.control_plane;
    control_plane.kubectl_with(
        &["apply", "-f", "-"],
        &metrics.replace("port: 10250", &format!("port: {port}")),
    )?;

    let stopped = apply_pods(&stage)?;
    control_plane.wait_for_ready("counts", 1)?;
    follow(&stage)?;
    type_at(&stage)?;
    control_plane.wait_for_ready("pictured", 1)?;
    wait_until("the image's file was read", PATIENCE, || {
        Ok(control_plane.kubectl(&["logs", "pictured"])? == "demo:1")
    })?;
    look_at_use(&stage, &port)?;
    look_at_restarts(&stage)?;
    control_plane.kubectl(&["delete", "pod", "polite", "--grace-period=20"])?;
    ensure!(stopped.exists(), "it had no time to end");
    roll_out_and_back(&stage)?;
    wait_for_slowly("the CronJob's time has come", 2 * PATIENCE, || {
        let pods = control_plane.pods("timed")?;
        let mut phases = pods.iter().map(|pod| &pod["status"]["phase"]);
        Ok(phases.any(|phase| phase == "Succeeded").then_some(()))
    })?;
    let port = stage.framework.flag("status_port").context("no port")?.parse()?;
    let shown = http::get(port, "/metrics", http::TIMEOUT)?.text();
    ensure!(shown.contains("mesoraft_kubernetes_leading 1\n"), "{shown}");
    stage.cluster.passed()
}

/// Pods of every kind; answers the file that the polite one makes when it is asked to end.
fn apply_pods(stage: &Stage) -> Result<PathBuf> {
    let control_plane = &stage.control_plane;
    // Says something each time, ends twice, then stays.
    let marks = stage.pids.with_file_name("marks");
    let script = format!(
        "echo run >> {0}; echo run $(wc -l < {0}); test $(wc -l < {0}) -gt 2 || exit 4; exec sleep 100000",
        marks.display()
    );
    control_plane.apply(&pod("tries", "OnFailure", &stage.container("main", &script)))?;
    let mut at_terminal = stage.container("main", "PS1='$ ' exec sh -i");
    at_terminal["tty"] = json!(true);
    at_terminal["stdin"] = json!(true);
    control_plane.apply(&pod("typed", "Never", &at_terminal))?;
    let counts = "n=0; while :; do n=$((n + 1)); echo line $n; echo error $n >&2; sleep 0.2; done";
    control_plane.apply(&pod("counts", "Always", &stage.container("main", counts)))?;
    // Works at least as much as half a core.
    control_plane.apply(&pod("busy", "Always", &stage.container("main", "while :; do :; done")))?;
    let mut with_image = pod(
        "pictured",
        "Always",
        &json!({
            "name": "main", "image": "demo:1", "args": ["-c", "cat /etc/of-image; exec sleep 100000"],
            "volumeMounts": [{"name": "usr", "mountPath": "/usr", "readOnly": true}],
        }),
    );
    with_image["spec"]["volumes"] = json!([{"name": "usr", "hostPath": {"path": "/usr"}}]);
    control_plane.apply(&with_image)?;
    let stopped = stage.pids.with_file_name("stopped");
    let polite = format!(
        "trap 'sleep 0.3; touch {}; exit 0' TERM; while :; do sleep 0.1; done",
        stopped.display()
    );
    control_plane.apply(&pod("polite", "Always", &stage.container("main", &polite)))?;
    // Not well after a moment; started again, it is.
    let well = stage.pids.with_file_name("well");
    let script = format!(
        "test -e {0} && exec sleep 100000; touch {0}.ill; exec sleep 100000",
        well.display()
    );
    let mut ill = pod("ill", "Always", &stage.container("main", &script));
    let probe = format!(
        "test ! -e {0}.ill || {{ rm {0}.ill; touch {0}; exit 1; }}",
        well.display()
    );
    ill["spec"]["containers"][0]["livenessProbe"] =
        json!({"exec": {"command": ["sh", "-c", probe]}, "periodSeconds": 1, "failureThreshold": 1});
    control_plane.apply(&ill)?;
    let every_minute = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {
        "metadata": {"labels": {"app": "timed"}},
        "spec": {"restartPolicy": "Never", "containers": [stage.container("main", "exit 0")]},
    }}}});
    control_plane.apply(
        &json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "timed"}, "spec": every_minute}),
    )?;
    Ok(stopped)
}

fn look_at_use(stage: &Stage, port: &str) -> Result<()> {
    let control_plane = &stage.control_plane;
    wait_until("kubectl top knows who is busy", 2 * PATIENCE, || {
        let top = control_plane.kubectl(&["top", "pod", "busy", "--no-headers"])?;
        let cores = top
            .split_whitespace()
            .nth(1)
            .and_then(|text| text.strip_suffix('m')?.parse::<u32>().ok());
        ensure!(cores.is_some_and(|cores| cores >= 50), "{top}");
        Ok(true)
    })?;
    let nodes = control_plane.kubectl(&["top", "nodes", "--no-headers"])?;
    ensure!(nodes.lines().count() == 2 && !nodes.contains("unknown"), "{nodes}");
    let node = nodes.split_whitespace().next().context("no node")?;
    // The API server passes nobody on to a loopback address.
    let url = format!("https://127.0.0.1:{port}/stats/summary?node={node}");
    let summary = Command::new("curl").args(["--silent", "--insecure", &url]).output()?;
    let summary: Value = serde_json::from_slice(&summary.stdout)?;
    ensure!(
        summary["node"]["nodeName"] == node && summary["pods"].is_array(),
        "{summary}"
    );
    Ok(())
}

fn look_at_restarts(stage: &Stage) -> Result<()> {
    let control_plane = &stage.control_plane;
    wait_for_slowly("it was started until it stayed", 2 * PATIENCE, || {
        let pods = control_plane.pods("tries")?;
        Ok((restarts(&pods[0]) == 2 && is_ready(&pods[0])).then_some(()))
    })?;
    ensure!(
        control_plane.kubectl(&["logs", "tries"])? == "run 3\n",
        "not the last run"
    );
    ensure!(
        control_plane.kubectl(&["logs", "--previous", "tries"])? == "run 2\n",
        "not the run before"
    );
    let described = control_plane.kubectl(&["describe", "pod", "tries"])?;
    ensure!(
        described.contains("Scheduled") && described.contains("Exit Code:"),
        "{described}"
    );

    wait_for_slowly("what was ill was started again", 2 * PATIENCE, || {
        let pods = control_plane.pods("ill")?;
        Ok((restarts(&pods[0]) == 1 && is_ready(&pods[0])).then_some(()))
    })?;
    Ok(())
}

fn roll_out_and_back(stage: &Stage) -> Result<()> {
    let control_plane = &stage.control_plane;
    control_plane.apply(&stage.deployment("web", 2, "1"))?;
    control_plane.kubectl(&["rollout", "status", "deployment/web", "--timeout=120s"])?;
    control_plane.apply(&stage.deployment("web", 2, "2"))?;
    control_plane.kubectl(&["rollout", "status", "deployment/web", "--timeout=120s"])?;
    control_plane.kubectl(&["rollout", "undo", "deployment/web"])?;
    control_plane.kubectl(&["rollout", "status", "deployment/web", "--timeout=120s"])?;
    wait_until("the first version is back", PATIENCE, || {
        let pods = control_plane.pods("web")?;
        Ok(pods.len() == 2 && pods.iter().all(|pod| pod["metadata"]["labels"]["version"] == "1"))
    })
}

/// The log as it grows, and the same by attaching.
fn follow(stage: &Stage) -> Result<()> {
    for arguments in [["logs", "--follow", "counts"], ["attach", "counts", "--quiet"]] {
        let mut following = stage.control_plane.kubectl_command(&arguments)?;
        let mut following = following
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let said = BufReader::new(following.stdout.take().context("no output")?);
        let numbers: Vec<u32> = said
            .lines()
            .map_while(Result::ok)
            .filter_map(|line| line.strip_prefix("line ")?.parse().ok())
            .take(8)
            .collect();
        following.kill()?;
        following.wait()?;
        let is_whole = numbers.len() == 8 && numbers.windows(2).all(|pair| pair[1] == pair[0] + 1);
        ensure!(is_whole, "{arguments:?}: {numbers:?}");
        ensure!(arguments[0] != "attach" || numbers[0] > 1, "attached to the beginning");
    }
    Ok(())
}

/// A shell beside a container, and the container's own.
fn type_at(stage: &Stage) -> Result<()> {
    let mut exec =
        stage
            .control_plane
            .kubectl_command(&["exec", "-it", "counts", "--", "sh", "-c", "PS1='$ ' exec sh -i"])?;
    let mut shell = Terminal::start(&mut exec)?;
    shell.wait_for("$ ", PATIENCE)?;
    shell.write("test -t 0 && echo at a $((1 + 1))nd terminal\n")?;
    shell.wait_for("at a 2nd terminal", PATIENCE)?;
    shell.write("exit 6\n")?;
    let ended = shell.wait_for_exit(PATIENCE)?;
    ensure!(ended.code() == Some(6), "it ended with {ended}: {}", shell.seen());

    stage.control_plane.wait_for_ready("typed", 1)?;
    let mut shell = Terminal::start(&mut stage.control_plane.kubectl_command(&["attach", "-it", "typed"])?)?;
    // Its prompt was shown before anybody looked.
    shell.write("\n")?;
    shell.wait_for("$ ", PATIENCE)?;
    shell.write("echo $((40 + 2)) is mine\n")?;
    shell.wait_for("42 is mine", PATIENCE)?;
    shell.write("exit 0\n")?;
    wait_until("the pod has ended with its shell", PATIENCE, || {
        Ok(stage.control_plane.pods("typed")?[0]["status"]["phase"] == "Succeeded")
    })
}

#[test]
#[ignore = "needs root and Go"]
fn limits_volumes_restarts_and_probes_mean_what_they_mean_on_a_kubelet() -> Result<()> {
    let stage = Stage::set(
        Cluster::builder()
            .agents(1)
            .agent_flag("--isolation=cgroups/cpu,cgroups/mem"),
    )?;
    let ends = |app: &str, phase: &str| {
        wait_for_slowly(&format!("{app} has {phase}"), 2 * PATIENCE, || {
            let pod = stage.control_plane.pods(app)?.pop().context("no pod")?;
            ensure!(pod["status"]["phase"] == phase, "{}", pod["status"]);
            Ok(Some(pod))
        })
    };
    let mut hungry = stage.container("main", "exec dd if=/dev/zero of=/dev/null bs=200M count=1");
    stage.control_plane.create_pod(&pod("unlimited", "Never", &hungry))?;
    hungry["resources"]["limits"] = json!({"memory": "32Mi"});
    stage.control_plane.create_pod(&pod("limited", "Never", &hungry))?;
    ends("unlimited", "Succeeded")?;
    ends("limited", "Failed")?;

    let mut stranger = stage.container(
        "main",
        "cd /mnt && exec setpriv --reuid=65534 --regid=65534 --clear-groups touch written",
    );
    stranger["volumeMounts"] = json!([{"name": "scratch", "mountPath": "/mnt"}]);
    let mut writes = pod("writes", "Never", &stranger);
    writes["spec"]["volumes"] = json!([{"name": "scratch", "emptyDir": {}}]);
    stage.control_plane.create_pod(&writes)?;
    ends("writes", "Succeeded")?;

    // The second container fails once, after the first has done its work.
    let cue = stage.pids.with_file_name("cue");
    let script = format!(
        "test -e {0}.seen && exit; until test -e {0}; do sleep 0.1; done; touch {0}.seen; exit 1",
        cue.display()
    );
    let mut pair = pod("pair", "OnFailure", &Value::Null);
    pair["spec"]["containers"] = json!([stage.container("done", "true"), stage.container("late", &script)]);
    stage.control_plane.create_pod(&pair)?;
    let done = wait_for_slowly("the first container has ended", PATIENCE, || {
        let status = stage.control_plane.pods("pair")?[0]["status"]["containerStatuses"].take();
        Ok((status[0]["state"]["terminated"].is_object() && status[1]["ready"] == true).then(|| status[0].clone()))
    })?;
    std::fs::write(cue, "")?;
    let status = &ends("pair", "Succeeded")?["status"]["containerStatuses"];
    ensure!(status[0] == done && status[1]["restartCount"] == 1, "{status}");

    probes_heed_scheme_and_threshold(&stage)?;
    stage.cluster.passed()
}

fn probes_heed_scheme_and_threshold(stage: &Stage) -> Result<()> {
    let (pki, port) = (
        Pki::new(&stage.pids.with_file_name("pki"))?,
        local_cluster::ports::free_port(),
    );
    let server = format!(
        "cd {}; exec openssl s_server -www -accept 127.0.0.1:{port} -cert cert.pem -key key.pem",
        pki.path("agent")
    );
    let mut secure = stage.container("main", &server);
    secure["readinessProbe"] =
        json!({"httpGet": {"scheme": "HTTPS", "port": port}, "periodSeconds": 1, "timeoutSeconds": 60});
    stage.control_plane.create_pod(&pod("secure", "Always", &secure))?;

    // Succeeds once, and fails from then on.
    let asked = stage.pids.with_file_name("asked");
    let probe = format!("echo >> {0}; test $(wc -l < {0}) = 1", asked.display());
    let mut ailing = stage.container("main", "exec sleep 100000");
    ailing["readinessProbe"] = json!({"exec": {"command": ["sh", "-c", probe]}, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 10000});
    stage.control_plane.create_pod(&pod("ailing", "Always", &ailing))?;
    wait_until("the probe has failed four times", PATIENCE, || {
        Ok(std::fs::read(&asked)?.len() > 5)
    })?;
    stage.control_plane.wait_for_ready("ailing", 1)?;
    stage.control_plane.wait_for_ready("secure", 1).map(drop)
}

#[test]
#[ignore = "needs root and Go"]
fn other_frameworks_use_the_same_machines_and_quota_says_why_a_pod_waits() -> Result<()> {
    // The control plane leads no Service to a loopback address.
    network::enter_own(ADDRESS)?;
    let mut stage = Stage::set(Cluster::builder().agents(2).agent_ip(ADDRESS))?;
    // Of a role with little, by the annotation of its namespace.
    stage.framework.kill9()?;
    stage.framework.set_flag("roles", "*,small");
    stage.framework.start()?;
    let quota = Command::new(binary()?)
        .args(["quota", "set", "small", "--limit=cpus:1"])
        .arg(format!("--master={}", stage.cluster.addresses()))
        .output()?;
    ensure!(quota.status.success(), "{}", String::from_utf8_lossy(&quota.stderr));
    let control_plane = &stage.control_plane;
    control_plane.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "small", "annotations": {"mesoraft/role": "small"}}}))?;
    let mut container = stage.container("main", "exec sleep 100000");
    container["resources"]["requests"]["cpu"] = json!("400m");
    let mut small = maker("apps/v1", "Deployment", "small", &container, &json!({"replicas": 3}));
    small["metadata"]["namespace"] = json!("small");
    control_plane.apply(&small)?;

    // Meanwhile another framework runs its own task there.
    let done = stage.pids.with_file_name("done");
    let arguments = vec![
        "run".to_owned(),
        format!("--master={}", stage.cluster.addresses()),
        "--resources=cpus:1;mem:32".to_owned(),
        format!("--command=touch {}; exec sleep 100000", done.display()),
    ];
    let mut other = Node::new("other", binary()?, arguments, stage.cluster.folder().join("other.log"));
    other.start()?;
    wait_until("the other framework's task runs", PATIENCE, || Ok(done.exists()))?;

    let waiting = wait_for_slowly("two pods run, the third says why not", 2 * PATIENCE, || {
        let pods = control_plane.get("/api/v1/namespaces/small/pods")?["items"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let (ready, waiting): (Vec<Value>, Vec<Value>) = pods.into_iter().partition(is_ready);
        let message = waiting
            .first()
            .and_then(|pod| condition(pod, "PodScheduled")["message"].as_str());
        let message = message
            .with_context(|| format!("{} ready, {waiting:?}", ready.len()))?
            .to_owned();
        ensure!(
            ready.len() == 2 && message.contains("quota"),
            "{} ready: {message}",
            ready.len()
        );
        Ok(Some(message))
    })?;
    ensure!(waiting.contains("the Mesos role 'small' allows 1 cpus"), "{waiting}");

    // Ports of the host, given and led to.
    let script = "exec perl -MIO::Socket::INET -e '$s = IO::Socket::INET->new(Listen => 9, LocalPort => $ENV{PORT}, ReuseAddr => 1) or die; \
                  while ($c = $s->accept) { close $c }'";
    let mut container = stage.container("main", script);
    container["ports"] = json!([{"name": "http", "containerPort": 80}]);
    container["readinessProbe"] = json!({"tcpSocket": {"port": "http"}, "periodSeconds": 1});
    let mut served = maker("apps/v1", "Deployment", "served", &container, &json!({"replicas": 3}));
    served["spec"]["template"]["metadata"]["annotations"] = json!({"mesoraft/assign-ports": "true"});
    control_plane.apply(&served)?;
    control_plane.apply(&json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "served", "annotations": {"mesoraft/selector": "app=served"}},
        "spec": {"ports": [{"port": 80, "targetPort": "http"}]},
    }))?;
    control_plane.wait_for_ready("served", 3)?;
    let ports = || -> Result<Vec<u16>> {
        let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name%3Dserved";
        let slices = control_plane.get(path)?["items"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let ready = slices
            .iter()
            .filter(|slice| slice["endpoints"][0]["conditions"]["ready"] == true);
        let mut ports: Vec<u16> = ready
            .filter_map(|slice| u16::try_from(slice["ports"][0]["port"].as_u64()?).ok())
            .collect();
        ports.sort_unstable();
        Ok(ports)
    };
    let ready = wait_for_slowly("the Service leads to three ports", PATIENCE, || {
        Ok(Some(ports()?).filter(|ports| ports.len() == 3))
    })?;
    for port in &ready {
        ensure!((31_000..=32_000).contains(port), "{port} was not offered");
        ensure!(TcpStream::connect((ADDRESS, *port)).is_ok(), "nobody answers at {port}");
    }
    control_plane.kubectl(&["scale", "deployment/served", "--replicas=1"])?;
    wait_until("the Service leads to the one that is left", PATIENCE, || {
        Ok(ports()?.len() == 1)
    })?;
    control_plane.kubectl(&["delete", "service/served"])?;
    wait_until("nothing is left of the Service", PATIENCE, || Ok(ports()?.is_empty()))?;
    ensure!(
        other.is_running() && processes::is_alive(other.pid().unwrap_or(0)),
        "the other framework has ended"
    );
    stage.cluster.passed()
}
