//! Names and addresses that answer late, wrongly or not at all; the servers are this machine's own.

use std::future::{pending, ready};
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, advance};

use super::*;

const LIMIT: Duration = Duration::from_secs(1);
/// For what must happen, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

/// Until the result is dropped, a paused clock does not jump ahead while the test waits for a socket or a thread.
fn hold_clock() -> SyncSender<()> {
    let (hold, released) = sync_channel(1);
    spawn_blocking(move || released.recv_timeout(PATIENCE));
    hold
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, last])
}

/// Sends one byte to each client that connects to 127.0.0.`last`, at `port` or any.
async fn server(last: u8, port: u16) -> u16 {
    let listener = TcpListener::bind((ip(last), port)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.writable().await.unwrap();
            stream.try_write(&[last]).unwrap();
        }
    });
    port
}

/// The byte that a server sends.
async fn greeting(mut stream: TcpStream) -> io::Result<u8> {
    stream.read_u8().await
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_is_resumed_after_the_limit_fails() {
    let _held = hold_clock();
    let (names, authority) = (Names::new(|_| Ok(vec![ip(1)])), format!("a:{}", server(1, 0).await));
    let (begun, answered) = (Notify::new(), Notify::new());
    let mut connecting = Box::pin(names.connect(&authority, LIMIT, |_| async {
        begun.notify_one();
        answered.notified().await;
        Ok(())
    }));
    tokio::select! {
        early = &mut connecting => panic!("{early:?}"),
        () = begun.notified() => answered.notify_one(),
    }
    advance(2 * LIMIT).await;
    assert_eq!(connecting.await.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn a_name_may_take_longer_than_a_connection() {
    let _held = hold_clock();
    let port = server(1, 0).await;
    let answer = Arc::new(Barrier::new(2));
    let awaited = Arc::clone(&answer);
    let slow = Names::new(move |_| {
        awaited.wait();
        Ok(vec![ip(1)])
    });
    let authority = format!("a:{port}");
    let time_passes = async {
        advance(2 * LIMIT).await;
        answer.wait();
    };
    let (greeted, ()) = tokio::join!(slow.connect(&authority, LIMIT, greeting), time_passes);
    assert_eq!(greeted.unwrap(), 1);
}

#[tokio::test]
async fn who_was_reached_is_reached_again_without_any_name_server() {
    let port = server(2, 0).await;
    for fails_at_once in [true, false] {
        let (is_gone, asked) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let names = Names::new({
            let (is_gone, asked) = (is_gone.clone(), asked.clone());
            move |_| {
                asked.fetch_add(1, Ordering::Relaxed);
                if !is_gone.load(Ordering::Relaxed) {
                    return Ok(vec![ip(2)]);
                }
                if !fails_at_once {
                    std::thread::sleep(Duration::from_secs(5));
                }
                Err(io::Error::other("no name server"))
            }
        });
        let authority = format!("a:{port}");
        assert_eq!(names.connect(&authority, LIMIT, greeting).await.unwrap(), 2);
        is_gone.store(true, Ordering::Relaxed);
        tokio::time::sleep(LOOKUP_FRESH).await;
        for _ in 0..3 {
            let began = Instant::now();
            assert_eq!(names.connect(&authority, LIMIT, greeting).await.unwrap(), 2);
            assert!(began.elapsed() < LIMIT, "{:?}", began.elapsed());
        }
        let began = Instant::now();
        while asked.load(Ordering::Relaxed) < 2 {
            assert!(began.elapsed() < PATIENCE, "a server that moved would never be found");
            sleep(Duration::from_millis(10)).await;
        }
        // The same after a restart.
        let restarted = Names::new(|_| Err(io::Error::other("no name server")));
        assert!(restarted.connect(&authority, LIMIT, greeting).await.is_err());
        restarted.recall(&names.reached());
        assert_eq!(restarted.connect(&authority, LIMIT, greeting).await.unwrap(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_address_costs_a_moment_once() {
    let _held = hold_clock();
    // The kernel takes its connections, and no process ever answers.
    let silent = TcpListener::bind((ip(3), 0)).await.unwrap();
    let port = server(4, silent.local_addr().unwrap().port()).await;
    let names = Names::new(|_| Ok(vec![ip(3), ip(4)]));
    let authority = format!("a:{port}");
    let began = Instant::now();
    let connects = async {
        assert_eq!(names.connect(&authority, LIMIT, greeting).await.unwrap(), 4);
        assert!((ATTEMPT_DELAY..LIMIT).contains(&began.elapsed()), "{:?}", began.elapsed());
    };
    let time_passes = async {
        let unanswered = silent.accept().await.unwrap();
        for _ in 0..10 {
            // Time for an attempt that began too early to succeed.
            spawn_blocking(|| std::thread::sleep(ATTEMPT_DELAY / 10)).await.unwrap();
            advance(ATTEMPT_DELAY / 10).await;
        }
        unanswered
    };
    let ((), _unanswered) = tokio::join!(connects, time_passes);
    let began = Instant::now();
    assert_eq!(names.connect(&authority, LIMIT, greeting).await.unwrap(), 4);
    assert!(began.elapsed() < ATTEMPT_DELAY, "what worked was not tried first: {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_address_that_refuses_or_is_somebody_else_costs_nothing() {
    let _held = hold_clock();
    let port = server(5, 0).await;
    server(6, port).await;
    let names = Names::new(|_| Ok(vec![ip(7), ip(5), ip(6)]));
    let handshake = |stream| async {
        match greeting(stream).await? {
            5 => Err(io::Error::other("another certificate")),
            other => Ok(other),
        }
    };
    let began = Instant::now();
    assert_eq!(names.connect(&format!("a:{port}"), LIMIT, handshake).await.unwrap(), 6);
    assert!(began.elapsed() < ATTEMPT_DELAY, "{:?}", began.elapsed());
    let nobody = Names::new(|_| Ok(vec![ip(5)]));
    let error = nobody.connect(&format!("a:{port}"), LIMIT, handshake).await.unwrap_err();
    assert_eq!(error.to_string(), "another certificate");
}

#[tokio::test]
async fn a_server_that_moved_is_found_however_slow_the_name_server_is() {
    let port = server(9, 0).await;
    let names = Names::new(|_| {
        std::thread::sleep(2 * LOOKUP_PATIENCE);
        Ok(vec![ip(9)])
    });
    names.recall(&BTreeMap::from([("a".to_owned(), ip(8))]));
    assert_eq!(names.connect(&format!("a:{port}"), LIMIT, greeting).await.unwrap(), 9);
    assert_eq!(names.reached(), BTreeMap::from([("a".to_owned(), ip(9))]));
    assert_eq!(names.first("a:1").await.unwrap(), (ip(9), 1).into());
}

#[test]
fn families_take_turns() {
    let [a, b, c]: [IpAddr; 3] = ["::1", "::2", "::3"].map(|text| text.parse().unwrap());
    assert_eq!(interleave_families(&[a, b, c, ip(1), ip(2)]), [a, ip(1), b, ip(2), c]);
    assert_eq!(interleave_families(&[ip(1), a, b]), [ip(1), a, b]);
}

#[test]
fn an_address_of_version_6_stands_in_brackets() {
    assert_eq!(host_and_port("[::1]:8201").unwrap(), ("::1", 8201));
    assert_eq!(host_and_port("n2.example:8201").unwrap(), ("n2.example", 8201));
    for wrong in ["", "n2", "n2:", ":x", "n2:70000"] {
        assert!(host_and_port(wrong).is_err(), "{wrong:?}");
    }
}

/// Attempts that are numbered from 1; the one of that number is answered when the third begins.
async fn answered(number: u32) -> u32 {
    let (third, mut attempts) = (Arc::new(Notify::new()), 0);
    let connected = retry_while_silent(|| {
        attempts += 1;
        let (own, third) = (attempts, Arc::clone(&third));
        if own == 3 {
            third.notify_one();
        }
        async move {
            if own != number {
                return pending().await;
            }
            third.notified().await;
            Ok(own)
        }
    });
    connected.await.unwrap()
}

#[tokio::test]
async fn a_lost_first_packet_is_made_good_by_another_attempt() {
    assert_eq!(answered(3).await, 3);
}

#[tokio::test]
async fn a_slow_network_answers_the_first_attempt() {
    assert_eq!(answered(1).await, 1);
}

#[tokio::test]
async fn a_refusal_is_not_asked_for_twice() {
    let mut attempts = 0;
    let refused = retry_while_silent(|| {
        attempts += 1;
        ready(Err::<(), _>(io::Error::from(io::ErrorKind::ConnectionRefused)))
    });
    assert_eq!(refused.await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    assert_eq!(attempts, 1);
}

#[tokio::test]
async fn a_server_that_has_ended_is_known_to_be_gone_without_any_name_server() {
    let port = server(3, 0).await;
    let names = Names::new(|host| {
        assert_ne!(host, "never-reached", "no name is looked up");
        Ok(vec![ip(3)])
    });
    let running = format!("a:{port}");
    names.connect(&running, LIMIT, greeting).await.unwrap();
    assert!(!names.is_refused(&running, LIMIT).await);
    let not_listening = TcpSocket::new_v4().unwrap();
    not_listening.bind((ip(3), 0).into()).unwrap();
    let closed = not_listening.local_addr().unwrap().port();
    assert!(names.is_refused(&format!("a:{closed}"), LIMIT).await);
    assert!(names.is_refused(&format!("127.0.0.3:{closed}"), LIMIT).await);
    assert!(!names.is_refused(&format!("never-reached:{closed}"), LIMIT).await);
}
