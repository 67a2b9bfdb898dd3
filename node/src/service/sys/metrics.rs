//! `sys/metrics`. A client with a token that may read them gets all. A node that cannot check tokens (it is
//! sealed, has no cluster yet or cannot record its callers) needs monitoring most, so it serves its health
//! metrics, and no others, to every client.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_schema::{Encode as _, Request, Response};

use crate::failure::Failure;
use crate::service::Service;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::route::Route;
use crate::{gauges, metrics};

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Request)]
pub struct MetricsQuery {
    /// Answer in Prometheus's text format instead of JSON.
    #[api(choice = "prometheus")]
    format: String,
}

#[derive(Default, Response)]
pub struct Metrics {
    #[api(rename = "Gauges")]
    gauges: Vec<MetricSample>,
    #[api(rename = "Counters")]
    counters: Vec<MetricSample>,
    #[api(rename = "Samples")]
    samples: Vec<MetricSample>,
    #[api(rename = "Points")]
    points: Vec<MetricSample>,
}

#[derive(Response)]
struct MetricSample {
    #[api(rename = "Name")]
    name: String,
    #[api(rename = "Value")]
    value: f64,
    #[api(rename = "Labels")]
    labels: BTreeMap<String, String>,
}

/// Answers a request for the metrics that has passed the rate limits, and audits it unless the metrics need
/// no token.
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

    // This node could not check or record the caller, so it serves only its health metrics.
    let filter = |text: &str| metrics::public_only(text);
    render_answer(service, call, filter).unwrap_or_else(|failure| Answer::failure(&failure))
}

fn without_callers(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.contains(metrics::HEAVY_CALLER)).collect()
}

/// Answers with all metrics, for clients that may read them.
///
/// # Errors
/// There is no such format.
pub fn all(service: &Service, call: &Call) -> Result<Answer, Failure> {
    render_answer(service, call, str::to_owned)
}

/// Renders the metrics as Prometheus text, or as JSON for clients that name no format.
fn render_answer(service: &Service, call: &Call, filter: impl Fn(&str) -> String) -> Result<Answer, Failure> {
    let node = service.node();
    gauges::observe(node);
    let text = node.prometheus.as_ref().map(metrics::render);
    let text = filter(&text.unwrap_or_default());
    match MetricsQuery::parse(&call.query.first_fields())?.format.as_str() {
        "prometheus" => Ok(Answer {
            content_type: PROMETHEUS.into(),
            ..Answer::new(200, metrics::with_vault_names(text))
        }),
        "" => Ok(Answer::bare(200, &samples_in(&text).view())),
        _ => Err(Failure::invalid("the query parameter 'format' must be 'prometheus' or absent")),
    }
}

/// Converts Prometheus text into Vault's JSON form. All samples are listed as gauges.
fn samples_in(text: &str) -> Metrics {
    let gauges: Vec<_> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| {
            let (sample, value) = line.rsplit_once(' ')?;
            let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
            let labels = labels
                .trim_end_matches('}')
                .split(',')
                .filter_map(|label| {
                    let (name, value) = label.split_once('=')?;
                    Some((name.to_owned(), value.trim_matches('"').to_owned()))
                })
                .collect();
            Some(MetricSample { name: name.to_owned(), value: value.parse().ok()?, labels })
        })
        .collect();
    Metrics { gauges, ..Metrics::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn prometheus_text_becomes_json_samples() {
        let json =
            samples_in("# HELP x\nx_total{operation=\"secret_read\",status=\"2xx\"} 3\ny 1.5\n").to_json();
        assert_eq!(json["Gauges"][0]["Labels"]["status"], "2xx");
        assert_eq!(json["Gauges"][1], json!({ "Name": "y", "Value": 1.5, "Labels": {} }));
    }
}
