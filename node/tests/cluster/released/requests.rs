//! Requests as programs sent them to a release, and the parts of the answers that they used: `requests.txt`.
//!
//! ```text
//! let NAME "TEXT"                                          something to put in
//! METHOD PATH +HEADER:VALUE {"a":"$NAME"} TOKEN=auth.x     a request; what to keep of its answer
//!   200 auth.x:text                                        its status and the fields of its answer, as recorded
//! ```
//!
//! Besides, `$share1` and so on are the cluster's key shares, and `$folder` is a folder that goes with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::{Deserializer, Value};

use super::super::harness::{Answer, Cluster};

/// The server's warning about an unknown field.
const IGNORED: &str = "Endpoint ignored these unrecognized parameters";
/// A name with a digit that is as long as this is random: another run has another.
const CHANCE_BYTES: usize = 14;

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
pub async fn lost(cluster: &Cluster, text: &str) -> Vec<String> {
    let mut lost = Vec::new();
    let mut kept = given(cluster);
    for line in parse(text) {
        match line {
            Line::Other(line) => define(line, &mut kept),
            Line::Request(request, None) => lost.push(format!("{request}: its answer was not recorded")),
            Line::Request(request, Some(then)) => match send(cluster, request, &mut kept).await {
                Err(why) => lost.push(format!("{request}: {why}")),
                Ok(now) if now.status != then.status => {
                    lost.push(format!("{request}: was answered {}, and now {}", then.status, now.status));
                }
                Ok(now) => {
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
pub async fn recorded(cluster: &Cluster, text: &str) -> String {
    let mut kept = given(cluster);
    let mut out = String::new();
    for line in parse(text) {
        match line {
            Line::Other(line) => {
                define(line, &mut kept);
                writeln!(out, "{line}").expect("text");
            }
            Line::Request(request, _) => {
                let found =
                    send(cluster, request, &mut kept).await.unwrap_or_else(|why| panic!("{request}: {why}"));
                let fields: String = found.fields.iter().map(|field| format!(" {field}")).collect();
                writeln!(out, "{request}\n  {}{fields}", found.status).expect("text");
            }
        }
    }
    out
}

impl ResponseShape {
    fn of(answer: &Answer) -> Self {
        let mut fields = BTreeSet::new();
        if let Ok(body) = serde_json::from_str(&answer.text) {
            gather("", &body, &mut fields);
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

fn gather(name: &str, value: &Value, fields: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(members) => {
            for (member, value) in members {
                let by_chance =
                    member.len() >= CHANCE_BYTES && member.contains(|sign: char| sign.is_ascii_digit());
                let member = if by_chance { "*" } else { member };
                let between = if name.is_empty() { "" } else { "." };
                gather(&format!("{name}{between}{member}"), value, fields);
            }
            if !members.is_empty() {
                return;
            }
            "object"
        }
        Value::Array(items) => {
            items.iter().for_each(|item| gather(&format!("{name}[]"), item, fields));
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
            _ if line.is_empty() || line.starts_with("let ") => lines.push(Line::Other(line)),
            _ => lines.push(Line::Request(line, None)),
        }
    }
    lines
}

fn given(cluster: &Cluster) -> BTreeMap<String, String> {
    let numbered = cluster.unseal_keys.iter().enumerate();
    let shares = numbered.map(|(index, share)| (format!("share{}", index + 1), share.clone()));
    shares.chain([("folder".to_owned(), cluster.dir.path().display().to_string())]).collect()
}

fn define(line: &str, kept: &mut BTreeMap<String, String>) {
    if let Some((name, value)) = line.strip_prefix("let ").and_then(|rest| rest.split_once(' ')) {
        // As it stands between the quotes, since it is put between quotes again.
        kept.insert(name.to_owned(), value.trim_matches('"').to_owned());
    }
}

async fn send(
    cluster: &Cluster,
    line: &str,
    kept: &mut BTreeMap<String, String>,
) -> Result<ResponseShape, String> {
    let mut text = line.to_owned();
    // The longer names first, since others may begin them.
    let mut names: Vec<_> = kept.iter().collect();
    names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
    for (name, value) in names {
        text = text.replace(&format!("${name}"), value);
    }
    let (head, rest) = text.split_at(text.find(" {").unwrap_or(text.len()));
    let mut bodies = Deserializer::from_str(rest).into_iter::<Value>();
    let body = bodies.next().transpose().map_err(|error| format!("its body is no JSON: {error}"))?;
    let behind = &rest[if body.is_some() { bodies.byte_offset() } else { 0 }..];
    let mut words = head.split_whitespace().chain(behind.split_whitespace());
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (mut headers, mut keeps) = (Vec::new(), Vec::new());
    for word in words {
        match (word.strip_prefix('+').and_then(|word| word.split_once(':')), word.split_once('=')) {
            (Some(header), _) => headers.push(header),
            (None, Some(keep)) => keeps.push(keep),
            (None, None) => return Err(format!("{word:?} is neither a header nor something to keep")),
        }
    }
    let answer = cluster.try_call(0, method, path, body.unwrap_or_default(), &headers).await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.text.contains(IGNORED) {
        return Err(format!("fields are not known: {}", answer.text));
    }
    for (name, field) in keeps {
        let pointer = format!("/{}", field.replace('.', "/"));
        let found = answer.json().pointer(&pointer).filter(|found| found.is_string()).map(Value::to_string);
        let quoted = found.ok_or_else(|| format!("no {field} in {}", answer.text))?;
        // As JSON spells it: a key in PEM has several lines.
        kept.insert(name.to_owned(), quoted[1..quoted.len() - 1].to_owned());
    }
    Ok(ResponseShape::of(&answer))
}
