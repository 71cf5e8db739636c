//! Ports without authentication serve only their owner, unless they have `--insecure`.

use anyhow::Result;
use cluster_tests::site::Site;

const BY_HAND: &str = r#"master="master --initial_cluster=1=$NET.1:5150 --work_dir=$PWD/master"
    agent="agent --master=$NET.1:5050 --work_dir=$PWD/agent"
    export MESORAFT_CONFIG= MESOS_MASTER=$NET.1:5050
    plain() { $user curl -s --noproxy '*' -o /dev/null -w '%{http_code}' "http://$NET.$1" "${@:2}"; }"#;

fn run(script: &str) -> Result<()> {
    Site::new()?.run(&[BY_HAND, script].join("\n")).map(drop)
}

#[test]
fn off_loopback_a_service_without_authentication_refuses_to_start() -> Result<()> {
    run(r#"refuses() {
            local status=0
            timeout 60 mesoraft "${@:2}" --ip=0.0.0.0 --advertise_ip=$NET.1 2> said || status=$?
            test $status = 2
            grep -- "$1.*mesoraft init.*--insecure" said
        }
        refuses 'lacks --authenticate_agents' $master
        refuses 'lacks --credential' $agent
        echo ops secret > credentials
        flags=$(echo --credentials=credentials --authenticate_{agents,frameworks,http_{frameworks,readonly,readwrite}})
        refuses 'Raft port' $master $flags
        mesoraft certs init; mesoraft certs issue master first --hosts=$NET.1
        refuses 'Raft port' $master $flags --tls_dir=pki/first --raft_support_downgrade
        refuses 'ZooKeeper store' $master $flags --tls_dir=pki/first --zk_port=2181 --zk_store
        test ! -e master; test ! -e agent

        # The upgrade of the package says so beforehand.
        mkdir -p 1/etc/mesoraft 1/var/lib/mesoraft/replicated_log/log
        printf 'MESOS_%s\n' IP=192.0.2.1 INITIAL_CLUSTER=1=192.0.2.1:5150 WORK_DIR=$PWD/1/var/lib/mesoraft > 1/etc/mesoraft/master
        mesoraft after-upgrade --root=1 2> said
        grep 'mesoraft-master: it will not start again' said; grep MESOS_INSECURE=true said
        echo MESOS_INSECURE=true >> 1/etc/mesoraft/master
        mesoraft after-upgrade --root=1 2> said; test ! -s said"#)
}

#[test]
fn a_foreign_host_header_is_rejected() -> Result<()> {
    run(r#"mesoraft $master --ip=$NET.1 2> master.log & first=$!
        mesoraft $agent --ip=$NET.2 --hostname=web-7 2> agent.log &
        eventually has_agents 1
        for port in 1:5050 2:5051; do
            test $(plain $port/state -H Host:rebound.example.org) = 403
            test "$(plain $port/state),$(plain $port/state -H Host:localhost:1)" = 200,200
        done
        test $(plain 2:5051/state -H Host:web-7:5051) = 200
        test $(plain 1:5050/weights -X PUT -H Host:rebound.example.org -d '[{"role": "web", "weight": 2}]') = 403
        mesoraft weights list > weights; absent web weights

        kill $first; wait $first
        MESOS_INSECURE=true mesoraft $master --ip=$NET.1 2> master.log &
        eventually 'plain 1:5050/state -H Host:rebound.example.org | grep 200'"#)
}

#[test]
#[ignore = "needs root"]
fn another_user_gets_nothing_but_its_executor_reaches_the_agent() -> Result<()> {
    run(r#"chmod 755 .; cp $CARGO_MANIFEST_DIR/apache/executor.py .
        mesoraft $master --ip=$NET.1 --zk_port=2181 --zk_store 2> master.log &
        mesoraft $agent --ip=$NET.2 --local_users=bin 2> agent.log &
        eventually has_agents 1
        curl -sN --noproxy '*' -D head -o events -H Content-Type:application/json $NET.1:5050/api/v1/scheduler \
            -d '{"type": "SUBSCRIBE", "subscribe": {"framework_info": {"name": "f", "user": "nobody"}}}' &
        eventually 'grep -a OFFERS events'
        python3 - $(agent_id 2) $PWD/executor.py > accept <<'END'
import json, sys
offer = next(json.JSONDecoder().raw_decode(it)[0] for it in open("events") if '"OFFERS"' in it)["offers"]["offers"][0]
executor = {"executor_id": {"value": "e"}, "command": {"value": f"unset MESOS_EXECUTOR_AUTHENTICATION_TOKEN; /usr/bin/python3 {sys.argv[2]}"}}
resources = [{"name": it, "type": "SCALAR", "scalar": {"value": size}} for it, size in [("cpus", 0.1), ("mem", 32)]]
task = {"name": "t", "task_id": {"value": "t"}, "agent_id": {"value": sys.argv[1]}, "executor": executor, "resources": resources}
accept = {"offer_ids": [offer["id"]], "operations": [{"type": "LAUNCH", "launch": {"task_infos": [task]}}]}
print(json.dumps({"type": "ACCEPT", "framework_id": offer["framework_id"], "accept": accept}))
END
        json=Content-Type:application/json stream=$(grep -i ^Mesos-Stream-Id head | tr -d ' \r')
        nobody='setpriv --reuid=nobody --regid=nogroup --clear-groups' other='setpriv --reuid=1 --regid=1 --clear-groups'
        test $(user=$nobody plain 1:5050/api/v1/scheduler -H $json -H $stream -d "$(cat accept)") = 403
        test $(plain 1:5050/api/v1/scheduler -H $json -H $stream -d @accept) = 202
        eventually 'grep -a TASK_RUNNING events'

        for path in 1:5050/state 1:5150/ 1:2181/ 2:5051/state 2:5051/files/debug; do test $(user=$nobody plain $path) = 403; done
        test $(user='setpriv --reuid=bin --regid=bin --clear-groups' plain 2:5051/state) = 200
        framework=$(grep -oP '"framework_id": \{.*?\}' accept)
        heartbeat() { plain 2:5051/api/v1/executor -H $json -d "{\"type\": \"HEARTBEAT\", \"executor_id\": {\"value\": \"e\"}, $framework}"; }
        test "$(user=$nobody heartbeat),$(user=$other heartbeat)" = 202,403
        $other curl -s --noproxy '*' -H "Libprocess-From: master@$NET.1:5050" -d '' "$NET.2:5051/slave(1)/mesos.internal.ShutdownMessage"
        eventually 'grep "rejected a message.*not the user 1" agent.log'
        has_agents 1"#)
}
