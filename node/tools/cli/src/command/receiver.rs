//! `conclave receiver`: manages the chats and webhooks that are notified of alerts, requests, findings and changes.

use clap::Subcommand;
use conclave_api::system::{ReceiverStatus, WebhookKey};
use conclave_client::{Answer, Client, Request};
use conclave_proto::text_file;
use conclave_schema::Response as _;
use conclave_schema::list::KeysWithInfo;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::command::common::pages::cell;
use crate::input;
use crate::output::{Report, table};

pub const API: &str = "sys/alerts/receivers";

#[derive(Subcommand)]
pub enum Receiver {
    /// Add or change a receiver, and send it a test message
    ///
    /// A receiver with topics=changes that is no chat, and whose projects are all environments, is a deploy hook like
    /// those of 'conclave project hook'. It gets no test message, because that would start a deployment.
    Add {
        /// A name of your choice, such as ops
        #[arg(value_parser = name)]
        name: String,
        /// url=URL or url=@FILE; optionally topics=alerts,requests,findings,changes [default: all but changes],
        /// projects=PROJECT[/ENV],... to filter changes, token=@FILE, headers=@FILE with lines of "Name: value", ref=BRANCH for
        /// a GitHub workflow, ca_cert=@FILE, console_url=URL for links, and format=slack, teams, discord, google-chat, github or json
        #[arg(required = true, value_name = "KEY=VALUE")]
        fields: Vec<String>,
    },
    /// List the receivers, with their queued messages and last failures
    List,
    /// Send a test message, and wait until it is accepted; a deploy hook then deploys
    Test {
        /// The receiver's name
        #[arg(value_parser = name)]
        name: String,
    },
    /// Remove a receiver, with its queued messages
    Remove {
        /// The receiver's name
        #[arg(value_parser = name)]
        name: String,
    },
}

pub fn name(text: &str) -> Result<String, &'static str> {
    let is_plain =
        !text.is_empty() && text.chars().all(|sign| sign.is_ascii_alphanumeric() || "_-.".contains(sign));
    if is_plain {
        Ok(text.to_owned())
    } else {
        Err("a name may contain only letters, digits and the characters _-.")
    }
}

pub async fn run(command: Receiver, client: &Client) -> Result<Report, Failure> {
    match command {
        Receiver::Add { name, fields } => add(&name, &fields, client).await,
        Receiver::List => {
            let answer = client.send(Request::list(API)).await?;
            let all = KeysWithInfo::<ReceiverStatus>::from_json(answer.data())?.key_info;
            let shown = match Vec::from_iter(all.iter().map(row)).as_slice() {
                [] => "There are no receivers. To add one: conclave receiver add NAME url=URL\n".to_owned(),
                rows => table::columns(["Name", "Host", "Format", "Topics", "Waiting", "Failure"], rows),
            };
            Ok(Report::new(shown, &answer.data()["key_info"]))
        }
        Receiver::Test { name } => {
            test(client, &name).await?;
            Ok(Report::text(format!("Success! The receiver {name} has accepted a test message\n")))
        }
        Receiver::Remove { name } => {
            let path = format!("{API}/{name}");
            client.send(Request::get(&path)).await.map_err(|error| Failure::at(&path, error))?;
            client.send(Request::delete(path)).await?;
            Ok(Report::text(format!("Success! Removed the receiver {name}\n")))
        }
    }
}

async fn add(name: &str, fields: &[String], client: &Client) -> Result<Report, Failure> {
    let path = format!("{API}/{name}");
    let answer = client.send(Request::post(&path, settings(fields)?)).await?;
    for warning in answer.warnings() {
        eprintln!("Warning: {warning}");
    }
    let key = key_line(&answer)?;

    let may_deploy = match client.send(Request::get(path)).await {
        Ok(saved) => ReceiverStatus::from_json(saved.data())?.deploy_hook,
        // The receiver is saved, and its key must still be shown.
        Err(_) => true,
    };
    if may_deploy {
        let shown = format!(
            "Success! Saved the receiver {name}. A test message could start a deployment, so none was sent. \
             To send one: conclave receiver test {name}\n{key}"
        );
        return Ok(Report::new(shown, answer.data()));
    }

    if let Err(failure) = test(client, name).await {
        let remedy = if key.is_empty() {
            "To correct its settings, repeat the command"
        } else {
            "To correct its settings, repeat the command. Add an empty secret_key= to get a new signing key, or give your own"
        };
        return Err(failure.with_hint(&format!("The receiver was saved. {remedy}")));
    }
    let shown = format!("Success! Saved the receiver {name}, which has accepted a test message\n{key}");
    Ok(Report::new(shown, answer.data()))
}

/// Returns the line that shows a new signing key, or an empty text if the response has none.
pub fn key_line(answer: &Answer) -> Result<String, Failure> {
    let Some(WebhookKey { secret_key }) = Option::<WebhookKey>::from_json(answer.data())? else {
        return Ok(String::new());
    };
    Ok(format!("Messages are signed with this key, which is not shown again: {}\n", *secret_key))
}

/// Parses a receiver's settings. The file of `url=@FILE` is decoded and trimmed, because editors differ in their
/// encodings and line ends.
pub fn settings(fields: &[String]) -> Result<Value, Failure> {
    let with_url = |field: &String| {
        let Some(file) = field.strip_prefix("url=@") else { return Ok(field.clone()) };
        let text = text_file::read_with_line_feeds(file.as_ref())
            .map_err(|reason| Failure::usage(format!("{file}: {reason}")))?;
        match Vec::from_iter(text.split_whitespace())[..] {
            [url] if url.starts_with("http") => Ok(format!("url={url}")),
            _ => Err(Failure::usage(format!(
                "{file} must have one URL and nothing else: no quotes or comments"
            ))),
        }
    };
    Ok(input::data(&fields.iter().map(with_url).collect::<Result<Vec<_>, _>>()?)?.into())
}

async fn test(client: &Client, name: &str) -> Result<(), Failure> {
    client.send(Request::post(format!("{API}/{name}/test"), json!({})).long_running()).await?;
    Ok(())
}

fn row((name, receiver): (&String, &ReceiverStatus)) -> [String; 6] {
    let mut topics = Vec::from_iter(receiver.topics.iter().map(cell)).join(",");
    if !receiver.projects.is_empty() {
        let kind = if receiver.deploy_hook { "deploy hook" } else { "changes" };
        topics += &format!(" ({kind} of {})", cell(&receiver.projects));
    }
    [
        name.clone(),
        cell(&receiver.host),
        cell(&receiver.format),
        topics,
        cell(&receiver.waiting),
        cell(&receiver.failure),
    ]
}
