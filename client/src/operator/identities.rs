//! The calls of `/enrollment`.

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
            // Also from Apache Mesos.
            Err(OperatorError::Refused { status: 404, .. }) => Ok(Err(Denial::NoAuthority)),
            Err(OperatorError::Refused { ref text, .. }) if let Ok(denial) = serde_json::from_str(text) => {
                Ok(Err(denial))
            }
            Err(error) => Err(error),
        }
    }
}

/// A leader of release 0.7.0 lists each viewer as a monitor with a further field.
fn reveal_viewers(mut listing: serde_json::Value) -> serde_json::Value {
    for record in listing
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter(|it| it["is_viewer"] == true)
    {
        record["role"] = "viewer".into();
    }
    listing
}
