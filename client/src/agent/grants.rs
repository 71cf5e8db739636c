//! Decides what an agent is shown: a grant if it has joined with a token, and otherwise the password.
//!
//! The masters say which applies, because an agent could lie to collect passwords.

use std::time::Duration;

use enrollment::{Call, Denial};
use futures_util::future::join_all;
use seams::Seams;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::http::Http;
use crate::{Encoding, MasterList, Operator, OperatorError};

/// A third of a grant's lifetime.
const REUSE: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(5);

/// For one agent.
#[derive(Debug)]
pub(super) struct Grants {
    masters: MasterList,
    operator: Operator,
    last: Mutex<Option<(Instant, Http)>>,
}

impl Grants {
    pub(super) fn new(masters: &MasterList, seams: &Seams) -> Grants {
        let operator = Operator::new(masters, Encoding::Json, seams.clone()).with_limit(TIMEOUT);
        Grants {
            masters: masters.clone(),
            operator,
            last: Mutex::default(),
        }
    }

    pub(super) async fn authorize(&self, http: &Http, address: &str) -> Result<Http, OperatorError> {
        let mut last = self.last.lock().await;
        if let Some((_, http)) = last.as_ref().filter(|(at, _)| at.elapsed() < REUSE) {
            return Ok(http.clone());
        }
        // No agent knows an issued password.
        let password = self
            .masters
            .credential()
            .filter(|_| !self.masters.has_issued_credential());
        let http = match self
            .operator
            .enrollment::<Option<String>>(&Call::Grant(address.to_owned()))
            .await
        {
            Ok(Ok(Some(grant))) => http.clone().with_bearer_token(Some(grant)),
            Ok(Ok(None) | Err(Denial::NoAuthority)) => http.clone().with_credential(password),
            Ok(Err(denial)) => {
                return Err(OperatorError::Refused {
                    peer: "the leader".to_owned(),
                    status: denial.status(),
                    text: denial.to_string(),
                });
            }
            // In a cluster without identities, agents can be inspected while there is no leader.
            Err(_) if password.is_some() && !self.has_authority().await => http.clone().with_credential(password),
            Err(error) => return Err(error),
        };
        Ok(last.insert((Instant::now(), http)).1.clone())
    }

    async fn has_authority(&self) -> bool {
        let masters = self.operator.finder().known();
        join_all(masters.iter().map(|master| self.operator.get_from(master, Call::PATH)))
            .await
            .iter()
            .any(Result::is_ok)
    }
}
