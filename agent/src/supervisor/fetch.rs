//! Copies the files a command asks for (`CommandInfo.uris`) into the sandbox.
//!
//! Local files (`file://` and absolute paths), and what `curl` fetches. It runs as the task's user, so that a task can never get at a
//! file its user may not read. Must never follow a name out of the sandbox.

use std::os::unix::process::CommandExt;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use super::spec::Fetch;
use super::user::Identity;

/// Archives that are unpacked, by the end of their name, with the command that does it.
const ARCHIVES: [(&str, &[&str]); 8] = [
    (".tar", &["tar", "-xf"]),
    (".tar.gz", &["tar", "-xzf"]),
    (".tgz", &["tar", "-xzf"]),
    (".tar.bz2", &["tar", "-xjf"]),
    (".tbz2", &["tar", "-xjf"]),
    (".tar.xz", &["tar", "-xJf"]),
    (".txz", &["tar", "-xJf"]),
    (".zip", &["unzip", "-o", "-q"]),
];

/// How `curl` fetches: errors of the server are errors, redirects are followed, and a server that sends nothing for a minute is given
/// up, as by an unmodified agent.
const CURL: [&str; 14] = [
    // First, or the user's own settings are read.
    "-q",
    "--fail",
    "--silent",
    "--show-error",
    "--location",
    "--globoff",
    "--proto-redir",
    "=http,https,ftp,ftps",
    "--connect-timeout",
    "30",
    "--speed-limit",
    "1",
    "--speed-time",
    "60",
];

/// Where a file comes from.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    Local(PathBuf),
    /// The name behind the last slash.
    Remote(String),
}

/// Places one file into `sandbox`.
///
/// Errors: a sentence for the task's status: the URI cannot be fetched, the name leaves the sandbox, or a command failed.
pub(crate) fn fetch(item: &Fetch, sandbox: &Path, identity: Option<&Identity>) -> Result<(), String> {
    let source = source(&item.uri)?;
    let own_name = match &source {
        Source::Local(path) => path.file_name().map(PathBuf::from),
        Source::Remote(name) => Some(PathBuf::from(name)),
    };
    let name = match &item.output_file {
        Some(name) => PathBuf::from(name),
        None => own_name.ok_or_else(|| format!("URI '{}' does not name a file", item.uri))?,
    };
    if name.components().any(|part| !matches!(part, Component::Normal(_))) {
        return Err(format!(
            "output file '{}' of URI '{}' is not inside the sandbox",
            name.display(),
            item.uri
        ));
    }
    let target = sandbox.join(&name);
    if let Some(parent) = name.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        run(
            Command::new("mkdir").arg("-p").arg("--").arg(sandbox.join(parent)),
            sandbox,
            identity,
        )?;
    }
    let mut copy = match &source {
        Source::Local(path) => {
            let mut copy = Command::new("cp");
            copy.arg("-L").arg("--").arg(path).arg(&target);
            copy
        }
        Source::Remote(_) => {
            let mut copy = Command::new("curl");
            copy.args(CURL).arg("--output").arg(&target).arg("--url").arg(&item.uri);
            copy
        }
    };
    run(&mut copy, sandbox, identity)?;
    if item.executable {
        return run(
            Command::new("chmod").arg("a+x").arg("--").arg(&target),
            sandbox,
            identity,
        );
    }
    if item.extract
        && let Some(command) = unpacker(&name)
    {
        return run(
            Command::new(command[0]).args(&command[1..]).arg(&target),
            sandbox,
            identity,
        );
    }
    Ok(())
}

fn source(uri: &str) -> Result<Source, String> {
    let path = match uri.split_once("://") {
        Some(("file", rest)) => rest.strip_prefix("localhost").unwrap_or(rest),
        Some(("http" | "https" | "ftp" | "ftps", rest)) => {
            let name = rest.split_once('/').and_then(|(_, path)| path.rsplit('/').next());
            let name = name.filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| format!("URI '{uri}' does not name a file"))?;
            return Ok(Source::Remote(name.to_owned()));
        }
        Some((scheme, _)) => {
            return Err(format!(
                "cannot fetch URI '{uri}': this agent supports paths, file, http, https, ftp and ftps, not {scheme}"
            ));
        }
        None => uri,
    };
    if !path.starts_with('/') {
        return Err(format!("cannot fetch URI '{uri}': the path is not absolute"));
    }
    Ok(Source::Local(PathBuf::from(path)))
}

fn unpacker(name: &Path) -> Option<&'static [&'static str]> {
    let name = name.file_name()?.to_str()?;
    ARCHIVES
        .iter()
        .find(|(end, _)| name.ends_with(end))
        .map(|(_, command)| *command)
}

fn run(command: &mut Command, sandbox: &Path, identity: Option<&Identity>) -> Result<(), String> {
    command.current_dir(sandbox);
    if let Some(identity) = identity {
        command.uid(identity.uid).gid(identity.gid);
    }
    let output = command
        .process_group(0)
        .output()
        .map_err(|error| format!("cannot run {:?}: {error}", command.get_program()))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("{:?} failed: {}", command.get_program(), said.trim()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    fn item(uri: &str) -> Fetch {
        Fetch {
            uri: uri.into(),
            executable: false,
            extract: true,
            output_file: None,
        }
    }

    #[test]
    fn paths_are_absolute_and_other_sources_have_a_name() {
        let local = Ok(Source::Local("/etc/hosts".into()));
        assert_eq!(source("file:///etc/hosts"), local);
        assert_eq!(source("/etc/hosts"), local);
        assert_eq!(source("http://h:1/a/x.tgz"), Ok(Source::Remote("x.tgz".to_owned())));
        for (uri, refusal) in [
            ("hdfs://h/x", "not hdfs"),
            ("relative/x", "not absolute"),
            ("https://h", "does not name a file"),
            ("https://h/a/", "does not name a file"),
        ] {
            assert!(source(uri).unwrap_err().contains(refusal), "{uri}");
        }
    }

    #[test]
    #[ignore = "needs curl"]
    fn a_file_comes_from_a_web_server_or_the_refusal_is_told() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let uri = format!("http://{}/a/program", server.local_addr().unwrap());
        let answers = std::thread::spawn(move || {
            for answer in ["200 OK\r\nContent-Length: 7", "404 Not Found\r\nContent-Length: 0"] {
                let (mut client, _) = server.accept().unwrap();
                let mut request = [0; 1024];
                assert!(client.read(&mut request).unwrap() > 0);
                let body = if answer.starts_with("200") { "content" } else { "" };
                write!(client, "HTTP/1.1 {answer}\r\nConnection: close\r\n\r\n{body}").unwrap();
            }
        });
        let sandbox = tempfile::tempdir().unwrap();
        fetch(&item(&uri), sandbox.path(), None).unwrap();
        let copy = std::fs::read_to_string(sandbox.path().join("program")).unwrap();
        assert_eq!(copy, "content");
        assert!(fetch(&item(&uri), sandbox.path(), None).unwrap_err().contains("404"));
        answers.join().unwrap();
    }

    #[test]
    fn a_file_is_copied_under_its_own_or_the_given_name_and_never_outside() {
        let sandbox = tempfile::tempdir().unwrap();
        let source = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(source.path(), "content").unwrap();
        let uri = source.path().to_str().unwrap();
        fetch(&item(uri), sandbox.path(), None).unwrap();
        let copy = sandbox.path().join(source.path().file_name().unwrap());
        assert_eq!(std::fs::read_to_string(copy).unwrap(), "content");

        let named = Fetch {
            output_file: Some("in/side".into()),
            executable: true,
            ..item(uri)
        };
        fetch(&named, sandbox.path(), None).unwrap();
        assert_eq!(
            std::fs::read_to_string(sandbox.path().join("in/side")).unwrap(),
            "content"
        );

        let outside = Fetch {
            output_file: Some("../out".into()),
            ..item(uri)
        };
        assert!(
            fetch(&outside, sandbox.path(), None)
                .unwrap_err()
                .contains("not inside the sandbox")
        );
    }
}
