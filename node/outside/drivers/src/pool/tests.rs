use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use conclave_kernel::external_change::TlsSettings;

use super::*;

pub fn change(url: String) -> ExternalChange {
    ExternalChange::login(Arc::new(ExternalSystem {
        id: "a".to_owned(),
        revision: 1,
        protocol: Protocol::PostgreSql,
        url: Zeroizing::new(url),
        username: "u".to_owned(),
        password: Zeroizing::default(),
        next_password: Zeroizing::default(),
        tls: TlsSettings::default(),
        connections_max: 2,
        lifetime_s: 0,
    }))
}

#[tokio::test(start_paused = true)]
async fn many_changes_cost_no_more_time_than_one_if_the_system_hangs() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let change = change(format!("postgresql://u:p@{}/d?sslmode=disable", silent.local_addr().unwrap()));
    let (pools, began) = (PooledExecutor::default(), Instant::now());
    let deadline = began + CHANGE_MAX;
    let all = futures::future::join_all((0..50).map(|_| pools.change(&change, deadline))).await;
    assert!(all.iter().all(Result::is_err));
    assert!(began.elapsed() < CONNECT_MAX + DOWN_PAUSE, "{:?}", began.elapsed());
    // Once the pause is over, it is asked again.
    tokio::time::sleep(DOWN_PAUSE).await;
    let began = Instant::now();
    assert!(pools.change(&change, began + CHANGE_MAX).await.is_err());
    assert!(began.elapsed() >= CONNECT_MAX);
}

/// What a server does that is no database, or lies.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// It takes connections, and says nothing.
    Hangs,
    Closes,
    /// It speaks another protocol.
    IsForeign,
    /// It announces a message of gigabytes, and begins to send it.
    Floods,
}

/// A server with that fault; it tells how many bytes were taken from it.
fn faulty(fault: Fault, protocol: Protocol) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, taken) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&taken);
    thread::spawn(move || {
        let mut kept = Vec::new();
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            match fault {
                Fault::Hangs => kept.push(stream),
                Fault::Closes => {}
                Fault::IsForeign => drop(stream.write_all(b"SSH-2.0-OpenSSH_9.2\r\n\r\n")),
                Fault::Floods => {
                    let counted = Arc::clone(&counted);
                    thread::spawn(move || {
                        let mut next = flood_of(protocol);
                        while let Ok(sent @ 1..) = stream.write(&next) {
                            let sent_before = counted.fetch_add(sent, Ordering::Relaxed);
                            if sent_before > 10 * FLOOD_BYTES_MAX {
                                return;
                            }
                            next.clear();
                            next.resize(1 << 16, b' ');
                        }
                    });
                }
            }
        }
    });
    (address, taken)
}

/// What may be taken of an answer without an end, with what lies in the system's buffers.
const FLOOD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The beginning of an answer that has no end.
fn flood_of(protocol: Protocol) -> Vec<u8> {
    match protocol {
        Protocol::PostgreSql => b"E\x7f\xff\xff\xff".to_vec(),
        Protocol::MySql => b"\xff\xff\xff\x00\x0a".to_vec(),
        Protocol::Redis => b"$536870912\r\n".to_vec(),
        Protocol::MongoDb => b"\xff\xff\xff\x7f\x01\0\0\0\x01\0\0\0\xdd\x07\0\0".to_vec(),
        Protocol::RabbitMq | Protocol::Aws | Protocol::Kubernetes => b"HTTP/1.1 200 OK\r\n\r\n".to_vec(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lies_costs_little_and_is_told() {
    let mut asked = Vec::new();
    for protocol in
        [Protocol::PostgreSql, Protocol::MySql, Protocol::Redis, Protocol::MongoDb, Protocol::RabbitMq]
    {
        for fault in [Fault::Hangs, Fault::Closes, Fault::IsForeign, Fault::Floods] {
            let (at, taken) = faulty(fault, protocol);
            let url = match protocol {
                Protocol::PostgreSql => format!("postgresql://u:canary@{at}/d?sslmode=disable"),
                Protocol::MySql => format!("u:canary@tcp({at})/"),
                Protocol::Redis => at.to_string(),
                Protocol::MongoDb => format!("mongodb://u:canary@{at}/admin"),
                Protocol::RabbitMq | Protocol::Aws | Protocol::Kubernetes => format!("http://{at}"),
            };
            let mut change = change(url);
            let system = Arc::make_mut(&mut change.system);
            (system.protocol, system.password) = (protocol, Zeroizing::new("canary".to_owned()));
            asked.push(async move {
                let began = Instant::now();
                let result = PooledExecutor::default().change(&change, began + CHANGE_MAX).await;
                let told = result.expect_err("there is no database").message;
                let what = format!("{protocol:?} {fault:?}: {told}");
                assert!(!told.is_empty() && told.len() < 1_000 && !told.contains("canary"), "{what}");
                assert!(began.elapsed() < CONNECT_MAX + DOWN_PAUSE, "{what}");
                let taken = taken.load(Ordering::Relaxed);
                assert!(taken < FLOOD_BYTES_MAX, "{what}, after {taken} bytes");
            });
        }
    }
    futures::future::join_all(asked).await;
}
