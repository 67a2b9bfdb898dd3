//! Collectors that restart, or close connections that are idle: they miss no record, and no request waits for them in vain.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use super::tests::{PATIENCE, open, record_one, reserved_port, whole};
use super::*;
use crate::settings::{DeviceHeaders, Endpoint, Target};

/// Longer than a connection that was closed takes to be noticed.
const MOMENT: Duration = Duration::from_millis(200);

fn device(required: bool, target: Target) -> Vec<DeviceSettings> {
    vec![DeviceSettings { name: "far".to_owned(), required, limit: PATIENCE, target, filter: None }]
}

fn http(address: SocketAddr) -> Target {
    let url = format!("http://{address}/audit");
    Target::Http { url, authorities: None, headers: DeviceHeaders::default() }
}

/// The lines as a collector has kept them, each once: it may have been sent some of them twice.
fn kept(folder: &Path, lines: &[String]) -> Vec<u64> {
    let mut once: Vec<&String> = Vec::new();
    lines.iter().for_each(|line| {
        if !once.contains(&line) {
            once.push(line);
        }
    });
    let path = folder.join("collected");
    std::fs::write(&path, once.into_iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
    whole(&[&path], None)
}

/// Answers one request on `stream` with `status`, and returns its lines.
fn answer(stream: &mut TcpStream, status: &str) -> Option<Vec<String>> {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut length = 0;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).ok()? == 0 {
            return None;
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").unwrap();
    Some(String::from_utf8(body).unwrap().lines().map(str::to_owned).collect())
}

#[tokio::test]
async fn an_http_collector_that_closes_idle_connections_gets_each_record_once() {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let audit_log = open(folder.path(), device(true, http(listener.local_addr().unwrap())));
    let collector = thread::spawn(move || {
        // The connection would be kept, and is closed as soon as it is idle.
        (0..3).flat_map(|_| answer(&mut listener.accept().unwrap().0, "200 OK").unwrap()).collect::<Vec<_>>()
    });
    for number in 0..3 {
        record_one(&audit_log, number).await.unwrap();
        tokio::time::sleep(MOMENT).await;
    }
    let lines = collector.join().unwrap();
    assert_eq!((lines.len(), kept(folder.path(), &lines)), (3, vec![0, 1, 2]));
}

#[tokio::test]
async fn an_http_collector_that_is_away_or_busy_for_a_while_misses_nothing() {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let folder = tempfile::tempdir().unwrap();
    let (_port, address) = reserved_port();
    let audit_log = open(folder.path(), device(true, http(address)));
    let collector = thread::spawn(move || {
        thread::sleep(2 * MOMENT);
        let listener = TcpListener::bind(address).unwrap();
        let mut stream = listener.accept().unwrap().0;
        answer(&mut stream, "503 Service Unavailable").unwrap();
        answer(&mut stream, "200 OK").unwrap()
    });
    record_one(&audit_log, 7).await.unwrap();
    assert_eq!(kept(folder.path(), &collector.join().unwrap()), [7]);
}

/// Takes a stream's lines until it is told to end, as a daemon that is stopped.
fn line_collector(listener: TcpListener) -> (SyncSender<()>, Receiver<Vec<String>>) {
    let ((end, ended), (tell, told)) = (sync_channel(1), sync_channel(1));
    thread::spawn(move || {
        let stream = listener.accept().unwrap().0;
        stream.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
        let (mut reader, mut text) = (BufReader::new(stream), Vec::new());
        let mut is_ended = false;
        // Lines in the buffer have left the socket: the sender must take them for received.
        while !is_ended || !text.ends_with(b"\n") || !reader.buffer().is_empty() {
            let _silent = reader.read_until(b'\n', &mut text);
            is_ended |= ended.try_recv().is_ok();
        }
        tell.send(String::from_utf8(text).unwrap().lines().map(str::to_owned).collect()).unwrap();
    });
    (end, told)
}

#[tokio::test]
async fn a_stream_that_the_collector_closed_swallows_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("[::1]:0").unwrap();
    let endpoint = Endpoint::Tcp(listener.local_addr().unwrap().to_string());
    let audit_log = open(folder.path(), device(true, Target::Socket { endpoint }));
    let mut lines = Vec::new();
    for number in 0..4 {
        let (end, told) = line_collector(listener.try_clone().unwrap());
        record_one(&audit_log, number).await.unwrap();
        end.send(()).unwrap();
        lines.extend(told.recv_timeout(PATIENCE).unwrap());
        if number % 2 == 0 {
            tokio::time::sleep(MOMENT).await;
        }
    }
    assert_eq!(kept(folder.path(), &lines), [0, 1, 2, 3]);
}

#[tokio::test]
async fn what_was_written_to_a_collector_that_died_is_sent_again_though_nothing_follows() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = Endpoint::Tcp(listener.local_addr().unwrap().to_string());
    let audit_log = open(folder.path(), device(true, Target::Socket { endpoint }));
    record_one(&audit_log, 1).await.unwrap();
    // It ends without having read the bytes that the system took for it.
    drop(listener.accept().unwrap());
    let (end, told) = line_collector(listener);
    end.send(()).unwrap();
    assert_eq!(kept(folder.path(), &told.recv_timeout(PATIENCE).unwrap()), [1]);
}

#[tokio::test]
async fn a_device_that_nobody_waits_for_gets_what_happened_while_it_was_away() {
    let folder = tempfile::tempdir().unwrap();
    let (_port, address) = reserved_port();
    let target = Target::Socket { endpoint: Endpoint::Tcp(address.to_string()) };
    let mut settings = device(false, target);
    settings[0].limit = Duration::from_millis(10);
    let audit_log = open(folder.path(), settings);
    for number in 0..10 {
        record_one(&audit_log, number).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    let mut lines: Vec<String> = Vec::new();
    // With so short a limit, the device may give up a connection before it has sent anything.
    while lines.is_empty() {
        let (stream, _) = tokio::time::timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
        let stream = stream.into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        lines.extend(BufReader::new(stream).lines().take(10).map(|line| line.expect("a line in time")));
    }
    assert_eq!(kept(folder.path(), &lines), (0..10).collect::<Vec<_>>());
}
