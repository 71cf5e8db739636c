//! Pulls, their failures, and the removal of unused images.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster_tests::containers::{PASSWORD, Registry};
use cluster_tests::image::Layer;
use nix::mount::{MsFlags, mount};

use super::*;

fn forced(id: &str, image: &str) -> Value {
    let mut task = docker_task(id, image, "echo $VERSION");
    task["container"]["docker"]["force_pull_image"] = json!(true);
    task
}

fn push(registry: &Registry, name: &str, version: &str) -> Result<String> {
    registry.push(
        name,
        &[&Layer::of_busybox()?],
        &json!({"Env": [format!("VERSION={version}")]}),
    )
}

#[test]
#[ignore = "needs root and containerd"]
fn images_are_pulled_with_credentials_by_tag_and_by_digest() -> Result<()> {
    let host = Host::enter()?;
    let (mut known, other) = (Registry::private(host.folder())?, Registry::private(host.folder())?);
    let digest = push(&known, "app:1", "old")?;
    push(&other, "app:1", "other")?;
    let (image, foreign) = (known.image("app:1"), other.image("app:1"));
    fs::write("/run/agent.json", known.docker_config(PASSWORD).to_string())?;
    fs::write("/run/task.json", other.docker_config(PASSWORD).to_string())?;
    let mut stage = Stage::on(&host, &["--docker_config=file:///run/agent.json"])?;
    let encoded = |password| BASE64_STANDARD.encode(other.docker_config(password).to_string());
    let with_secret = |id, password| {
        let mut task = mesos_task(id, &foreign, "echo $VERSION");
        let image = &mut task["container"]["mesos"]["image"];
        image["docker"]["config"] = json!({"type": "VALUE", "value": {"data": encoded(password)}});
        image["cached"] = json!(false);
        task
    };
    let mut fetched = forced("fetched", &foreign);
    fetched["command"]["uris"] = json!([{"value": "/run/task.json", "output_file": ".docker/config.json"}]);
    stage.launch(&[
        forced("agent", &image),
        fetched,
        with_secret("secret", PASSWORD),
        with_secret("wrong", "wrong"),
        forced("anonymous", &foreign),
        forced("missing", &known.image("app:2")),
    ])?;
    expect_output(&mut stage, "agent", "old")?;
    expect_output(&mut stage, "fetched", "other")?;
    expect_output(&mut stage, "secret", "other")?;
    expect_failure(&mut stage, "wrong", "401 Unauthorized")?;
    expect_failure(&mut stage, "anonymous", "uthoriz")?;
    expect_failure(&mut stage, "missing", "app:2: not found")?;
    for port in [stage.cluster.agent_port(0), stage.cluster.port(0)] {
        let state = cluster_tests::http::post_json(port, "/api/v1", &json!({"type": "GET_STATE"}), &[])?.text();
        ensure!(
            state.contains("app:1") && !state.replace('\\', "").contains(&encoded(PASSWORD)),
            "port {port} shows the secret"
        );
    }

    push(&known, "app:1", "new")?;
    stage.launch(&[docker_task("cached", &image, "echo $VERSION")])?;
    expect_output(&mut stage, "cached", "old")?;
    stage.launch(&[forced("forced", &image), forced("pinned", &format!("{image}@{digest}"))])?;
    expect_output(&mut stage, "forced", "new")?;
    expect_output(&mut stage, "pinned", "old")?;

    known.node.pause()?;
    stage.launch(&[forced("stuck", &image)])?;
    stage.until("stuck", "TASK_STARTING")?;
    stop(&mut stage, "stuck")?;
    stage.kill_agent()?;
    stage.cluster.agents[0].set_flag("image_pull_timeout", "3secs");
    stage.start_agent()?;
    stage.launch(&[forced("slow", &image)])?;
    expect_failure(&mut stage, "slow", "not finished within --image_pull_timeout=3secs")?;
    known.node.kill9()?;
    stage.launch(&[forced("down", &image)])?;
    expect_failure(&mut stage, "down", "connection refused")?;
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn only_unused_images_of_the_agent_are_removed_and_a_full_disk_is_named() -> Result<()> {
    let host = Host::enter()?;
    let image = |name: &str| host.registry.image(&format!("{name}:1"));
    for name in ["used", "unused", "excluded", "operator"] {
        push(&host.registry, &format!("{name}:1"), name)?;
    }
    host.ctr(&[
        "--namespace=k8s.io",
        "images",
        "pull",
        "--plain-http",
        &image("operator"),
    ])?;
    let config = json!({
        "image_disk_headroom": 1.0, "image_disk_watch_interval": {"nanoseconds": 1},
        "excluded_images": [{"type": "DOCKER", "docker": {"name": image("excluded")}}],
    });
    let mut stage = Stage::on(&host, &[&format!("--image_gc_config={config}")])?;
    stage.launch(&[mesos_task("used", &image("used"), "sleep 1000")])?;
    stage.until("used", "TASK_RUNNING")?;
    for name in ["operator", "excluded", "unused"] {
        stage.launch(&[docker_task(name, &image(name), "echo $VERSION")])?;
        expect_output(&mut stage, name, name)?;
    }
    let has = |name| anyhow::Ok(host.list("images")?.iter().any(|(_, it)| *it == image(name)));
    wait_until("the unused image is removed", PATIENCE, || Ok(!has("unused")?))?;
    ensure!(has("used")? && has("excluded")? && has("operator")?);
    stop(&mut stage, "used")?;

    let downloads = "/var/lib/containerd/io.containerd.content.v1.content/ingest";
    mount(
        Some("tmpfs"),
        downloads,
        Some("tmpfs"),
        MsFlags::empty(),
        Some("size=4k"),
    )?;
    stage.launch(&[forced("full", &host.busybox())])?;
    expect_failure(&mut stage, "full", "no space left on device")?;
    passed(host, stage)
}
