//! The fetcher and its cache.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use cluster_tests::wait::wait_for;

use super::*;

fn fetching(id: &str, command: &str, uris: Value) -> Value {
    let mut task = shell_task(id, command);
    task["command"]["uris"] = uris;
    task
}

fn next_request(server: &TcpListener) -> Result<TcpStream> {
    let (client, _) = wait_for("a request", PATIENCE, || Ok(server.accept().ok()))?;
    BufReader::new(&client)
        .lines()
        .map_while(Result::ok)
        .find(String::is_empty);
    Ok(client)
}

fn respond(mut client: TcpStream, status: &str, body: &str) -> Result<()> {
    Ok(write!(
        client,
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?)
}

#[test]
#[ignore = "needs curl"]
fn concurrent_tasks_share_one_download_and_a_kill_interrupts_a_fetch() -> Result<()> {
    let mut stage = stage(&["--fetcher_stall_timeout=1hrs"])?;
    let server = TcpListener::bind("127.0.0.1:0")?;
    server.set_nonblocking(true)?;
    let uri = format!("http://{}/v1/download", server.local_addr()?);
    let uris = json!([{"value": uri, "cache": true, "executable": true, "output_file": "bin/tool"}]);
    let task = |id| fetching(id, "bin/tool && echo changed > bin/tool", uris.clone());

    stage.launch(&[task("missing")])?;
    respond(next_request(&server)?, "404 Not Found", "")?;
    ensure_fails(&mut stage, "missing", "404")?;

    stage.launch(&[task("stalled")])?;
    let _stalled = next_request(&server)?;
    stage.kill("stalled")?;
    stage.until("stalled", "TASK_KILLED")?;

    // A second request would never get a response.
    stage.launch(&["a", "b", "c"].map(task))?;
    let download = next_request(&server)?;
    stage.launch(&[task("waiting")])?;
    stage.until("waiting", "TASK_STARTING")?;
    stage.kill("waiting")?;
    stage.until("waiting", "TASK_KILLED")?;
    let program = format!("#!/bin/sh\nwc -c < $0; exit\n{}", "#".repeat(100 << 20));
    respond(download, "200 OK", &program)?;
    for id in ["a", "b", "c"] {
        assert_eq!(stage.output(id)?, format!("{}\n", program.len()));
    }
    stage.launch(&[task("later")])?;
    assert_eq!(stage.output("later")?, format!("{}\n", program.len()));
    let metrics = agent_json(&stage, "/metrics/snapshot")?;
    assert_eq!(
        metrics["containerizer/fetcher/cache_size_used_bytes"],
        program.len() as f64
    );

    stage.kill_agent()?;
    stage.start_agent()?;
    stage.launch(&[task("restarted")])?;
    respond(next_request(&server)?, "200 OK", "#!/bin/sh\necho new")?;
    assert_eq!(stage.output("restarted")?, "new\n");
    stage.passed()
}

#[test]
#[ignore = "needs root, Python, bzip2, xz and unzip"]
fn archives_are_extracted_as_in_mesos() -> Result<()> {
    let files = tempfile::tempdir()?;
    let script = r#"chmod 755 .; for n in 1 2 3 4 5 6 7 8; do echo $n > $n; done
        tar --owner=4711 -cf a.tar 1; tar -czf a.tgz 2; tar -cjf a.tbz2 3; tar -cJf a.tar.xz 4; gzip 5
        python3 -m zipfile -c a.zip 6; tar -cf plain.tar.gz 7; tar -czf tar.zip 8; echo damaged > bad.tgz; chmod 600 8
        mkdir bin; printf '#!/bin/sh\necho "$@" > "${4:-/dev/stdout}"' > bin/hadoop; chmod +x bin/hadoop"#;
    sh(files.path(), script)?;
    let home = files.path().display();
    let mut stage = stage(&[&format!("--frameworks_home={home}"), &format!("--hadoop_home={home}")])?;
    let names = [
        "a.tar",
        "a.tgz",
        "a.tbz2",
        "a.tar.xz",
        "5.gz",
        "a.zip",
        "plain.tar.gz",
        "tar.zip",
        "hdfs:///9",
    ];
    let all = |cache| json!(names.map(|name| json!({"value": name, "cache": cache})));
    let list = "echo $(cat ?) $(stat -c %u 1) *.tgz";
    let renamed = json!([
        {"value": "5.gz", "output_file": "./5", "cache": true},
        {"value": "a.tgz", "extract": false},
        {"value": "8", "cache": true},
        {"value": "bin/hadoop", "cache": true},
    ]);
    stage.launch(&[
        fetching("direct", list, all(false)),
        fetching("cached", list, all(true)),
        fetching("renamed", "test -x hadoop && cat ?", renamed),
        fetching("damaged", "true", json!([{"value": "bad.tgz"}])),
        fetching("outside", "true", json!([{"value": "1", "output_file": "../1"}])),
    ])?;
    assert_eq!(
        stage.output("direct")?,
        "1 2 3 4 5 6 7 8 fs -copyToLocal hdfs:///9 ./9 0 a.tgz\n"
    );
    assert_eq!(stage.output("cached")?, "1 2 3 4 5 6 7 8 fs -cat hdfs:///9 0 *.tgz\n");
    assert_eq!(stage.output("renamed")?, "5\n8\n");
    ensure_fails(&mut stage, "damaged", "bad.tgz")?;
    ensure_fails(&mut stage, "outside", "not inside the sandbox")?;

    let as_nobody = |file| {
        let mut task = fetching(file, "stat -c %U ?", json!([{"value": file, "cache": true}]));
        task["command"]["user"] = json!("nobody");
        task
    };
    stage.launch(&["7", "8"].map(as_nobody))?;
    assert_eq!(stage.output("7")?, "nobody\n");
    ensure_fails(&mut stage, "8", "Permission denied")?;
    stage.passed()
}
