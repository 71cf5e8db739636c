use std::fs;
use std::path::PathBuf;

use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect};
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::cache::RETENTION;
use super::*;

const VERSION: Version = Version::DEFAULT;

fn hash(content: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(content))
}

/// A mirror in which each program's content is its name, and room for caches.
struct Site(TempDir);

impl Site {
    fn new() -> Site {
        let (site, layout) = (
            Site(TempDir::new().unwrap()),
            Layout::for_this_machine(VERSION).unwrap(),
        );
        for name in SERVERS.into_iter().chain(["kubectl"]) {
            site.publish(&layout.program(name), name.as_bytes(), &hash(name));
        }
        let (cni, etcd) = (layout.cni_archive(), layout.etcd_archive());
        site.publish(
            &cni,
            b"cni-plugins.tgz",
            &format!("{}  {}\n", hash("cni-plugins.tgz"), cni.name),
        );
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::fast()));
        for name in ["etcd", "etcdctl", "etcdutl", "README-etcdutl.md"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(name.len() as u64);
            archive
                .append_data(&mut header, format!("etcd-v3/{name}"), name.as_bytes())
                .unwrap();
        }
        let archive = archive.into_inner().unwrap().finish().unwrap();
        site.publish(
            &etcd,
            &archive,
            &format!("{}  etcd-darwin.zip\n{}  {}\n", hash(""), hash(&archive), etcd.name),
        );
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn publish(&self, artifact: &Artifact, content: &[u8], checksums: &str) {
        let folder = self.path("mirror").join(&artifact.folder);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(&artifact.name), content).unwrap();
        fs::write(folder.join(&artifact.checksums), checksums).unwrap();
    }

    fn replace_kubelet(&self, checksums: &str) {
        self.publish(
            &Layout::for_this_machine(VERSION).unwrap().program("kubelet"),
            b"other",
            checksums,
        );
    }

    fn open(&self, cache: &str) -> Programs {
        Programs::open(&self.path(cache), self.path("mirror").to_str()).unwrap()
    }

    async fn assert_rejects_bad_files(&self, programs: &Programs) {
        for (checksums, cause) in [
            (hash("third"), "wrong checksum of "),
            ("<html>".to_owned(), "no SHA-256 checksum of kubelet"),
            ("0".repeat(2 << 20), "exceeds 1 MB"),
        ] {
            self.replace_kubelet(&checksums);
            let error = programs.download(VERSION, &drop).await.unwrap_err().to_string();
            assert!(
                error.contains(cause) && error.contains("/kubelet") && !error.contains("secret"),
                "{error}"
            );
        }
        assert!(!programs.cache.path(&hash("third")).unwrap().exists());
        assert_eq!(fs::read_dir(&programs.cache.scratch).unwrap().count(), 0);
    }
}

fn assert_complete(programs: &Programs, release: &Release) {
    assert_eq!(release.files.len(), 8);
    for (name, hash) in &release.files {
        assert_eq!(fs::read_to_string(programs.cache.path(hash).unwrap()).unwrap(), *name);
    }
}

#[tokio::test]
async fn concurrent_downloads_agree_and_bad_files_are_rejected() {
    let site = Site::new();
    let programs = site.open("cache");
    let (first, second) =
        tokio::try_join!(programs.download(VERSION, &drop), programs.download(VERSION, &drop)).unwrap();
    assert_eq!(first, second);
    assert_complete(&programs, &first);
    programs.download(VERSION, &|step| panic!("{step}")).await.unwrap();
    site.assert_rejects_bad_files(&programs).await;
}

#[tokio::test]
#[ignore = "needs curl"]
async fn downloads_follow_redirects_and_neither_errors_nor_arguments_show_the_password() {
    let (site, listener) = (Site::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (url, root) = (
        format!("http://user:secret@{}/moved/", listener.local_addr().unwrap()),
        site.path("mirror"),
    );
    let credential = format!("secret@{}", listener.local_addr().unwrap());
    let respond = move |uri: Uri, headers: HeaderMap| async move {
        assert_eq!(headers["authorization"], "Basic dXNlcjpzZWNyZXQ=");
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let mut arguments = processes.filter_map(|it| fs::read_to_string(it.path().join("cmdline")).ok());
        assert_eq!(arguments.find(|it| it.contains(&credential)), None);
        match uri.path().strip_prefix("/moved") {
            Some(path) => Redirect::temporary(path).into_response(),
            None => fs::read(root.join(&uri.path()[1..]))
                .map_err(|_| StatusCode::NOT_FOUND)
                .into_response(),
        }
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
    let programs = Programs::open(&site.path("cache"), Some(&url)).unwrap();
    assert_complete(&programs, &programs.download(VERSION, &drop).await.unwrap());
    let error = programs
        .download(Version { patch: 99, ..VERSION }, &drop)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("error: 404"), "{error}");
    site.assert_rejects_bad_files(&programs).await;
}

#[tokio::test]
async fn a_standby_gets_exactly_the_recorded_files_and_repairs_them() {
    let site = Site::new();
    let (release, standby) = (
        site.open("active").download(VERSION, &drop).await.unwrap(),
        site.open("standby"),
    );
    standby.ensure(&release).await.unwrap();
    fs::write(standby.cache.path(&hash("etcd")).unwrap(), "damaged").unwrap();
    standby.ensure(&release).await.unwrap();
    assert_complete(&standby, &release);

    site.replace_kubelet(&hash("other"));
    let error = site.open("late").ensure(&release).await.unwrap_err().to_string();
    assert!(error.contains("wrong checksum of kubelet"), "{error}");

    let unfinished = standby.cache.scratch.join("unfinished");
    fs::write(&unfinished, "").unwrap();
    fs::remove_dir_all(site.path("mirror")).unwrap();
    site.open("standby").ensure(&release).await.unwrap();
    assert!(!unfinished.exists());
}

#[tokio::test]
async fn a_file_is_removed_a_day_after_its_last_use() {
    let site = Site::new();
    let (programs, used, now) = (site.open("cache"), BTreeSet::from([hash("etcd")]), Instant::now());
    programs.download(VERSION, &drop).await.unwrap();
    programs.cache.retain(&used, now).unwrap();
    assert!(programs.cache.contains(&hash("kubelet")).await.unwrap());
    programs.cache.retain(&used, now + RETENTION).unwrap();
    let exists = |name| programs.cache.path(&hash(name)).unwrap().exists();
    assert_eq!(["etcd", "kubelet", "kube-proxy"].map(exists), [true, true, false]);
}

#[tokio::test]
async fn a_filled_folder_is_a_mirror() {
    let site = Site::new();
    let (copy, mirror) = (site.path("copy"), site.path("mirror"));
    let fill = async || fill_mirror(&copy, mirror.to_str(), VERSION, None, &drop).await.unwrap();
    fs::write(fill().await.programs.join("kubectl"), "damaged").unwrap();
    fill().await;
    fs::remove_dir_all(&mirror).unwrap();
    assert_eq!(fs::read(fill().await.programs.join("kubectl")).unwrap(), b"kubectl");
    let programs = Programs::open(&site.path("cache"), copy.to_str()).unwrap();
    assert_complete(&programs, &programs.download(VERSION, &drop).await.unwrap());
}

#[tokio::test]
async fn only_cached_files_are_served() {
    let (site, listener) = (Site::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (programs, address, content) = (
        site.open("cache"),
        listener.local_addr().unwrap(),
        "abc".repeat(200_000),
    );
    let file = NamedTempFile::new_in(&site.0).unwrap();
    fs::write(&file, &content).unwrap();
    let known = programs.insert(file).await.unwrap();
    tokio::spawn(programs.serve(listener));
    for (method, hash, status, length, body) in [
        ("GET", &*known, "200 OK", content.len(), &*content),
        ("HEAD", &known, "200 OK", content.len(), ""),
        ("PUT", &known, "400 Bad Request", 0, ""),
        ("GET", &hash(""), "404 Not Found", 0, ""),
        ("GET", "..", "404 Not Found", 0, ""),
    ] {
        let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream
            .write_all(format!("{method} /{hash}/name HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, received) = response.split_once("\r\n\r\n").unwrap();
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n")),
            "{head}"
        );
        assert!(received == body, "{method} {hash}");
    }
}
