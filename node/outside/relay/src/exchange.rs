//! Sends one request to its provider while its body arrives, and passes the response on.

use std::sync::Arc;

use bytes::Bytes;
use conclave_cloud::http as cloud;
use conclave_kernel::Error;
use conclave_proto::frames::Reader;
use conclave_scan::mask::KeyFilter;
use http::StatusCode;
use http_body::Body;
use tokio::sync::mpsc;

use crate::providers::{Provider, Providers};
use crate::upload::{self, next_data};
use crate::{Client, Request, broken, response, socket};

pub(crate) async fn run<B: Body<Data = Bytes> + Unpin>(
    providers: &Arc<Providers>,
    mut request: Request,
    mut upload: Reader<B>,
    client: &Client,
) -> Result<(), Error> {
    let provider = providers.find(&request).await?;
    let filter = KeyFilter::new(Arc::clone(&provider.patterns));

    // The client's data goes out only after the handshake, so that it cannot pass for a second request.
    if request.is_websocket {
        let response = send(&provider, request, Bytes::new().into()).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return socket::relay(response, upload, filter, client).await;
        }
        return response::relay(response, filter, client).await;
    }

    let first = next_data(&mut upload).await.map_err(|error| Error::invalid(error.to_string()))?;
    request.declare_body(first.is_some())?;
    let Some(first) = first else {
        drop(upload);
        let response = send(&provider, request, Bytes::new().into()).await?;
        return response::relay(response, filter, client).await;
    };

    // The provider may respond before it has read the body, so both directions run at once.
    let (sender, receiver) = mpsc::channel(1);
    let download = async {
        let response = send(&provider, request, upload::body(receiver)).await?;
        response::relay(response, filter, client).await
    };
    tokio::select! {
        biased;
        Err(error) = upload::pass(first, upload, sender, client) => Err(error),
        outcome = download => outcome,
    }
}

async fn send(
    provider: &Provider,
    request: Request,
    body: reqwest::Body,
) -> Result<reqwest::Response, Error> {
    let target = cloud::Request::new("the provider", request.method, request.url);
    let sent = provider.client.stream(&target, request.headers, body).await;
    sent.map_err(|error| match error.is_outcome_unknown() {
        true => broken(error.to_string()),
        false => Error::upstream(error.to_string()),
    })
}
