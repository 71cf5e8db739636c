//! Containers with images.

use super::*;

pub(super) fn header(kind: EntryType, bytes: usize) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_entry_type(kind);
    header.set_mode(0o755);
    header.set_size(bytes as u64);
    header
}

/// Gives the container of a task an image.
pub(super) fn using(name: &str, mut task: TaskInfo) -> TaskInfo {
    let image = Image {
        r#type: image::Type::Docker as i32,
        docker: Some(image::Docker {
            name: name.into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    task.container.as_mut().unwrap().mesos = Some(container_info::MesosInfo { image: Some(image) });
    task
}

fn layer(entries: &[(&str, &str)], links: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in entries {
        let kind = if path.ends_with('/') {
            EntryType::Directory
        } else {
            EntryType::Regular
        };
        builder
            .append_data(&mut header(kind, content.len()), path, content.as_bytes())
            .unwrap();
    }
    for (path, target) in links {
        builder
            .append_link(&mut header(EntryType::Symlink, 0), path, target)
            .unwrap();
    }
    builder.into_inner().unwrap()
}

pub(super) fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Writes an OCI image layout with two layers, the second compressed.
fn write_image(directory: &Path) {
    let blobs = directory.join("blobs/sha256");
    std::fs::create_dir_all(&blobs).unwrap();
    let blob = |bytes: &[u8]| {
        std::fs::write(blobs.join(digest(bytes)), bytes).unwrap();
        json!({"digest": format!("sha256:{}", digest(bytes)), "size": bytes.len()})
    };
    let usr = ["bin", "sbin", "lib", "lib64"].map(|name| (name, format!("usr/{name}")));
    let mut links: Vec<(&str, &str)> = usr.iter().map(|(name, target)| (*name, target.as_str())).collect();
    links.push(("var/run", "../run"));
    let files = [
        ("usr/", ""),
        ("run/", ""),
        ("var/", ""),
        ("etc/", ""),
        ("etc/of-image", "marker\n"),
        ("etc/gone", ""),
    ];
    let first = layer(&files, &links);
    let second = layer(&[("etc/.wh.gone", "")], &[]);
    let mut compressed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    compressed.write_all(&second).unwrap();
    let diff_ids = [&first, &second].map(|layer| format!("sha256:{}", digest(layer)));
    let configuration = json!({
        "config": {"Env": ["OF_IMAGE=yes"], "Entrypoint": ["/bin/sh"], "WorkingDir": "/app"},
        "rootfs": {"diff_ids": diff_ids},
    });
    let manifest = json!({
        "config": blob(configuration.to_string().as_bytes()),
        "layers": [blob(&first), blob(&compressed.finish().unwrap())],
    });
    let index = json!({"manifests": [blob(manifest.to_string().as_bytes())]});
    std::fs::write(directory.join("index.json"), index.to_string()).unwrap();
}

fn running_container(status: &TaskStatus) -> ContainerId {
    status.container_status.clone().unwrap().container_id.unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_container_with_an_image_has_its_files_and_changes_them_for_itself() {
    let work_dir = tempfile::tempdir().unwrap();
    write_image(&work_dir.path().join("image_dir/demo:1"));
    let mut master = Master::start().await;
    let _agent = AgentProcess::start_after("umask 077", work_dir.path(), master.address);
    master.register().await;
    let with_image = |id: &str, name: &str, script: &str| {
        let volumes = vec![
            volume("/usr", Mode::Ro, host(Path::new("/usr"))),
            volume("/var/run/secrets/token", Mode::Ro, secret_source(SECRET)),
        ];
        let mut task = with_volumes(shell(id, ""), volumes);
        task.command = Some(CommandInfo {
            shell: Some(false),
            arguments: ["-c", script].map(str::to_owned).to_vec(),
            ..Default::default()
        });
        using(name, task)
    };
    let script = "pwd; echo $OF_IMAGE $MESOS_SANDBOX; ls /etc; cat /etc/of-image /run/secrets/token; echo; \
                  echo mine > /etc/of-image; echo kept > $MESOS_SANDBOX/file; exec sleep 1000";
    master.run(with_image("first", "demo:1", script));
    let running = master.until("first", TaskState::TaskRunning).await;
    let sandbox = run_of(work_dir.path(), "first");
    support::wait_until(|| std::fs::read_to_string(sandbox.join("file")).is_ok_and(|text| text == "kept\n")).await;
    let said = std::fs::read_to_string(sandbox.join("stdout")).unwrap();
    let (beginning, listing) = said.split_once("/mnt/mesos/sandbox\n").unwrap();
    assert_eq!(beginning, "/app\nyes ");
    assert!(!listing.contains("gone") && !listing.contains("passwd"), "{listing}");
    assert!(listing.ends_with(&format!("marker\n{SECRET}\n")), "{listing}");

    let address = master.agent.as_ref().unwrap().address.to_string();
    let http = libprocess::HttpClient::new(Seams::real());
    let metrics = http.request(&address, libprocess::Request::get("/metrics")).await;
    let metrics = metrics.unwrap().body.collect(1 << 20).await.unwrap();
    assert!(String::from_utf8_lossy(&metrics).contains("containers_new_rootfs 1\n"));
    let client = AgentClient::new(address, Encoding::Protobuf, &Seams::real());
    let container = running_container(&running);
    let mut session = client
        .launch_session(container, sh("pwd; cat /etc/of-image"), None)
        .await
        .unwrap();
    assert_eq!(outcome(&mut session).await.0, "/app\nmine\n");
    if nix::unistd::Uid::effective().is_root() {
        let container = running_container(&running);
        let counts = "tr '\\0' ' ' < /proc/1/cmdline; echo; ls /proc | grep -c '^[0-9]'";
        let mut session = client.launch_session(container, sh(counts), None).await.unwrap();
        let (said, ..) = outcome(&mut session).await;
        let (first, count) = said.trim().split_once('\n').unwrap();
        assert!(first.trim().ends_with(" init"), "{first}");
        // Init, the task, the shell of this session, and what that starts.
        assert!(count.parse::<u32>().unwrap() <= 5, "it sees {count} processes");

        let mut unprivileged = with_image("unprivileged", "demo:1", "grep marker /etc/of-image && ls /app");
        unprivileged.command.as_mut().unwrap().user = Some("nobody".into());
        master.run(unprivileged);
        master.until("unprivileged", TaskState::TaskFinished).await;
    }

    master.run(with_image("second", "demo:1", "grep marker /etc/of-image"));
    master.until("second", TaskState::TaskFinished).await;
    master.run(with_image("missing", "demo:2", "true"));
    let status = master.until("missing", TaskState::TaskFailed).await;
    assert!(status.message.unwrap().contains("image 'demo:2'"));
}
