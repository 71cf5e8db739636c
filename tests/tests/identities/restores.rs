//! A restored cluster beside the one in its backup, and a master that returns from an older disk image.

use anyhow::Result;

use super::{FULL_CLUSTER, run};

const VOCABULARY: &str = r#"
    log() { echo $1/var/lib/mesoraft/replicated_log; }
    masters() { for n; do echo $NET.$n:5050; done | paste -sd,; }
    registrations() { grep -c ': registered ' $1/var/log/mesoraft-agent.log; }
    # has_weight MASTER ROLE
    has_weight() { mesoraft weights list --master=$(masters $1) | grep -w $2; }
    reports() { local pattern=$1; shift; fails_with "$pattern" mesoraft status --master=$(masters "$@"); }"#;

#[test]
fn a_restore_is_final_when_the_former_masters_return() -> Result<()> {
    run(&[
        VOCABULARY,
        FULL_CLUSTER,
        r#"id=$(agent_id 4); token master > former.token
        eventually "grep $NET.3: $(identity 4 agent)/masters"
        for n in 1 2 3; do stop $n master; done
        mesoraft snapshot save backup --work_dir=1/var/lib/mesoraft; mv $(log 1) former-log
        on 1 init --agent=false --restore=backup --secrets_key=1/etc/mesoraft/secrets.key
        on 5 join --agent=false $(token master); on 6 join --agent=false $(token master)
        mesoraft weights set newer=2
        eventually has_agents 1
        start_task
        for n in 1 5 6; do grep 'is a restore of cluster' $(log $n)/restored.*; done

        # The former cluster has a quorum, and calls master 1. The restored one loses its leader, and two of its logs.
        start 2 master; start 3 master
        eventually as $(identity 2 operator) weights set older=2 --master=$(masters 2)
        eventually 'mesoraft status |& grep -E "different clusters, .* \(a restore\) and"'
        reports 'different clusters, \S+ \(restored at .* save both' 1 2 3 5 6
        fails_with 'both respond' on 7 join --token_file=former.token
        before=$(registrations 4); nudges() { mesoraft api /metrics/snapshot --master=$(masters 2) | grep -oP 'slaves_nudged": ?\K\d+'; }
        first=$(nudges); eventually test '$(nudges)' -gt $((first + 1))
        test $(registrations 4) = $before
        for n in 1 5 6; do stop $n master; done
        rm -r $(log 1)/log; echo MESOS_JOIN=$NET.2:5150,$NET.3:5150 >> 1/etc/mesoraft/master
        start 1 master; stop 4 agent; start 4 agent
        eventually "grep 'waiting for a leader' 1/var/log/mesoraft-master.log"
        fails_with 'has replaced' mesoraft join --token_file=former.token --root=1 --timeout=3secs
        start 5 master; start 6 master
        eventually 'mesoraft status |& grep "was repaired"'
        eventually has_weight 1 newer
        eventually test '$(agent_id 4)' = $id
        finish_task

        # A former master joins as it is, while its cluster still has a leader.
        as $(identity 2 operator) weights list | grep -w older
        on 2 join $(token master)
        has_weight 2 newer; ls -d $(log 2).*"#,
    ])
}

#[test]
fn a_trial_restore_harms_neither_cluster() -> Result<()> {
    run(&[
        VOCABULARY,
        r#"on 1 init --agent=false; on 2 join $(token agent)
        # Against the manual's advice, the agent knows the trial's address.
        stop 2 agent; echo MESOS_MASTER=$(masters 1 3) >> 2/etc/mesoraft/agent; start 2 agent
        start_task
        mesoraft snapshot save backup
        before=$(registrations 2)
        on 3 init --restore=backup --secrets_key=1/etc/mesoraft/secrets.key
        as $(identity 3 operator) run -- true
        as $(identity 3 operator) frameworks teardown web --yes
        reports '\.3:5050 and \S+ belong to different clusters, \S+ \(restored at' 1 3
        mesoraft status
        test $(registrations 2) = $before

        # The trial responds at once, and production only after its restart.
        stop 1 master; start 1 master
        eventually has_agents 1
        absent "master@$NET.3:" 2/var/log/mesoraft-agent.log
        finish_task
        as $(identity 3 operator) status | grep '1 active'

        # Once production is gone for good, the same restore is followed.
        stop 1 master
        eventually "as $(identity 3 operator) status | grep '2 active'"
        start 1 master; stop 3 master; stop 2 agent; start 2 agent
        eventually "grep 'has replaced (change --master' 2/var/log/mesoraft-agent.log"
        stop 2 agent; echo MESOS_MASTER=$(masters 1) >> 2/etc/mesoraft/agent; start 2 agent
        eventually has_agents 1"#,
    ])
}

#[test]
fn a_master_from_an_older_image_gives_no_id_again() -> Result<()> {
    run(&[
        VOCABULARY,
        r#"on 1 init --agent=false; token agent > agent.token
        framework_id() { mesoraft api /frameworks | grep -oP '[-0-9a-f]{36}-0000' | sort -u | grep .; }
        stop 1 master; cp -a $(log 1) image
        for n in 2 3; do
            rm -r $(log 1); cp -a image $(log 1); start 1 master
            on $n join --token_file=agent.token; mesoraft run -- true
            agent_id $n >> ids; framework_id >> ids
            stop $n agent; stop 1 master
        done
        test $(grep -c -- '-S0$' ids) = 2; test $(sort -u ids | wc -l) = 4"#,
    ])
}
