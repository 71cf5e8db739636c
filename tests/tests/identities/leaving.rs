//! `mesoraft leave` and `mesoraft retire`, and the quorums that they, drains and maintenance keep.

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
        fails_with "quorum of the masters.*$NET.3, which is not healthy" mesoraft leave --root=2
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

#[test]
fn no_drain_or_maintenance_takes_a_second_master_of_three_unless_it_is_forced() -> Result<()> {
    run(&[
        r#"on 1 init; for n in 2 3; do on $n join $(token master); done; on 4 join $(token agent)
        # Only one of two that are sent at once gets through.
        for n in 1 2; do (mesoraft agents drain $NET.$n --wait && echo $n >> drained) & done; wait
        first=$(cat drained)
        for command in "agents drain $NET.3" "maintenance schedule $NET.3" "leave --root=3"; do
          fails_with "quorum of the masters.*$NET.$first, which is drained" mesoraft $command
        done
        mesoraft agents drain $NET.4 --wait
        mesoraft agents drain $NET.3 --wait --force
        for n in $first 3 4; do mesoraft agents reactivate $NET.$n; done

        fails_with 'take fewer machines' mesoraft maintenance schedule $NET.{1,2} --in=1hrs
        mesoraft maintenance schedule $NET.1 --in=1hrs --duration=1hrs
        fails_with 'at the same time' mesoraft maintenance schedule $NET.2 --in=90mins
        mesoraft maintenance schedule $NET.2 --in=3hrs
        stop 3 master; eventually 'mesoraft members list | grep -E "^3 " | grep -vw up'
        fails_with "$NET.3, which is not healthy" mesoraft maintenance start $NET.1
        down="$(leader 1):5050/machine/down"; machines="[{\"ip\": \"$NET.1\"}]"; operator=$(login $(identity 1 operator))
        test $(code $down -u $operator -d "$machines") = 409
        has_agents 4
        test $(code "$down?force=true" -u $operator -d "$machines") = 200
        has_agents 3"#,
    ])
}

#[test]
fn a_drain_names_the_framework_that_it_waits_for_and_checks_the_quorum_again_at_its_end() -> Result<()> {
    run(&[
        r#"on 1 init; for n in 2 3; do on $n join --agent=false $(token master); done
        start_task; framework=$(pgrep -f "^mesoraft run --name=web .*$PWD/began")
        kill -STOP $framework
        mesoraft agents drain $NET.1 --wait > drain.log 2>&1 & drain=$!
        eventually 'grep "the framework web has not acknowledged.*frameworks teardown" drain.log'
        eventually 'mesoraft status 2>&1 | grep "drain of $NET.1 has not finished: the framework web"'
        stop $(test $(leader 1) = 3 && echo 2 || echo 3) master
        kill -CONT $framework
        if wait $drain; then exit 1; fi
        grep 'is drained, but do not stop its machine.*quorum of the masters' drain.log"#,
    ])
}

#[test]
fn a_machine_leaves_while_it_is_scheduled_or_down_and_deletes_the_volumes_of_every_disk() -> Result<()> {
    run(&[r#"on 1 init --agent=false
        mkdir -p 2/etc/mesoraft disk/volumes/roles/web/store; touch disk/{other,volumes/roles/web/store/data}
        echo '[{"name": "disk", "type": "SCALAR", "scalar": {"value": 10},
          "disk": {"source": {"type": "PATH", "path": {"root": "'$PWD/disk'"}}}}]' > resources.json
        printf 'MESOS_RESOURCES=file://%s\nMESOS_HOSTNAME=web-2\n' $PWD/resources.json > 2/etc/mesoraft/agent
        for n in 2 3; do on $n join $(token agent); done
        mesoraft maintenance schedule web-2 $NET.3 other --in=1hrs
        mesoraft maintenance start $NET.3; eventually is_gone $(pid 3 agent)
        mesoraft leave --root=2 --delete_data; mesoraft leave --root=3
        test "$(find disk -type f)" = disk/other
        mesoraft maintenance list > schedule; grep other schedule; absent web-2 schedule; absent $NET.3 schedule
        on 3 join $(token agent); has_agents 1"#])
}

#[test]
fn a_lost_machine_is_retired_with_all_its_parts_and_a_running_one_is_not() -> Result<()> {
    run(&[r#"on 1 init; for n in 2 3; do on $n join $(token master); done
        fails_with 'knows no machine' mesoraft retire $NET.9
        fails_with 'master at .* is running' mesoraft retire $NET.3
        mesoraft maintenance schedule $NET.3; cp -r $(identity 3 operator) former
        stop 3 master
        fails_with 'agent at .* is running' mesoraft retire $NET.3
        stop 3 agent; rm -r 3
        mesoraft retire $NET.3; mesoraft retire $NET.3
        (mesoraft members list; mesoraft agents list; mesoraft maintenance list) > left; absent $NET.3 left
        test $(code $(leader 1):5050/state -u $(login former)) = 401
        mesoraft api /metrics/snapshot | grep -E '"master/slaves_unreachable": ?0'
        on 3 join $(token master)
        mesoraft status --wait; has_agents 3"#])
}
