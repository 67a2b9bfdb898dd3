//! `sys/metrics`. A client with a token that may read them gets all. A node that cannot check tokens (it is
//! sealed, has no cluster yet or cannot record its callers) needs monitoring most, so it serves its health
//! metrics, and no others, to every client.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::failure::Failure;
use crate::service::Service;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::route::Route;
use crate::{gauges, metrics};

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Answers a request for the metrics that was let in, with its records if it is to leave any.
pub async fn answer(
    service: &Arc<Service>,
    lookup: &Result<&'static Route, Failure>,
    call: &mut Call,
) -> Answer {
    if call.opens_metrics || service.node().config.unauthenticated_metrics_access {
        return render_answer(service, call, without_callers)
            .unwrap_or_else(|failure| Answer::failure(&failure));
    }
    call.trace = service.trace(lookup).await;
    let answer = service.recorded(lookup, call).await;
    if answer.status < 500 {
        return answer;
    }
    let filter = |text: &str| metrics::public_only(text);
    render_answer(service, call, filter).unwrap_or_else(|failure| Answer::failure(&failure))
}

fn without_callers(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.contains(metrics::HEAVY_CALLER)).collect()
}

/// All metrics, for clients that may read them.
///
/// # Errors
/// There is no such format.
pub fn all(service: &Service, call: &Call) -> Result<Answer, Failure> {
    render_answer(service, call, str::to_owned)
}

/// Prometheus text, or a JSON form of the same for clients that ask for none.
fn render_answer(service: &Service, call: &Call, filter: impl Fn(&str) -> String) -> Result<Answer, Failure> {
    let node = service.node();
    gauges::observe(node);
    let text = node.prometheus.as_ref().map(metrics::render);
    let text = filter(&text.unwrap_or_default());
    match call.query.first("format") {
        Some("prometheus") => Ok(Answer {
            content_type: PROMETHEUS.into(),
            ..Answer::new(200, metrics::with_vault_names(text))
        }),
        None | Some("") => Ok(Answer::bare(200, &as_json(&text))),
        Some(_) => Err(Failure::invalid("the query parameter 'format' must be 'prometheus' or absent")),
    }
}

/// Each sample as `{"Name", "Value", "Labels"}`, under Vault's key for gauges.
fn as_json(text: &str) -> Value {
    let gauges: Vec<_> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| {
            let (sample, value) = line.rsplit_once(' ')?;
            let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
            let labels: serde_json::Map<_, _> = labels
                .trim_end_matches('}')
                .split(',')
                .filter_map(|label| {
                    let (name, value) = label.split_once('=')?;
                    Some((name.to_owned(), json!(value.trim_matches('"'))))
                })
                .collect();
            Some(json!({ "Name": name, "Value": value.parse::<f64>().ok()?, "Labels": labels }))
        })
        .collect();
    json!({ "Gauges": gauges, "Counters": [], "Samples": [], "Points": [] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_becomes_json_samples() {
        let json = as_json("# HELP x\nx_total{operation=\"secret_read\",status=\"2xx\"} 3\ny 1.5\n");
        assert_eq!(json["Gauges"][0]["Labels"]["status"], "2xx");
        assert_eq!(json["Gauges"][1], json!({ "Name": "y", "Value": 1.5, "Labels": {} }));
    }
}
