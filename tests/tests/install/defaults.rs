//! The defaults of `init` under the packaged units, and systemd's reading of the settings files.

use anyhow::Result;

use super::{Cgroups, boot};

const INIT: &str = "mesoraft init --ip=10.0.0.1 --agent=false --kubernetes";

#[test]
#[ignore = "needs root, systemd-nspawn and Debian's packaging tools"]
fn confined_services_write_backups_to_any_directory_of_their_settings() -> Result<()> {
    let server = &boot(1, Cgroups::OfHost)?[0];
    server.run(&format!(
        r#"dpkg -i mesoraft_*.deb
        for mistake in /var/tmp/backups:'systemd hides' /srv:'the user mesoraft cannot write'; do
            echo MESOS_BACKUP_DIR=${{mistake%:*}} >> /etc/mesoraft/master
            {INIT} 2>&1 | grep "${{mistake#*:}}"
            sed -i '/^MESOS_BACKUP_DIR/d' /etc/mesoraft/master
        done
        echo MESOS_WORK_DIR=/srv/log >> /etc/mesoraft/master
        {INIT} | grep '/var/backups/mesoraft\..*/var/backups/mesoraft-kubernetes-manager\.'
        manager=mesoraft-kubernetes-manager
        nsenter --mount --target $(systemctl show --value -p MainPID $manager) runuser -u $manager touch /var/backups/$manager/file"#
    ))?;
    server.eventually("mesoraft snapshot inspect /var/backups/mesoraft/*Z.snapshot")?;

    server.run(
        "echo 'MESOS_BACKUP_DIR=/srv/100% new/backups' >> /etc/mesoraft/master; systemctl restart mesoraft-master",
    )?;
    server.eventually("mesoraft status 2>&1 | grep 'Read-only file system.*repeat `mesoraft init`'")?;
    server.run(INIT)?;
    server.eventually("mesoraft snapshot inspect /srv/100*/backups/*Z.snapshot")?;
    server.run(&format!(
        r#"pids() {{ systemctl show -p MainPID mesoraft-master mesoraft-kubernetes-manager; }}
        before=$(pids); {INIT}; test "$before" = "$(pids)"
        echo MESOS_BACKUP_DIR= >> /etc/mesoraft/kubernetes-manager; systemctl restart mesoraft-kubernetes-manager
        {INIT} | grep 'writes no backups of Kubernetes clusters'
        dpkg --purge mesoraft
        test -z "$(find /etc/systemd -name 'mesoraft-directories.conf')"; ls /var/backups/mesoraft/*.snapshot"#
    ))?;
    Ok(())
}

#[test]
#[ignore = "needs root, systemd-nspawn and Debian's packaging tools"]
fn systemd_gives_a_service_what_init_has_read() -> Result<()> {
    let server = &boot(1, Cgroups::OfHost)?[0];
    server.run("dpkg -i mesoraft_*.deb")?;
    let lines = [
        "\u{feff}export T1=\"a;\\",
        "b\" # it's",
        "T2 = c\\",
        " d\\  # e",
        "T3={\"f\":\"g #h\"}",
        "T4='i\\",
        "$J' # k",
        "export T5=\"it's \\\"\\$L\\\" \\m\"",
        "T6=\"n\\o\\\\\"",
        "T7=p\\",
    ];
    std::fs::write(server.path("/etc/mesoraft/agent"), lines.join("\r\n"))?;
    std::fs::write(
        server.path("/root/expected"),
        "T1=a;b\0T2=c d \0T3={\"f\":\"g #h\"}\0T4=i\\\n$J\0T5=it's \"$L\" \\m\0T6=n\\o\\\0T7=p\0",
    )?;
    server.run(
        "mesoraft init --ip=10.0.0.1
        grep -z '^T[0-9]=' /proc/$(systemctl show --value -p MainPID mesoraft-agent)/environ | sort -z | diff -a expected -
        mesoraft run -- true
        echo export MESOS_ATTRIBUTES=rack:r1 >> /etc/mesoraft/agent; systemctl restart mesoraft-agent",
    )?;
    server
        .eventually("mesoraft status 2>&1 | grep '/etc/mesoraft/agent: line .* is ignored'")
        .map(drop)
}
