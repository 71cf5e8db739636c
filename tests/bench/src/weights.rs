//! The smallest write of the Mesos operator API.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, ensure};
use libprocess::{HttpClient, Request};
use seams::Seams;
use serde_json::json;

use crate::load::Client;

/// Largest answer to a write.
const ANSWER_BYTES_MAX: usize = 1 << 16;

/// Changes a weight with UPDATE_WEIGHTS, on connections that stay open.
#[derive(Clone)]
pub struct WeightClient {
    http: HttpClient,
    master: String,
}

impl WeightClient {
    /// It connects when it has to.
    pub fn new(master: SocketAddr) -> Self {
        WeightClient {
            http: HttpClient::new(Seams::real()),
            master: master.to_string(),
        }
    }
}

impl Client for WeightClient {
    async fn call(&mut self) -> Result<()> {
        static WEIGHT: AtomicU64 = AtomicU64::new(1);
        let weights = json!([{"role": "bench", "weight": WEIGHT.fetch_add(1, Ordering::Relaxed)}]);
        let call = json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": weights}});
        let request = Request::post("/api/v1", "application/json", call.to_string());
        let response = self.http.request(&self.master, request).await?;
        let text = response.body.collect(ANSWER_BYTES_MAX).await?;
        ensure!(response.status == 200, "{}: {text:?}", response.status);
        Ok(())
    }
}
