//! Drivers that have to prove who they are before they subscribe.

use credentials::{Credential, SecretString, cram_md5};
use proto::internal::{
    AuthenticateMessage, AuthenticationStartMessage, AuthenticationStepMessage, FrameworkRegisteredMessage,
    RegisterFrameworkMessage,
};
use proto::v1::FrameworkInfo;

use super::framework::{error, info};
use super::peer::{Peer, master_with};
use crate::MasterConfig;

pub(super) fn register(principal: Option<&str>) -> RegisterFrameworkMessage {
    let framework = FrameworkInfo {
        principal: principal.map(str::to_owned),
        ..info(60.0)
    };
    RegisterFrameworkMessage { framework }
}

/// With the secret `secret`.
pub(super) async fn authenticate(driver: &mut Peer, principal: &str) {
    let pid = driver.pid.to_string();
    driver.send(&AuthenticateMessage { pid });
    complete_authentication(driver, principal).await;
}

async fn complete_authentication(driver: &mut Peer, principal: &str) {
    let mechanisms = driver
        .next_message("mesos.internal.AuthenticationMechanismsMessage")
        .await;
    let session = mechanisms.from.unwrap();
    let start = AuthenticationStartMessage {
        mechanism: cram_md5::MECHANISM.to_owned(),
        data: None,
    };
    driver.send_to(&session, &start);
    let challenge = driver.next_message("mesos.internal.AuthenticationStepMessage").await;
    let challenge: AuthenticationStepMessage = prost::Message::decode(challenge.body).unwrap();
    let credential = Credential::new(principal, SecretString::from("secret"));
    let data = cram_md5::answer(&credential, &challenge.data).into();
    driver.send_to(&session, &AuthenticationStepMessage { data });
    driver
        .next_message("mesos.internal.AuthenticationCompletedMessage")
        .await;
}

#[tokio::test]
async fn a_driver_subscribes_as_the_principal_it_has_proved() {
    let file = std::env::temp_dir().join(format!("drivers-{}.credentials", std::process::id()));
    std::fs::write(&file, "marathon secret\n").unwrap();
    let config = MasterConfig {
        credentials: Some(file.clone()),
        authenticate_frameworks: true,
        ..MasterConfig::default()
    };
    let master = master_with(config).await;
    let mut driver = Peer::start("scheduler(1)", &master).await;
    let pid = driver.pid.to_string();
    driver.send(&register(None));
    assert_eq!(
        error(&mut driver).await,
        format!("Framework at {pid} is not authenticated")
    );

    authenticate(&mut driver, "marathon").await;
    driver.send(&register(Some("spark")));
    assert_eq!(
        error(&mut driver).await,
        "Framework principal 'spark' does not match authenticated principal 'marathon'"
    );
    driver.send(&register(None));
    driver.next::<FrameworkRegisteredMessage>().await;
    master.shutdown(false).await;
    std::fs::remove_file(file).unwrap();
}

#[tokio::test]
async fn a_driver_without_the_right_to_its_role_is_ended() {
    let text = br#"{"register_frameworks": [{"principals": {"values": ["spark"]}, "roles": {"type": "NONE"}}]}"#;
    let acls = Some(authorization::Acls::parse(text).unwrap().into());
    let master = master_with(MasterConfig {
        acls,
        ..MasterConfig::default()
    })
    .await;
    let mut driver = Peer::start("scheduler(1)", &master).await;
    driver.send(&register(Some("spark")));
    assert_eq!(
        error(&mut driver).await,
        "Not authorized to register framework  with roles { * }"
    );
    driver.send(&register(Some("marathon")));
    driver.next::<FrameworkRegisteredMessage>().await;
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_registration_that_an_update_has_overtaken_during_authentication_is_dropped() {
    use proto::internal::{RegisterSlaveMessage, SlaveRegisteredMessage, UpdateOperationStatusMessage};

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "agents secret\n").unwrap();
    let master = master_with(MasterConfig {
        credentials: Some(file.path().to_owned()),
        authenticate_agents: true,
        ..MasterConfig::default()
    })
    .await;
    let registration = |hostname: &str| {
        let mut message = RegisterSlaveMessage {
            version: Some(crate::MESOS_VERSION.to_owned()),
            ..Default::default()
        };
        message.slave.hostname = hostname.to_owned();
        message
    };
    for (name, is_overtaken, expected) in [("slave(1)", false, "held"), ("slave(2)", true, "repeated")] {
        let mut agent = Peer::start(name, &master).await;
        agent.send(&AuthenticateMessage {
            pid: agent.pid.to_string(),
        });
        agent.send(&registration("held"));
        if is_overtaken {
            agent.send(&UpdateOperationStatusMessage::default());
        }
        complete_authentication(&mut agent, "agents").await;
        if is_overtaken {
            agent.send(&registration("repeated"));
        }
        let id = agent.next::<SlaveRegisteredMessage>().await.slave_id;
        assert_eq!(master.registry().agent(&(&id).into()).unwrap().hostname(), expected);
    }
    master.shutdown(false).await;
}
