//! Real frameworks on a cluster from `init`, with the commands and settings of `docs/operating/running-frameworks.md`.

use anyhow::{Result, ensure};
use cluster_tests::framework::{self, Framework, Library};
use cluster_tests::site::Site;

use crate::singularity::{JAVA_OPTIONS, class_path};

/// Masters on 1 to 3, an agent on 4 and relays on 5 and 6. Toil cannot authenticate, and its executors send no token.
const INSTALL: &str = r#"
    on 1 init --agent=false
    for n in 2 3; do on $n join --agent=false $(token master); done
    mkdir -p 4/etc/mesoraft
    echo "MESOS_RESOURCES='cpus:8;mem:8192'" > 4/etc/mesoraft/agent
    on 4 join $(token agent)
    on 5 join --relay --lend=toil --users=root --executor_tokens=false $(token master)
    on 6 join --relay --lend=singularity --users=root $(token master)
    for name in pymesos mesos-go; do token framework $name --users=root --dir=$name; done"#;

const SINGULARITY: &str = r#"
    api() { curl -sSf --noproxy '*' -H Content-Type:application/json http://$NET.6:7099/singularity/api/"$@"; }
    deploy() {
      api requests -d '{"id": "'$1'", "requestType": "WORKER", "instances": 1}'
      api deploys -d '{"deploy": {"requestId": "'$1'", "id": "v1", "command": "echo $$ >>'$PWD/$1'; exec sleep 3600",
        "resources": {"cpus": 0.1, "memoryMb": 32, "numPorts": 0}}}'
      eventually test -s $1
    }"#;

const START: &str = r#"
    cat > singularity.yaml <<END
server: {type: simple, applicationContextPath: /singularity, connector: {type: http, port: 7099, bindHost: $NET.6}}
hostname: $NET.6
ui: {baseUrl: "http://$NET.6:7099/singularity"}
# It aborts after 5 s by default, which includes loading classes on a busy machine.
zookeeperAsyncTimeout: 60000
zookeeper: {quorum: "$NET.6:2181", zkNamespace: singularity}
mesos: {master: "$NET.6:5050", frameworkName: Singularity, frameworkId: Singularity, frameworkFailoverTimeout: 3600}
END
    java $JAVA com.hubspot.singularity.SingularityService server singularity.yaml >6/var/log/singularity.log 2>&1 &
    eventually 'grep "Finished startup" 6/var/log/singularity.log'
    deploy before

    mkdir toil
    (no_proxy='*' PYTHONDONTWRITEBYTECODE=1 TOIL_CHECK_ENV=True TOIL_HISTORY=False $TOIL file:$PWD/toil/jobs \
      --workDir=$PWD/toil --coordinationDir=$PWD/toil --batchSystem=mesos --mesosEndpoint=$NET.5:5050 --caching=false \
      --defaultMemory=256Mi --defaultDisk=16Mi --retryCount=0 && touch toil/finished) >5/var/log/toil.log 2>&1 &
    eventually test -e toil/started
    test $(code 4:5051/state) = 401"#;

const DISTURB: &str = r#"
    killed=$(leader 1)
    stop $killed master
    deploy after-failover
    start $killed master
    eventually mesoraft status
    for name in pymesos mesos-go; do
      mesoraft identities renew --follow --tls_dir=$name >$name.renewal 2>&1 &
    done
    mesoraft identities rotate
    deploy after-rotation
    touch toil/continue
    eventually 'grep "result: 29" 5/var/log/toil.log && test -e toil/finished'
    test $(wc -l <toil/started) = 1
    test $(wc -l <before) = 1
    kill -0 $(cat before)
    test $(grep -c "Finished startup" 6/var/log/singularity.log) = 1"#;

#[test]
#[ignore = "needs root, Go, Java, Maven and Python 3.10"]
fn pymesos_mesos_go_toil_and_singularity_outlast_a_failover_and_a_rotation() -> Result<()> {
    let site = Site::new()?;
    site.run(INSTALL)?;
    let variables = format!(
        "JAVA='{} -cp {}' TOIL='{} {}'",
        JAVA_OPTIONS.join(" "),
        class_path()?,
        framework::toil_python()?.display(),
        framework::scripts().join("toil/workflow.py").display()
    );
    site.run(&[&variables, SINGULARITY, START].join("\n"))?;

    let start = |library, masters: String, name: &str, options: &[String]| {
        let options = Vec::from_iter(
            ["--long=2", "--agents=1", "--shorts"]
                .into_iter()
                .chain(options.iter().map(|it| &**it)),
        );
        Framework::start_in(library, &site.path(""), &masters, name, &options)
    };
    let (net, file) = (&site.network, |flag: &str, name: &str| {
        format!("--{flag}={}", site.path(name).display())
    });
    let (of_python, of_go) = (
        file("credential", "pymesos/credential"),
        file("credential", "mesos-go/credential"),
    );
    let (detected, voters) = (
        format!("zk://{net}.5:2182/mesos"),
        format!("{net}.1:5050,{net}.2:5050,{net}.3:5050"),
    );
    let mut frameworks = [
        start(Library::Pymesos, format!("{net}.5:5050"), "python", &[of_python])?,
        start(
            Library::MesosGo("v0"),
            detected.clone(),
            "driver",
            std::slice::from_ref(&of_go),
        )?,
        start(Library::MesosGo("v0"), detected, "borrower", &[])?,
        start(
            Library::MesosGo("v1"),
            voters,
            "direct",
            &[of_go, file("ca_file", "mesos-go/ca.pem")],
        )?,
    ];
    frameworks.iter().try_for_each(|it| it.wait_for_running(2))?;

    site.run(&[SINGULARITY, DISTURB].join("\n"))?;
    for framework in &mut frameworks {
        framework.wait_for_progress(3)?;
        framework.wind_down()?;
        framework.check()?;
    }
    for relayed in &frameworks[..3] {
        let subscriptions = relayed.journal()?.events("subscribed", 0).count();
        ensure!(subscriptions == 1, "{} has noticed a disturbance", relayed.id()?);
    }

    site.run("mesoraft identities revoke toil")?;
    frameworks[2].wait_until("the driver with the lent identity is disconnected", |journal| {
        Ok(journal.events("error", 0).next().is_some())
    })
}
