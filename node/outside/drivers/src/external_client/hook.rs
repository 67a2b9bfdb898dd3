//! Posts to a server that starts work when it is called, and may answer only when that work is done.
//!
//! Such a post waits for minutes, so it takes none of the permits that logins need. It is never repeated or
//! redirected here. It gets a connection of its own, because a kept one that has gone stale would leave its outcome
//! unknown.

use std::time::Duration;

use conclave_cloud::http::{Client, Method, Request, Settings, parse_url};
use conclave_kernel::external_call::{ExternalRequest, ExternalResult, Task};
use conclave_kernel::outbound::Outbound;

use super::{to_external_error, to_result};
use crate::outbound::{self, CONNECT_LIMIT};

/// Sends a [`Task::Post`], and returns the response without its body. With `outbound`, connects only to the
/// addresses that those settings allow.
pub async fn post(
    external: &ExternalRequest,
    outbound: Option<&Outbound>,
    limit: Duration,
) -> ExternalResult {
    let Task::Post(body) = &external.task else { return Err("a hook takes only posts".into()) };
    let url = parse_url(&external.url).map_err(to_external_error)?;
    let client = match (outbound, external.authorities.as_str()) {
        (Some(settings), "") => outbound::client(&url, settings).await?,
        (Some(settings), own) => {
            outbound::client_trusting(&url, settings, outbound::parse_roots(own)?).await?
        }
        (None, own) => {
            let settings = Settings { connect_limit: Some(CONNECT_LIMIT), ..Settings::default() };
            Client::trusting(own, settings).map_err(to_external_error)?
        }
    };

    let mut request = Request::new("the server", Method::POST, url).secret_body(body.to_vec()).limit(limit);
    for (name, value) in &external.headers {
        request = request.header(name, value);
    }
    to_result(external, client.trigger(&request).await)
}
