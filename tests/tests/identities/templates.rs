//! Configuration management rewrites the operator's settings files.

use anyhow::Result;
use cluster_tests::releases::{binary_of_0_6, previous_binary};

use super::run;

/// The files have only an operator's own lines. A supervisor finds a machine below another root by `MESOS_TLS_DIR`.
const TEMPLATE: &str = r#"template() {
        mkdir -p $1/etc/mesoraft
        printf 'MESOS_%s\n' OFFER_TIMEOUT=5mins ACLS= AUTHENTICATE_HTTP_READONLY= "${@:2}" > $1/etc/mesoraft/master
        printf 'MESOS_%s\n' ATTRIBUTES=rack:r$1 MASTER=127.0.0.1:5050 "${@:2}" > $1/etc/mesoraft/agent
    }
    reboot() {
        for service in master agent; do
            stop $1 $service
            MESOS_TLS_DIR=$PWD/$(identity $1 $service) start $1 $service
        done
    }
    is_secured() {
        eventually "mesoraft tokens list && has_agents 2 && code $1:5050/state | grep 401"
        test $(code $1:5051/state) = 401
        token viewer vera --dir=vera; fails_with 403 as vera quota set web --limit=cpus:1
        mesoraft run --attributes=rack:r$1 -- true
    }"#;

#[test]
fn a_playbook_runs_any_number_of_times_and_the_machines_restart_secured() -> Result<()> {
    run(&[
        TEMPLATE,
        r#"playbook() { template 1; on 1 init; template 2; on 2 join $(token master); }
        playbook
        before=$(cat ?/run/*.pid ?/etc/mesoraft/*.installed)
        playbook
        test "$before" = "$(cat ?/run/*.pid ?/etc/mesoraft/*.installed)"
        for n in 1 2; do template $n; reboot $n; done
        is_secured 2
        mesoraft api /flags | grep 5mins

        # Whatever the flags say, its data is not served without its identity.
        stop 2 master; stop 2 agent
        fails_with 'belongs to a secured cluster' mesoraft master --insecure --work_dir=2/var/lib/mesoraft --join=$NET.1:5150
        fails_with 'belongs to a secured cluster' mesoraft agent --insecure --work_dir=2/var/lib/mesoraft-agent --master=$NET.1:5050"#,
    ])
}

#[test]
fn a_restriction_that_systemd_ignores_keeps_each_service_from_starting() -> Result<()> {
    run(&[r#"mkdir etc
        for service in master agent kubernetes-manager; do
            echo export MESOS_SSL_REQUIRE_CLIENT_CERT=true > etc/$service
            MESOS_TLS_DIR=$PWD/etc/identity/$service fails_with 'line 1 is ignored' timeout 60 mesoraft ${service/-/ }
        done"#])
}

#[test]
#[ignore = "needs the previous release"]
fn settings_that_a_template_has_replaced_before_the_upgrade_come_back() -> Result<()> {
    run(&[
        TEMPLATE,
        &format!("ln -sf {} bin/mesoraft", previous_binary()?.display()),
        r#"template 1; on 1 init; template 2; on 2 join $(token master)
        eventually "grep $NET.2 1/var/lib/mesoraft/master-owner.json"
        template 1; template 2
        ln -sf $CURRENT bin/mesoraft
        mesoraft after-upgrade --root=1 2> warnings; test ! -s warnings
        reboot 1; reboot 2
        is_secured 2"#,
    ])
}

#[test]
#[ignore = "needs the binary of 0.6.0"]
fn an_installation_of_0_6_0_writes_backups_unless_they_are_turned_off() -> Result<()> {
    run(&[
        &format!("ln -sf {} bin/mesoraft", binary_of_0_6()?.display()),
        r#"on 1 init --agent=false; on 2 join --agent=false $(token master)
        test ! -e 1/var/backups
        echo MESOS_BACKUP_DIR= >> 2/etc/mesoraft/master
        stop 1 master; stop 2 master
        ln -sf $CURRENT bin/mesoraft
        start 1 master; start 2 master
        eventually mesoraft snapshot inspect '1/var/backups/mesoraft/*Z.snapshot'
        test ! -e 2/var/backups"#,
    ])
}
