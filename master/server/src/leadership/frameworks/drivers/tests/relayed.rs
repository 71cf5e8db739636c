//! Drivers behind a relay get no more than they would from the leader.

use proto::internal::{
    DeactivateFrameworkMessage, FrameworkRegisteredMessage, KillTaskMessage, RescindResourceOfferMessage,
    ResourceOffersMessage, ReviveOffersMessage, UnregisterFrameworkMessage,
};

use super::authentication::{authenticate, register};
use super::framework::{error, is_connected, named, registered, subscribe, until_connected_is, version};
use super::peer::{Peer, agent, master_with, scalar};
use crate::leadership::fixture::master_among;
use crate::{Master, MasterConfig, RelaySettings};

async fn relay(config: MasterConfig) -> Master {
    let relay = Some(RelaySettings::default());
    let master = master_among(1, MasterConfig { relay, ..config }).await;
    let mut leader = master.context().leader.subscribe();
    leader.wait_for(|view| view.is_here()).await.unwrap();
    master
}

fn relayed_frameworks(master: &Master) -> f64 {
    master.context().relay.as_ref().unwrap().samples()[0].value
}

#[tokio::test]
async fn authentication_acls_and_rate_limits_apply_to_the_principal_of_the_driver() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "marathon secret\nspark secret\n").unwrap();
    let acls = br#"{"register_frameworks": [{"principals": {"values": ["spark"]}, "roles": {"type": "NONE"}}]}"#;
    let limits = r#"{"limits":[{"principal":"marathon","qps":0.0001,"capacity":2}]}"#;
    let master = relay(MasterConfig {
        credentials: Some(file.path().to_owned()),
        authenticate_frameworks: true,
        acls: Some(authorization::Acls::parse(acls).unwrap().into()),
        rate_limits: Some(limits.parse().unwrap()),
        ..MasterConfig::default()
    })
    .await;
    let mut spark = Peer::start("scheduler(1)", &master).await;
    spark.send(&register(None));
    assert!(error(&mut spark).await.ends_with("is not authenticated"));
    authenticate(&mut spark, "spark").await;
    spark.send(&register(Some("marathon")));
    assert!(
        error(&mut spark)
            .await
            .contains("does not match authenticated principal 'spark'")
    );
    spark.send(&register(None));
    assert!(
        error(&mut spark)
            .await
            .starts_with("Not authorized to register framework")
    );

    let mut marathon = Peer::start("scheduler(1)", &master).await;
    authenticate(&mut marathon, "marathon").await;
    marathon.send(&register(None));
    let framework_id = marathon.next::<FrameworkRegisteredMessage>().await.framework_id;
    assert_eq!(relayed_frameworks(&master), 1.0);
    for _ in 0..4 {
        marathon.send(&ReviveOffersMessage {
            framework_id: framework_id.clone(),
            roles: Vec::new(),
        });
    }
    assert_eq!(
        error(&mut marathon).await,
        "Message mesos.scheduler.Call dropped: capacity(2) exceeded"
    );
    master.shutdown(false).await;
}

#[tokio::test]
async fn only_force_takes_a_framework_over_and_only_its_driver_speaks_for_it() {
    let master = relay(MasterConfig::default()).await;
    let (mut first, id) = registered(&master, "first", 600.0).await;
    let mut second = Peer::start("second", &master).await;
    second.send(&KillTaskMessage {
        framework_id: id.clone(),
        task_id: "t".into(),
        ..KillTaskMessage::default()
    });
    assert_eq!(error(&mut second).await, "Framework disconnected");
    second.send(&subscribe(named(&id, 600.0), false));
    assert_eq!(error(&mut second).await, "Framework failed over");

    let mut third = Peer::start("third", &master).await;
    third.send(&subscribe(named(&id, 600.0), true));
    third.next::<FrameworkRegisteredMessage>().await;
    assert_eq!(error(&mut first).await, "Framework failed over");
    third.send(&subscribe(named(&id, 600.0), false));
    third.next::<FrameworkRegisteredMessage>().await;
    assert_eq!(is_connected(&master, &id).await, Some(true));
    master.shutdown(false).await;
}

#[tokio::test]
async fn an_aborted_driver_loses_its_offers_and_can_still_tear_its_framework_down() {
    let master = relay(MasterConfig::default()).await;
    let _agent = agent(
        &master,
        vec![scalar("cpus", 1.0), scalar("mem", 64.0)],
        Vec::new(),
        version(),
    )
    .await;
    let (mut driver, framework_id) = registered(&master, "scheduler", 600.0).await;
    driver.next::<ResourceOffersMessage>().await;
    driver.send(&DeactivateFrameworkMessage {
        framework_id: framework_id.clone(),
    });
    driver.next::<RescindResourceOfferMessage>().await;
    driver.send(&UnregisterFrameworkMessage {
        framework_id: framework_id.clone(),
    });
    until_connected_is(&master, &framework_id, None).await;
    master.shutdown(false).await;
}

#[tokio::test]
async fn the_failover_timeout_starts_when_the_driver_dies() {
    let master = relay(MasterConfig::default()).await;
    let (driver, id) = registered(&master, "scheduler", 0.0).await;
    drop(driver);
    until_connected_is(&master, &id, None).await;
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_removed_secret_disconnects_a_driver_with_or_without_a_relay_and_keeps_its_framework() {
    for is_relayed in [false, true] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "marathon secret").unwrap();
        let config = MasterConfig {
            credentials: Some(file.path().to_owned()),
            authenticate_frameworks: true,
            ..MasterConfig::default()
        };
        let master = if is_relayed {
            relay(config).await
        } else {
            master_with(config).await
        };
        let mut driver = Peer::start("scheduler(1)", &master).await;
        authenticate(&mut driver, "marathon").await;
        driver.send(&register(None));
        let id = driver.next::<FrameworkRegisteredMessage>().await.framework_id;

        std::fs::write(&file, "marathon other").unwrap();
        master.reload_credentials().unwrap();
        assert!(error(&mut driver).await.contains("its secret was removed"));
        until_connected_is(&master, &id, Some(false)).await;
        let warning = crate::actor::ask(master.context(), |it| it.unregistered().revoked_frameworks_warning()).await;
        assert!(warning.unwrap().unwrap().contains(&id.value));
        driver.send(&register(None));
        assert!(error(&mut driver).await.ends_with("is not authenticated"));
        master.shutdown(false).await;
    }
}
