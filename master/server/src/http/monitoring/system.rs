//! `/system/stats.json`: load and memory of the machine.

use libprocess::{HttpRequest, HttpResponse};
use metrics::host;
use serde_json::{Map, Value, json};

use crate::http::shared::answer::{json as json_answer, parameters};

/// What can be read; the rest is left out.
pub(crate) fn stats(request: &HttpRequest) -> HttpResponse {
    let figures: Map<String, Value> = host::samples()
        .iter()
        .map(|sample| figure(&sample.name, sample.value))
        .collect();
    json_answer(&parameters(request), &Value::Object(figures))
}

/// Names are others here than among the metrics, and counts have no fraction.
fn figure(name: &str, value: f64) -> (String, Value) {
    let name = name.trim_start_matches("system/");
    if name.starts_with("load_") {
        (format!("avg_{name}"), json!(value))
    } else {
        (name.to_owned(), json!(value as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_called_as_in_mesos() {
        assert_eq!(
            figure("system/load_1min", 0.5),
            ("avg_load_1min".to_owned(), json!(0.5))
        );
        assert_eq!(figure("system/cpus_total", 2.0), ("cpus_total".to_owned(), json!(2)));
    }
}
