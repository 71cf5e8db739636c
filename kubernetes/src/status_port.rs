//! A port for people and for Prometheus: `/health` and `/metrics`. Open from the start of the process, also while it waits for its turn.

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;

use crate::metrics::Metrics;
use crate::plain_port::Port;
use crate::{Config, RunError};

/// Media type of OpenMetrics.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Opens the port; it is served until the returned future is dropped.
pub(crate) async fn open(config: &Config, metrics: Metrics) -> Result<impl Future<Output = ()> + use<>, RunError> {
    let address = config.status;
    let refused = |error: std::io::Error| RunError::Status {
        address,
        problem: error.to_string(),
    };
    let port = Port::bind(address, config.gate.as_ref()).await.map_err(refused)?;
    let routes = Router::new()
        .route("/health", get(health))
        .route("/metrics", get(show))
        .with_state(metrics);
    Ok(async move {
        if let Err(error) = port.serve(routes).await {
            tracing::error!(%error, "the health and metrics server stopped");
        }
    })
}

/// The process is well as long as it answers; the text says what it does.
async fn health(State(metrics): State<Metrics>) -> &'static str {
    match (metrics.leading.get(), metrics.subscribed.get()) {
        (0, _) => "waiting: another process is the leader\n",
        (_, 0) => "leading, but no Mesos master is reachable; pods keep running\n",
        _ => "leading\n",
    }
}

async fn show(State(metrics): State<Metrics>) -> impl IntoResponse {
    ([(CONTENT_TYPE, OPEN_METRICS)], metrics.text())
}
