//! An agent that runs as root follows no path that a task or an image controls. All links lead to temporary directories.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown, symlink};

use libprocess::{HttpClient, Request};
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::mkdirat;
use proto::v1::command_info::Uri;

use super::*;

const LINK: EntryType = EntryType::Symlink;
const FILE: EntryType = EntryType::Regular;
const DIRECTORY: EntryType = EntryType::Directory;

/// An entry of an archive: its type, its name, and the target of a link.
type Entry<'a> = (EntryType, &'a str, &'a str);

/// What a task has written to `stdout`, or a part of the reason why it has failed.
type Outcome = Result<&'static str, &'static str>;

/// An agent with the most open umask, and beside its work directory:
///
/// ```text
/// private/file, private/open/file   root's; `private` has mode 0700
/// shared/                           nobody's, with what a task that had it as a volume may have left
/// ```
struct Host {
    master: Master,
    agent: AgentProcess,
    folder: tempfile::TempDir,
    private_before: Vec<String>,
}

impl Host {
    async fn start() -> Host {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["private/open", "shared/own", "shared/mesos"] {
            fs::create_dir_all(at(name)).unwrap();
        }
        for (name, text) in [
            ("private/file", SECRET),
            ("private/open/file", SECRET),
            ("shared/own/file", "own\n"),
        ] {
            fs::write(at(name), text).unwrap();
        }
        for (name, mode) in [("", 0o755), ("private", 0o700), ("private/file", 0o600)] {
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        for (name, target) in [
            ("shared/to-private", at("private/open")),
            ("shared/to-own", "own".into()),
            ("shared/mesos/sandbox", from_image(&at("private")).into()),
            ("of-root", at("shared/own")),
        ] {
            symlink(target, at(name)).unwrap();
        }
        let nobody = nix::unistd::User::from_name("nobody").unwrap().unwrap().uid.as_raw();
        for name in ["", "own", "to-private", "to-own", "mesos", "mesos/sandbox"] {
            lchown(at("shared").join(name), Some(nobody), None).unwrap();
        }
        let mut master = Master::start().await;
        let agent = AgentProcess::start_after("umask 0", &at("work"), master.address);
        master.register().await;
        Host {
            master,
            agent,
            private_before: describe(&at("private")),
            folder,
        }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn of_host(&self, container_path: &str, name: &str) -> Volume {
        volume(container_path, Mode::Rw, host(&self.folder.path().join(name)))
    }

    fn fetching(&self, id: &str, entries: &[Entry<'_>]) -> TaskInfo {
        let file = self.path(&format!("{id}.tar"));
        fs::write(&file, archive(entries)).unwrap();
        let mut task = of_nobody(id, "echo ran; echo ran >&2");
        task.command.as_mut().unwrap().uris.push(Uri {
            value: file,
            ..Default::default()
        });
        task
    }

    /// A task with an image of one layer, whose working directory is `/app`.
    fn with_image(&self, id: &str, entries: &[Entry<'_>], volumes: Vec<Volume>) -> TaskInfo {
        let directory = self.agent.work_dir.join(format!("image_dir/{id}:latest"));
        let layer = archive(entries);
        let diff_id = format!("sha256:{}", images::digest(&layer));
        let configuration = json!({"config": {"WorkingDir": "/app"}, "rootfs": {"diff_ids": [diff_id]}});
        let manifest = json!([{"Config": "config", "Layers": ["layer"]}]);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("layer"), layer).unwrap();
        fs::write(directory.join("config"), configuration.to_string()).unwrap();
        fs::write(directory.join("manifest.json"), manifest.to_string()).unwrap();
        images::using(id, with_volumes(of_nobody(id, "true"), volumes))
    }

    /// Waits for the end of a task, which must be the expected one, and must have left `private` as it was.
    async fn expect(&mut self, id: &str, stdout: impl Fn(&Path) -> PathBuf, expected: Outcome) {
        let status = loop {
            let message = self.master.update().await;
            self.master.acknowledge(&message);
            let status = message.update.status;
            if status.task_id.value == id
                && ![TaskState::TaskStarting, TaskState::TaskRunning].contains(&status.state())
            {
                break status;
            }
        };
        assert_eq!(
            describe(&self.folder.path().join("private")),
            self.private_before,
            "{id}"
        );
        match (status.state(), expected) {
            (TaskState::TaskFinished, Ok(text)) => {
                assert_eq!(fs::read_to_string(stdout(&self.agent.work_dir)).unwrap(), text, "{id}");
            }
            (TaskState::TaskFailed, Err(reason)) if status.message().contains(reason) => {}
            (state, _) => panic!("{id}: {state:?} ({}), expected {expected:?}", status.message()),
        }
    }

    async fn run_all(&mut self, cases: Vec<(TaskInfo, Outcome)>) {
        for (task, expected) in cases {
            let id = task.task_id.value.clone();
            self.master.run(task);
            self.expect(&id, |work_dir| run_of(work_dir, &id).join("stdout"), expected)
                .await;
        }
    }
}

/// A path of the host, as it is while a container with an image is put together.
fn from_image(path: &Path) -> String {
    format!("/.former-root{}", path.display())
}

fn of_nobody(id: &str, script: &str) -> TaskInfo {
    let mut task = shell(id, script);
    task.command.as_mut().unwrap().user = Some("nobody".into());
    task
}

fn archive(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, target) in entries {
        let mut header = images::header(*kind, 0);
        match *target {
            "" => builder.append_data(&mut header, name, &[][..]).unwrap(),
            target => builder.append_link(&mut header, name, target).unwrap(),
        }
    }
    builder.into_inner().unwrap()
}

/// `path` and everything below it.
fn below(path: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let metadata = path.symlink_metadata().unwrap();
    let entries = metadata
        .is_dir()
        .then(|| fs::read_dir(path).unwrap())
        .into_iter()
        .flatten();
    let entries = entries.flat_map(|entry| below(&entry.unwrap().path()));
    [(path.to_owned(), metadata)].into_iter().chain(entries).collect()
}

fn describe(path: &Path) -> Vec<String> {
    let line = |(path, it): (PathBuf, fs::Metadata)| format!("{path:?} {} {:o} {}", it.uid(), it.mode(), it.len());
    below(path).into_iter().map(line).collect()
}

#[tokio::test]
#[ignore = "needs root"]
async fn output_goes_to_the_sandbox_whatever_a_fetched_archive_holds() {
    let mut host = Host::start().await;
    let (file, new) = (host.path("private/file"), host.path("private/new"));
    let upwards = format!("{}private/file", "../".repeat(9));
    let mut on_terminal = with_volumes(host.fetching("terminal", &[(LINK, "stdout", &file)]), Vec::new());
    on_terminal.container.as_mut().unwrap().tty_info = Some(TtyInfo::default());
    let mut cases = vec![(on_terminal, Ok("ran\r\nran\r\n"))];
    for (id, entries) in [
        ("stdout", &[(LINK, "stdout", file.as_str())][..]),
        ("stderr", &[(LINK, "stderr", &file)]),
        ("dangling", &[(LINK, "stdout", &new)]),
        ("upwards", &[(LINK, "stdout", &upwards)]),
        (
            "chain",
            &[(LINK, "in", &host.path("private")), (LINK, "stdout", "in/file")],
        ),
        ("pipe", &[(EntryType::Fifo, "stdout", "")]),
        ("directory", &[(DIRECTORY, "stdout", ""), (FILE, "stdout/file", "")]),
        ("inside", &[(DIRECTORY, "logs", ""), (LINK, "stdout", "logs/out")]),
    ] {
        cases.push((host.fetching(id, entries), Ok("ran\n")));
    }
    host.run_all(cases).await;
    assert!(run_of(&host.agent.work_dir, "inside").join("logs/out").is_file());
}

#[tokio::test]
#[ignore = "needs root"]
async fn volumes_neither_show_nor_create_anything_through_a_link_of_a_task() {
    let mut host = Host::start().await;
    let task = |id: &str, volumes| with_volumes(of_nobody(id, "cat in/file"), volumes);
    let linked =
        |id: &str, volume| with_volumes(host.fetching(id, &[(LINK, "in", &host.path("private"))]), vec![volume]);
    let own = |container_path: &str| host.of_host(container_path, "shared/own");
    let mut in_sandbox = shared("in/new");
    in_sandbox.sandbox_path.as_mut().unwrap().r#type = Some(source::sandbox_path::Type::Self_ as i32);
    let foreign = Err("to a file of another user");
    let cases = vec![
        (task("source", vec![host.of_host("in", "shared/to-private")]), foreign),
        (
            task("source-below", vec![host.of_host("in", "shared/to-private/file")]),
            foreign,
        ),
        (
            task("source-own", vec![host.of_host("in", "shared/to-own")]),
            Ok("own\n"),
        ),
        (task("source-of-root", vec![host.of_host("in", "of-root")]), Ok("own\n")),
        (task("target", vec![own(&host.path("shared/to-private/new"))]), foreign),
        (
            task("target-mirrored", vec![own(&host.path("new")), own("in")]),
            Ok("own\n"),
        ),
        (
            task("nested", vec![host.of_host("in", "private"), own("in/new")]),
            Err("belongs to the host"),
        ),
        (
            task("over-records", vec![own(&host.path("work/meta")), own("in")]),
            Err("is reserved"),
        ),
        (task("over-proc", vec![own("/proc"), own("in")]), Err("is reserved")),
        (linked("sandbox-target", own("in/new")), Err("is a symbolic link")),
        (
            linked("sandbox-source", volume("out", Mode::Rw, in_sandbox)),
            Err("is a symbolic link"),
        ),
    ];
    host.run_all(cases).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_reaches_nothing_of_the_host() {
    let mut host = Host::start().await;
    let (private, file) = (host.path("private"), host.path("private/file"));
    let former = from_image(Path::new(&private));
    let unpacking = |id: &str, entries: &[Entry<'_>]| host.with_image(id, entries, Vec::new());
    let own = |container_path: &str| host.of_host(container_path, "shared/own");
    let manifest = archive(&[(LINK, "manifest.json", &file)]);
    let (out, reserved) = ((LINK, "out", private.as_str()), Err("is reserved"));
    let cases = vec![
        (unpacking("file", &[out, (FILE, "out/file", "")]), Err("escapes")),
        (
            unpacking("directory", &[out, (DIRECTORY, "out/open", "")]),
            Err("escapes"),
        ),
        (
            unpacking("hard-link", &[(EntryType::Link, "file", &file)]),
            Err("cannot unpack"),
        ),
        (
            unpacking("whiteout", &[out, (FILE, "out/.wh.file", "")]),
            Err("escapes"),
        ),
        (
            unpacking("opaque", &[out, (FILE, "out/.wh..wh..opq", "")]),
            Err("escapes"),
        ),
        (
            unpacking("whiteout-parent", &[(FILE, ".wh...", "")]),
            Err("not a file name"),
        ),
        (unpacking("working-directory", &[(LINK, "app", &former)]), reserved),
        (unpacking("sandbox", &[(LINK, "mnt", &former)]), reserved),
        (
            host.with_image("target", &[(LINK, "data", &former)], vec![own("/data/new")]),
            reserved,
        ),
        (
            host.with_image("covered", &[], vec![host.of_host("/mnt", "shared"), own("new")]),
            Err("is a symbolic link"),
        ),
        (
            images::using("manifest", with_volumes(of_nobody("manifest", "true"), Vec::new())),
            Err("escapes"),
        ),
    ];
    fs::write(host.agent.work_dir.join("image_dir/manifest:latest.tar"), manifest).unwrap();
    host.run_all(cases).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn what_a_running_task_prepares_misleads_neither_its_group_nor_readers_of_files() {
    let mut host = Host::start().await;
    // As root, which makes hard links as every user can without `fs.protected_hardlinks`.
    let script = "ln -s $P ../linked; mkdir ../prepared; ln $P/file ../prepared/stdout; chown nobody .; \
                  ln $P/file hard; ln -s $P/file soft; ln -s $P out; mkfifo pipe; \
                  echo own > own; ln own own-hard; ln -s own relative; ln -s $PWD/own absolute; exec sleep 1000";
    let first = shell("first", &format!("set -e; P={}; {script}", host.path("private")));
    host.master
        .send("RunTaskGroupMessage", &group(&host.master, true, vec![first]));
    host.master.until("first", TaskState::TaskRunning).await;
    let tasks = run_of(&host.agent.work_dir, "pod").join("tasks");
    support::wait_until(|| tasks.join("first/absolute").exists()).await;

    let (client, agent) = (
        HttpClient::new(Seams::real()),
        host.master.agent.as_ref().unwrap().address.to_string(),
    );
    let latest = format!("/frameworks/{FRAMEWORK}/executors/pod/runs/latest/tasks");
    let rejected = [("hard", 404), ("soft", 404), ("out/file", 404), ("pipe", 400)];
    for (name, status) in rejected
        .into_iter()
        .chain(["own-hard", "relative", "absolute"].map(|name| (name, 200)))
    {
        for directory in [tasks.to_str().unwrap(), &latest] {
            let path = format!("{directory}/first/{name}");
            let call = json!({"type": "READ_FILE", "read_file": {"path": path, "offset": 0}});
            for request in [
                Request::get(format!("/files/read?path={path}&offset=0")),
                Request::get(format!("/files/download?path={path}")),
                Request::post("/api/v1", "application/json", call.to_string()),
            ] {
                assert_eq!(client.request(&agent, request).await.unwrap().status, status, "{path}");
            }
        }
    }
    let browse = Request::get(format!("/files/browse?path={latest}/first/out"));
    assert_eq!(client.request(&agent, browse).await.unwrap().status, 404);

    // Everything that the agent has created so far, with a task's work order among it.
    let meta = host.agent.work_dir.join("meta");
    for (path, found) in below(&meta).into_iter().filter(|(_, it)| !it.is_dir() && it.len() > 0) {
        assert_eq!(found.mode() & 0o077, 0, "{path:?}");
    }
    assert_eq!(meta.metadata().unwrap().mode() & 0o777, 0o700);
    for path in tasks
        .ancestors()
        .take_while(|path| path.starts_with(&host.agent.work_dir))
    {
        assert_eq!(path.metadata().unwrap().mode() & 0o022, 0, "{path:?}");
    }

    for (id, expected) in [("prepared", Ok("ran\n")), ("linked", Err("is a symbolic link"))] {
        let message = group(&host.master, false, vec![of_nobody(id, "echo ran")]);
        host.master.send("RunTaskGroupMessage", &message);
        host.expect(id, |_| tasks.join(id).join("stdout"), expected).await;
    }
}

#[tokio::test]
async fn a_sandbox_of_any_depth_is_removed_and_nothing_that_it_links_to() {
    // In memory: a disk may take a minute for so many directories.
    let work_dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("file"), "").unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start_keeping(work_dir.path(), master.address, 1);
    master.register().await;
    master.run(shell("first", &format!("ln -s {} out", outside.path().display())));
    master.until("first", TaskState::TaskFinished).await;
    let sandbox = run_of(work_dir.path(), "first");
    let mut directory = std::os::fd::OwnedFd::from(fs::File::open(&sandbox).unwrap());
    for _ in 0..20_000 {
        let mode = nix::sys::stat::Mode::S_IRWXU;
        mkdirat(&directory, "d", mode).unwrap();
        directory = openat(&directory, "d", OFlag::O_CLOEXEC, mode).unwrap();
    }
    drop(directory);
    master.run(shell("second", "true"));
    master.until("second", TaskState::TaskFinished).await;
    support::wait_until(|| !sandbox.exists()).await;
    assert!(outside.path().join("file").exists());
}
