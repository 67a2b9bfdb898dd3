//! Messages between nodes, which must survive decoding, conversion to Raft's types, and the way back.

use std::sync::Arc;

use conclave_kernel::Reply;
use conclave_proto::peer;
use conclave_proto::wire::IDEMPOTENCY_KEY_BYTES_MAX;
use conclave_server::pipeline::envelope::{self, Shape};
use conclave_server::pipeline::request_syntax::is_request_id;
use conclave_server::pipeline::{forwarded_call, to_wire};
use conclave_server::raft::promotion::shared_index;
use conclave_server::raft::roster::epoch;
use conclave_server::raft::transport::wire;
use conclave_server::routes::TABLE;
use conclave_storage::convert;
use prost::Message;
use serde_json::Value;

use super::check_refusal;
use super::http::check_canonical;

/// Fuzzes the messages. The first byte selects which message the rest is.
pub fn message(input: &[u8]) {
    let Some((&kind, bytes)) = input.split_first() else { return };
    match kind % 11 {
        0 => same(bytes, wire::append_from_proto, wire::append_to_proto),
        1 => same(bytes, wire::append_result_from_proto, |result| wire::append_result_to_proto(&result)),
        2 => same(bytes, |m| wire::vote_request_from_proto(&m), |m| wire::vote_request_to_proto(&m)),
        3 => same(bytes, |m| wire::vote_response_from_proto(&m), |m| wire::vote_response_to_proto(&m)),
        4 => same(bytes, |m| wire::transfer_from_proto(&m), |m| wire::transfer_to_proto(&m)),
        5 => transfer_response(bytes),
        6 => same(bytes, convert::stored_membership_from_proto, |m| convert::stored_membership_to_proto(&m)),
        7 => same(bytes, convert::entry_from_proto, |entry| convert::entry_to_proto(&entry)),
        8 => same(bytes, convert::snapshot_meta_from_proto, |(meta, id)| {
            convert::snapshot_meta_to_proto(&meta, &id)
        }),
        9 => standing(bytes),
        _ => epoch_file(bytes),
    }
}

/// Asserts for any two histories that the shared index is the same in both directions, and not beyond either
/// log.
fn standing(bytes: &[u8]) {
    let Ok(standing) = peer::Standing::decode(bytes) else { return };
    let [one, other] = [standing.promotion, standing.superseded_by]
        .map(|promotion| promotion.and_then(|promotion| promotion.history).unwrap_or_default());
    let shared = shared_index(&one, &other);
    assert_eq!(shared, shared_index(&other, &one), "two nodes disagree on what they share");
    for history in [one, other] {
        let indexes = history
            .ends
            .iter()
            .map(|end| end.index)
            .chain(history.committed.iter().map(|prefix| prefix.index));
        assert!(shared <= indexes.max().unwrap_or(0));
    }
}

/// Fuzzes the file from which a node takes its standing. It must read back as written, and be refused if one
/// bit is flipped.
fn epoch_file(bytes: &[u8]) {
    let Some(record) = epoch::decode(bytes).or_else(|| peer::EpochRecord::decode(bytes).ok()) else { return };
    let mut content = epoch::encode(&record);
    assert_eq!(epoch::decode(&content), Some(record));

    let bit = bytes.iter().map(|byte| usize::from(*byte)).sum::<usize>() % (8 * content.len());
    content[bit / 8] ^= 1 << (bit % 8);
    assert_eq!(epoch::decode(&content), None);
}

/// Asserts that a message that was converted by `from` and back by `to` does not change in a second round
/// trip.
fn same<M: Message + Default + Clone + PartialEq, T>(
    bytes: &[u8],
    from: impl Fn(M) -> Result<T, convert::ConvertError>,
    to: impl Fn(T) -> M,
) {
    let Ok(message) = M::decode(bytes) else { return };
    let Ok(taken) = from(message) else { return };

    let sent = to(taken);
    let received = M::decode(sent.encode_to_vec().as_slice()).expect("it was just encoded");
    assert!(received == sent);
    let again = from(received).map(&to).unwrap_or_else(|error| panic!("it refuses its own: {error}"));
    assert!(again == sent, "a message changes on its way");
}

/// Fuzzes the response to a leadership transfer. A refusal repeats the request, so the input is the
/// length-delimited request, followed by the response.
fn transfer_response(mut bytes: &[u8]) {
    let Ok(request) = peer::TransferLeaderRequest::decode_length_delimited(&mut bytes) else { return };
    let Ok(request) = wire::transfer_from_proto(&request) else { return };
    let from = |response| Ok(wire::transfer_response_from_proto(&request, response));
    same(bytes, from, |response| wire::transfer_response_to_proto(&response));
}

/// Fuzzes a client's request as another node forwards it.
pub fn forwarded(input: &[u8]) {
    let Ok(request) = peer::ForwardRequest::decode(input) else { return };
    let attempt = request.attempt_id.clone();
    let (route, call) = match forwarded_call(&TABLE, request, &Arc::default()) {
        Ok(taken) => taken,
        Err(failure) => {
            return assert!((400..=415).contains(&failure.status()), "{}: {failure}", failure.status());
        }
    };

    check_canonical(&call.path);
    assert!(route.capture(&call.path).is_some(), "a route that does not match its path");
    assert!(is_request_id(&call.request_id), "an id that is not harmless in a log");
    let key = call.headers.idempotency_key.as_deref().unwrap_or("x");
    assert!((1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()));
    let body = envelope::render(&Reply::json(&"data"), Shape::Envelope, &call.request_id);
    serde_json::from_slice::<Value>(&body).expect("an envelope is JSON whatever the request's id");

    let again = to_wire(&call, &attempt);
    let (same_route, same) = match forwarded_call(&TABLE, again, &Arc::default()) {
        Ok(taken) => taken,
        Err(failure) => {
            check_refusal(&failure);
            panic!("it refuses its own: {failure}")
        }
    };
    assert_eq!((same_route.pattern, same.operation), (route.pattern, call.operation));
    assert_eq!((same.path, same.request_id), (call.path, call.request_id));
    assert_eq!(same.body.bytes(), call.body.bytes());
}
