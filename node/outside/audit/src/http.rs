//! The `http` device, which sends lines in the body of a POST. The lines count as accepted once the server
//! answers with a success status. Until then they are sent again.
//!
//! A body that the server refuses is halved, down to a single line. That line is dropped only if the server still
//! takes others: a collector that refuses everything is misconfigured, and gets all lines once it is mended.

use std::io;
use std::time::Duration;

use conclave_cloud::http::{Client, DOCUMENT_BYTES_MAX, Method, Request, Settings, parse_url};
use conclave_tls::Verify;
use tokio::runtime::{Builder, Runtime};

use super::sink::{Sink, split_lines};
use crate::settings::{Authorities, DeviceHeaders};

/// The statuses after which the same lines would be refused again: "bad request", "content too large" and
/// "unprocessable content".
const REFUSALS: [u16; 3] = [400, TOO_LARGE, 422];
const TOO_LARGE: u16 = 413;
/// A body takes no further lines beyond this size. nginx refuses more than 1 MiB by default.
const BODY_BYTES: usize = 256 * 1024;
const MEDIA_TYPE: &str = "application/x-ndjson";

pub struct HttpSink {
    client: Client,
    /// The template of each request: everything but the body.
    request: Request,
    /// A separate runtime, so that the device and the API do not delay each other. Its thread notices when
    /// the server closes an idle connection.
    runtime: Runtime,
    /// The last line that the server has accepted. A repeated write goes on after it.
    accepted: Vec<u8>,
}

impl HttpSink {
    /// Creates a sink that posts to `url`. `headers` are added to each request.
    pub fn new(
        url: &str,
        authorities: Option<&Authorities>,
        headers: &DeviceHeaders,
        limit: Duration,
    ) -> io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("audit-http").enable_all().build()?;
        let roots = authorities.map(Authorities::roots).transpose()?.unwrap_or_default();
        let tls = conclave_tls::client_config(Verify::Full(roots), None);
        let client = Client::new(tls, Settings::default()).map_err(io::Error::other)?;

        // The device repeats a write itself, and must learn of each failure: clients may be waiting.
        let mut request = Request::new("the server", Method::POST, parse_url(url).map_err(io::Error::other)?)
            .retries(0)
            .limit(limit)
            .answer_bytes_max(DOCUMENT_BYTES_MAX);
        if !headers.get().contains_key("content-type") {
            request = request.header("content-type", MEDIA_TYPE);
        }
        for (name, value) in headers.get() {
            request = request.header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        Ok(Self { client, request, runtime, accepted: Vec::new() })
    }

    /// Returns the status with which the server has refused the content, or `None` if it has accepted it.
    fn post(&self, body: Vec<u8>) -> io::Result<Option<u16>> {
        let request = self.request.clone().body(body);
        let response = self.runtime.block_on(self.client.send(&request)).map_err(io::Error::other)?;
        match response.status {
            _ if response.is_success() => Ok(None),
            status if REFUSALS.contains(&status) => Ok(Some(status)),
            status => Err(answered(io::ErrorKind::Other, status)),
        }
    }

    /// Sends `lines` in order. If it has dropped any, returns the status of a refusal.
    fn deliver(&mut self, lines: &[&[u8]]) -> io::Result<Option<u16>> {
        let Some(last) = lines.last() else { return Ok(None) };
        if lines.len() == 1 || lines.iter().map(|line| line.len()).sum::<usize>() <= BODY_BYTES {
            let Some(status) = self.post(lines.concat())? else {
                self.accepted = last.to_vec();
                return Ok(None);
            };
            if lines.len() == 1 {
                return if self.takes_other_lines(status)? {
                    Ok(Some(status))
                } else {
                    Err(answered(io::ErrorKind::Other, status))
                };
            }
        }

        let (first, second) = lines.split_at(lines.len() / 2);
        let dropped = self.deliver(first)?;
        Ok(self.deliver(second)?.or(dropped))
    }

    /// Whether a refusal with `status` is the fault of its line. To find out, the last accepted line is sent again.
    fn takes_other_lines(&self, status: u16) -> io::Result<bool> {
        if status == TOO_LARGE {
            return Ok(true);
        }
        Ok(!self.accepted.is_empty() && self.post(self.accepted.clone())?.is_none())
    }
}

impl Sink for HttpSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let lines = Vec::from_iter(split_lines(lines));
        let sent = lines.iter().position(|line| *line == self.accepted).map_or(0, |at| at + 1);
        match self.deliver(&lines[sent..])? {
            None => Ok(()),
            Some(status) => Err(answered(io::ErrorKind::InvalidInput, status)),
        }
    }

    fn may_take_later(&mut self, error: &io::Error) -> bool {
        error.kind() != io::ErrorKind::InvalidInput
    }
}

fn answered(kind: io::ErrorKind, status: u16) -> io::Error {
    io::Error::new(kind, format!("it answered with status {status}"))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc::{Receiver, sync_channel};

    use super::*;

    /// Returns a sink whose collector answers with the status that `judge` gives, and the bodies that it has accepted.
    fn collector(mut judge: impl FnMut(&str) -> u16 + Send + 'static) -> (HttpSink, Receiver<String>) {
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let (accepted, bodies) = sync_channel(100);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut reader = BufReader::new(stream.unwrap());
                let headers = reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
                let length =
                    headers.filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).last();
                let mut body = String::new();
                reader.by_ref().take(length.unwrap()).read_to_string(&mut body).unwrap();

                let status = judge(&body);
                if status == 200 {
                    accepted.send(body).unwrap();
                }
                write!(
                    reader.get_mut(),
                    "HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
                )
                .unwrap();
            }
        });
        (
            HttpSink::new(&url, None, &DeviceHeaders::parse("{}").unwrap(), Duration::from_secs(10)).unwrap(),
            bodies,
        )
    }

    #[test]
    fn a_collector_with_a_size_limit_and_an_outage_gets_each_line_once() {
        let mut posts = 0;
        let (mut sink, bodies) = collector(move |body| {
            posts += 1;
            match body.len() {
                _ if posts == 4 => 503,
                ..100 => 200,
                _ => 413,
            }
        });
        let lines = String::from_iter((0..40).map(|number| format!("line {number}\n")));

        let outage = sink.write(lines.as_bytes()).unwrap_err();
        assert!(sink.may_take_later(&outage));
        sink.write(lines.as_bytes()).unwrap();
        assert_eq!(String::from_iter(bodies.try_iter()), lines);
    }

    #[test]
    fn a_refused_line_is_dropped_only_while_others_pass() {
        let (mut sink, bodies) = collector(|body| if body.contains("odd") { 400 } else { 200 });
        let refusal = sink.write(b"one\nodd\ntwo\n").unwrap_err();
        assert!(!sink.may_take_later(&refusal));
        assert_eq!(String::from_iter(bodies.try_iter()), "one\none\ntwo\n");

        let mut status = 200;
        let (mut sink, _bodies) = collector(move |_| std::mem::replace(&mut status, 400));
        sink.write(b"one\n").unwrap();
        let refusal = sink.write(b"two\nthree\n").unwrap_err();
        assert!(sink.may_take_later(&refusal));
    }
}
