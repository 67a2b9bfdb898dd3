//! `conclave cluster create`: founds a cluster at this machine's node, and leaves it as production needs it.
//!
//! Every step can be repeated, and the root token is revoked only after the result is printed. So after any
//! interruption, the same command finishes the work.

pub mod link;
pub mod new_node;
mod shares;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_api::cluster::join::NewJoinToken;
use conclave_api::teams::{InvitationLink, InvitationState, InvitationSummary, Invitations, InviteRequest};
use conclave_client::{Client, Request};
use conclave_proto::wire::HEADER_FORCE;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use self::link::Link;
use super::common::one_node::{OneNode, Suggestion};
use super::operator::snapshot::backup_now;
use super::receiver::{self, Receiver};
use crate::input;
use crate::output::{Format, Report};
use crate::question::Person;
use crate::session::Session;
use crate::terminal::{self, quoted};

/// The answer for a setting that the operator does not want.
const NONE: &str = "none";
const INVITATIONS: &str = "sys/invitations";
const SCHEDULE: &str = "offsite";
const RECEIVER: &str = "ops";
/// The logins with a password that one address may try at a node in a minute.
const LOGINS_PER_MINUTE: u32 = 60;
const JOIN_TTL: &str = "1h";

#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Found a cluster at this machine's node, with key shares, backups, notifications and an administrator
    ///
    /// It asks for what is missing, and starts the package's service. It mounts secret/, limits logins, verifies a first
    /// backup, and prints the administrator's link and a line for "conclave join". No root token is left. After an
    /// interruption, repeat the command.
    Create(Create),
}

#[derive(Args)]
pub struct Create {
    /// Username of the first administrator
    #[arg(long, value_name = "NAME")]
    admin: Option<String>,
    /// Where backups go every six hours: s3://BUCKET/PREFIX, a folder on storage that the nodes share, or "none"
    #[arg(long, value_name = "PLACE")]
    backups: Option<String>,
    /// Another setting of that schedule, such as aws_s3_region=eu-central-1 or aws_secret_access_key=@FILE; can be
    /// repeated [default region: AWS_REGION, or else us-east-1]
    #[arg(long, value_name = "KEY=VALUE")]
    backup_setting: Vec<String>,
    /// The webhook that is told of trouble: its URL, @FILE, or "none"
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    /// Number of nodes, with this one
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Number of key shares to generate
    #[arg(long, default_value_t = 5, value_name = "NUMBER")]
    key_shares: u8,
    /// Number of key shares that unseal a node
    #[arg(long, default_value_t = 3, value_name = "NUMBER")]
    key_threshold: u8,
    /// Write the key shares to this file instead of showing them. A script needs this flag
    #[arg(long, value_name = "FILE")]
    shares_file: Option<PathBuf>,
}

/// The operator's choices, all read before anything is created.
struct Choices {
    admin: String,
    schedule: Option<Map<String, Value>>,
    /// The receiver's field `url=`.
    receiver: Option<String>,
}

pub async fn run(ClusterCommand::Create(args): ClusterCommand, session: &Session) -> Result<Report, Failure> {
    let choices = Choices::read(&args)?;
    new_node::start_if_packaged(session).await?;
    let node = OneNode::find_new(session, Suggestion::AtAddress("cluster create")).await?;
    let token = shares::found(&args, node.client()).await?;
    let client = node.client().with_token(&token)?;

    let finish = async {
        if !crate::print_to_reader(&set_up(&args, choices, &client).await?, session)? {
            return Err(Failure::local("the administrator's link was not printed: nothing reads the output"));
        }
        // The invitation outlasts the token, so the cluster is not left without an administrator.
        let forced = client.with_header(HEADER_FORCE, "true")?;
        forced.send(Request::post("auth/token/revoke-self", json!({}))).await?;
        Ok(Report::silent())
    };
    finish.await.map_err(|failure: Failure| {
        failure.with_hint("The cluster exists, and its key shares stay valid. To finish, correct this and repeat the command")
    })
}

impl Choices {
    fn read(args: &Create) -> Result<Self, Failure> {
        if args.shares_file.is_none() && !terminal::has_keyboard() {
            return Err(Failure::usage(
                "without a terminal, nobody would see the key shares: add -shares-file=FILE",
            ));
        }

        let admin = given_or_asked(&args.admin, "-admin=NAME", "Username of the first administrator")?;
        let place = given_or_asked(
            &args.backups,
            "-backups=PLACE, or -backups=none",
            "Where should backups go? (s3://BUCKET/PREFIX, a shared folder, or none)",
        )?;
        let url = given_or_asked(
            &args.notify,
            "-notify=URL, or -notify=none",
            "Which webhook should be told of trouble? (its URL, @FILE, or none)",
        )?;

        let is_name = |sign: char| sign.is_ascii_alphanumeric() || "_.-".contains(sign);
        if !admin.chars().all(is_name) {
            return Err(Failure::usage(
                "the administrator's name may have only letters (a-z), digits and _.-",
            ));
        }
        if url != NONE && !["https://", "http://", "@"].iter().any(|start| url.starts_with(start)) {
            return Err(Failure::usage("-notify takes the URL of a webhook, @FILE, or none"));
        }
        if args
            .shares_file
            .as_ref()
            .is_some_and(|file| file.symlink_metadata().is_ok_and(|found| !found.is_file()))
        {
            return Err(Failure::usage("-shares-file must name a plain file"));
        }

        let receiver = (url != NONE).then(|| format!("url={url}"));
        receiver::settings(receiver.as_slice())?;
        Ok(Self { admin, schedule: schedule(&place, &args.backup_setting)?, receiver })
    }
}

fn given_or_asked(given: &Option<String>, flag: &str, question: &str) -> Result<String, Failure> {
    let answer = match (given, Person::at_standard_input()) {
        (Some(given), _) => given.clone(),
        (None, Some(person)) => person.answer(&format!("{question}: "))?,
        (None, None) => String::new(),
    };
    if answer.is_empty() {
        Err(Failure::usage(format!("nothing was created: add {flag}")))
    } else {
        Ok(answer)
    }
}

/// Returns the settings of the schedule for `place`, or `None` if the operator wants none.
fn schedule(place: &str, settings: &[String]) -> Result<Option<Map<String, Value>>, Failure> {
    let mut schedule = if let Some(object) =
        place.strip_prefix("s3://").filter(|object| object.starts_with(char::is_alphanumeric))
    {
        let (bucket, prefix) = object.split_once('/').unwrap_or((object, ""));
        let region =
            std::env::var("AWS_REGION").unwrap_or_else(|_| conclave_cloud::aws::REGION_DEFAULT.to_owned());
        json!({ "storage_type": "aws-s3", "aws_s3_bucket": bucket, "path_prefix": prefix, "aws_s3_region": region })
    } else if place.starts_with('/') {
        json!({ "storage_type": "local", "path_prefix": place })
    } else if place == NONE && settings.is_empty() {
        return Ok(None);
    } else {
        return Err(Failure::usage(
            "-backups takes s3://BUCKET/PREFIX, the absolute path of a folder, or none without a -backup-setting",
        ));
    };
    schedule["interval"] = "6h".into();
    let mut schedule = conclave_toolkit::json::object(&schedule).clone();
    schedule.extend(input::data(settings)?);
    Ok(Some(schedule))
}

async fn set_up(args: &Create, choices: Choices, client: &Client) -> Result<Report, Failure> {
    if client.send(Request::get("sys/mounts")).await?.data().get("secret/").is_none() {
        client
            .send(Request::post("sys/mounts/secret", json!({ "type": "kv", "options": { "version": "2" } })))
            .await?;
    }

    // An interrupted attempt may have invited a misspelt name.
    let earlier =
        Invitations::<InvitationSummary>::from_json(client.send(Request::get(INVITATIONS)).await?.data())?;
    for open in earlier.invitations.iter().filter(|earlier| earlier.state == InvitationState::Open) {
        client.send(Request::delete(format!("{INVITATIONS}/{}", open.id))).await?;
    }
    let invite =
        InviteRequest { administrator: true, names: vec![choices.admin.clone()], ..InviteRequest::default() };
    let invited = client.send(Request::post(INVITATIONS, invite.to_body())).await?;
    let invitations = Invitations::<InvitationLink>::from_json(invited.data())?.invitations;
    let invitation =
        invitations.first().ok_or_else(|| Failure::refused("the server's response has no invitation"))?;
    let limit = json!({ "path": "auth/userpass/login/*", "rate": LOGINS_PER_MINUTE, "interval": "1m" });
    client.send(Request::post("sys/quotas/rate-limit/logins", limit)).await?;

    // What the operator does not want is deleted, because an interrupted attempt may have set it up.
    let mut steps = String::new();
    let mut signing_key = None;
    if let Some(url) = choices.receiver {
        // An empty key has a new one made, since that of an interrupted attempt is lost.
        let fields = vec![url, "secret_key=".to_owned()];
        let added = receiver::run(Receiver::Add { name: RECEIVER.to_owned(), fields }, client).await?;
        steps += &added.render(Format::Table, None)?;
        signing_key = added.render(Format::Table, Some("secret_key")).ok().map(|key| key.trim().to_owned());
    } else {
        client.send(Request::delete(format!("{}/{RECEIVER}", receiver::API))).await?;
    }
    let schedule_path = format!("sys/storage/raft/snapshot-auto/config/{SCHEDULE}");
    match choices.schedule {
        Some(schedule) => {
            client.send(Request::post(schedule_path, schedule.into())).await?;
            steps += &backup_now::make(SCHEDULE, client).await?.render(Format::Table, None)?;
        }
        None => drop(client.send(Request::delete(schedule_path)).await?),
    }

    let connection = link::connection(client).await?;
    let link = Link::print(&connection, &invitation.code);
    let line =
        join_line(connection.addresses.first().map_or("", String::as_str), args.nodes - 1, client).await?;
    let mut shown = format!("{steps}Success! Created the cluster\n\n");
    if args.nodes > 1 {
        shown += &format!(
            "Within an hour, run this on each other node:\n\n    sudo conclave join {}\n\n",
            quoted(&line)
        );
    }
    let admin = terminal::printable(&choices.admin);
    shown += &format!(
        "Then send this to {admin} alone. It works once, for a week:\n\n    conclave invitation accept {}\n",
        quoted(&link)
    );

    let json = json!({ "link": link, "join": line, "secret_key": signing_key });
    Ok(Report::new(shown, &json))
}

/// Returns the member's `address`, and a join token for each of the `others`, with commas between them.
async fn join_line(address: &str, others: u8, client: &Client) -> Result<String, Failure> {
    let mut line = address.to_owned();
    for _ in 0..others {
        let answer = client.send(Request::post("sys/cluster/join-token", json!({ "ttl": JOIN_TTL }))).await?;
        line = format!("{line},{}", NewJoinToken::from_json(answer.data())?.token.as_str());
    }
    Ok(line)
}
