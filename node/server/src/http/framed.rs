//! Keeps the connection of a framed request alive while the provider takes its time.
//!
//! A provider may be silent for ten minutes, and load balancers wait for less. So the response begins without the
//! provider's, with keepalives, and a later failure becomes a frame. It does not begin while the client is still sending,
//! because some load balancers would then stop passing the request on.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::frames::{self, Frame, KEEPALIVE_INTERVAL};
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::pipeline::{Answer, AnswerBody, Call, Service, Unread};

type Frames = mpsc::Sender<io::Result<Bytes>>;

/// Answers a framed request. Its body is read as the provider takes it, so no limit of size or time for bodies applies.
pub async fn answer(service: &Arc<Service>, call: &Call) -> Answer {
    let mut unread = call.take_unread();
    let released = unread.as_mut().map(Unread::released);
    let own = Call { unread: unread.into(), ..call.at(call.path.clone()) };
    let service = Arc::clone(service);
    let mut answering: BoxFuture<'static, Answer> = Box::pin(async move { service.use_key(own).await });

    let overdue = async {
        if let Some(released) = released {
            let _dropped = released.await;
        }
        sleep(KEEPALIVE_INTERVAL).await;
    };
    tokio::select! {
        biased;
        answer = &mut answering => return answer,
        () = overdue => {}
    }

    let (client, frames) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = client.closed() => {}
            _ = answer_late(answering, &client) => {}
        }
    });
    Answer::framed(frames)
}

/// Sends keepalives until the answer comes, and then its frames. Returns `None` if the client has gone.
async fn answer_late(mut answering: BoxFuture<'static, Answer>, client: &Frames) -> Option<()> {
    let body = loop {
        client.send(Ok(Frame::Keepalive.encode())).await.ok()?;
        if let Ok(answer) = timeout(KEEPALIVE_INTERVAL, &mut answering).await {
            break answer.body;
        }
    };

    match body {
        AnswerBody::Stream(mut frames) => loop {
            client.send(frames.recv().await?).await.ok()?;
        },
        AnswerBody::Failure(failure) => {
            let code = failure.code().name().to_owned();
            let frame = Frame::Failure(frames::Failure {
                status: failure.status(),
                code,
                errors: failure.messages(),
            });
            client.send(Ok(frame.encode())).await.ok()
        }
        _ => None,
    }
}
