//! The commands, their checks and their repetition.

use anyhow::Result;

use super::{FULL_CLUSTER, run};

#[test]
fn init_runs_a_task_and_clients_join_with_the_permissions_of_their_role() -> Result<()> {
    run(&[r#"on 1 init > printed
        grep 'Keep a copy of .*/secrets.key' printed
        mesoraft run --name=hello -- echo hello | grep -x hello
        on 2 $(grep -o 'join mesoraft1-agent-.*' printed)
        has_agents 2

        mesoraft join $(token operator alice)
        MESORAFT_CONFIG= mesoraft members list
        MESORAFT_CONFIG= mesoraft quota set web --limit=cpus:1
        eventually 'grep alice.*UPDATE_QUOTA 1/var/log/mesoraft/audit.jsonl'
        grep CREATE_TOKEN.*alice 1/var/log/mesoraft/audit.jsonl
        grep JOIN.*$NET.2 1/var/log/mesoraft/audit.jsonl

        token framework shop --roles=web --users=$(id -un) --dir=shop
        as shop run --role=web -- echo sold | grep -x sold
        fails_with 'Not authorized' as shop run --role=other -- true
        fails_with 403 as shop quota remove web
        fails_with 'may do everything' as shop tokens create operator mallory
        fails_with 'other permissions' token operator shop
        token monitor prometheus --dir=monitor
        test $(code 1:5050/metrics -u $(login monitor)) = 200
        https 1:5050/slaves -u $(login monitor) | grep -F $NET.2:5051
        test $(code 1:5050/raft/snapshot -u $(login monitor)) = 403

        token viewer vera --dir=vera
        for command in status 'agents list' 'frameworks list' 'tasks list' roles 'quota list' 'maintenance list'; do as vera $command; done
        as vera frameworks list --state=removed | grep -w web
        fails_with 'read sandboxes' as vera tasks logs hello
        for command in 'quota remove web' "agents drain $NET.2" 'snapshot save backup' 'tokens list'; do fails_with '403|everything' as vera $command; done
        fails_with 'Not authorized' as vera run -- true
        mesoraft identities list | grep 'vera *viewer'
        test -z "$(find 1/etc/mesoraft/{identity,secrets.key} shop -type f -size +0 -perm /077)""#])
}

#[test]
pub(crate) fn a_join_that_cannot_work_says_why() -> Result<()> {
    run(&[r#"on 1 init --agent=false; age
        fails_with 'not a join token' on 2 join hello
        fails_with 'truncated' on 2 join $(token agent | cut -c 1-60)
        fails_with 'not an address of this machine' mesoraft init --root=2 --ip=192.0.2.1
        fails_with 'port 5050 is in use' mesoraft init --root=2 --ip=$NET.1
        test ! -e 2
        fails_with 'has expired' on 2 join $(token agent --ttl=1us)
        once=$(token agent --uses=1) revoked=$(token agent)
        mesoraft tokens revoke $revoked
        fails_with 'token was revoked' on 2 join $revoked
        on 2 join $once
        fails_with 'used up' on 3 join $once
        test "$(mesoraft tokens list | tail -n 3 | grep -oE 'expired|used up|revoked' | xargs)" = 'expired used up revoked'
        head -c 70000 /dev/zero | https 1:5050/enrollment --data-binary @- | grep 'the limit is 65536'

        on 5 init --agent=false
        foreign=$(as $(identity 5 operator) tokens create master)
        fails_with 'another cluster' on 2 join $foreign
        fails_with 'another cluster' on 1 join $foreign
        fails_with 'another cluster' on 2 init
        stop 5 master; rm -r 5; on 5 init --agent=false
        fails_with 'another fingerprint' on 6 join $foreign
        test $(grep -c '"JOIN"' 5/var/log/mesoraft/audit.jsonl) = 1"#])
}

#[test]
fn init_and_join_continue_after_a_kill_at_each_step() -> Result<()> {
    run(
        &[r#"# interrupt N FILE COMMAND...: kills it as soon as that file exists.
        interrupt() {
            local -; set +x
            mesoraft "${@:3}" --root=$1 --ip=$NET.$1 &
            until test -e $1/$2 || is_gone $!; do sleep 0.005; done
            kill -9 $! || true; wait $! || true
        }
        steps=$(echo etc/mesoraft/{identity/master/{key.pem,identity.json},master,identity/agent/identity.json,agent} var/log/mesoraft-agent.log)
        for step in $steps; do interrupt 1 $step init; done
        on 1 init
        once=$(token master --uses=1)
        for step in $steps; do interrupt 2 $step join $once; done
        on 2 join $once
        before=$(cat ?/run/*.pid ?/etc/mesoraft/{master,agent}{,.installed})
        on 1 init; on 2 join $once
        test "$before" = "$(cat ?/run/*.pid ?/etc/mesoraft/{master,agent}{,.installed})"
        test $(mesoraft identities list | grep -c $NET) = 6
        has_agents 2"#],
    )
}

#[test]
fn wiped_reinstalled_and_removed_masters_return() -> Result<()> {
    run(&[
        FULL_CLUSTER,
        r#"start_task
        stop 1 master; rm -r 1/var/lib/mesoraft/*; start 1 master
        eventually 'grep "repaired the data directory" 1/var/log/mesoraft-master.log && mesoraft status'

        stop 3 master; rm -r 3
        on 3 join --agent=false $(token master)
        test $(node_id 3) = 3
        eventually mesoraft status

        eventually mesoraft members remove 2
        on 2 join $(token master) | grep 'old data is now in'
        test $(node_id 2) = 4
        eventually mesoraft status
        finish_task"#,
    ])
}

#[test]
fn a_chaos_run_works_against_an_installed_cluster() -> Result<()> {
    run(&[r#"on 1 init --agent=false
        mesoraft join $(token agent) --dir=hollow
        own=$(identity 1 operator)
        mesoraft chaos run --cluster=$NET.1:5050 --seconds=5 --work_dir=run --tls_dir=$own --credential=$own/credential \
            --agent_tls_dir=hollow --agent_credential=hollow/credential"#])
}
