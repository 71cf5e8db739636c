//! Measured values as masters and agents tell them: named as in Mesos, and the same for Prometheus.
//!
//! Must never count anything itself: who counts says what it has counted.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod host;
pub mod prometheus;
pub mod tls;

/// Whether a value only grows while the process lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It may grow and shrink.
    Gauge,
    /// It only grows.
    Counter,
}

/// One measured value.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Mesos's name, with slashes.
    pub name: String,
    /// What kind of value it is.
    pub kind: Kind,
    /// The value.
    pub value: f64,
}

impl Sample {
    /// A value that may grow and shrink.
    pub fn gauge(name: impl Into<String>, value: f64) -> Self {
        Sample {
            name: name.into(),
            kind: Kind::Gauge,
            value,
        }
    }

    /// A value that only grows.
    pub fn counter(name: impl Into<String>, value: u64) -> Self {
        Sample {
            name: name.into(),
            kind: Kind::Counter,
            // Exact below 2^53.
            value: value as f64,
        }
    }
}
