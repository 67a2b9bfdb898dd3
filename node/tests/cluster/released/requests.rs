//! Requests as programs sent them to a release, and the parts of the answers that they used: `requests.txt`.
//!
//! ```text
//! let NAME "TEXT"                                          something to put in
//! METHOD PATH +HEADER:VALUE {"a":"$NAME"} TOKEN=auth.x     a request; what to keep of its answer
//!   200 auth.x:text                                        its status and the fields of its answer, as recorded
//! METHOD PATH NAME==data.x                                 that field still has all that was kept as NAME
//! METHOD PATH ?data.x                                      the content of that field varies, and is not recorded
//! backup FILE                                              saves a backup beside the data
//! METHOD PATH <FILE                                        that file is the body
//! METHOD /PATH                                             Google's or Azure's API, with the root token as bearer
//! AWS ACTION {"a":1}                                       AWS's API, signed with $awsid and $awssecret
//! until NAME                                               the rest of the file holds only until that time
//! # A comment.
//! ```
//!
//! A space in a field's name is written `%20`.
//! In `requests.txt`, `$share1` and so on are the cluster's key shares, and `$folder` is a folder that goes with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use conclave_cloud::aws::{Credentials, REGION_DEFAULT};
use conclave_proto::aws_signature::{self, Scope, Unsigned};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Deserializer, Value};

use super::super::harness::{Answer, Cluster};
use super::super::snapshot::run;

/// The server's warning about an unknown field.
const IGNORED: &str = "Endpoint ignored these unrecognized parameters";
/// No random ID is shorter.
const RANDOM_ID_BYTES_MIN: usize = 14;

/// What was kept of answers, by name.
pub type Notes = BTreeMap<String, Value>;

/// A line of the file, with what was recorded below it.
enum Line<'a> {
    Other(&'a str),
    Request(&'a str, Option<ResponseShape>),
}

/// The result of a request.
#[derive(Clone, PartialEq)]
struct ResponseShape {
    status: u16,
    fields: BTreeSet<String>,
}

/// Sends all requests again, and returns the answers that differ from the recorded ones.
pub async fn lost(cluster: &Cluster, node: usize, text: &str, mut kept: Notes) -> Vec<String> {
    let mut lost = Vec::new();
    for line in parse(text) {
        match line {
            Line::Other(line) if has_ended(line, &kept) => break,
            Line::Other(line) => perform(cluster, node, line, &mut kept),
            Line::Request(request, None) => lost.push(format!("{request}: its answer was not recorded")),
            Line::Request(request, Some(then)) => match send(cluster, node, request, &mut kept).await {
                Err(why) => lost.push(format!("{request}: {why}")),
                Ok((now, text)) if now.status != then.status => {
                    lost.push(format!(
                        "{request}: was answered {}, and now {} {text}",
                        then.status, now.status
                    ));
                }
                Ok((now, _)) => {
                    let gone = then.fields.iter().filter(|field| !now.has(field)).cloned();
                    let gone: Vec<_> = gone.collect();
                    if !gone.is_empty() {
                        lost.push(format!("{request}: the answer had {}", gone.join(" ")));
                    }
                }
            },
        }
    }
    lost
}

/// The same text with the answers of today.
pub async fn recorded(cluster: &Cluster, text: &str, kept: &mut Notes) -> String {
    let (mut out, mut failed) = (String::new(), Vec::new());
    for line in parse(text) {
        match line {
            Line::Other(line) => {
                perform(cluster, 0, line, kept);
                writeln!(out, "{line}").expect("text");
            }
            Line::Request(request, then) => match send(cluster, 0, request, kept).await {
                // Else a mistyped request would be kept, and prove nothing.
                Ok((found, text))
                    if found.status >= 400
                        && then.as_ref().is_none_or(|then| then.status != found.status) =>
                {
                    failed.push(format!(
                        "{request}: {text} (if that is meant, write {} below it)",
                        found.status
                    ));
                }
                Ok((found, _)) => {
                    let fields: String = found.fields.iter().map(|field| format!(" {field}")).collect();
                    writeln!(out, "{request}\n  {}{fields}", found.status).expect("text");
                }
                Err(why) => failed.push(format!("{request}: {why}")),
            },
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    out
}

/// Whether `now` has all that `then` had. Later releases may add fields.
pub fn has_all(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(name, then)| now.get(name).is_some_and(|now| has_all(now, then)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| has_all(now, then))
        }
        _ => now == then,
    }
}

impl ResponseShape {
    fn of(answer: &Answer, varying: &[&str]) -> Self {
        let mut fields = BTreeSet::new();
        if let Ok(body) = serde_json::from_str(&answer.text) {
            gather("", &body, varying, &mut fields);
        }
        Self { status: answer.status, fields }
    }

    fn parse(line: &str) -> Self {
        let mut words = line.split_whitespace();
        let status = words.next().and_then(|word| word.parse().ok()).expect("a status");
        Self { status, fields: words.map(str::to_owned).collect() }
    }

    /// An empty field may have a value today.
    fn has(&self, field: &str) -> bool {
        let (name, kind) = field.rsplit_once(':').expect("a field has a type");
        let is_filled =
            |now: &String| now.strip_prefix(name).is_some_and(|rest| rest.starts_with([':', '.', '[']));
        let was_empty = matches!(kind, "null" | "list" | "object");
        self.fields.contains(field) || was_empty && self.fields.iter().any(is_filled)
    }
}

/// Whether another run has another name for this member. An ID in a list may lack a digit: one access key's in 28 does.
fn is_random_id(parent: &str, member: &str) -> bool {
    member.len() >= RANDOM_ID_BYTES_MIN
        && (parent.ends_with("key_info") || member.contains(|sign: char| sign.is_ascii_digit()))
}

fn gather(name: &str, value: &Value, varying: &[&str], fields: &mut BTreeSet<String>) {
    let kind = match value {
        _ if varying.contains(&name) => "null",
        Value::Object(members) => {
            for (member, value) in members {
                let member = if is_random_id(name, member) { "*" } else { member };
                let between = if name.is_empty() { "" } else { "." };
                gather(&format!("{name}{between}{}", member.replace(' ', "%20")), value, varying, fields);
            }
            if !members.is_empty() {
                return;
            }
            "object"
        }
        Value::Array(items) => {
            items.iter().for_each(|item| gather(&format!("{name}[]"), item, varying, fields));
            if !items.is_empty() {
                return;
            }
            "list"
        }
        Value::String(_) => "text",
        Value::Number(_) => "number",
        Value::Bool(_) => "bool",
        Value::Null => "null",
    };
    if !name.is_empty() {
        fields.insert(format!("{name}:{kind}"));
    }
}

fn parse(text: &str) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    for line in text.lines() {
        match lines.last_mut() {
            Some(Line::Request(_, found)) if line.starts_with("  ") => {
                *found = Some(ResponseShape::parse(line))
            }
            _ if line.is_empty()
                || ["let ", "until ", "backup ", "#"].iter().any(|word| line.starts_with(word)) =>
            {
                lines.push(Line::Other(line))
            }
            _ => lines.push(Line::Request(line, None)),
        }
    }
    lines
}

/// What `requests.txt` begins with.
pub fn given(cluster: &Cluster) -> Notes {
    let numbered = cluster.unseal_keys.iter().enumerate();
    let shares = numbered.map(|(index, share)| (format!("share{}", index + 1), Value::from(share.as_str())));
    shares.chain([("folder".to_owned(), cluster.dir.path().to_str().into())]).collect()
}

/// It is packed with a release's data.
fn beside_data(cluster: &Cluster, file: &str) -> PathBuf {
    cluster.dir.path().join("c").join(file)
}

/// Does what a line says that is no request.
fn perform(cluster: &Cluster, node: usize, line: &str, kept: &mut Notes) {
    if let Some(file) = line.strip_prefix("backup ") {
        let file = beside_data(cluster, file);
        run(cluster, node, &["operator", "snapshot", "save", file.to_str().expect("text")], 0);
    }
    if let Some((name, value)) = line.strip_prefix("let ").and_then(|rest| rest.split_once(' ')) {
        kept.insert(name.to_owned(), serde_json::from_str(&expanded(value, kept)).expect("JSON"));
    }
}

fn expanded(line: &str, kept: &Notes) -> String {
    let mut text = line.to_owned();
    // The longer names first, since others may begin them.
    let mut names: Vec<_> = kept.iter().collect();
    names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
    for (name, value) in names {
        // As JSON spells it, since it is put between quotes: a key in PEM has several lines.
        let json = value.to_string();
        text = text
            .replace(&format!("${name}"), if value.is_string() { &json[1..json.len() - 1] } else { &json });
    }
    text
}

fn has_ended(line: &str, kept: &Notes) -> bool {
    line.strip_prefix("until ").is_some_and(|name| is_over(&kept[name]))
}

/// Whether this time has passed, or may pass during a test.
pub fn is_over(time: &Value) -> bool {
    let time: Timestamp = time.as_str().and_then(|time| time.parse().ok()).expect("a time");
    Timestamp::now() + SignedDuration::from_hours(1) > time
}

async fn call_aws(
    cluster: &Cluster,
    node: usize,
    action: &str,
    body: Vec<u8>,
    kept: &Notes,
) -> Result<Answer, reqwest::Error> {
    let [id, secret] = ["awsid", "awssecret"].map(|name| kept[name].as_str().expect("a key").to_owned());
    let host = cluster.nodes[node].api_addr.split("://").last().expect("a URL");
    let target = format!("secretsmanager.{action}");
    let headers = &[("content-type", "application/x-amz-json-1.1"), ("x-amz-target", target.as_str())];
    let signed = Credentials::new(id, secret, None).sign(
        Scope { service: "secretsmanager", region: REGION_DEFAULT, host },
        Unsigned { method: "POST", path: "/", query: "", headers, body_sha256: &aws_signature::hash(&body) },
    );
    let headers: Vec<_> = signed.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    cluster.raw(node, "POST", "/", body, &headers).await
}

/// Returns the answer's text too.
async fn send(
    cluster: &Cluster,
    node: usize,
    line: &str,
    kept: &mut Notes,
) -> Result<(ResponseShape, String), String> {
    let text = expanded(line, kept);
    let (head, rest) = text.split_at(text.find(" {").unwrap_or(text.len()));
    let mut bodies = Deserializer::from_str(rest).into_iter::<Value>();
    let body = bodies.next().transpose().map_err(|error| format!("its body is no JSON: {error}"))?;
    let behind = &rest[if body.is_some() { bodies.byte_offset() } else { 0 }..];
    let mut words = head.split_whitespace().chain(behind.split_whitespace());
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (mut headers, mut keeps, mut varying, mut file) = (Vec::new(), Vec::new(), Vec::new(), None);
    for word in words {
        match (word.strip_prefix('+').and_then(|word| word.split_once(':')), word.split_once('=')) {
            (Some(header), _) => headers.push(header),
            (None, Some(keep)) => keeps.push(keep),
            _ if word.starts_with('?') => varying.push(&word[1..]),
            _ if word.starts_with('<') => file = Some(beside_data(cluster, &word[1..])),
            (None, None) => return Err(format!("{word:?} is neither a header nor something to keep")),
        }
    }
    let bytes = body.as_ref().map(Value::to_string).unwrap_or_default().into_bytes();
    let answer = if method == "AWS" {
        call_aws(cluster, node, path, bytes, kept).await
    } else if path.starts_with('/') {
        let bearer = format!("Bearer {}", cluster.root_token);
        let own = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        cluster.raw(node, method, path, bytes, &[&own, &headers[..]].concat()).await
    } else if let Some(file) = file {
        let bytes = std::fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        headers.push(("X-Vault-Token", &cluster.root_token));
        cluster.raw(node, method, &format!("/v1/{path}"), bytes, &headers).await
    } else {
        cluster.try_call(node, method, path, body.unwrap_or_default(), &headers).await
    };
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.text.contains(IGNORED) {
        return Err(format!("fields are not known: {}", answer.text));
    }
    let json: Value = serde_json::from_str(&answer.text).unwrap_or_default();
    for (name, field) in keeps {
        let pointer = format!("/{}", field.trim_start_matches('=').replace('.', "/").replace("%20", " "));
        let found = json.pointer(&pointer).filter(|found| !found.is_null());
        let found = found.ok_or_else(|| format!("no {pointer} in {}", answer.text))?;
        if !field.starts_with('=') {
            kept.insert(name.to_owned(), found.clone());
            continue;
        }
        let then = kept.get(name).ok_or_else(|| format!("nothing was kept as {name}"))?;
        if !has_all(found, then) {
            return Err(format!("{pointer} was {then}, and is {found}"));
        }
    }
    Ok((ResponseShape::of(&answer, &varying), answer.text))
}
