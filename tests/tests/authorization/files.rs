//! ACLs and audit logs that cannot be used stop a master or agent before it serves anybody, with the reason.

use std::fs::{self, File};

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};

#[test]
fn a_broken_or_oversized_file_stops_the_start() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).lay_out()?;
    let folder = cluster.folder().display().to_string();
    File::create(format!("{folder}/huge"))?.set_len(64 << 30)?;
    let rule = |entry: &str, objects: &str| format!(r#"{{"{entry}":[{{"principals":{{"type":"ANY"}},{objects}}}]}}"#);
    #[rustfmt::skip]
    let contents = [
        (String::new(), "not valid JSON"),
        ("{\n\"permissive\": fals".to_owned(), "line 2"),
        ("[".repeat(100_000), "recursion limit"),
        (" ".repeat((1 << 20) + 1), "at most 1048576 bytes"),
        ("[]".to_owned(), "the top level must be a JSON object"),
        (r#"{"permissive":"no"}"#.to_owned(), "permissive must be true or false"),
        (r#"{"update_weights":[{}]}"#.to_owned(), "Missing required fields: update_weights[0].principals"),
        (rule("run_tasks", r#""users":{"values":[0]}"#), "run_tasks[0].users.values must be a list of strings"),
        (rule("access_mesos_logs", r#""logs":{"values":["a"]}"#), "ACL.AccessMesosLog type must be either NONE or ANY"),
        (rule("get_endpoints", r#""paths":{"values":["/state"]}"#), "Path: '/state' is not an authorizable path"),
    ];
    let mut cases = vec![
        ("acls", format!("file://{folder}/huge"), "looks like binary data"),
        ("acls", format!("{folder}/absent"), "absent': No such file or directory"),
        ("acls", folder.clone(), "Is a directory"),
        ("acls", "{".to_owned(), "not valid JSON"),
        (
            "audit_log",
            format!("{folder}/absent/log"),
            "--audit_log: cannot append",
        ),
    ];
    for (index, (text, reason)) in contents.into_iter().enumerate() {
        fs::write(format!("{folder}/{index}"), text)?;
        cases.push(("acls", format!("file://{folder}/{index}"), reason));
    }
    for node in cluster.masters.iter_mut().chain(&mut cluster.agents) {
        for (flag, value, reason) in &cases {
            let before = node.log_text().len();
            node.set_flag(flag, value);
            node.start()?;
            let status = node.wait_for_exit(PATIENCE)?;
            let said = &node.log_text()[before..];
            ensure!(
                !status.success() && said.contains(reason),
                "{flag}={value}: {status}: {said}"
            );
            node.remove_flag(flag);
        }
    }
    cluster.passed()
}
