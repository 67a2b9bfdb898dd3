//! Receives a request's body, with a timeout and a memory limit, and converts forms to JSON.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use conclave_proto::wire;
use http_body_util::BodyExt as _;
use hyper::HeaderMap;
use hyper::body::Body as _;
use hyper::header::CONTENT_TYPE;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout_at};

use crate::failure::Failure;
use crate::fair::{SMALL_BYTES_MAX, Turn, pause_if_throttled};
use crate::pipeline::request_syntax::decode_form;
use crate::pipeline::{Body, Budget, Call, Reservation, Service, Unread};
use crate::routes::TABLE;

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a body that is still arriving may keep its turn while other callers wait.
const TURN_SLICE: Duration = Duration::from_millis(500);
/// The maximum size of a form. `FORM_FIELDS_MAX` limits its fields.
const FORM_BYTES_MAX: usize = 64 * 1024;
const FORM_FIELDS_MAX: usize = 1_000;

/// Reads a request's body, and counts its memory in the budget until the request is answered. Does not read
/// an upload: the handler reads that after the client has been authorized.
pub async fn receive(call: &mut Call, bytes_max: usize, service: &Service) -> Result<(), Failure> {
    if TABLE.takes_upload(call.operation, &call.path) {
        return Ok(());
    }
    let Some(unread) = call.take_unread().filter(|body| !body.is_end_stream()) else { return Ok(()) };

    // Boxed, so that the future stays small for requests without a body, which are most.
    let body =
        Box::pin(read(unread, bytes_max, service, call.token().unwrap_or_default(), call.client)).await?;
    let budget = service.body_budget();
    call.body = if is_form(&call.headers.sent, &body) { fields_of_form(&body, budget)? } else { body };
    Ok(())
}

/// Reads a body without converting it. `credential` and `client` identify its sender for the fair queue.
pub async fn read(
    body: Unread,
    bytes_max: usize,
    service: &Service,
    credential: &str,
    client: Option<SocketAddr>,
) -> Result<Body, Failure> {
    let turn = |bytes| Box::pin(service.body_turn(credential, client, bytes));
    let read = read_within(BODY_TIMEOUT, body, bytes_max, service.body_budget(), turn).await;
    if let Err(failure) = &read {
        pause_if_throttled(failure).await;
    }
    read
}

/// Returns whether a body is a form, as `curl -d 'role_id=...&secret_id=...'` sends it. `curl -d` labels JSON
/// as a form too, so a body that begins like JSON counts as JSON.
fn is_form(headers: &HeaderMap, body: &[u8]) -> bool {
    let mime = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mime = mime.split(';').next().unwrap_or_default().trim();
    mime.eq_ignore_ascii_case("application/x-www-form-urlencoded")
        && !matches!(body.trim_ascii_start(), [b'{' | b'[', ..])
}

/// Converts a form to JSON, so that later code sees one kind of body. A field that is given several times
/// becomes a comma-separated list.
fn fields_of_form(form: &[u8], budget: &Arc<Budget>) -> Result<Body, Failure> {
    if form.len() > FORM_BYTES_MAX {
        return Err(Failure::TooLarge(format!("a form has at most {FORM_BYTES_MAX} bytes: send JSON")));
    }

    let malformed = || Failure::invalid("the form in the request's body is not valid UTF-8");
    let text = std::str::from_utf8(form.trim_ascii()).map_err(|_| malformed())?;
    let mut fields = Map::new();
    for (number, pair) in text.split('&').filter(|pair| !pair.is_empty()).enumerate() {
        if number == FORM_FIELDS_MAX {
            return Err(Failure::invalid(format!("a form has at most {FORM_FIELDS_MAX} fields: send JSON")));
        }

        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode_form(name)?;
        let value = decode_form(value)?;
        match fields.get_mut(&name) {
            Some(Value::String(listed)) => {
                listed.push(',');
                listed.push_str(&value);
            }
            _ => drop(fields.insert(name, value.into())),
        }
    }

    Body::received(Value::Object(fields).to_string().into(), budget)
}

/// Reads a body that has to come within `limit`.
async fn read_within<B, T>(
    limit: Duration,
    body: B,
    bytes_max: usize,
    budget: &Arc<Budget>,
    turn: impl FnOnce(usize) -> T,
) -> Result<Body, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
    T: Future<Output = Result<Option<Turn>, Failure>>,
{
    let read = tokio::time::timeout(limit, read_body(body, bytes_max, budget, turn)).await;
    read.map_err(|_| Failure::TooSlow { waited: limit })?
}

/// Reads a body, and refuses it at the first byte over the limit. A large body is not read further until it
/// has its `turn`.
async fn read_body<B, T>(
    mut body: B,
    bytes_max: usize,
    budget: &Arc<Budget>,
    turn: impl FnOnce(usize) -> T,
) -> Result<Body, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
    T: Future<Output = Result<Option<Turn>, Failure>>,
{
    let too_large = || {
        let max = match bytes_max {
            wire::BODY_BYTES_MAX => format!("{} MiB", bytes_max / (1024 * 1024)),
            _ => format!("the listener's max_request_size of {bytes_max} bytes"),
        };
        Failure::TooLarge(format!("the request's body is larger than {max}"))
    };
    let announced = body.size_hint().lower();
    if announced > bytes_max as u64 {
        return Err(too_large());
    }

    let mut whole = BytesMut::new();
    let mut reservation = Reservation::new(budget);
    let announced = announced as usize;
    let mut ask_for_turn = Some(turn);
    let mut turn = None;
    let mut slice_end = None;
    loop {
        // Wait for a turn once, as soon as the body is known to be large.
        if announced.max(whole.len()) > SMALL_BYTES_MAX
            && let Some(ask) = ask_for_turn.take()
        {
            // A body of unknown length counts as the largest.
            turn = ask(if announced > 0 { announced } else { bytes_max }).await?;
            whole.reserve(announced.min(wire::RECORD_BYTES_MAX));
            slice_end = Some(Instant::now() + TURN_SLICE);
        }

        let next = match slice_end {
            Some(end) => timeout_at(end, body.frame()).await,
            None => Ok(body.frame().await),
        };
        let Ok(next) = next else {
            // A slow sender must not hold up others, so it loses its turn if another caller waits. From then
            // on, only the memory budget limits its body.
            turn = turn.filter(|turn: &Turn| !turn.is_contended());
            slice_end = turn.as_ref().map(|_| Instant::now() + TURN_SLICE);
            continue;
        };

        let Some(frame) = next else { break };
        let frame = frame.map_err(|_| Failure::invalid("the request's body ended early"))?;
        let Ok(chunk) = frame.into_data() else { continue };
        if whole.len() + chunk.len() > bytes_max {
            return Err(too_large());
        }
        reservation.grow(chunk.len())?;

        // A body that arrives in one chunk needs no copy.
        if whole.is_empty() && body.is_end_stream() {
            return Ok(Body::new(chunk, reservation).holding(turn));
        }
        whole.extend_from_slice(&chunk);
    }
    Ok(Body::new(whole.freeze(), reservation).holding(turn))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    fn at_once(_bytes: usize) -> std::future::Ready<Result<Option<Turn>, Failure>> {
        std::future::ready(Ok(None))
    }

    #[test]
    fn a_form_says_what_json_would() {
        let budget = Arc::<Budget>::default();
        let json = |form: &str| {
            fields_of_form(form.as_bytes(), &budget).map(|body| Value::Object(body.json().unwrap().clone()))
        };
        let expected = serde_json::json!({ "role_id": "a b", "policies": "x,y", "empty": "" });
        assert_eq!(json("role_id=a+b&policies=x&empty&policies=%79").unwrap(), expected);
        assert_eq!(json("a=%ff").unwrap_err().status(), 400);
        assert_eq!(json(&"a=1&".repeat(FORM_FIELDS_MAX + 1)).unwrap_err().status(), 400);
        let form = HeaderMap::from_iter([(
            CONTENT_TYPE,
            "application/x-www-form-urlencoded; charset=utf-8".parse().unwrap(),
        )]);
        assert!(is_form(&form, b"a=b") && !is_form(&HeaderMap::new(), b"a=b"));
        for json in [" {\"a\":1}", "[1,2]", "\n["] {
            assert!(!is_form(&form, json.as_bytes()), "{json}");
        }
    }

    #[tokio::test]
    async fn a_body_that_stops_on_its_way_is_refused_as_late_and_its_memory_is_free_again() {
        let budget = Arc::<Budget>::default();
        let part = Bytes::from(vec![b'x'; 32 * 1024 * 1024]);
        for _ in 0..12 {
            let begun = futures::stream::iter([Ok::<_, Infallible>(hyper::body::Frame::data(part.clone()))]);
            let stopped = futures::StreamExt::chain(begun, futures::stream::pending());
            let read = read_within(
                Duration::from_millis(5),
                http_body_util::StreamBody::new(stopped),
                wire::BODY_BYTES_MAX,
                &budget,
                at_once,
            );
            let failure = read.await.map(|_| ()).unwrap_err();
            assert_eq!((failure.status(), failure.bound()), (408, Some("time")));
        }
    }

    #[tokio::test]
    async fn a_body_in_many_parts_comes_whole_and_one_that_is_too_large_is_refused_on_the_way() {
        let budget = Arc::<Budget>::default();
        let parts = |count: usize| {
            let part = Bytes::from(vec![b'x'; 1024 * 1024]);
            let frames = (0..count).map(move |_| Ok::<_, Infallible>(hyper::body::Frame::data(part.clone())));
            http_body_util::StreamBody::new(futures::stream::iter(frames))
        };
        assert_eq!(
            read_body(parts(3), wire::BODY_BYTES_MAX, &budget, at_once).await.unwrap().len(),
            3 * 1024 * 1024
        );
        assert_eq!(
            read_body(parts(33), wire::BODY_BYTES_MAX, &budget, at_once)
                .await
                .map(|_| ())
                .unwrap_err()
                .status(),
            413
        );
        let kept: Vec<_> = futures::future::join_all(
            (0..6).map(|_| read_body(parts(32), wire::BODY_BYTES_MAX, &budget, at_once)),
        )
        .await;
        assert!(kept.iter().all(Result::is_ok));
        assert_eq!(
            read_body(parts(1), wire::BODY_BYTES_MAX, &budget, at_once)
                .await
                .map(|_| ())
                .unwrap_err()
                .status(),
            503
        );
        drop(kept);
        assert!(
            read_body(parts(1), wire::BODY_BYTES_MAX, &budget, at_once).await.is_ok(),
            "what was answered is still counted"
        );
    }
}
