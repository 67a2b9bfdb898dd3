//! The client against servers on this machine. `node/tests/wire/egress.py` has it behind a proxy.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

/// Answers one request after the other with the text that `answer` makes of its head, until no client asks any more.
fn server(answer: impl Fn(&str) -> String + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let head = head_of(&mut stream);
            drop(stream.write_all(answer(&head).as_bytes()));
        }
    });
    url
}

fn head_of(stream: &mut impl Read) -> String {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while reader.read_line(&mut head).is_ok_and(|read| read > 2) {}
    head
}

fn answer(status: &str, further: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\n{further}Content-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

fn client(redirects_max: usize) -> Client {
    Client::trusting("", Settings { redirects_max, ..Settings::default() }).unwrap()
}

fn request(method: Method, url: &str) -> Request {
    Request::new("it", method, url.parse().unwrap()).limit(PATIENCE)
}

#[tokio::test]
async fn an_answer_of_any_status_is_an_answer() {
    let url = server(|head| answer("403 Forbidden", "X-Why: no\r\n", head));
    let answered = request(Method::POST, &url).send().await.unwrap();
    assert_eq!((answered.status, answered.header("x-why")), (403, Some("no")));
    let head = answered.plain().unwrap();
    assert!(head.contains("user-agent: conclave/") && head.contains("content-length: 0"), "{head}");
}

#[tokio::test]
async fn a_probe_is_repeated_only_until_it_gets_an_answer() {
    let attempts = AtomicUsize::new(0);
    let url = server(move |_| match attempts.fetch_add(1, Ordering::Relaxed) {
        0 => String::new(),
        1 => answer("503 No", "", ""),
        _ => answer("200 OK", "", ""),
    });
    assert_eq!(request(Method::GET, &url).probe().send().await.unwrap().status, 503);
}

#[tokio::test]
async fn an_answer_is_not_read_beyond_its_bound() {
    let url = server(|_| answer("200 OK", "", &"x".repeat(1_000)));
    let ask = |bytes_max| request(Method::GET, &url).answer_bytes_max(bytes_max).send();
    assert_eq!(ask(999).await.err().unwrap().to_string(), "it answered with more than 999 bytes");
    assert_eq!(ask(1_000).await.unwrap().body.len(), 1_000);
}

#[tokio::test]
async fn only_transient_failures_are_retried_and_only_if_that_is_safe() {
    let status = |status| answer(status, "", "");
    for (failure, get_attempts, post_attempts) in [
        (status("429 No"), 2, 2),
        (answer("400 No", "", "<Error><Code>Throttling</Code></Error>"), 2, 2),
        (answer("400 No", "", r#"{"__type": "kms#ThrottlingException"}"#), 2, 2),
        (status("500 No"), 2, 1),
        (status("503 No"), 2, 1),
        // The connection is closed without an answer.
        (String::new(), 2, 1),
        (status("400 No"), 1, 1),
        (status("404 No"), 1, 1),
        (status("501 No"), 1, 1),
    ] {
        for (method, expected) in [(Method::GET, get_attempts), (Method::POST, post_attempts)] {
            let attempts = Arc::new(AtomicUsize::new(0));
            let (count, text) = (Arc::clone(&attempts), failure.clone());
            let url = server(move |_| {
                count.fetch_add(1, Ordering::SeqCst);
                text.clone()
            });
            drop(request(method.clone(), &url).retries(1).send().await);
            assert_eq!(attempts.load(Ordering::SeqCst), expected, "{method} {failure}");
        }
    }
}

#[test]
fn retry_after_is_waited_for_unless_the_time_is_too_short() {
    for (retry_after, expected_s) in [
        ("20", Some(20)),
        ("soon", Some(1)),
        ("Sun, 06 Nov 1994 08:49:37 GMT", Some(1)),
        ("Fri, 01 Jan 2100 00:00:00 GMT", None),
        ("18446744073709551615", None),
    ] {
        let mut answer = Answer::new(429, "");
        answer.headers.insert("retry-after", retry_after.parse().unwrap());
        let pause =
            Backoff::new(1, Duration::from_secs(1), Duration::from_secs(3_600)).pause_after(&Ok(answer));
        assert_eq!(pause.map(|pause| pause.as_secs()), expected_s, "{retry_after}");
    }
}

#[tokio::test]
async fn redirects_are_followed_as_often_as_was_said() {
    let url = server(|head| match head.split(' ').nth(1) {
        Some("/2") => answer("302 Found", "Location: /1\r\n", ""),
        Some("/1") => answer("302 Found", "Location: /0\r\n", ""),
        _ => answer("200 OK", "", "here"),
    });
    for (redirects_max, status) in [(0, 302), (1, 302), (2, 200)] {
        assert_eq!(
            client(redirects_max).send(&request(Method::GET, &format!("{url}/2"))).await.unwrap().status,
            status
        );
    }
}

#[tokio::test]
async fn errors_say_what_happened_and_name_no_url() {
    let refused =
        client(0).send(&request(Method::GET, "http://user:hunter2@127.0.0.1:1/x")).await.err().unwrap();
    let message = refused.to_string();
    assert!(message.to_lowercase().contains("refused"), "{message}");
    assert!(!message.contains("hunter2") && !message.contains("127.0.0.1"), "{message}");
    // It takes the connection and says nothing.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let late = client(0).send(&request(Method::GET, &url).limit(Duration::from_millis(200))).await;
    assert_eq!(late.err().unwrap().to_string(), "it did not answer: it took too long");
}

#[test]
fn authorities_that_are_none_are_refused() {
    for pem in ["no certificate", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
        assert!(Client::trusting(pem, Settings::default()).is_err(), "{pem}");
    }
}

#[tokio::test]
async fn an_authority_that_is_not_trusted_is_told_as_that() {
    let own = |name: &str| {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        (params.self_signed(&key).unwrap(), key.serialize_der())
    };
    let (server, key) = own("server");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![server.der().clone()], rustls_pki_types::PrivatePkcs8KeyDer::from(key).into())
        .unwrap();
    let (config, listener) = (Arc::new(config), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    let authorities = ["another", "server"];
    std::thread::spawn(move || {
        for stream in listener.incoming().take(authorities.len()) {
            let session = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            drop(rustls::StreamOwned::new(session, stream.unwrap()).read(&mut [0; 1]));
        }
    });
    for name in authorities {
        let client = Client::trusting(&own(name).0.pem(), Settings::default()).unwrap();
        let refused = client.send(&request(Method::GET, &url)).await.err().unwrap().to_string();
        assert!(refused.contains("signed by an authority that is not trusted here"), "{name}: {refused}");
    }
}
