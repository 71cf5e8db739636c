//! The v0 driver of libmesos, with its own TLS, on a cluster from `init`.

use anyhow::Result;
use cluster_tests::framework::client;

use super::{FULL_CLUSTER, run};

const VOCABULARY: &str = r#"me=$(id -un) detection=$NET.1:2181,$NET.2:2181,$NET.3:2181
    # drive [VARIABLE=VALUE...]: starts the driver as the manual says, in place of the last one.
    drive() {
        if [ -n "$driver" ]; then kill -9 $driver || true; eventually is_gone $driver; fi
        local info='{"name": "spark", "user": "'$me'", "failover_timeout": 600}'
        : > events
        (
            set -a; . spark/libprocess.env
            exec env "$@" $CARGO_MANIFEST_DIR/apache/driver.py zk://$detection/mesos work "$info" ${credential:-spark/credential}
        ) >> events 2>> 1/var/log/driver.log &
        driver=$!
    }
    launch() { echo '{"command": {"value": "'$2'"}}' > next; mv next work/$1.task; }
    works() { launch $1 true; eventually "grep 'update $1 TASK_FINISHED' events"; }
    fail_over() { local former=$(leader 1); stop $former master; start $former master; }
    status_has() { eventually "mesoraft status 2>&1 | grep -E -- '$1'"; }"#;

#[test]
#[ignore = "needs Python and Apache's libmesos with OpenSSL 1.0"]
fn apaches_driver_outlasts_its_mistakes_a_failover_a_renewal_and_a_rotation() -> Result<()> {
    let library = client("MESORAFT_LIBMESOS", "apache/libmesos.so")?;
    run(&[
        &format!("export MESORAFT_LIBMESOS={}", library.display()),
        "mkdir -p 1/etc/mesoraft; echo MESOS_ZK_PORT=2181 > 1/etc/mesoraft/master",
        "INIT_FLAGS=--certificate_lifetime=90secs",
        FULL_CLUSTER,
        VOCABULARY,
        r#"token framework spark --users=$me --addresses=$NET.8 --dir=spark
        drive LIBPROCESS_IP=$NET.9
        status_has "cannot connect back to its driver at $NET.9:.*mesoraft join --dir"
        mesoraft join $(token framework spark --users=$me) --dir=spark
        echo spark guess > wrong; credential=wrong drive
        status_has 'its password is wrong'
        drive
        eventually 'grep registered events'
        launch web "echo \$\$ >> $PWD/began; exec sleep 1000"
        eventually 'grep "web TASK_RUNNING" events && test -s began'

        # The next leader has a certificate that is newer than the driver.
        serial() { openssl s_client -connect $NET.$1:5050 < /dev/null 2> /dev/null | openssl x509 -noout -serial; }
        for n in 1 2 3; do serial $n > serial-$n; done
        for n in 1 2 3; do eventually "serial $n | grep -vFf serial-$n"; done
        fail_over; works renewed

        mesoraft identities rotate > progress & rotation=$!
        eventually 'grep "spark .needs" progress'
        mesoraft identities renew --tls_dir=spark
        status_has 'rotation waits for spark at .*restart it'
        # The new leader does not know the driver's certificate until that returns.
        kill -STOP $driver; fail_over
        status_has 'rotation waits for spark .has yet to resubscribe'
        kill -CONT $driver
        status_has 'rotation waits for spark at .*restart it'
        works waiting
        drive
        wait $rotation
        grep 'rotation 1 is complete' progress
        eventually 'test $(cat ?/etc/mesoraft/identity/master/ca.pem | grep -c BEGIN) = 3'
        fail_over; works rotated

        # Behind a relay, only that learner sees the certificate.
        on 5 join --relay $(token master)
        detection=$NET.5:2182
        mesoraft identities renew --tls_dir=spark; drive; works relayed
        mesoraft identities rotate > second & rotation=$!
        eventually 'grep "spark .needs" second'
        mesoraft identities renew --tls_dir=spark
        status_has 'rotation waits for spark at .*restart it'
        drive
        wait $rotation; works last
        kill -0 $(cat began); test $(wc -l < began) = 1"#,
    ])
}
