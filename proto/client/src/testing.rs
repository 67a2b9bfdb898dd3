//! An HTTP server on a free port that sends scripted responses and records the requests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// How long a test's server waits for the rest of a request.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub enum Reply {
    Json {
        status: u16,
        body: String,
        headers: String,
    },
    /// Reads the request and closes the connection.
    Drop,
    /// Reads the request and never responds.
    Hang,
}

impl Reply {
    /// A response of a node that sends no error codes.
    pub fn json(status: u16, body: &str) -> Self {
        Self::unmarked(status, body).with_header("x-conclave-node: n1\r\n")
    }

    /// A response of Vault, or of a proxy.
    pub fn unmarked(status: u16, body: &str) -> Self {
        Self::Json { status, body: body.to_owned(), headers: String::new() }
    }

    pub fn retry_after(self, seconds: u64) -> Self {
        self.with_header(&format!("retry-after: {seconds}\r\n"))
    }

    pub fn location(self, url: &str) -> Self {
        self.with_header(&format!("location: {url}\r\n"))
    }

    pub fn with_header(self, line: &str) -> Self {
        match self {
            Self::Json { status, body, headers } => Self::Json { status, body, headers: headers + line },
            other => other,
        }
    }
}

/// A recorded request.
#[derive(Clone)]
pub struct Seen {
    pub line: String,
    pub body: String,
    pub raw: String,
}

impl Seen {
    pub fn header(&self, name: &str) -> Option<String> {
        let (head, _) = self.raw.split_once("\r\n\r\n")?;
        head.lines().find_map(|line| {
            let (key, value) = line.split_once(": ")?;
            key.eq_ignore_ascii_case(name).then(|| value.to_owned())
        })
    }
}

pub struct Server {
    address: String,
    seen: Arc<Mutex<Vec<Seen>>>,
}

impl Server {
    /// Sends the replies in order, one for each request, each on its own connection. Then closes all further
    /// connections.
    pub async fn start(replies: impl IntoIterator<Item = Reply>) -> Self {
        Self::start_far(Duration::ZERO, replies).await
    }

    /// The same, with a delay before each reply.
    pub async fn start_far(delay: Duration, replies: impl IntoIterator<Item = Reply>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let mut replies: std::collections::VecDeque<_> = replies.into_iter().collect();
        let memory = Arc::clone(&seen);
        tokio::spawn(async move {
            let mut hanging = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let Some(request) = read_request(&mut stream).await else { continue };
                memory.lock().unwrap().push(request);
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                match replies.pop_front() {
                    Some(Reply::Json { status, body, headers }) => {
                        let length = body.len();
                        let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}");
                        let length = if status == 204 {
                            String::new()
                        } else {
                            format!("content-length: {length}\r\n")
                        };
                        let _ = stream.write_all(format!("{head}{length}\r\n{body}").as_bytes()).await;
                    }
                    Some(Reply::Hang) => hanging.push(stream),
                    Some(Reply::Drop) | None => {}
                }
            }
        });
        Self { address, seen }
    }

    pub fn address(&self) -> String {
        self.address.clone()
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }
}

/// An address that refuses connections, and that no other test gets while the socket lives.
pub fn closed_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = format!("http://{}", socket.local_addr().unwrap());
    (socket, address)
}

/// Moves a paused clock on in small steps, between which sockets are served. Time in which the test has no processor
/// does not count.
pub fn drive_clock() {
    tokio::spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(1));
            tokio::time::advance(Duration::from_millis(2)).await;
        }
    });
}

async fn read_request(stream: &mut TcpStream) -> Option<Seen> {
    let mut raw = Vec::new();
    loop {
        let mut chunk = [0; 4096];
        let read = tokio::time::timeout(READ_TIMEOUT, stream.read(&mut chunk)).await.ok()?.ok()?;
        if read == 0 {
            return None;
        }
        raw.extend_from_slice(&chunk[..read]);
        let text = String::from_utf8_lossy(&raw);
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let head = head.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let chunked = head.contains("transfer-encoding: chunked");
        let whole = if chunked { body.ends_with("0\r\n\r\n") } else { body.len() >= length.unwrap_or(0) };
        if whole {
            return Some(Seen {
                line: text.lines().next()?.to_owned(),
                body: body.to_owned(),
                raw: text.into_owned(),
            });
        }
    }
}
