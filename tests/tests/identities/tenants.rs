//! A framework gets what its identity grants, and nothing of the host or of other frameworks.

use anyhow::Result;
use cluster_tests::containers::{Host, PASSWORD, Registry};
use cluster_tests::image::Layer;
use serde_json::json;

use super::frameworks::VOCABULARY;
use super::run;

/// The store as `init --kubernetes` configures it, and a client of it.
const STORE: &str = r#"mkdir -p 1/etc/mesoraft
    printf 'MESOS_ZK_%s\n' PORT=2181 STORE=true TLS_PORT=2281 TLS_ONLY=true REQUIRE_CLIENT_CERT=true > 1/etc/mesoraft/master
    client=$CARGO_MANIFEST_DIR/tests/identities/znode.py
    # gets RESULTS IDENTITY REQUEST...
    gets() { test "$(python3 $client $NET.1:2281 "${@:2}")" = "$1"; }"#;

/// `tenants.py` has the table.
#[test]
#[ignore = "needs root, containerd and a registry"]
fn two_frameworks_reach_neither_each_other_nor_the_host() -> Result<()> {
    let host = Host::enter()?;
    let (private, busybox) = (Registry::private(host.folder())?, Layer::of_busybox()?);
    let marker = Layer::of_files(&[("marker", "word-of-image")])?;
    private.push("app:1", &[&busybox, &marker], &json!({"Env": ["PATH=/bin"]}))?;
    busybox.write(
        &host.folder().join("images"),
        "local:latest",
        &[],
        &["/bin/echo", "own program"],
    )?;
    let login = private.docker_config(PASSWORD);
    let (images, public, private) = (host.folder().join("images"), host.busybox(), private.image("app:1"));
    run(&[&format!(
        r#"mkdir -p 1/etc/mesoraft
        printf 'MESOS_%s\n' IMAGE_DIR={} 'RESOURCES="cpus:8;mem:4096;disk:1000"' > 1/etc/mesoraft/agent
        on 1 init
        restart() {{ stop 1 agent; start 1 agent; eventually has_agents 1; }}
        export -f restart stop start pid is_gone eventually has_agents
        python3 $CARGO_MANIFEST_DIR/tests/identities/tenants.py {public} {private} '{login}'"#,
        images.display()
    )])?;
    host.passed();
    Ok(())
}

#[test]
pub(crate) fn a_running_task_stays_and_status_names_what_its_framework_lacks() -> Result<()> {
    run(&[
        VOCABULARY,
        r#"mkdir -p 1/etc/mesoraft; echo MESOS_SWITCH_USER=false > 1/etc/mesoraft/agent
        on 1 init
        token framework shop --users=nobody,root --dir=shop; token framework batch --dir=batch
        task='"command": {"value": "echo word-of-output; echo $$ >> '$PWD'/began; exec sleep 1000"}'
        limit='"container": {"type": "MESOS", "rlimit_info": {"rlimits": [{"type": "RLMT_NICE", "soft": 0, "hard": 0}]}}'
        schedule shop '"user": "nobody"'; same='"user": "nobody", "id": {"value": "'$(framework_id shop)'"}'
        launch shop first "$task, $limit"
        eventually 'grep "first TASK_RUNNING" shop.log && test -s began'
        mesoraft identities update shop --users=nobody
        kill $!; age

        status_has 'mesoraft identities update shop --grant=rlimit:NICE'
        schedule shop "$same"
        launch shop second "$task, $limit"
        eventually "grep 'second TASK_ERROR .*identities update shop --grant=rlimit:NICE' shop.log"
        fails_with 'expected path:' mesoraft identities update shop --grant=nice
        fails_with 'has no grant' mesoraft identities update shop --withdraw=privileged
        eventually mesoraft identities update shop --grant=rlimit:nice
        mesoraft identities list | grep 'shop .* grants=rlimit:NICE'
        launch shop third "$task, $limit"
        eventually 'grep "third TASK_RUNNING" shop.log'
        eventually 'mesoraft status > status 2>&1 && absent --grant status'
        kill -0 $(head -1 began)

        schedule batch '"user": "nobody"'; launch batch fourth "$task"
        status_has 'the tasks of several identities are not isolated on'
        eventually 'as shop tasks logs first | grep word-of-output'
        fails_with first as batch tasks logs first
        as batch api /state > state; grep fourth state; absent third state
        token framework shipper --grant=sandboxes --dir=shipper
        as shipper tasks logs first | grep word-of-output
        mesoraft identities revoke shipper; token framework shipper --dir=successor
        fails_with first as successor tasks logs first"#,
    ])
}

#[test]
pub(crate) fn a_znode_belongs_to_the_identity_that_has_created_it() -> Result<()> {
    run(&[
        STORE,
        r#"on 1 init --agent=false
        for name in shop batch; do token framework $name --dir=$name; done
        eventually gets ok,ok shop create:/shop create:/shop/state
        age
        eventually gets ok,ok shop get:/shop/state create:/shop/lock
        eventually gets denied,denied,denied batch get:/shop/state delete:/shop/state create:/shop/own
        gets ok,ok,denied batch get:/mesos create:/batch create:/mesoraft-kubernetes
        gets ok,ok $(identity 1 operator) get:/shop/state get:/batch
        grep 'identities update --grant' 1/var/log/mesoraft-master.log

        # The first event that a watch on everything gets is that of its own node.
        python3 $client $NET.1:2281 batch watch:/ create:/batch/watching event: event: > events &
        eventually mesoraft zk get /batch/watching
        gets ok shop create:/shop/secret; gets ok batch create:/batch/last
        wait $!; test $(cat events) = ok,ok,/batch/watching,/batch/last

        fails_with 'not a top-level' mesoraft identities update batch --grant=znode:/shop/state
        mesoraft identities update batch --grant=znode:/shop
        eventually gets ok batch get:/shop/state
        mesoraft identities update shop --withdraw=znode:/shop
        eventually gets denied,denied shop get:/shop/state create:/shop/again
        stop 1 master; start 1 master
        eventually gets ok batch get:/shop/state
        gets denied shop get:/shop/state

        mesoraft master --ip=$NET.8 --initial_cluster=1=$NET.8:5150 --work_dir=$PWD/8 --zk_port=2181 --zk_store 2> source.log &
        eventually "python3 $client $NET.8:2181 - create:/copied | grep -x ok"
        mesoraft zk import zk://$NET.8:2181/copied
        gets ok shop get:/copied
        eventually "mesoraft status 2>&1 | grep 'no identity owns /copied in'"
        gets ok shop create:/copied/lock; gets denied batch get:/copied"#,
    ])
}

#[test]
#[ignore = "needs root and cgroups v2"]
fn a_relay_serves_no_task_of_the_agent_on_its_host() -> Result<()> {
    run(&[
        STORE,
        r#"on 1 init; on 1 join --relay --lend=marathon
        cat > probe <<END
            curl -s --noproxy '*' -o /dev/null -w '%{http_code},' http://$NET.1:5050/state
            /usr/bin/python3 -c '$(cat $client)' $NET.1:2182 - create:/marathon/\$\$
END
        eventually "python3 $client $NET.1:2182 - create:/marathon | grep -x ok"
        test $(sh probe) = 200,ok
        token framework batch --dir=batch
        as batch run --user=nobody --command="$(cat probe)" | grep -x 401,denied
        grep 'does not serve a client.*it is a task' 1/var/log/mesoraft-master.log
        gets denied batch get:/marathon
        token framework marathon --dir=marathon; gets ok marathon get:/marathon"#,
    ])
}
