use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Empty, Full};
use hyper::client::conn::http2;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::*;
use crate::pipeline::Unread;

/// Long enough for anything that must happen, on a machine busy with other tests.
const PATIENCE: Duration = Duration::from_secs(20);
const NEVER: Duration = Duration::from_secs(3600);

fn endless() -> Bounds {
    Bounds { head: NEVER, ping_interval: NEVER, ping_timeout: NEVER, idle: NEVER, close: NEVER }
}

type Served = JoinHandle<Result<(), Ended>>;

/// Serves one connection; its answers take as long as `work`.
fn serve(bounds: Bounds, work: Duration) -> (DuplexStream, watch::Sender<bool>, Served) {
    let (client, server) = tokio::io::duplex(64 * 1024);
    let (stop, stopping) = watch::channel(false);
    let handler = move |_request| async move {
        tokio::time::sleep(work).await;
        Response::new(Either::Left(Full::from("answer")))
    };
    let served =
        tokio::spawn(
            async move { Server::new(bounds).serve(server, Arc::default(), stopping, handler).await },
        );
    (client, stop, served)
}

async fn end_of(served: Served) -> Result<(), Ended> {
    tokio::time::timeout(PATIENCE, served).await.expect("the connection ends").unwrap()
}

async fn http2_client(stream: DuplexStream) -> http2::SendRequest<Empty<Bytes>> {
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

async fn ask(sender: &mut http2::SendRequest<Empty<Bytes>>) -> Bytes {
    let request = Request::get("http://x/").body(Empty::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    response.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test]
async fn a_client_that_sends_nothing_or_only_half_of_a_beginning_is_left() {
    for first in ["", "P", "PRI * HTTP/2.0\r\n"] {
        let bounds = Bounds { head: Duration::from_millis(50), ..endless() };
        let (mut client, _stop, served) = serve(bounds, Duration::ZERO);
        client.write_all(first.as_bytes()).await.unwrap();
        assert!(matches!(end_of(served).await, Err(Ended::Silent)), "{first:?}");
    }
}

#[tokio::test]
async fn half_a_head_is_not_waited_for_on_a_new_connection_nor_on_a_used_one() {
    const HALF: &[u8] = b"GET / HTTP/1.1\r\n";
    for is_used in [false, true] {
        let bounds = Bounds { head: Duration::from_millis(100), ..endless() };
        let (mut client, _stop, served) = serve(bounds, Duration::ZERO);
        if is_used {
            client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
            let mut answer = [0; 512];
            let length = client.read(&mut answer).await.unwrap();
            assert!(answer[..length].ends_with(b"answer"));
        }
        client.write_all(HALF).await.unwrap();
        assert!(matches!(end_of(served).await, Err(Ended::Stalled)));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_http1_connection_stays_for_longer_than_a_head_may_take() {
    let bounds = Bounds { head: Duration::from_millis(50), idle: Duration::from_millis(700), ..endless() };
    let (mut client, _stop, served) = serve(bounds, Duration::ZERO);
    for _ in 0..2 {
        client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut answer = [0; 512];
        let length = client.read(&mut answer).await.unwrap();
        assert!(answer[..length].ends_with(b"answer"));
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    assert!(end_of(served).await.is_ok(), "it is closed once it is idle for too long");
}

#[tokio::test]
async fn a_removed_node_answers_and_then_ends_the_connection() {
    let serve = || {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let (stop, stopping) = watch::channel(false);
        let removed = |_request| async {
            let response = Response::builder().status(crate::failure::STATUS_REMOVED);
            response.body(Either::Left(Full::from("removed"))).unwrap()
        };
        let served = tokio::spawn(async move {
            Server::new(endless()).serve(server, Arc::default(), stopping, removed).await
        });
        (client, stop, served)
    };
    let (client, _stop, served) = serve();
    let mut sender = http2_client(client).await;
    assert_eq!(ask(&mut sender).await, "removed");
    // The client hangs up as soon as it is told to go, which may break the pipe before the server has closed it.
    assert!(matches!(end_of(served).await, Ok(()) | Err(Ended::Broken(_))));

    let (mut client, _stop, _served) = serve();
    client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    tokio::time::timeout(PATIENCE, client.read_to_string(&mut answer)).await.unwrap().unwrap();
    assert!(answer.contains("connection: close") && answer.ends_with("removed"), "{answer}");
}

/// Refuses a request without a look at its body.
async fn refuse_unread(request: Request<Incoming>) -> Response<Payload> {
    let (head, body) = request.into_parts();
    drop(Unread::new(body, &head.headers));
    Response::new(Either::Left(Full::from("refused")))
}

#[tokio::test]
async fn who_is_refused_while_still_sending_gets_the_answer() {
    const BODY_BYTES: usize = 8 * 1024 * 1024;
    let serve = || {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let (stop, stopping) = watch::channel(false);
        tokio::spawn(async move {
            let _stop = stop;
            Server::new(endless()).serve(server, Arc::default(), stopping, refuse_unread).await
        });
        client
    };
    let (mut sender, connection) =
        http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), TokioIo::new(serve())).await.unwrap();
    tokio::spawn(connection);
    for _ in 0..3 {
        let request = Request::post("http://x/").body(Full::from(vec![b'x'; BODY_BYTES])).unwrap();
        let answer = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
        assert_eq!(answer.to_bytes(), "refused");
    }

    // This one reads nothing before it has sent everything.
    let mut client = serve();
    for _ in 0..2 {
        let head = format!("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: {BODY_BYTES}\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        client.write_all(&vec![b'x'; BODY_BYTES]).await.unwrap();
        let mut answer = [0; 512];
        let length = client.read(&mut answer).await.unwrap();
        assert!(answer[..length].ends_with(b"refused"));
    }
}

#[tokio::test]
async fn an_http2_client_that_answers_no_ping_is_left() {
    let bounds = Bounds {
        ping_interval: Duration::from_millis(50),
        ping_timeout: Duration::from_millis(50),
        ..endless()
    };
    let (mut client, _stop, served) = serve(bounds, Duration::ZERO);
    // The preface and empty settings: a connection that is open and dumb from then on.
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    assert!(matches!(end_of(served).await, Err(Ended::Broken(_))));
}

#[tokio::test]
async fn an_idle_http2_client_is_sent_away_though_it_answers_pings() {
    let bounds =
        Bounds { ping_interval: Duration::from_millis(20), idle: Duration::from_millis(200), ..endless() };
    let (client, _stop, served) = serve(bounds, Duration::ZERO);
    let mut sender = http2_client(client).await;
    assert_eq!(ask(&mut sender).await, "answer");
    let _either_side_may_close_first = end_of(served).await;
}

#[tokio::test]
async fn a_client_that_ignores_that_it_is_sent_away_is_cut_off() {
    let bounds = Bounds { idle: Duration::from_millis(50), close: Duration::from_millis(50), ..endless() };
    let (mut client, _stop, served) = serve(bounds, Duration::ZERO);
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    assert!(matches!(end_of(served).await, Err(Ended::Idle)));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_takes_long_is_not_idleness() {
    let bounds = Bounds { idle: Duration::from_millis(20), ..endless() };
    let (client, _stop, served) = serve(bounds, Duration::from_millis(300));
    let began = Instant::now();
    assert_eq!(ask(&mut http2_client(client).await).await, "answer");
    assert!(began.elapsed() >= Duration::from_millis(300));
    drop(served);
}

#[tokio::test(start_paused = true)]
async fn a_request_under_way_is_finished_when_the_node_stops() {
    let (client, stop, served) = serve(endless(), Duration::from_millis(200));
    let mut sender = http2_client(client).await;
    let asked = tokio::spawn(async move { ask(&mut sender).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    stop.send_replace(true);
    assert_eq!(asked.await.unwrap(), "answer");
    assert!(end_of(served).await.is_ok());
}

#[tokio::test]
async fn a_client_that_has_said_nothing_yet_does_not_hold_up_the_stop() {
    let (_client, stop, served) = serve(endless(), Duration::ZERO);
    stop.send_replace(true);
    assert!(end_of(served).await.is_ok());
}
