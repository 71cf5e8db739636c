//! The calls of `/enrollment`.

use enrollment::compat::reveal_viewers;
use enrollment::{Call, Denial};
use serde::de::DeserializeOwned;

use super::{Operator, OperatorError, Question};

impl Operator {
    /// Makes a call at the leader, with retries. [`Call`] names the type of each response.
    pub async fn enrollment<T: DeserializeOwned>(&self, call: &Call) -> Result<Result<T, Denial>, OperatorError> {
        let body = Some(serde_json::json!(call).to_string().into());
        match self
            .put(
                None,
                &Question {
                    path: Call::PATH,
                    body,
                    repeatable: true,
                },
            )
            .await
        {
            Ok((peer, body)) => serde_json::from_slice(&body)
                .and_then(|value| serde_json::from_value(reveal_viewers(value)))
                .map(Ok)
                .map_err(|error| OperatorError::BadAnswer {
                    peer,
                    reason: error.to_string(),
                }),
            // Also from Apache Mesos and earlier releases.
            Err(OperatorError::Refused { status: 404, .. }) => Ok(Err(Denial::NoAuthority)),
            Err(OperatorError::Refused { ref text, .. }) if let Ok(denial) = serde_json::from_str(text) => {
                Ok(Err(denial))
            }
            Err(error) => Err(error),
        }
    }
}
