//! The agent's own API, `/agent/v1/...`: metrics, health, clearing the cache, and quitting.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::{Method, Response, StatusCode};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::{Value, json};

use super::{Listener, Payload, Proxy, json_answer, refusal};
use crate::cache::{Access, Answer};

const BODY_BYTES_MAX: usize = 64 * 1024;

pub async fn answer(
    proxy: &Proxy,
    listener: &Listener,
    path: &str,
    method: &Method,
    body: Incoming,
) -> Response<Payload> {
    match (method.as_str(), path) {
        ("GET", "metrics") => Response::new(Either::Left(Full::new(metrics(proxy).into()))),
        // Probes get only the status, without the names of files and Secrets.
        ("GET", "health") if listener.is_metrics_only => json_answer(health(proxy).status(), &json!({})),
        _ if listener.is_metrics_only => {
            refusal(StatusCode::NOT_FOUND, "this listener serves only metrics and health")
        }
        ("GET", "health") => health(proxy),
        ("POST" | "PUT", "quit") if listener.allows_quit => {
            // The agent signals itself, so that it shuts down as it does for a signal from outside.
            match kill_process(getpid(), Signal::TERM) {
                Ok(()) => json_answer(StatusCode::OK, &json!({})),
                Err(_) => refusal(StatusCode::INTERNAL_SERVER_ERROR, "the agent cannot be stopped"),
            }
        }
        ("POST" | "PUT", "cache-clear") => {
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map(|body| body.to_bytes());
            clear(proxy, &body.unwrap_or_default())
        }
        _ => refusal(StatusCode::NOT_FOUND, "the agent has no such path"),
    }
}

/// Reports the agent's health. The agent is healthy if its clients get current secrets.
fn health(proxy: &Proxy) -> Response<Payload> {
    let responds = proxy.upstream.connectivity.is_up();
    let (login, responds) = match &*proxy.upstream.token.access.borrow() {
        _ if !proxy.has_login => ("none", responds),
        Access::Token(_) => ("valid", responds),
        Access::Refused => ("refused", responds),
        Access::Failed => ("failed", responds),
        Access::Pending | Access::Revoked if responds => ("pending", true),
        Access::Pending | Access::Revoked | Access::Offline => ("no node responds", false),
    };

    let undelivered = proxy.undelivered.names();
    let is_healthy = matches!(login, "valid" | "none") && responds && undelivered.is_empty();
    let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json_answer(status, &json!({ "login": login, "cluster_responds": responds, "undelivered": undelivered }))
}

fn metrics(proxy: &Proxy) -> String {
    let counters = &proxy.counters;
    let answers = [
        ("cluster", &counters.cluster),
        ("cache", &counters.cache),
        ("stale", &counters.stale),
        ("failed", &counters.failed),
    ];

    let mut text =
        "# HELP conclave_agent_requests_total Requests of programs, by where their answer came from.\n\
        # TYPE conclave_agent_requests_total counter\n"
            .to_owned();
    for (answer, count) in answers {
        let count = count.load(Ordering::Relaxed);
        let _infallible = writeln!(text, "conclave_agent_requests_total{{answer=\"{answer}\"}} {count}");
    }

    let gauges = [
        (
            "cluster_responds",
            "1 if the cluster answers, 0 if the cache does.",
            usize::from(proxy.upstream.connectivity.is_up()),
        ),
        (
            "logged_in",
            "1 if the agent has a valid token.",
            usize::from(proxy.upstream.token.token().is_some()),
        ),
        ("undelivered", "Files, sinks and Secrets that are not up to date.", proxy.undelivered.names().len()),
    ];
    for (name, help, value) in gauges {
        let _infallible = write!(
            text,
            "# HELP conclave_agent_{name} {help}\n# TYPE conclave_agent_{name} gauge\nconclave_agent_{name} {value}\n"
        );
    }
    text
}

/// Clears cached answers. The body is `{"type": "all"}`, or has the type `request_path`, `lease` or `token`
/// and a `value`.
fn clear(proxy: &Proxy, body: &Bytes) -> Response<Payload> {
    let request: Value = serde_json::from_slice(body).unwrap_or_default();
    let kind = request["type"].as_str();
    let value = request["value"].as_str().unwrap_or_default();
    let Some(caches) = &proxy.caches else { return json_answer(StatusCode::OK, &json!({})) };

    let prefix = value.trim_start_matches("/v1/");
    let is_below =
        |answer: &Answer| answer.names().any(|names| names.iter().any(|path| path.starts_with(prefix)));
    for answers in caches.all() {
        match kind {
            Some("all") => answers.forget_all(),
            Some("token") if answers.token().token().is_some_and(|token| token.matches(value.as_bytes())) => {
                answers.forget_all()
            }
            Some("token") => {}
            Some("request_path") => answers.forget(is_below),
            Some("lease") => {
                answers.forget(|answer| answer.lease.as_ref().is_some_and(|lease| lease.id == value))
            }
            _ => return refusal(StatusCode::BAD_REQUEST, "type must be all, token, request_path or lease"),
        }
    }
    json_answer(StatusCode::OK, &json!({}))
}
