//! Batches of items in one request: each item has its own result, in the same order.

use std::borrow::Cow;

use conclave_kernel::{Context, Error, Reply};
use conclave_schema::{Either, Request, Response};
use serde::Serialize;
use serde_json::{Map, Value};

/// Maximum number of items in one request.
pub const ITEMS_MAX: usize = 10_000;

#[derive(Request)]
pub struct Batch<'a> {
    /// Up to 10000 items, each with its own fields. An item's `reference` is returned with its result.
    #[api(kind = Objects)]
    pub batch_input: Option<&'a Value>,
}

#[derive(Request)]
pub struct PartialFailure {
    /// The status if only some items fail. Default: 400.
    partial_failure_response_code: Option<i64>,
}

/// What the error of an item does to the status of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnItemError {
    /// The response has status 400, unless the request names another status for a partial failure.
    FailBatch,
    /// The response has status 200, and only the item's result shows the error.
    KeepStatus,
}

/// The response for one item, or for a batch. It is serialized with serde, which needs no allocation for an
/// item.
pub type Answer<T> = Either<T, Results<'static, T>>;

/// The result of one item.
#[derive(Serialize, Response)]
pub struct Item<'r, T> {
    #[serde(flatten)]
    #[api(flatten)]
    result: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[api(omit_empty)]
    error: Option<String>,
    reference: Cow<'r, str>,
}

#[derive(Serialize, Response)]
pub struct Results<'r, T> {
    batch_results: Vec<Item<'r, T>>,
}

/// Answers a request for a single item, whose fields are the body's, or for the items of its `batch_input`.
/// `process` is called with the fields of each item.
///
/// # Errors
/// Without a batch, the error of `process`. In a batch, only [`Error::Corrupt`] and [`Error::View`] of an item
/// fail the whole request, and so does a `batch_input` that is malformed, empty or too long, or in which only some
/// items have a context.
pub fn answer<T: Serialize>(
    ctx: &mut Context<'_>,
    body: &Map<String, Value>,
    on_item_error: OnItemError,
    mut process: impl FnMut(&mut Context<'_>, &Map<String, Value>) -> Result<T, Error>,
) -> Result<Reply<Answer<T>>, Error> {
    let Some(input) = Batch::parse(body)?.batch_input.filter(|input| !input.is_null()) else {
        return Ok(serialize(&process(ctx, body)?));
    };

    let items = input.as_array().ok_or_else(|| Error::invalid("batch_input must be a list of objects"))?;
    if items.is_empty() {
        return Err(Error::invalid("missing batch input to process"));
    }
    if items.len() > ITEMS_MAX {
        return Err(Error::TooLarge(format!("batch_input has at most {ITEMS_MAX} items")));
    }
    check_contexts(items)?;

    let mut batch_results = Vec::with_capacity(items.len());
    let mut failed = 0;
    for item in items {
        let fields =
            item.as_object().ok_or_else(|| Error::invalid("batch_input must be a list of objects"))?;
        let reference = fields.get("reference").and_then(Value::as_str).unwrap_or_default();
        let (result, error) = match process(ctx, fields) {
            Ok(result) => (Some(result), None),
            Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
            Err(error) => (None, Some(error.to_string())),
        };
        failed += usize::from(error.is_some());
        batch_results.push(Item { result, error, reference: reference.into() });
    }

    let mut reply = serialize(&Results { batch_results });
    if on_item_error == OnItemError::KeepStatus || failed == 0 {
        return Ok(reply);
    }

    reply.status = 400;
    if failed < items.len()
        && let Some(wanted) = PartialFailure::parse(body)?.partial_failure_response_code
    {
        match u16::try_from(wanted) {
            Ok(status @ 200..=599) => reply.status = status,
            _ => reply
                .warnings
                .push("partial_failure_response_code is not a status from 200 to 599: using 400".to_owned()),
        }
    }
    Ok(reply)
}

/// Returns a 200 reply with one of the two forms of [`Answer`].
fn serialize<T>(data: &impl Serialize) -> Reply<Answer<T>> {
    Reply { data: Reply::json(data).data, ..Reply::empty(200) }
}

/// Checks that either all items have a context, or none.
fn check_contexts(items: &[Value]) -> Result<(), Error> {
    let has_context = |item: &Value| item["context"].as_str().is_some_and(|context| !context.is_empty());
    let first_has_context = items.first().is_some_and(has_context);
    if items.iter().all(|item| has_context(item) == first_has_context) {
        return Ok(());
    }
    Err(Error::invalid("context should be set either in all the request blocks or in none"))
}
