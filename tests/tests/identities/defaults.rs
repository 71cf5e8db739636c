//! What a new installation does without any setting, and how its settings files are read.

use anyhow::Result;
use cluster_tests::cluster::PATIENCE;
use cluster_tests::containers::Host;
use cluster_tests::site::Site;

use super::run;

#[test]
fn a_scheduled_backup_restores_the_cluster_and_an_empty_value_turns_backups_off() -> Result<()> {
    run(&[r#"on 1 init --agent=false > printed
        grep "written to $PWD/1/var/backups/mesoraft. Copy them to another machine" printed
        mkdir -p 2/etc/mesoraft; touch file
        masters=$(token master)
        echo MESOS_BACKUP_DIR=$PWD/file > 2/etc/mesoraft/master
        fails_with 'MESOS_BACKUP_DIR=.*/file in .*/master: it is not a directory' on 2 join --agent=false $masters
        echo "MESOS_BACKUP_DIR='$PWD/other disk/backups'" > 2/etc/mesoraft/master
        on 2 join --agent=false $masters
        eventually 'ls other\ disk/backups/*.snapshot && cp 1/var/backups/mesoraft/*Z.snapshot copy'

        echo MESOS_BACKUP_DIR= >> 1/etc/mesoraft/master
        on 1 init | grep 'writes no backups'

        stop 1 master; stop 2 master
        on 3 init --agent=false --restore=copy --secrets_key=1/etc/mesoraft/secrets.key
        as $(identity 3 operator) status
        eventually 'ls 3/var/backups/mesoraft/*.snapshot'"#])
}

#[test]
fn an_agent_leaves_room_for_a_master_also_for_a_later_one() -> Result<()> {
    run(&[r#"row() { mesoraft agents list | grep " $NET.$1 .* active "; }
        memory() { row $1 | grep -oP '/\K\d+(?= +1\.)'; }
        on 1 init; on 2 join $(token agent)
        test $(memory 1) -lt $(memory 2)
        id=$(row 2 | cut -d ' ' -f 1)
        start_task --attributes=hostname:$NET.2
        on 2 join $(token master)
        eventually 'row 2 && test $(memory 1) = $(memory 2)'
        row 2 | grep "^$id "
        finish_task"#])
}

#[test]
fn status_names_the_agents_that_cannot_limit_memory_and_stays_healthy() -> Result<()> {
    run(&[r#"on 1 init --agent=false
        for n in 2 3 4; do mkdir -p $n/etc/mesoraft; echo MESOS_CGROUPS_HIERARCHY=$PWD/none > $n/etc/mesoraft/agent; done
        echo MESOS_ISOLATION= >> 4/etc/mesoraft/agent
        for n in 4 3 2; do on $n join $(token agent); done
        eventually "mesoraft status > printed 2>&1 && grep 'cannot limit memory on $NET.2, $NET.3: ' printed"
        grep troubleshooting.md#agents-cannot-limit-memory printed
        mesoraft run -- true
        stop 2 agent
        eventually "mesoraft status 2>&1 | grep 'cannot limit memory on $NET.3: '""#])
}

#[test]
#[ignore = "needs root and containerd"]
fn an_agent_limits_memory_and_uses_containerd_even_if_that_starts_later() -> Result<()> {
    let mut host = Host::enter()?;
    host.containerd.terminate(PATIENCE)?;
    let site = Site::new()?;
    site.run(
        r#"test ! -e /run/containerd/containerd.sock
        on 1 init
        fails_with '[Mm]emory limit' mesoraft run -- 'head -c 200M /dev/zero | tail > /dev/null'
        fails_with 'containerd is not available' mesoraft run --image=busybox:1 -- true
        mesoraft status > printed 2>&1
        absent warning printed
        absent 'cannot clean up' 1/var/log"#,
    )?;
    host.start_containerd()?;
    site.run(&format!(
        "mesoraft run --image={} -- 'test ! -e /etc/os-release && echo hello' | grep -x hello",
        host.busybox()
    ))?;
    host.passed();
    Ok(())
}

#[test]
fn settings_are_read_as_people_save_them_or_the_line_is_named() -> Result<()> {
    run(&[r#"on 1 init --agent=false
        agents=$(token agent)
        mkdir -p {2,3}/etc/mesoraft
        printf '# Ours\nMESOS_HOSTNAME=$(hostname)\n' > 2/etc/mesoraft/agent
        fails_with '2/etc/mesoraft/agent: line 2 has a \$' on 2 join $agents
        test ! -e 2/etc/mesoraft/identity/agent

        text='\xef\xbb\xbfexport MESOS_ATTRIBUTES="rack:r%s;\\\r\nzone:z1" # Moved in May\r\n'
        printf "$text" 2 > 2/etc/mesoraft/agent
        printf "$text" 3 | iconv -f UTF-8 -t UTF-16LE > 3/etc/mesoraft/agent
        for n in 2 3; do
            on $n join $agents
            mesoraft run --attributes="rack:r$n;zone:z1" --timeout=2mins -- true
            grep -x '# Moved in May' $n/etc/mesoraft/agent
        done

        # If this line took effect now, the agent would not start.
        sed -i '1i export MESOS_HOSTNAME=other' 2/etc/mesoraft/agent
        cp 2/etc/mesoraft/agent before
        stop 2 agent
        on 2 join $agents > printed 2>&1
        grep 'warning: .*agent: line 1 is ignored' printed
        cmp before 2/etc/mesoraft/agent
        eventually "mesoraft status 2>&1 | grep 'on agent $NET.2 .*agent: line 1 is ignored'""#])
}
