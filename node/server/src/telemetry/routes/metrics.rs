//! `sys/metrics`. A client with a token that may read them gets all. Where the metrics need no token, every
//! client gets all but those that name clients. A node that cannot check tokens (it is sealed, has no cluster
//! yet or cannot record its callers) needs monitoring most, so it serves its health metrics, and no others, to
//! every client.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_schema::{Choice, Either, OneOf, Request, Response};
use hyper::header::ACCEPT;

use super::gauges;
use crate::failure::Failure;
use crate::membership::autopilot::Settings;
use crate::pipeline::answer::JSON;
use crate::pipeline::route::Route;
use crate::pipeline::{Answer, Bare, Call, Service};
use crate::telemetry::metrics;
use crate::telemetry::metrics::vault_counters::{self, INTERVAL, Summary};

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The media types by which scrapers ask for Prometheus text. Vault knows the first two.
const PROMETHEUS_TYPES: [&str; 3] = ["application/openmetrics-text", "prometheus/telemetry", "version=0.0.4"];

#[derive(Request)]
pub struct MetricsQuery {
    /// Answer in Prometheus's text format instead of JSON. Default: as the header `Accept` asks.
    format: OneOf<MetricsFormat>,
}

#[derive(Clone, Copy, PartialEq, Eq, Choice)]
enum MetricsFormat {
    Prometheus,
}

#[derive(Default, Response)]
pub struct Metrics {
    /// The time of the values, such as `2030-01-02 15:04:05 +0000 UTC`.
    #[api(rename = "Timestamp")]
    timestamp: String,
    #[api(rename = "Gauges")]
    gauges: Vec<MetricSample>,
    /// Vault's counters, for the last ten seconds.
    #[api(rename = "Counters")]
    counters: Vec<MetricSummary>,
    /// Vault's timers in milliseconds, for the last ten seconds.
    #[api(rename = "Samples")]
    samples: Vec<MetricSummary>,
    /// The gauges that may have fractions, if the request has `Accept: application/json`.
    #[api(rename = "Points")]
    points: Vec<MetricSample>,
}

/// A number that is written without a fraction if it has none, because Telegraf parses some as integers.
type Number = Either<i64, f64>;

#[derive(Response)]
struct MetricSample {
    #[api(rename = "Name")]
    name: String,
    #[api(rename = "Value")]
    value: Number,
    #[api(rename = "Labels")]
    labels: BTreeMap<String, String>,
}

#[derive(Response)]
struct MetricSummary {
    #[api(rename = "Name")]
    name: String,
    #[api(rename = "Count")]
    count: u64,
    /// The sum for each second.
    #[api(rename = "Rate")]
    rate: f64,
    #[api(rename = "Sum")]
    sum: Number,
    #[api(rename = "Min")]
    min: Number,
    #[api(rename = "Max")]
    max: Number,
    #[api(rename = "Mean")]
    mean: f64,
    #[api(rename = "Stddev")]
    deviation: f64,
    #[api(rename = "Labels")]
    labels: BTreeMap<String, String>,
}

/// Which of the metrics a client gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    All,
    /// All but those that name clients.
    WithoutCallers,
    /// Only the node's health.
    Public,
}

/// Answers a request for the metrics that has passed the rate limits, and audits it unless the metrics need
/// no token.
pub async fn answer(
    service: &Arc<Service>,
    lookup: &Result<&'static Route, Failure>,
    call: &mut Call,
) -> Answer {
    if call.opens_metrics || service.node().config.unauthenticated_metrics_access {
        return render_answer(service, call, Extent::WithoutCallers)
            .map_or_else(|failure| Answer::failure(&failure), Answer::erase_type);
    }

    call.trace = service.trace(lookup).await;
    let answer = service.answer_audited(lookup, call).await;
    if answer.status < 500 {
        return answer;
    }

    // This node could not check or record the caller, so it serves only its health metrics.
    render_answer(service, call, Extent::Public)
        .map_or_else(|failure| Answer::failure(&failure), Answer::erase_type)
}

fn without_callers(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.contains(metrics::HEAVY_CALLER)).collect()
}

/// Answers with all metrics, for clients that may read them.
///
/// # Errors
/// There is no such format.
pub fn all(service: &Service, call: &Call) -> Result<Answer<Bare<Metrics>>, Failure> {
    render_answer(service, call, Extent::All)
}

/// Renders the metrics in the format that the query names, or else in the one that `Accept` asks for.
fn render_answer(service: &Service, call: &Call, extent: Extent) -> Result<Answer<Bare<Metrics>>, Failure> {
    let accepted = call.headers.sent.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accepted = Vec::from_iter(accepted).join(",");
    let is_prometheus = match MetricsQuery::parse(&call.query.first_fields())?.format {
        OneOf::Known(MetricsFormat::Prometheus) => true,
        format if format.is_empty() => {
            PROMETHEUS_TYPES.iter().any(|media_type| accepted.contains(media_type))
        }
        _ => return Err(Failure::invalid("the query parameter 'format' must be 'prometheus' or absent")),
    };

    let node = service.node();
    let autopilot = node.cluster().and_then(|cluster| Settings::of(&cluster).ok()).unwrap_or_default();
    gauges::observe(node, autopilot.max_trailing_logs);
    ::metrics::gauge!("conclave_guarded_streams").set(service.key_relay.stream_count() as f64);
    let text = node.prometheus.as_ref().map(metrics::render).unwrap_or_default();
    let text = match extent {
        Extent::All => text,
        Extent::WithoutCallers => without_callers(&text),
        Extent::Public => metrics::public_only(&text),
    };

    let is_public_only = extent == Extent::Public;
    if is_prometheus {
        let text = metrics::with_vault_names(text, is_public_only);
        return Ok(Answer { content_type: PROMETHEUS.into(), ..Answer::new(200, text) }.assume_type());
    }

    let mut json = to_json(&text, is_public_only);
    // Telegraf sends this header, and refuses the whole response if one gauge has a fraction. Other clients
    // find all values among the gauges, as they did in earlier releases.
    if accepted == JSON {
        (json.gauges, json.points) = std::mem::take(&mut json.gauges).into_iter().partition(is_always_whole);
    }
    Ok(Answer::bare(200, &json))
}

/// Converts Prometheus text into Vault's JSON form, and adds the metrics with Vault's names.
fn to_json(text: &str, is_public_only: bool) -> Metrics {
    let now = jiff::Timestamp::from_nanosecond(conclave_runtime::clock::wall_clock_ns()).unwrap_or_default();
    let timestamp = now.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string();
    let mut json = Metrics { timestamp, gauges: samples_in(text), ..Metrics::default() };

    for (name, _, value) in metrics::vault_gauges(text) {
        json.gauges.push(MetricSample {
            name: name.to_owned(),
            value: number(value),
            labels: BTreeMap::new(),
        });
    }
    for (counter, quota, series) in vault_counters::all(is_public_only) {
        let list = if counter.is_timer() { &mut json.samples } else { &mut json.counters };
        list.push(summary(counter.name(), quota, &series.last));
    }
    json
}

fn summary(name: &str, quota: String, values: &Summary) -> MetricSummary {
    let mut labels = BTreeMap::new();
    if !quota.is_empty() {
        labels.insert("name".to_owned(), quota);
    }
    MetricSummary {
        name: name.to_owned(),
        count: values.count,
        rate: values.sum / INTERVAL.as_secs_f64(),
        sum: number(values.sum),
        min: number(values.min),
        max: number(values.max),
        mean: values.mean(),
        deviation: values.deviation(),
        labels,
    }
}

fn number(value: f64) -> Number {
    value.to_string().parse().map_or(Either::Right(value), Either::Left)
}

/// Whether a sample is a whole number, and is not a time or a quantile, which may have a fraction next time.
fn is_always_whole(sample: &MetricSample) -> bool {
    let is_time = sample.name.trim_end_matches("_sum").ends_with("_seconds");
    matches!(sample.value, Either::Left(_)) && !is_time && !sample.labels.contains_key("quantile")
}

/// Parses the samples of Prometheus text.
fn samples_in(text: &str) -> Vec<MetricSample> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(parse_sample).collect()
}

/// Parses a line such as `name{label="text"} 1`.
fn parse_sample(line: &str) -> Option<MetricSample> {
    let (sample, value) = line.rsplit_once(' ')?;
    let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));

    let parse_label = |label: &str| {
        let (name, value) = label.split_once('=')?;
        Some((name.to_owned(), value.trim_matches('"').to_owned()))
    };
    let labels = labels.trim_end_matches('}').split(',').filter_map(parse_label).collect();
    Some(MetricSample { name: name.to_owned(), value: number(value.parse().ok()?), labels })
}

#[cfg(test)]
mod tests {
    use conclave_schema::Encode as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn prometheus_text_becomes_json_samples() {
        let json = to_json("# HELP x\nx_total{operation=\"secret_read\",status=\"2xx\"} 3\ny 1.5\n", false)
            .to_json();
        assert_eq!(json["Gauges"][0]["Labels"]["status"], "2xx");
        assert_eq!(json["Gauges"][1], json!({ "Name": "y", "Value": 1.5, "Labels": {} }));
    }
}
