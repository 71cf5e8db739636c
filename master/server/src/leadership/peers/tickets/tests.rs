use std::sync::Arc;

use credentials::Credential;
use master_core::Encoded;
use master_core::command::{AdmitAgent, AgentFacts, AnnounceLeader};
use master_core::fixture::{Fixture, raise_version, understanding, uuid_of};
use master_core::ids::AgentId;
use proto::internal::{AuthenticateMessage, SlaveReregisteredMessage};
use seams::Seams;
use tempfile::NamedTempFile;

use super::*;
use crate::leadership::Leadership;
use crate::leadership::fixture::{Listening, Reporting, admitted, master_over, reregistration};
use crate::{Master, MasterConfig, SecretsKeys};

const TERMS: [u64; 3] = [3, 5, 8];
const FORMER: u64 = TERMS[1];

/// An admitted agent, after three elections.
struct Site {
    master: Master,
    network: Arc<Reporting>,
    log: Fixture,
    agent: Listening,
    id: AgentId,
    token: Token,
    _files: [NamedTempFile; 2],
}

fn random() -> Token {
    Token::random(&Seams::real())
}

impl Site {
    async fn start() -> Site {
        let files = ["agent secret".to_owned(), "A".repeat(43) + "="].map(|text| {
            let file = NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            file
        });
        let mut config = MasterConfig {
            authenticate_agents: true,
            credentials: Some(files[0].path().to_owned()),
            secrets_keys: SecretsKeys::read(files[1].path()).unwrap(),
            ..MasterConfig::default()
        };
        config.encryption.api = crate::Protection::Required;
        let (network, agent, mut log) = (Arc::<Reporting>::default(), Listening::start().await, Fixture::new());
        *network.has_spares.lock().unwrap() = true;
        log.apply(raise_version(master_core::version::SUPPORTED));
        for term in TERMS {
            log.apply(AnnounceLeader {
                node_id: term,
                term,
                master: Encoded::new(&Default::default()),
                cluster_id: String::new(),
            });
        }
        Site {
            master: master_over(Seams::real().with_network(network.clone()), 2, config).await,
            id: admitted(&mut log, &agent, understanding(0)),
            token: random(),
            _files: files,
            network,
            log,
            agent,
        }
    }

    fn lead(&self) -> Leadership {
        let context = self.master.context().clone();
        Leadership::new(context, TERMS[2], "m1".to_owned(), self.log.registry.clone())
    }

    fn ticket(&self, term: u64) -> Token {
        let subject = subject(&self.log.registry, &self.agent.pid, term).unwrap();
        self.master
            .context()
            .config
            .secrets_keys
            .tickets(subject)
            .next()
            .unwrap()
    }

    fn challenge(&self, ticket: Token) -> String {
        tickets::challenge(ticket, self.master.context().pid.address, self.token)
    }

    fn answer(&self, secret: &str, challenge: &str) -> Return {
        let report = reregistration(&self.id, &self.agent.pid);
        Return::new(
            &Credential::new("agent", secret.into()),
            challenge,
            &report.name,
            report.body,
        )
    }

    fn valid(&self) -> Return {
        self.answer("secret", &self.challenge(self.ticket(FORMER)))
    }

    fn message(&self, name: &str, body: &impl prost::Message) -> Message {
        Message {
            name: name.to_owned(),
            body: body.encode_to_vec().into(),
            ..reregistration(&self.id, &self.agent.pid)
        }
    }

    async fn expect_rejection(&mut self, leadership: &mut Leadership, sent: &Return, token: Token) {
        let state = |it: &Leadership| (it.senders.token(&self.agent.pid), it.view().soft_state().proposals);
        let before = state(leadership);
        leadership.receive(&self.message(tickets::MESSAGE, sent), Some(token));
        assert_eq!(state(leadership), before);
        assert_eq!(self.agent.next().await.name, tickets::REJECTED);
    }
}

#[tokio::test]
async fn one_message_authenticates_and_reregisters_an_agent_once_and_the_response_has_the_next_ticket() {
    let mut site = Site::start().await;
    let (mut leadership, valid) = (site.lead(), site.valid());
    leadership.receive(&site.message(tickets::MESSAGE, &valid), Some(site.token));
    assert_eq!(leadership.senders.token(&site.agent.pid), Some(site.token));
    let asked = crate::replication::state_machine::ProposalId {
        term: TERMS[2],
        number: 1,
    };
    leadership.completion(crate::leadership::Completion::Confirmed(asked));
    let response = site.agent.next().await.body;
    assert_eq!(tickets::attached(&response), Some(site.ticket(TERMS[2])));
    assert_eq!(
        SlaveReregisteredMessage::decode(response).unwrap().slave_id,
        site.id.to_proto()
    );

    site.expect_rejection(&mut leadership, &valid, site.token).await;
    site.token = random();
    site.expect_rejection(&mut leadership, &site.valid(), site.token).await;
    site.master.shutdown(false).await;
}

#[tokio::test]
async fn an_answer_needs_the_secret_and_the_latest_ticket_and_is_bound_to_its_master_and_token() {
    let mut site = Site::start().await;
    let (mut leadership, ticket) = (site.lead(), site.ticket(FORMER));
    let mut of_other_kind = site.valid();
    of_other_kind.name = "mesos.internal.UnregisterSlaveMessage".to_owned();
    for sent in [
        site.answer("other", &site.challenge(ticket)),
        site.answer("secret", &site.challenge(random())),
        site.answer("secret", &site.challenge(site.ticket(TERMS[0]))),
        site.answer(
            "secret",
            &tickets::challenge(ticket, "127.0.0.1:1".parse().unwrap(), site.token),
        ),
        of_other_kind,
    ] {
        site.expect_rejection(&mut leadership, &sent, site.token).await;
    }
    site.expect_rejection(&mut leadership, &site.valid(), random()).await;
    site.master.shutdown(false).await;
}

#[tokio::test]
async fn a_ticket_replaces_neither_a_verified_connection_nor_an_exchange_that_has_overtaken_it() {
    let mut site = Site::start().await;
    let mut leadership = site.lead();
    *site.network.has_spares.lock().unwrap() = false;
    site.expect_rejection(&mut leadership, &site.valid(), site.token).await;

    *site.network.has_spares.lock().unwrap() = true;
    let pid = site.agent.pid.to_string();
    let request = site.message("mesos.internal.AuthenticateMessage", &AuthenticateMessage { pid });
    leadership.receive(&request, Some(site.token));
    assert_eq!(
        site.agent.next().await.name,
        "mesos.internal.AuthenticationMechanismsMessage"
    );
    site.expect_rejection(&mut leadership, &site.valid(), site.token).await;
    site.master.shutdown(false).await;
}

#[tokio::test]
async fn a_ticket_is_void_once_another_process_has_registered_at_its_address() {
    let mut site = Site::start().await;
    let late = site.valid();
    let facts = AgentFacts {
        pid: site.agent.pid.to_string().into(),
        resource_version: Some(uuid_of(77)),
        ..understanding(0)
    };
    site.log.apply(AdmitAgent {
        facts,
        replaces: Some(site.id.clone()),
    });
    assert_ne!(site.valid(), late);
    site.expect_rejection(&mut site.lead(), &late, site.token).await;
    site.master.shutdown(false).await;
}
