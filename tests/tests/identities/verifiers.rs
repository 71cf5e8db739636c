//! Clients in Go, Java, Python and OpenSSL verify a master with their copies of `ca.pem` while its authority is rotated.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::releases::binary_of_0_6;
use cluster_tests::site::Site;

/// A master that is configured by hand, with certificates from `mesoraft certs`.
const BY_HAND: &str = r#"mesoraft certs init; mesoraft certs issue operator ops; mesoraft certs issue master first --hosts=$NET.1
    echo ops one > pki/credentials; echo {} > pki/acls; openssl rand -base64 32 > pki/secrets.key
    printf 'master="%s"\ntls_dir="ops"\ncredential="credentials"\n' $NET.1:5050 > pki/config.toml
    mkdir -p 1/{etc/mesoraft,run,var/log}
    printf 'MESOS_%s\n' IP=$NET.1 INITIAL_CLUSTER=1=$NET.1:5150 WORK_DIR=$PWD/1/var/lib/mesoraft TLS_DIR=$PWD/pki/first \
        CREDENTIALS=$PWD/pki/credentials SECRETS_KEY=$PWD/pki/secrets.key ACLS=$PWD/pki/acls \
        AUTHENTICATE_{AGENTS,HTTP_READWRITE}=true > 1/etc/mesoraft/master
    start 1 master"#;
const ADOPT: &str = r#"eventually 'as pki identities adopt > printed'
    on 1 $(grep -o 'join mesoraft1-master-.*' printed) --agent=false"#;
const UPGRADE: &str = "ln -sf $CURRENT bin/mesoraft; stop 1 master; start 1 master";
const HOLDERS: &str = "eventually mesoraft status; token framework shop --dir=shop; token agent > oldest.token";
const THREE_ROTATIONS: &str = "copy oldest; all_accept
    for n in 1 2 3; do rotate $n; done
    on 2 join --token_file=oldest.token";
const GO_REJECTS_THE_LIMIT: &str = "with_go $NET.1 5050 limited/ca.pem | grep 'too many intermediates'";

fn run(parts: &[&str]) -> Result<()> {
    let (site, clients) = (
        Site::new()?,
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/identities/verifiers"),
    );
    // Outside the site, whose home directory has no build cache.
    let [mut go, mut javac] = ["go", "javac"].map(Command::new);
    go.args(["build", "-buildvcs=false", "-o"])
        .arg(site.path("bin/handshake"));
    javac
        .args(["-Xlint", "-Werror", "Handshake.java", "-d"])
        .arg(site.path("bin"));
    for mut compiler in [go, javac] {
        let output = compiler.current_dir(&clients).output()?;
        ensure!(output.status.success(), "{compiler:?}: {output:?}");
    }
    site.run(&[&[include_str!("verifiers/verifiers.sh")], parts].concat().join("\n"))
        .map(drop)
}

/// Runs 0.6.0 until [`UPGRADE`].
fn release_0_6() -> Result<String> {
    Ok(format!("ln -sf {} bin/mesoraft", binary_of_0_6()?.display()))
}

#[test]
#[ignore = "needs Go and Java"]
fn copies_from_a_new_cluster_survive_three_rotations() -> Result<()> {
    run(&["on 1 init --agent=false", HOLDERS, THREE_ROTATIONS])
}

#[test]
#[ignore = "needs Go and Java"]
fn copies_from_before_an_adoption_survive_three_rotations() -> Result<()> {
    run(&[BY_HAND, "cp pki/ca.pem copies/by-hand", ADOPT, HOLDERS, THREE_ROTATIONS])
}

#[test]
#[ignore = "needs Go, Java and the binary of 0.6.0"]
fn copies_from_a_cluster_of_0_6_0_survive_three_rotations() -> Result<()> {
    run(&[
        &release_0_6()?,
        "on 1 init --agent=false",
        HOLDERS,
        "copy oldest; rotate 1",
        UPGRADE,
        "eventually mesoraft status; rotate 2; rotate 3; on 2 join --token_file=oldest.token",
    ])
}

#[test]
#[ignore = "needs Go, Java and the binary of 0.6.0"]
fn an_adoption_replaces_a_root_that_allows_no_intermediate() -> Result<()> {
    run(&[
        &release_0_6()?,
        BY_HAND,
        "cp pki/ca.pem limited; eventually as pki status",
        UPGRADE,
        ADOPT,
        HOLDERS,
        THREE_ROTATIONS,
        GO_REJECTS_THE_LIMIT,
    ])
}

#[test]
#[ignore = "needs Go, Java and the binary of 0.6.0"]
fn after_an_adoption_by_0_6_0_only_go_needs_a_new_copy() -> Result<()> {
    run(&[
        &release_0_6()?,
        BY_HAND,
        ADOPT,
        HOLDERS,
        "token monitor prometheus --dir=monitor; cp monitor/ca.pem limited",
        UPGRADE,
        "eventually mesoraft status; rotate 1",
        GO_REJECTS_THE_LIMIT,
        "mesoraft identities renew --tls_dir=monitor; cp monitor/ca.pem copies/renewed
        rotate 2; rotate 3; on 2 join --token_file=oldest.token",
    ])
}
