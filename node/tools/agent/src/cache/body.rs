//! Reads the body of a forwarded response, within limits.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::Response;

/// Larger answers are forwarded, but not cached.
pub const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// How long the rest of an answer may take once it has begun.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the whole body. Returns `None` if it was cut off, is too large or takes too long.
pub async fn collect_body(response: Response<conclave_client::Body>) -> Option<Bytes> {
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect();
    Some(tokio::time::timeout(BODY_TIMEOUT, body).await.ok()?.ok()?.to_bytes())
}
