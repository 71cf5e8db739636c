//! The identities of frameworks and monitors: their mistakes, and how those are corrected.

use anyhow::Result;

use super::run;

pub(super) const VOCABULARY: &str = r#"me=$(id -un)
    # schedule DIRECTORY FIELDS: starts a scheduler, which writes DIRECTORY.log.
    scheduler() { python3 $CARGO_MANIFEST_DIR/tests/identities/scheduler.py $NET.1:5050 $1 "{\"name\": \"$1\", $2}"; }
    schedule() { : > $1.log; scheduler "$@" >> $1.log 2>&1 & eventually grep subscribed $1.log; }
    framework_id() { grep -oP '^subscribed \K.*' $1.log; }
    # launch DIRECTORY TASK FIELDS
    launch() { echo "{$3}" > next; mv next $1/$2.task; }
    status_has() { eventually "mesoraft status 2>&1 | grep -F -- '$1'"; }"#;

#[test]
fn each_mistake_of_a_framework_is_named_and_corrected_without_a_teardown() -> Result<()> {
    run(&[
        VOCABULARY,
        r#"on 1 init
        token framework shop --users=$me --dir=shop; token framework shop --users=$me > spare.token
        user='"user": "'$me'"'
        fails_with "identities update shop --roles='\*,web'" scheduler shop "$user"', "role": "web"'
        mesoraft identities update shop --roles=web,batch
        mesoraft join --token_file=spare.token --dir=spare
        test $(mesoraft identities list | grep -c "roles=batch,web users=$me") = 2
        fails_with 'repeat its --roles=batch,web' token framework shop

        schedule shop '"user": "stranger", "role": "web"'
        same='"role": "web", "id": {"value": "'$(framework_id shop)'"}'
        status_has "mesoraft identities update shop --users=$me,stranger"
        launch shop early '"command": {"value": "true"}'
        eventually "grep 'early TASK_ERROR .* use the user $me' shop.log"
        fails_with 'uses the role web' mesoraft identities update shop --roles=batch
        schedule shop "$user, $same"
        mesoraft status > status 2>&1; absent 'may not run' status
        launch shop web '"command": {"value": "echo $$ > '$PWD'/began; exec sleep 1000"}'
        eventually 'grep "web TASK_RUNNING" shop.log && test -s began'

        token framework store --roles=web --users=$me --dir=store
        scheduler store "$user, $same" 2> rejection || true
        remedy=$(grep -oP 'mesoraft identities update store --adopt=[^`]+' rejection)
        $remedy
        stop 1 master; start 1 master; eventually mesoraft status
        schedule store "$user, $same"
        fails_with 'principal is not allowed' scheduler shop "$user, $same"
        launch store later '"command": {"value": "true"}'
        eventually 'grep "later TASK_FINISHED" store.log'
        kill -0 $(cat began)

        token monitor exporter --dir=exporter
        fails_with 'identity of a monitor' scheduler exporter "$user"
        fails_with 'no framework.s identity' mesoraft identities update exporter --users=root
        eventually "curl -s --noproxy '*' http://$NET.1:5050/api/v1/scheduler; mesoraft status 2>&1 | grep 'does not use TLS'""#,
    ])
}

#[test]
pub(crate) fn only_an_exempt_frameworks_executors_need_no_token_and_a_monitor_reads_their_figures() -> Result<()> {
    run(&[
        VOCABULARY,
        r#"mkdir -p 1/etc/mesoraft
        printf 'MESOS_%s\n' EXECUTOR_REGISTRATION_TIMEOUT=8secs 'RESOURCES="cpus:2;cpus(web):1;mem:1024"' > 1/etc/mesoraft/agent
        on 1 init
        token framework old --users=$me --executor_tokens=false --dir=old; token framework new --users=$me --dir=new; age
        executor() {
            local command="unset MESOS_EXECUTOR_AUTHENTICATION_TOKEN; exec python3 $CARGO_MANIFEST_DIR/apache/executor.py"
            echo '"executor": {"executor_id": {"value": "'$1'"}, "command": {"value": "'$command'"}}'
        }
        for name in old new; do schedule $name '"user": "'$me'"'; launch $name first "$(executor first)"; done
        eventually 'grep "first TASK_RUNNING" old.log'
        eventually 'grep "first TASK_FAILED .*identities update new --executor_tokens=false" new.log'
        mesoraft identities update new --executor_tokens=false
        launch new second "$(executor second)"
        eventually 'grep "second TASK_RUNNING" new.log'

        # A running executor keeps its exemption, but only on its own host.
        mesoraft identities update old --executor_tokens=true
        stop 1 agent; start 1 agent; eventually has_agents 1
        call='{"type": "HEARTBEAT", "executor_id": {"value": "first"}, "framework_id": {"value": "'$(framework_id old)'"}}'
        heartbeat() { code 1:5051/api/v1/executor -H Content-Type:application/json -d "$call" --interface $1; }
        eventually "heartbeat $NET.1 | grep 202"
        test $(heartbeat $NET.2) = 401
        mesoraft identities list | grep executor_tokens=false > exempt; test "$(awk '{print $2}' exempt)" = new
        mesoraft identities revoke new; token framework new --dir=successor
        mesoraft identities list > listed; absent executor_tokens listed

        # The requests of mesos_exporter and mesos-dns.
        token monitor exporter --dir=exporter; token viewer dns --dir=dns
        exporter="-f -u exporter:$(cat exporter/password)"
        https 1:5050/state $exporter | python3 -c 'import json, sys; assert json.load(sys.stdin)["slaves"][0]["resources"]["cpus"] == 3'
        https 1:5051/metrics/snapshot $exporter | grep slave/cpus_total
        https 1:5051/monitor/statistics $exporter | grep '"executor_id":"first"'
        https 1:5051/state $exporter > state; absent executor.py state
        https 1:5050/master/state -f -u dns:$(cat dns/password) | grep TASK_RUNNING
        for holder in dns old $(identity 1 operator); do test $(code 1:5051/metrics/snapshot -u $(login $holder)) = 401; done
        test $(code 1:5051/api/v1 -u $(login exporter) -d '{}') = 401
        mesoraft identities revoke exporter
        eventually "code 1:5051/metrics/snapshot -u $(login exporter) | grep 401""#,
    ])
}
