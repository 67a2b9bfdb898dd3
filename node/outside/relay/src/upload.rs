//! Passes the body of a client's request on to the provider, as fast as the provider takes it.

use std::io;

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_proto::frames::{self, Frame, Reader};
use futures::stream;
use http_body::Body;
use tokio::sync::mpsc;

use crate::{Client, broken};

/// Returns the client's next data, or `None` at the end of its body.
pub(crate) async fn next_data<B: Body<Data = Bytes> + Unpin>(
    upload: &mut Reader<B>,
) -> Result<Option<Bytes>, frames::Error> {
    loop {
        match upload.read().await? {
            Frame::Data(data) => return Ok(Some(data)),
            Frame::End(_) => return Ok(None),
            Frame::Keepalive => tokio::task::consume_budget().await,
            _ => return Err(frames::Error::Malformed),
        }
    }
}

/// Sends the client's data to `provider`, and then `None` for its end.
pub(crate) async fn pass<B: Body<Data = Bytes> + Unpin>(
    first: Bytes,
    mut upload: Reader<B>,
    provider: mpsc::Sender<Option<Bytes>>,
    client: &Client,
) -> Result<(), Error> {
    let mut next = Some(first);
    while let Some(data) = next {
        client.note_data();
        // If the provider takes no more, its response or its error says why.
        if provider.send(Some(data)).await.is_err() {
            return Ok(());
        }
        next = next_data(&mut upload).await.map_err(|error| broken(error.to_string()))?;
    }
    let _provider_may_have_all = provider.send(None).await;
    Ok(())
}

/// Returns the body for the provider. It fails if the sender goes away before the end, so that the provider never takes
/// a part of a body for the whole.
pub(crate) fn body(receiver: mpsc::Receiver<Option<Bytes>>) -> reqwest::Body {
    reqwest::Body::wrap_stream(stream::try_unfold(receiver, |mut receiver| async move {
        match receiver.recv().await {
            Some(data) => Ok(data.map(|data| (data, receiver))),
            None => Err(io::Error::other(frames::Error::Cut)),
        }
    }))
}
