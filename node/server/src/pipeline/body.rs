//! A request's body: its bytes, the memory it is allowed, and its JSON, which is read once and only when asked for.

use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde_json::{Map, Value};

use crate::failure::Failure;
use crate::fair::Turn;

/// Memory for all bodies of requests that are not answered yet, in bytes.
const BUDGET_BYTES: usize = 256 * 1024 * 1024;
/// The part of the budget that large bodies may fill. The rest is kept for small bodies, so that a few large
/// ones cannot crowd them out.
const BUDGET_LARGE_BYTES: usize = 192 * 1024 * 1024;
/// The most memory that a body may take and still count as small.
const SMALL_BYTES: usize = 64 * 1024;
/// The maximum number of values, keys and brackets in one JSON body.
const JSON_TOKENS_MAX: usize = 1_000_000;
/// The most memory that one value, key or bracket takes once it is parsed, in bytes.
const JSON_TOKEN_BYTES: usize = 100;
/// The prefix of the keys with which serde_json marks its own numbers and raw values. An object with such a
/// key would be parsed as a number, or as embedded JSON whose depth and values were not counted.
const RESERVED_NAME_PREFIX: &str = "$serde_json::private::";

/// Counts the memory that all request bodies take. A body costs an atomic addition, and a request without a
/// body costs nothing.
#[derive(Default)]
pub struct Budget {
    used: AtomicUsize,
}

/// A share of the budget, given back when this is dropped.
#[derive(Default)]
pub struct Reservation {
    budget: Option<Arc<Budget>>,
    bytes: usize,
}

impl Reservation {
    /// Creates an empty share of `budget`. In contrast, [`Reservation::default`] has no budget and may grow
    /// without limit.
    pub fn new(budget: &Arc<Budget>) -> Self {
        Self { budget: Some(Arc::clone(budget)), bytes: 0 }
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: other requests hold too much.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Failure> {
        let Some(budget) = &self.budget else { return Ok(()) };
        let limit = if self.bytes + bytes > SMALL_BYTES { BUDGET_LARGE_BYTES } else { BUDGET_BYTES };
        if budget.used.fetch_add(bytes, Ordering::Relaxed) + bytes > limit {
            budget.used.fetch_sub(bytes, Ordering::Relaxed);
            return Err(Failure::Overloaded(
                "too many requests with large bodies at once: try again in a moment".to_owned(),
            ));
        }

        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(budget) = &self.budget {
            let used = budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
            debug_assert!(used >= self.bytes, "the budget counts every reservation");
        }
    }
}

/// A body, whole in memory. It keeps its reservation until the request is answered.
#[derive(Default)]
pub struct Body {
    bytes: Bytes,
    reservation: Reservation,
    parsed: OnceLock<Result<Parsed, Failure>>,
    _turn: Option<Box<Turn>>,
}

struct Parsed {
    object: Map<String, Value>,
    _reservation: Reservation,
}

impl Body {
    /// Creates a body. The caller must already have grown `reservation` by the size of `bytes`.
    pub fn new(bytes: Bytes, reservation: Reservation) -> Self {
        Self { bytes, reservation, parsed: OnceLock::new(), _turn: None }
    }

    /// Makes the body hold the fair queue's turn in which it was read, until the body is dropped.
    #[must_use]
    pub fn holding(self, turn: Option<Turn>) -> Self {
        Self { _turn: turn.map(Box::new), ..self }
    }

    /// Wraps a body that has already been received. Fails if the budget has no room for it.
    pub fn received(bytes: Bytes, budget: &Arc<Budget>) -> Result<Self, Failure> {
        let mut reservation = Reservation::new(budget);
        reservation.grow(bytes.len())?;
        Ok(Self::new(bytes, reservation))
    }

    /// Returns a body with the same bytes, for a copy of the request that ends before this one. The bytes are
    /// not counted twice.
    pub fn share(&self) -> Self {
        Self::new(
            self.bytes.clone(),
            self.reservation.budget.as_ref().map(Reservation::new).unwrap_or_default(),
        )
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the body as a JSON object. An empty body and `null` count as an empty object, as Vault's
    /// clients expect.
    ///
    /// # Errors
    /// The body is not a JSON object or is too complex, or the budget has no room for the parsed values.
    pub fn json(&self) -> Result<&Map<String, Value>, Failure> {
        let parsed = self.parsed.get_or_init(|| {
            let mut reservation = self.reservation.budget.as_ref().map(Reservation::new).unwrap_or_default();
            let object = parse_object(&self.bytes, &mut reservation)?;
            Ok(Parsed { object, _reservation: reservation })
        });
        parsed.as_ref().map(|parsed| &parsed.object).map_err(Clone::clone)
    }
}

impl Deref for Body {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<String> for Body {
    /// Wraps a body that this node made itself. It does not count against the budget.
    fn from(text: String) -> Self {
        Self::new(text.into(), Reservation::default())
    }
}

/// Parses a body. The error message gives the position, never the content, which the parser's own message
/// would quote.
pub fn parse_object(body: &[u8], memory: &mut Reservation) -> Result<Map<String, Value>, Failure> {
    let body = body.trim_ascii();
    if body.is_empty() || body == b"null" {
        return Ok(Map::new());
    }
    if body[0] != b'{' {
        return Err(Failure::invalid("failed to decode JSON input: the body must be a JSON object"));
    }

    // Check the shape first, because parsing takes memory for each value.
    let shape = scan_shape(body);
    if shape.has_reserved_name {
        return Err(Failure::invalid(format!(
            "refused JSON input: names that begin with {RESERVED_NAME_PREFIX:?} are reserved"
        )));
    }
    if shape.tokens > JSON_TOKENS_MAX {
        return Err(Failure::invalid(format!(
            "refused JSON input due to high complexity: more than {JSON_TOKENS_MAX} values"
        )));
    }

    memory.grow(shape.tokens * JSON_TOKEN_BYTES)?;
    serde_json::from_slice(body).map_err(|error| {
        let what = match error.classify() {
            serde_json::error::Category::Eof => "it ends too early",
            _ => "it is not valid JSON, or nested too deeply",
        };
        let line = error.line();
        let column = error.column();
        Failure::invalid(format!("failed to decode JSON input: {what} (line {line}, column {column})"))
    })
}

/// The shape of a body, known before it is parsed.
struct Shape {
    /// The number of separators and opening brackets outside strings. It bounds the number of values.
    tokens: usize,
    has_reserved_name: bool,
}

/// Scans a JSON text for its shape, without allocating memory for its values.
fn scan_shape(body: &[u8]) -> Shape {
    let mut shape = Shape { tokens: 0, has_reserved_name: false };
    let mut last_string = 0..0;
    let mut at = 0;
    while let Some(byte) = body.get(at) {
        at += 1;
        match byte {
            b'"' => {
                last_string = at - 1..string_end(body, at);
                at = last_string.end;
            }
            b',' | b'{' | b'[' => shape.tokens += 1,
            b':' => {
                shape.tokens += 1;
                // The string before a colon is a key. Taking it keeps a run of colons from checking it again.
                let key = &body[std::mem::take(&mut last_string)];
                shape.has_reserved_name |= is_reserved_name(key);
            }
            _ => {}
        }
    }
    shape
}

/// Returns the offset after the closing quote of the string whose content starts at `at`, or the end of the
/// body.
fn string_end(body: &[u8], mut at: usize) -> usize {
    while let Some(found) = body.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += found + 1;
        if body[at - 1] == b'"' {
            return at;
        }
        at += 1;
    }
    body.len()
}

/// Returns whether a key begins with the reserved prefix. `literal` includes its quotes, or is empty.
fn is_reserved_name(literal: &[u8]) -> bool {
    if literal.contains(&b'\\') {
        // Escapes spell the same name differently, so decode them first.
        let name = serde_json::from_slice::<String>(literal);
        return name.is_ok_and(|name| name.starts_with(RESERVED_NAME_PREFIX));
    }
    literal.get(1..).is_some_and(|name| name.starts_with(RESERVED_NAME_PREFIX.as_bytes()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_body_is_an_object_or_refused_without_its_content(body in r#"[{}\[\]",:0-9.eE+tfn\\ u-]{0,60}"#) {
            let body = format!("{body}canary");
            if let Err(failure) = parse(body.as_bytes()) {
                prop_assert!(!failure.messages().concat().contains("canary"));
            }
        }

        #[test]
        fn the_count_of_tokens_bounds_the_count_of_values(values in proptest::collection::vec(0_u8..10, 1..50)) {
            let text = serde_json::to_vec(&serde_json::json!({ "a": values })).unwrap();
            prop_assert!(scan_shape(&text).tokens >= values.len());
        }
    }

    fn parse(text: &[u8]) -> Result<Map<String, Value>, Failure> {
        parse_object(text, &mut Reservation::default())
    }

    fn message(body: &str) -> String {
        parse(body.as_bytes()).unwrap_err().messages().concat()
    }

    #[test]
    fn empty_and_null_bodies_are_empty_objects() {
        for body in ["", "  ", "null", " null\n", "{}"] {
            assert!(parse(body.as_bytes()).unwrap().is_empty(), "{body:?}");
        }
    }

    #[test]
    fn a_bad_body_is_refused_with_a_place_and_without_its_content() {
        for body in [
            r#""canary""#,
            r#"["canary"]"#,
            r#"{"canary""#,
            r#"{"a": canary}"#,
            r#"{"a": "canary" "b"}"#,
            r#"{"a":1} canary"#,
        ] {
            let message = message(body);
            assert!(message.starts_with("failed to decode JSON input"), "{message}");
            assert!(!message.contains("canary"), "{message}");
        }
    }

    #[test]
    fn deep_nesting_and_endless_lists_are_refused() {
        assert!(message(&format!("{{\"a\":{}", "[".repeat(100_000))).contains("nested too deeply"));
        let endless = format!("{{\"a\":[{}0]}}", "0,".repeat(JSON_TOKENS_MAX));
        assert!(message(&endless).contains("high complexity"));
    }

    #[test]
    fn commas_inside_strings_do_not_count() {
        let text = format!("{{\"a\":\"{}\"}}", ",\\\"".repeat(JSON_TOKENS_MAX));
        assert!(parse(text.as_bytes()).is_ok());
    }

    #[test]
    fn a_name_that_the_parser_keeps_for_itself_is_refused() {
        // Taken for JSON in JSON, or for a number, the stored value would differ from the one that was sent, and
        // neither the depth nor the count of values would be bounded.
        let smuggled = format!("[{}0]", "0,".repeat(10));
        for name in [
            "$serde_json::private::RawValue",
            "$serde_json::private::Number",
            r"\u0024serde_json::private::RawValue",
            r"$serde\u005fjson::private::Number",
        ] {
            for body in [
                format!(r#"{{"data":{{"{name}":"{smuggled}"}}}}"#),
                format!(r#"{{"data":{{"{name}" : "1.5"}}}}"#),
                format!(r#"{{"data":[{{"a":1,"{name}":"1"}}]}}"#),
            ] {
                assert!(message(&body).contains("reserved"), "{body}");
            }
        }
        for body in
            [r#"{"a":"$serde_json::private::Number"}"#, r#"{"$serde":{"b":["$serde_json::private::"]}}"#]
        {
            assert!(parse(body.as_bytes()).is_ok(), "{body}");
        }
    }

    #[test]
    fn numbers_keep_every_digit() {
        let body = r#"{"n":9007199254740993,"big":12345678901234567890123,"f":1.50}"#;
        let object = parse(body.as_bytes()).unwrap();
        assert_eq!(object["n"].to_string(), "9007199254740993");
        assert_eq!(object["big"].to_string(), "12345678901234567890123");
        assert_eq!(object["f"].to_string(), "1.50");
    }

    const MIB: usize = 1024 * 1024;

    fn overloaded(result: Result<(), Failure>) -> bool {
        matches!(result, Err(Failure::Overloaded(_)))
    }

    #[test]
    fn every_byte_is_counted_until_the_body_is_dropped() {
        let budget = Arc::new(Budget::default());
        let small = Body::received(Bytes::from_static(b"{}"), &budget).unwrap();
        let large = Body::received(Bytes::from(vec![b' '; MIB]), &budget).unwrap();
        assert_eq!(budget.used.load(Ordering::Relaxed), MIB + 2);
        drop(large);
        assert_eq!(budget.used.load(Ordering::Relaxed), 2);
        drop(small);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn what_parsing_takes_is_counted_too() {
        let budget = Arc::new(Budget::default());
        let body = Body::received(Bytes::from_static(br#"{"a":[1,2]}"#), &budget).unwrap();
        assert_eq!(budget.used.load(Ordering::Relaxed), 11);
        body.json().unwrap();
        assert_eq!(budget.used.load(Ordering::Relaxed), 11 + 4 * JSON_TOKEN_BYTES);
        drop(body);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn large_bodies_leave_room_for_small_ones_and_small_ones_have_an_end_as_well() {
        let budget = Arc::new(Budget::default());
        let mut large = Reservation::new(&budget);
        large.grow(BUDGET_LARGE_BYTES).unwrap();
        assert!(overloaded(large.grow(1)));
        assert!(overloaded(Reservation::new(&budget).grow(SMALL_BYTES + 1)));
        let mut small = Vec::new();
        for _ in 0..(BUDGET_BYTES - BUDGET_LARGE_BYTES) / SMALL_BYTES {
            let mut reservation = Reservation::new(&budget);
            reservation.grow(SMALL_BYTES).unwrap();
            small.push(reservation);
        }
        assert!(overloaded(Reservation::new(&budget).grow(1)));
        // A refused body holds no memory.
        drop(small);
        drop(large);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_body_is_parsed_once() {
        let body = Body::from(r#"{"a":1}"#.to_owned());
        assert!(std::ptr::eq(body.json().unwrap(), body.json().unwrap()));
    }
}
