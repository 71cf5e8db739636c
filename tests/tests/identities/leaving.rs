//! `mesoraft leave`.

use anyhow::Result;

use super::run;

#[test]
fn an_agent_is_drained_and_can_join_this_cluster_or_another() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; token agent > agent.token; on 2 join --token_file=agent.token
        start_task
        cp -r $(identity 2 agent) former; process=$(pid 2 agent); touch 2/var/lib/mesoraft-agent/data
        mesoraft leave --root=2 2> progress; mesoraft leave --root=2
        grep 'the agent is draining' progress
        is_gone $process; is_gone $(cat began)
        eventually 'grep TASK_GONE_BY_OPERATOR task.log'
        has_agents 0
        test $(code 1:5050/state -u $(login former)) = 401
        grep LEAVE.*$NET.2 1/var/log/mesoraft/audit.jsonl
        on 2 join --token_file=agent.token
        mesoraft run -- true

        # An agent that does not run cannot drain.
        stop 2 agent; mesoraft leave --root=2
        test "$(mesoraft identities list | grep -c 'agent.* gone')" = 2
        on 2 init
        as $(identity 2 operator) run -- true
        test -e 2/var/lib/mesoraft-agent/data
        mesoraft leave --root=2 --force --delete_data
        test -z "$(find 2/var/lib/mesoraft{,-agent} 2/etc/mesoraft/identity -mindepth 1)"
        test -s 2/etc/mesoraft/secrets.key.removed-*

        mkdir -p 3/etc/mesoraft; echo MESOS_BACKUP_DIR=$PWD/3/var/lib/mesoraft/backups > 3/etc/mesoraft/master
        on 3 init --agent=false
        eventually ls '3/var/lib/mesoraft/backups/*.snapshot'
        mesoraft leave --root=3 --force --delete_data
        test "$(ls 3/var/lib/mesoraft)" = backups; ls 3/var/lib/mesoraft/backups/*.snapshot"#,
    ])
}

#[test]
fn a_master_leaves_unless_that_costs_the_quorum() -> Result<()> {
    run(&[r#"on 1 init
        fails_with 'the last master' mesoraft leave --root=1
        for n in 2 3; do on $n join $(token master); done
        stop 3 master
        eventually 'mesoraft members list | grep -E "^3 " | grep -vw up'
        fails_with 'no quorum' mesoraft leave --root=2
        has_agents 3
        start 3 master; eventually mesoraft status

        mesoraft leave --root=3 --agent_only
        has_agents 2; on 3 join; has_agents 2
        cp -r $(identity 1 operator) former
        MESORAFT_CONFIG=$(identity 2 operator)/config.toml
        mesoraft members transfer-leader 1
        mesoraft leave --root=1
        mesoraft members list > members; absent $NET.1: members
        test $(code $(leader 2):5050/state -u $(login former)) = 401
        test -n "$(ls 1/var/lib/mesoraft/replicated_log.removed-*)"
        has_agents 1
        on 1 join $(token master)
        test $(node_id 1) = 4
        eventually 'mesoraft status && has_agents 2'"#])
}

#[test]
fn a_master_that_joins_beside_a_dead_one_says_why_it_waits_and_votes_once_that_has_left() -> Result<()> {
    run(&[r#"on 1 init --agent=false
        for n in 2 3; do on $n join --agent=false $(token master); done
        stop 3 master
        on 4 join --agent=false $(token master) 2> progress & joining=$!
        eventually "grep -F 'would raise the quorum from 2 to 3 while voters [3] do not respond' progress"
        mesoraft members list | grep -E '^4 .* learner'
        fails_with 'node 3 does not respond' mesoraft members transfer-leader 3
        mesoraft identities revoke $NET.3
        wait $joining
        mesoraft members list | grep -E '^4 .* voter'"#])
}
