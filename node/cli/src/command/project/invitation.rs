//! `conclave invitation`, `project invite` and `auth reset`: links with which people set their own password and second factor.

use clap::{Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::login::token_of;
use serde_json::{Map, Value, json};

use super::api::without_nulls;
use crate::command::auth::{change_password, totp};
use crate::command::common::pages::{cell, items, time_cell};
use crate::command::login::{OVERRIDDEN, mfa};
use crate::output::{Report, table};
use crate::session::Session;
use crate::{input, terminal};

const INVITATIONS: &str = "sys/invitations";
const IN_SCRIPTS: &str = "give password=@FILE totp_secret=@FILE passcode=CODE";
/// How often a person at a terminal is asked, with the same QR code.
const ATTEMPTS_MAX: usize = 3;

#[derive(Subcommand)]
pub enum Invitation {
    /// Invite administrators; 'project invite' invites members of projects
    Create {
        /// They can do everything in the cluster
        #[arg(long, required = true)]
        administrator: bool,
        #[command(flatten)]
        people: People,
    },
    /// List the recent invitations to the projects that you manage
    List {
        /// Only those to this project
        project: Option<String>,
    },
    /// End a link that was not used yet
    Revoke {
        /// The name of the invited person, or the ID of the invitation
        name: String,
    },
    /// Use an invitation or reset link: choose a password, set up a second factor, and log in
    Accept(Accept),
}

#[derive(Args)]
pub struct People {
    /// The usernames that the people will have
    #[arg(required = true, value_name = "NAME", value_delimiter = ',')]
    names: Vec<String>,
    /// How long the links work [default: 168h]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
}

#[derive(Args)]
pub struct Invite {
    /// The project, or several with commas between them
    project: String,
    #[command(flatten)]
    people: People,
    /// viewer, developer or maintainer
    #[arg(long, default_value = "developer")]
    role: String,
}

#[derive(Args)]
pub struct Reset {
    /// The username, or METHOD/NAME if several people have it
    name: String,
    /// How long the link works [default: 24h]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Do not ask for confirmation at a terminal
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args)]
pub struct Accept {
    /// The link, or - to read it from standard input
    link: String,
    /// password=, totp_secret= (20 bytes in base32) and passcode=, each with a value, @file or -; without them the
    /// command shows a QR code and prompts
    #[arg(value_name = "DATA")]
    data: Vec<String>,
    /// Only make the account
    #[arg(long)]
    no_login: bool,
}

pub async fn run(command: Invitation, session: &Session) -> Result<Report, Failure> {
    match command {
        Invitation::Create { administrator, people } => {
            create(people, json!({ "administrator": administrator }), &session.client()?).await
        }
        Invitation::List { project } => list(project, &session.client()?).await,
        Invitation::Revoke { name } => revoke(&name, &session.client()?).await,
        Invitation::Accept(args) => accept(args, session).await,
    }
}

pub async fn invite(args: Invite, client: &Client) -> Result<Report, Failure> {
    create(args.people, json!({ "projects": args.project, "role": args.role }), client).await
}

async fn create(people: People, mut body: Value, client: &Client) -> Result<Report, Failure> {
    body["names"] = people.names.into_iter().filter(|name| !name.is_empty()).collect();
    if let Some(ttl) = people.ttl {
        body["ttl"] = ttl.into();
    }
    let sent = client.send(Request::post(INVITATIONS, body)).await;
    let answer = sent
        .map_err(|error| Failure::with_permission_hint(error, "Maintainers and administrators can invite"))?;
    let mut rows = items(&answer.data()["invitations"]).to_vec();
    for row in &mut rows {
        row["link"] = format!("{}{}", address(client), cell(&row["link"])).into();
    }
    let first = rows.first().unwrap_or(&Value::Null);
    let links: Vec<_> = rows.iter().map(|row| [cell(&row["name"]), cell(&row["link"])]).collect();
    let shown = format!(
        "{}\nSend each link to its person alone: the first to use it becomes {}.\nIt is shown only now, and works \
         once, until {}.\n",
        table::columns(["Name", "Link"], &links),
        role(first),
        time_cell(&first["expire_time"])
    );
    // `-field` must not drop the links of the others.
    let of_all = |field: &str| Vec::from_iter(rows.iter().map(|row| cell(&row[field]))).join("\n");
    let fields = ["id", "name", "code", "link"].map(|field| (field.to_owned(), Value::from(of_all(field))));
    let mut report = Report::new(shown, &json!({ "invitations": rows })).with_fields(Map::from_iter(fields));
    for warning in answer.warnings() {
        report.warn(warning);
    }
    Ok(report)
}

pub async fn reset(args: Reset, client: &Client) -> Result<Report, Failure> {
    let name = terminal::printable(&args.name);
    terminal::confirm(&format!("Lock {name} out until they have used the new link?"), args.yes)?;
    let body = without_nulls(json!({ "ttl": args.ttl }));
    let sent = client.send(Request::post(format!("identity/reset/{}", args.name), body).long_running()).await;
    let answer = sent
        .map_err(|error| Failure::with_permission_hint(error, "Only administrators can reset an account"))?;
    let Some(path) = answer.data()["link"].as_str() else {
        return Err(Failure::refused(answer.warnings().join("\n")));
    };
    let mut data = answer.data().clone();
    data["link"] = format!("{}{path}", address(client)).into();
    let shown = format!(
        "Success! Ended the password, second factor, tokens and access keys of {name}\n\n{}\n\nSend this link to {name} \
         alone, and not to a lost phone: the first to use it gets the account.\nIt is shown only now, and works once, until {}.\n",
        cell(&data["link"]),
        time_cell(&data["expire_time"])
    );
    let mut report = Report::new(shown, &data).with_fields(data.as_object().cloned().unwrap_or_default());
    for warning in answer.warnings() {
        report.warn(warning);
    }
    Ok(report)
}

fn address(client: &Client) -> &str {
    client.addresses().first().copied().unwrap_or_default().trim_end_matches('/')
}

fn role(invitation: &Value) -> String {
    match items(&invitation["projects"]) {
        [] if invitation["reset"] == true => "with a new password and second factor".to_owned(),
        [] => "an administrator".to_owned(),
        _ => format!("a {} of {}", cell(&invitation["role"]), cell(&invitation["projects"])),
    }
}

async fn list(project: Option<String>, client: &Client) -> Result<Report, Failure> {
    let request =
        project.into_iter().fold(Request::get(INVITATIONS), |request, name| request.query("project", name));
    let answer = client.send(request).await?;
    let row = |one: &Value| {
        let [name, role, projects, state, by] =
            ["name", "role", "projects", "state", "invited_by"].map(|field| cell(&one[field]));
        [name, role, projects, state, by, time_cell(&one["expire_time"])]
    };
    let rows: Vec<_> = items(&answer.data()["invitations"]).iter().map(row).collect();
    let shown = match rows.is_empty() {
        true => "There are no recent invitations that you manage.\n".to_owned(),
        false => table::columns(["Name", "Role", "Projects", "State", "Invited by", "Expires"], &rows),
    };
    Ok(Report::new(shown, answer.data()))
}

async fn revoke(name: &str, client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(INVITATIONS)).await?;
    let is_meant = |one: &&Value| one["id"] == name || one["name"] == name.to_lowercase();
    let (used, unused): (Vec<_>, Vec<_>) = items(&answer.data()["invitations"])
        .iter()
        .filter(is_meant)
        .partition(|one| one["state"] == "accepted");
    // An old link must not pass for the one that was used: the server refuses that one, and says what to do.
    let meant =
        if unused.iter().all(|one| one["state"] == "expired") { [used, unused].concat() } else { unused };
    let Some(first) = meant.first() else {
        return Err(Failure::refused(
            "you manage no invitation with this name or ID: see 'conclave invitation list'",
        ));
    };
    for one in &meant {
        client.send(Request::delete(format!("{INVITATIONS}/{}", cell(&one["id"])))).await?;
    }
    if meant.iter().any(|one| one["reset"] == true) {
        let name = cell(&first["name"]);
        return Ok(Report::done(format!(
            "Success! Revoked the reset link of {name}. The old password does not come back: 'conclave auth reset {name}' makes a new link"
        )));
    }
    Ok(Report::done(format!("Success! Revoked the invitation of {}", cell(&first["name"]))))
}

/// The link does not choose the cluster: later commands would send the new token to the configured one.
async fn accept(args: Accept, session: &Session) -> Result<Report, Failure> {
    let link = if args.link == "-" { input::line(std::io::stdin().lock())? } else { args.link };
    let link = link.trim_matches(|sign: char| !sign.is_ascii_alphanumeric());
    let (origin, code) =
        link.split_once("/ui/invite#").unwrap_or(("", link.rsplit('#').next().unwrap_or(link)));
    let client = session.client_with(None)?;
    if !origin.is_empty() && !client.addresses().iter().any(|own| own.trim_end_matches('/') == origin) {
        return Err(Failure::usage(format!(
            "the link is for another address than {}: set CONCLAVE_ADDR={}. If both are one cluster, give only the part \
             after the #",
            address(&client),
            terminal::quoted(origin)
        )));
    }
    let mut given = input::data(&args.data)?;
    if !given.keys().all(|name| ["password", "totp_secret", "passcode"].contains(&name.as_str())) {
        return Err(Failure::usage("the command takes only password=, totp_secret= and passcode="));
    }
    given.insert("code".to_owned(), code.into());
    let found = client.send(Request::post("sys/invitation/lookup", json!({ "code": code }))).await?;
    let (found, name) = (found.data(), cell(&found.data()["name"]));
    if !given.contains_key("totp_secret") {
        if given.contains_key("passcode") || !std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            return Err(Failure::usage(format!(
                "to scan a QR code, use a terminal and omit passcode=. Else {IN_SCRIPTS}"
            )));
        }
        eprintln!(
            "{} invites you as {name}, {}.\n\n{}\n\nScan this with an authenticator app, or enter the key {} there.",
            cell(&found["invited_by"]),
            role(found),
            totp::qr_code(found["totp"]["url"].as_str().unwrap_or_default())?,
            cell(&found["totp"]["secret"])
        );
        given.insert("totp_secret".to_owned(), found["totp"]["secret"].clone());
    }
    let (login_path, sent) = submit(&given, &client).await?;
    let joined = format!("Success! You are {name}, {}", role(found));
    if args.no_login {
        return Ok(Report::done(joined));
    }
    let log_in = async {
        let pending = client.send(Request::put(&login_path, json!({ "password": sent["password"] }))).await?;
        let passcode = cell(&sent["passcode"]).split_whitespace().collect();
        session.store_token(token_of(&mfa::complete(&client, pending, Some(passcode)).await?)?.expose())
    };
    let later = match login_path.strip_prefix("auth/").and_then(|path| path.rsplit_once("/login/")) {
        Some(("userpass", _)) | None => format!("conclave login -method=userpass username={name}"),
        Some((mount, _)) => {
            format!("conclave login -method=userpass -path={} username={name}", terminal::quoted(mount))
        }
    };
    log_in.await.map_err(|failure: Failure| {
        failure.with_hint(&format!("Your account is ready. Log in with: {later}"))
    })?;
    let mut report = Report::done(format!("{joined}, and logged in.\nNext time: {later}"));
    if Session::has_token_in_environment()? {
        report.warn(OVERRIDDEN);
    }
    Ok(report)
}

/// Prompts for what is missing. Returns the path to log in at, and what was accepted.
async fn submit(given: &Map<String, Value>, client: &Client) -> Result<(String, Value), Failure> {
    let mut attempts_left = if given.contains_key("passcode") { 1 } else { ATTEMPTS_MAX };
    loop {
        attempts_left -= 1;
        let mut body = Value::Object(given.clone());
        if body["password"].is_null() {
            body["password"] = change_password::prompt_new(IN_SCRIPTS)?.into();
        }
        if body["passcode"].is_null() {
            body["passcode"] = change_password::prompt("Passcode of the app", IN_SCRIPTS)?.into();
        }
        match client.send(Request::post("sys/invitation/accept", body.clone())).await {
            Err(error) if error.status() == Some(400) && attempts_left > 0 => {
                eprintln!("{}", terminal::printable_lines(&error.to_string()));
            }
            answer => return Ok((cell(&answer?.data()["login_path"]), body)),
        }
    }
}
