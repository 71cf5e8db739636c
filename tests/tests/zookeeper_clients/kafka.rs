//! A Kafka 3.9 broker with the masters as its only ZooKeeper.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::{self, Fault, SMALL_JVM, Session, Stat};
use local_cluster::ports::free_port;

/// Starts the broker and waits until it serves.
fn start(broker: &mut Node) -> Result<()> {
    let starts = |broker: &Node| broker.log_text().matches("[KafkaServer id=0] started").count();
    let before = starts(broker);
    broker.start()?;
    wait_until("Kafka starts", 3 * PATIENCE, || {
        Ok(starts(broker) > before || !broker.is_running())
    })?;
    ensure!(broker.is_running(), "Kafka has exited");
    Ok(())
}

/// Has `Topics.java` add a topic and verify the settings and records of all.
fn verify(client: &mut Node, topic: &str) -> Result<()> {
    writeln!(client.stdin()?, "{topic}")?;
    let line = format!("verified {topic}");
    wait_until(&line, 3 * PATIENCE, || {
        Ok(client.log_text().contains(&line) || !client.is_running())
    })?;
    ensure!(
        client.is_running(),
        "the client failed at {topic}: {}",
        client.log_text()
    );
    Ok(())
}

/// The ephemeral node of the controller, which a lost session would replace.
fn controller(cluster: &mut Cluster) -> Result<Stat> {
    let leader = cluster.wait_for_leader()?;
    wait_for("a session", PATIENCE, || {
        Session::open(cluster.zk_port(leader)).map(Some)
    })?
    .stat("/kafka/controller")?
    .context("Kafka has no controller")
}

#[test]
#[ignore = "long: cargo xtask zookeeper"]
fn soak_kafka_keeps_its_session_and_topics_through_every_fault() -> Result<()> {
    let mut cluster = zookeeper::store().start()?;
    let (folder, address) = (cluster.folder(), format!("127.0.0.1:{}", free_port()));
    let settings = format!(
        "broker.id=0\nlisteners=PLAINTEXT://{address}\nlog.dirs={}/kafka\nzookeeper.connect={}/kafka\n\
         auto.create.topics.enable=false\n",
        folder.display(),
        zookeeper::hosts(&cluster),
    );
    let file = folder.join("kafka.properties").display().to_string();
    std::fs::write(&file, settings)?;
    let mut broker = zookeeper::java("kafka", folder, "kafka", &SMALL_JVM, &["kafka.Kafka", &file])?;
    let arguments = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "Topics", &address];
    let mut client = zookeeper::java("kafka", folder, "topics", &SMALL_JVM, &arguments)?;
    start(&mut broker)?;
    client.start()?;
    verify(&mut client, "first")?;
    let elected = controller(&mut cluster)?;
    for fault in Fault::ALL {
        fault.inject(&mut cluster)?;
        verify(&mut client, fault.name())?;
        ensure!(
            controller(&mut cluster)? == elected,
            "Kafka lost its session in the {}",
            fault.name()
        );
    }
    // A new process knows only the topics that the store has kept.
    broker.terminate(PATIENCE)?;
    start(&mut broker)?;
    verify(&mut client, "last")?;
    drop((client, broker));
    cluster.passed()
}
