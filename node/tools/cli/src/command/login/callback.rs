//! The local HTTP server that receives the redirect of an OIDC login. It runs only while the login does.
//!
//! Browsers open connections in advance and request icons, and any program on this machine may connect.
//! The server therefore handles several connections at once, each with a time limit.

use std::time::Duration;

use conclave_toolkit::failure::Failure;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use url::{Url, form_urlencoded};

/// The path of the redirect URI.
pub const PATH: &str = "/oidc/callback";
/// Maximum number of connections that are served at once.
const CONNECTIONS_MAX: usize = 32;
/// Maximum size of a request, in bytes. An authorization code and a state take a few thousand.
const REQUEST_BYTES_MAX: u64 = 32 * 1024;
/// Time limit for a browser to send its request after it has connected.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a browser to read a page.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct CallbackServer {
    listener: TcpListener,
    connections: JoinSet<Option<Callback>>,
}

/// A request to [`PATH`], which waits for its response.
pub struct Callback {
    stream: TcpStream,
    /// The parameters of the query, and of a posted form (the response mode `form_post`).
    parameters: Vec<(String, String)>,
}

impl CallbackServer {
    pub async fn open(address: &str, port: u16) -> Result<Self, Failure> {
        let listener = TcpListener::bind((address, port)).await.map_err(|error| {
            Failure::local(format!(
                "cannot listen on {address}:{port} for the browser: {error}; choose another port with \
                 port=NUMBER"
            ))
        })?;
        Ok(Self { listener, connections: JoinSet::new() })
    }

    /// Returns the port that the server listens on, which the system has chosen if port 0 was requested.
    pub fn port(&self) -> Result<u16, Failure> {
        let address = self.listener.local_addr();
        address.map(|address| address.port()).map_err(|error| lost(&error))
    }

    /// Waits for the next request to [`PATH`].
    pub async fn receive(&mut self) -> Result<Callback, Failure> {
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if self.connections.len() < CONNECTIONS_MAX => {
                    let (stream, _) = accepted.map_err(|error| lost(&error))?;
                    self.connections.spawn(async move {
                        tokio::time::timeout(READ_TIMEOUT, read_request(stream)).await.ok().flatten()
                    });
                }
                Some(received) = self.connections.join_next() => {
                    if let Ok(Some(callback)) = received {
                        return Ok(callback);
                    }
                }
            }
        }
    }
}

impl Callback {
    /// Returns the value of a parameter, or `None` if it is missing or empty.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Responds with a page. The login does not depend on the page, since the command prints the same result.
    pub async fn respond(self, status: &'static str, message: &'static str) {
        respond(self.stream, status, message).await;
    }
}

fn lost(error: &std::io::Error) -> Failure {
    Failure::local(format!("cannot listen for the browser any longer: {error}"))
}

/// Reads a whole request, so that the browser accepts the response. Returns `None` if the request was
/// incomplete, or for another path.
async fn read_request(stream: TcpStream) -> Option<Callback> {
    let mut reader = BufReader::new(stream.take(REQUEST_BYTES_MAX));
    let mut first = String::new();
    reader.read_line(&mut first).await.ok()?;

    // Of the headers, only the length of the body matters.
    let mut line = String::new();
    let mut form_bytes = 0;
    while reader.read_line(&mut line).await.ok()? > "\r\n".len() {
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            form_bytes = value.trim().parse().ok()?;
        }
        line.clear();
    }

    let mut form = Vec::new();
    let read_bytes = (&mut reader).take(form_bytes).read_to_end(&mut form).await.ok()?;
    if read_bytes as u64 != form_bytes {
        return None;
    }

    let stream = reader.into_inner().into_inner();
    match requested_url(&first) {
        Some(url) if url.path() == PATH => {
            let parameters =
                url.query_pairs().into_owned().chain(form_urlencoded::parse(&form).into_owned()).collect();
            Some(Callback { stream, parameters })
        }
        _ => {
            respond(stream, "404 Not Found", "Page not found.").await;
            None
        }
    }
}

/// Parses the URL in the first line of a GET or POST request.
fn requested_url(line: &str) -> Option<Url> {
    let target = line.strip_prefix("GET ").or_else(|| line.strip_prefix("POST "))?.split(' ').next()?;
    if target.starts_with('/') { Url::parse(&format!("http://localhost{target}")).ok() } else { None }
}

/// Sends a page and closes the connection. Pages consist only of constants, so that nothing from a request is
/// reflected into them (CVE-2026-33758).
async fn respond(mut stream: TcpStream, status: &'static str, message: &'static str) {
    let page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><title>Conclave</title></head>\
         <body><h1>Conclave</h1><p>{message}</p></body></html>\n"
    );
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/html; charset=utf-8\r\nContent-Length: {}\r\n\
         Cache-Control: no-store\r\nReferrer-Policy: no-referrer\r\nConnection: close\r\n\r\n",
        page.len()
    );

    let written = async {
        stream.write_all(format!("{head}{page}").as_bytes()).await?;
        stream.shutdown().await
    };
    // A failure is ignored: it means that the browser has disconnected.
    let _disconnected = tokio::time::timeout(WRITE_TIMEOUT, written).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ask(port: u16, request: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn the_callback_is_received_among_idle_connections_and_other_requests() {
        let mut server = CallbackServer::open("127.0.0.1", 0).await.unwrap();
        let port = server.port().unwrap();
        let silent = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let asked = tokio::spawn(async move {
            for request in [
                "GET /favicon.ico HTTP/1.1\r\n\r\n",
                "PUT /oidc/callback?state=x HTTP/1.1\r\n\r\n",
                "GET http://elsewhere/oidc/callback HTTP/1.1\r\n\r\n",
                "\r\n\r\n",
            ] {
                assert!(ask(port, request).await.starts_with("HTTP/1.1 404 "), "{request}");
            }
            ask(port, "GET /oidc/callback?state=a%20b&code=&x=1 HTTP/1.1\r\nHost: localhost\r\n\r\n").await
        });
        let callback = server.receive().await.unwrap();
        assert_eq!(
            (callback.parameter("state"), callback.parameter("code"), callback.parameter("y")),
            (Some("a b"), None, None)
        );
        callback.respond("200 OK", "Welcome back.").await;
        let page = asked.await.unwrap();
        assert!(page.starts_with("HTTP/1.1 200 OK\r\n") && page.contains("Welcome back."), "{page}");
        drop(silent);
    }

    #[tokio::test]
    async fn a_posted_form_is_a_callback() {
        let mut server = CallbackServer::open("127.0.0.1", 0).await.unwrap();
        let request = "POST /oidc/callback HTTP/1.1\r\ncontent-LENGTH: 20\r\n\r\nstate=a+b&code=c%2Fd";
        let asked = tokio::spawn(ask(server.port().unwrap(), request));
        let callback = server.receive().await.unwrap();
        assert_eq!((callback.parameter("state"), callback.parameter("code")), (Some("a b"), Some("c/d")));
        callback.respond("200 OK", "Welcome back.").await;
        assert!(asked.await.unwrap().contains("Welcome back."));
    }

    #[tokio::test]
    async fn no_page_repeats_what_was_asked() {
        let mut server = CallbackServer::open("127.0.0.1", 0).await.unwrap();
        let port = server.port().unwrap();
        let asked = tokio::spawn(async move {
            let nowhere = ask(port, "GET /<b>canary</b> HTTP/1.1\r\n\r\n").await;
            let back = "GET /oidc/callback?state=<b>canary</b>&error=<b>canary</b> HTTP/1.1\r\n\r\n";
            nowhere + &ask(port, back).await
        });
        server.receive().await.unwrap().respond("400 Bad Request", "It failed.").await;
        let pages = asked.await.unwrap();
        assert!(pages.contains("It failed.") && !pages.contains("canary"), "{pages}");
    }

    #[tokio::test]
    async fn a_port_that_is_taken_is_named() {
        let server = CallbackServer::open("127.0.0.1", 0).await.unwrap();
        let port = server.port().unwrap();
        let message = CallbackServer::open("127.0.0.1", port).await.err().unwrap().to_string();
        assert!(message.contains(&port.to_string()) && message.contains("port="), "{message}");
    }
}
