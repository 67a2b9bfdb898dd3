use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};

use conclave_kernel::external_call::Check;

use super::*;

const PATIENCE: Duration = Duration::from_secs(3_600);
/// More than any test takes: by so much tests move their clock on.
const SLACK: Duration = Duration::from_secs(60);

/// Answers each request with the next number, and with `status`.
struct Server {
    url: String,
    asked: Arc<AtomicUsize>,
    status: Arc<AtomicUsize>,
}

fn server() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    let asked = Arc::new(AtomicUsize::new(0));
    let status = Arc::new(AtomicUsize::new(200));
    let (count, wanted) = (Arc::clone(&asked), Arc::clone(&status));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut reader = BufReader::new(stream.try_clone().unwrap());
            let mut line = String::new();
            while reader.read_line(&mut line).is_ok_and(|read| read > 2) {}
            let number = count.fetch_add(1, Ordering::Relaxed) + 1;
            let status = wanted.load(Ordering::Relaxed);
            let body = number.to_string();
            let head =
                format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            drop(stream.write_all(format!("{head}{body}").as_bytes()));
        }
    });
    Server { url, asked, status }
}

async fn read(client: &ExternalClient, url: &str, anew: bool, now: Instant) -> String {
    let external = ExternalRequest::document(url, "", anew);
    let outcome = client.document(&external, anew, PATIENCE, now).await.unwrap();
    match &*outcome {
        Ok(brought) => format!("{} {}", brought.status, String::from_utf8_lossy(&brought.body)),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn a_document_is_read_once_for_all_who_need_it() {
    let (client, server, mut now) = (ExternalClient::default(), server(), Instant::now());
    let all = (0..20).map(|_| read(&client, &server.url, false, now));
    assert!(futures::future::join_all(all).await.iter().all(|answer| answer == "200 1"));
    // A caller that lacks a key in it has it read again, but not as often as it likes.
    for number in [2, 3] {
        let all = (0..20).map(|_| read(&client, &server.url, true, now));
        let answers = futures::future::join_all(all).await;
        assert!(answers.iter().all(|answer| *answer == format!("200 {number}")), "{answers:?}");
        now += ANEW_PAUSE + SLACK;
    }
    now += FRESH + SLACK;
    assert_eq!(read(&client, &server.url, false, now).await, "200 4");
    assert_eq!(server.asked.load(Ordering::Relaxed), 4);
}

#[tokio::test]
async fn a_document_outlives_its_server_for_a_while() {
    let (client, server, mut now) = (ExternalClient::default(), server(), Instant::now());
    assert_eq!(read(&client, &server.url, false, now).await, "200 1");
    server.status.store(503, Ordering::Relaxed);
    now += FRESH + SLACK;
    for _ in 0..5 {
        assert_eq!(read(&client, &server.url, false, now).await, "200 1");
    }
    assert_eq!(server.asked.load(Ordering::Relaxed), 2, "it is not asked again at once");
    now += USABLE + SLACK;
    assert_eq!(read(&client, &server.url, false, now).await, "503 6", "without a copy it is retried");
    server.status.store(200, Ordering::Relaxed);
    now += FAILED_PAUSE + SLACK;
    assert_eq!(read(&client, &server.url, false, now).await, "200 7");
}

#[tokio::test]
async fn a_document_that_was_withdrawn_is_forgotten() {
    let (client, server, mut now) = (ExternalClient::default(), server(), Instant::now());
    for (status, expected) in [(200, "200 1"), (403, "200 1"), (404, "200 1"), (410, "410 4"), (403, "403 5")]
    {
        server.status.store(status, Ordering::Relaxed);
        assert_eq!(read(&client, &server.url, false, now).await, expected);
        now += FRESH + SLACK;
    }

    let by_the_issuer = ExternalResponse::of_file(br#"{"error": {"code": 404}}"#.to_vec());
    assert!(is_withdrawal(&ExternalResponse { status: 404, ..by_the_issuer }));
}

#[tokio::test]
async fn a_post_is_repeated_only_if_it_changes_nothing() {
    for (task, attempts) in [(Task::Post(Vec::new().into()), 1), (Task::Query(Vec::new().into()), 4)] {
        let (client, server) = (ExternalClient::default(), server());
        server.status.store(503, Ordering::Relaxed);
        let external = ExternalRequest { task, ..ExternalRequest::document(&server.url, "", false) };
        client.run(&external, Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(server.asked.load(Ordering::Relaxed), attempts);
    }
}

#[tokio::test]
async fn what_is_asked_for_one_request_is_asked_each_time() {
    let (client, server) = (ExternalClient::default(), server());
    for number in 1..=3 {
        let external =
            ExternalRequest { task: Task::Get, ..ExternalRequest::document(&server.url, "", false) };
        let outcome = client.run(&external, Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(outcome.as_ref().as_ref().unwrap().body.as_slice(), number.to_string().as_bytes());
    }
}

#[tokio::test]
async fn a_document_for_holders_of_a_token_is_cached_only_for_that_token() {
    let (client, server, now) = (ExternalClient::default(), server(), Instant::now());
    for (token, number) in [("", "1"), ("a", "2"), ("b", "3"), ("a", "2"), ("", "1")] {
        let external = ExternalRequest::document(&server.url, "", false).with_bearer_token(token);
        let outcome = client.document(&external, false, PATIENCE, now).await.unwrap();
        assert_eq!(outcome.as_ref().as_ref().unwrap().body.as_slice(), number.as_bytes(), "{token}");
    }
}

#[tokio::test]
async fn files_of_the_pod_are_read_as_they_are_now() {
    let dir = tempfile::tempdir().unwrap();
    let client = ExternalClient::new(dir.path().to_owned());
    let token = async || {
        let external = ExternalRequest::pod_file(PodFile::Token);
        let outcome = client.run(&external, Instant::now() + PATIENCE).await.unwrap();
        outcome.as_ref().clone().map(|brought| brought.body.to_vec())
    };
    let missing = token().await.unwrap_err();
    assert!(missing.starts_with("token of the pod's service account cannot be read: "), "{missing}");
    for content in ["first", "second"] {
        std::fs::write(dir.path().join("token"), content).unwrap();
        assert_eq!(token().await.unwrap(), content.as_bytes());
    }
}

#[tokio::test]
async fn a_server_that_says_nothing_costs_no_more_than_the_requests_time() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let external = ExternalRequest::document(&format!("http://{}/", silent.local_addr().unwrap()), "", false);
    let client = ExternalClient::default();
    let outcome =
        client.run(&external, Instant::now() + TIME_LEFT + Duration::from_millis(200)).await.unwrap();
    assert_eq!(
        outcome.as_ref().as_ref().err().unwrap().to_string(),
        "the server did not answer: it took too long"
    );
}

/// A server that gives a document once and then says nothing any more.
fn falls_silent() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    std::thread::spawn(move || {
        let mut kept = Vec::new();
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut reader = BufReader::new(stream.try_clone().unwrap());
            let mut line = String::new();
            while reader.read_line(&mut line).is_ok_and(|read| read > 2) {}
            if count.fetch_add(1, Ordering::Relaxed) == 0 {
                let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nConnection: close\r\n\r\n1";
                stream.write_all(answer).unwrap();
            } else {
                kept.push(stream);
            }
        }
    });
    Server { url, asked, status: Arc::default() }
}

#[tokio::test]
async fn a_document_outlives_a_server_that_hangs_and_no_request_waits_too_long_for_it() {
    let (client, server, mut now) = (ExternalClient::default(), falls_silent(), Instant::now());
    assert_eq!(read(&client, &server.url, false, now).await, "200 1");
    now += FRESH + SLACK;
    let all = (0..20).map(|_| read(&client, &server.url, false, now));
    assert!(futures::future::join_all(all).await.iter().all(|answer| answer == "200 1"));
    assert_eq!(server.asked.load(Ordering::Relaxed), 2, "one of them has asked");
    // A caller whose own time is shorter than that of the server gets the copy as well.
    now += ANEW_PAUSE + SLACK;
    let external = ExternalRequest::document(&server.url, "", false);
    let outcome = client.document(&external, false, Duration::from_millis(50), now).await.unwrap();
    assert!(outcome.is_ok());
}

#[tokio::test]
async fn a_request_that_lacks_a_document_does_not_delay_one_that_has_it() {
    let (client, server, now) = (ExternalClient::default(), falls_silent(), Instant::now());
    assert_eq!(read(&client, &server.url, false, now).await, "200 1");
    let lacks = read(&client, &server.url, true, now);
    let others = async {
        while server.asked.load(Ordering::Relaxed) < 2 {
            tokio::task::yield_now().await;
        }
        let external = ExternalRequest::document(&server.url, "", false);
        client.document(&external, false, Duration::ZERO, now).await.unwrap()
    };
    let (lacking, other) = tokio::join!(lacks, others);
    assert!(other.is_ok() && lacking == "200 1", "{lacking}");
}

#[test]
fn a_server_that_hangs_takes_no_other_servers_place() {
    let concurrency = ConcurrencyLimit::default();
    let of_one: Vec<_> =
        (0..AT_ONCE_OF_ONE_MAX).map(|at| concurrency.take(&format!("https://a/{at}")).unwrap()).collect();
    assert!(concurrency.take("https://a?x").is_none());
    let other = concurrency.take("https://b").unwrap();
    drop(of_one);
    assert_eq!(concurrency.taken.lock().len(), 1);
    drop(other);
    assert!(concurrency.taken.lock().is_empty());
    let all: Vec<_> =
        (0..AT_ONCE_MAX).map(|at| concurrency.take(&format!("https://{at}")).unwrap()).collect();
    assert!(concurrency.take("https://c").is_none());
    drop(all);
}

#[tokio::test]
async fn of_too_many_documents_those_go_that_were_read_longest_ago() {
    let (client, server, now) = (ExternalClient::default(), server(), Instant::now());
    assert_eq!(read(&client, &server.url, false, now).await, "200 1");
    for number in 0..2 * DOCUMENTS_MAX {
        client.cache_entry(&ExternalRequest::document(&format!("http://{number}/"), "", false));
    }
    assert_eq!(client.documents.lock().len(), DOCUMENTS_MAX);
    assert_eq!(read(&client, &server.url, false, now).await, "200 1", "what was never read goes first");
}

/// One that is answered by the first `known` numbers.
fn question_of(known: usize, url: &str, body: &str, anew: bool) -> ExternalRequest {
    let number = |body: &[u8]| str::from_utf8(body).ok()?.parse::<usize>().ok();
    let check = Check::new(move |body| number(body).is_some_and(|number| number <= known));
    ExternalRequest {
        task: Task::Question { body: body.into(), anew, check },
        ..ExternalRequest::document(url, "", false)
    }
}

fn question(url: &str, body: &str, anew: bool) -> ExternalRequest {
    question_of(usize::MAX, url, body, anew)
}

#[tokio::test]
async fn what_answers_no_question_takes_no_answers_place() {
    let (client, server) = (ExternalClient::default(), server());
    for anew in [false, true, true, false] {
        let external = question_of(1, &server.url, "a", anew);
        let outcome = client.run(&external, Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(outcome.as_ref().as_ref().unwrap().body.as_slice(), b"1", "{anew}");
    }
    assert!(server.asked.load(Ordering::Relaxed) > 1, "it was asked again");
}

#[tokio::test]
async fn who_finds_a_hanging_servers_places_taken_can_go_on_without_its_answer() {
    let (client, server) = (ExternalClient::default(), falls_silent());
    let _taken: Vec<_> =
        (0..AT_ONCE_OF_ONE_MAX).map(|_| client.concurrency.take(&server.url).unwrap()).collect();
    let deadline = || Instant::now() + TIME_LEFT + Duration::from_millis(200);
    let outcome = client.run(&question(&server.url, "a", false), deadline()).await.unwrap();
    assert_eq!(outcome.as_ref().as_ref().err().unwrap().to_string(), UNANSWERED);
    let document = client.run(&ExternalRequest::document(&server.url, "", false), deadline()).await;
    assert!(matches!(document, Err(Overloaded)), "what cannot be done without is tried again");
}

/// Else a client that has this node ask many others could have a revoked certificate taken.
#[tokio::test]
async fn a_node_that_has_too_much_to_ask_takes_no_server_for_silent() {
    let (client, server) = (ExternalClient::default(), server());
    let others = (0..AT_ONCE_MAX).map(|number| format!("http://{}", number / AT_ONCE_OF_ONE_MAX));
    let _taken: Vec<_> = others.map(|url| client.concurrency.take(&url).unwrap()).collect();
    let deadline = Instant::now() + TIME_LEFT + Duration::from_millis(200);
    let asked = client.run(&question(&server.url, "a", false), deadline).await;
    assert!(matches!(asked, Err(Overloaded)));
}

#[tokio::test]
async fn a_question_is_answered_once_for_all_who_ask_the_same() {
    let (client, server) = (ExternalClient::default(), server());
    let answer = async |external: ExternalRequest| {
        let outcome = client.run(&external, Instant::now() + PATIENCE).await.unwrap();
        String::from_utf8(outcome.as_ref().as_ref().unwrap().body.to_vec()).unwrap()
    };
    for (body, anew, number) in [
        ("a", false, "1"),
        ("a", false, "1"),
        ("b", false, "2"),
        ("a", true, "3"),
        ("a", true, "3"),
        ("b", false, "2"),
    ] {
        assert_eq!(answer(question(&server.url, body, anew)).await, number, "{body} {anew}");
    }
    assert_eq!(answer(ExternalRequest::document(&server.url, "", false)).await, "4");
}

#[tokio::test]
async fn questions_push_no_document_out() {
    let (client, server, now) = (ExternalClient::default(), server(), Instant::now());
    assert_eq!(read(&client, &server.url, false, now).await, "200 1");
    for number in 0..ANSWERS_MAX + 10 {
        client.cache_entry(&question("http://x/", &number.to_string(), false));
    }
    assert_eq!((client.answers.lock().len(), client.documents.lock().len()), (ANSWERS_MAX, 1));
}

#[tokio::test]
async fn many_who_come_at_once_wait_for_their_turn() {
    let (client, server) = (ExternalClient::default(), server());
    let all = (0..10 * AT_ONCE_OF_ONE_MAX).map(async |number| {
        let external = question(&server.url, &number.to_string(), false);
        client.run(&external, Instant::now() + PATIENCE).await.is_ok_and(|outcome| outcome.is_ok())
    });
    assert!(futures::future::join_all(all).await.iter().all(|is_answered| *is_answered));
    assert_eq!(server.asked.load(Ordering::Relaxed), 10 * AT_ONCE_OF_ONE_MAX);
}

#[tokio::test(start_paused = true)]
async fn those_who_wait_are_bounded_in_number_and_in_time() {
    let concurrency = ConcurrencyLimit::default();
    let _hanging: Vec<_> = (0..AT_ONCE_OF_ONE_MAX).map(|_| concurrency.take("https://a").unwrap()).collect();
    let soon = Instant::now() + Duration::from_millis(300);
    let all = (0..WAITING_MAX).map(|_| concurrency.wait("https://a", soon));
    let waiting = futures::future::join_all(all);
    let late = async {
        tokio::task::yield_now().await;
        assert!(concurrency.wait("https://a", soon + PATIENCE).await.is_none());
        assert!(Instant::now() < soon, "nobody waits who has no place");
        assert!(concurrency.wait("https://b", soon).await.is_some(), "another server hangs, not this one");
    };
    let (waited, ()) = tokio::join!(waiting, late);
    assert!(waited.iter().all(Option::is_none));
}
