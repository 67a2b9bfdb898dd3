//! `conclave invitation`, `project invite`, `team invite` and `auth reset`: links with which people set their own password and second factor.

use clap::{Args, Subcommand};
use conclave_api::teams::{
    AcceptedInvitation, InvitationCode, InvitationFilter, InvitationLink, InvitationState, InvitationSummary,
    Invitations, InviteRequest, OpenInvitation, ResetLink, ResetRequest,
};
use conclave_client::{Client, Request};
use conclave_schema::{Deferred, OneOf, Response};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::login::token_of;
use serde_json::{Map, Value, json};

use crate::command::auth::{change_password, totp};
use crate::command::cluster::link::Link;
use crate::command::common::one_node::first_running;
use crate::command::common::pages::{cell, items, table_or, time_cell, with_query};
use crate::command::login::{OVERRIDDEN, mfa};
use crate::output::{Report, table};
use crate::question;
use crate::renewal;
use crate::session::Session;
use crate::{input, terminal, trust};

const INVITATIONS: &str = "sys/invitations";
const IN_SCRIPTS: &str = "give password=@FILE totp_secret=@FILE passcode=CODE";
/// Maximum number of times that a person is prompted for a password and a passcode. The QR code stays the same.
const ATTEMPTS_MAX: usize = 3;

#[derive(Subcommand)]
pub enum Invitation {
    /// Invite administrators; 'project invite' invites members of projects
    Create {
        /// Invite as administrators, who can do everything in the cluster
        #[arg(long, required = true)]
        administrator: bool,
        #[command(flatten)]
        people: People,
    },
    /// List the recent invitations to the projects that you manage
    ///
    /// An invitation is listed until 7 days after its expiry. It is suspended while its creator may not make
    /// it, or while one of its projects or teams is deleted. It outlasts its creator's logout, but not their
    /// offboarding.
    List {
        /// Only invitations to this project
        project: Option<String>,
    },
    /// Revoke an unused link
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
    /// Also put them into this team; can be repeated. Only for administrators
    #[arg(long, value_name = "TEAM", value_delimiter = ',')]
    team: Vec<String>,
}

#[derive(Args)]
pub struct InviteToTeam {
    /// The team, or several with commas between them
    team: String,
    #[command(flatten)]
    people: People,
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
    /// Set up the account, and do not log in
    #[arg(long)]
    no_login: bool,
    /// Trust the cluster that the project file or the link names, without a prompt
    #[arg(long)]
    trust: bool,
}

pub async fn run(command: Invitation, session: &Session) -> Result<Report, Failure> {
    match command {
        Invitation::Create { administrator, people } => {
            let request = InviteRequest { administrator, ..people.request() };
            create(&request, &session.client()?).await
        }
        Invitation::List { project } => list(project, &session.client()?).await,
        Invitation::Revoke { name } => revoke(&name, &session.client()?).await,
        Invitation::Accept(args) => accept(args, session).await,
    }
}

pub async fn invite(args: Invite, client: &Client) -> Result<Report, Failure> {
    let request = InviteRequest {
        projects: Deferred::Text(args.project),
        role: Some(OneOf::from_text(args.role)),
        teams: args.team,
        ..args.people.request()
    };
    create(&request, client).await
}

pub async fn invite_to_team(args: InviteToTeam, client: &Client) -> Result<Report, Failure> {
    let teams = args.team.split(',').map(str::to_owned).collect();
    create(&InviteRequest { teams, ..args.people.request() }, client).await
}

impl People {
    fn request(self) -> InviteRequest {
        InviteRequest {
            names: self.names.into_iter().filter(|name| !name.is_empty()).collect(),
            ttl: Deferred::from_flag(self.ttl),
            ..InviteRequest::default()
        }
    }
}

async fn create(request: &InviteRequest, client: &Client) -> Result<Report, Failure> {
    let sent = client.send(Request::post(INVITATIONS, request.to_body())).await;
    let answer = sent
        .map_err(|error| Failure::with_permission_hint(error, "Maintainers and administrators can invite"))?;

    let running = first_running(client).await;
    let rows: Vec<_> =
        items(&answer.data()["invitations"]).iter().map(|row| with_address(row, &running)).collect();
    let data = json!({ "invitations": rows });
    let created = Invitations::<InvitationLink>::from_json(&data)?.invitations;

    // All invitations of one request have the same role and the same expiry.
    let first = InvitationSummary::from_json(rows.first().unwrap_or(&Value::Null))?;
    let links: Vec<_> = created.iter().map(|one| [cell(&one.invitation.name), cell(&one.link)]).collect();
    let shown = format!(
        "{}\nSend each link to its person alone: the first to use it becomes {}.\nIt is shown only now, and works \
         once, until {}.\n",
        table::columns(["Name", "Link"], &links),
        role(&first),
        time_cell(&first.expire_time)
    );

    // Each field has a line for every invitation, so that `-field` does not drop the links of the others.
    let of_all = |field: &str| Vec::from_iter(rows.iter().map(|row| cell(&row[field]))).join("\n");
    let fields = ["id", "name", "code", "link"].map(|field| (field.to_owned(), Value::from(of_all(field))));
    let mut report = Report::new(shown, &data).with_fields(Map::from_iter(fields));
    for warning in answer.warnings() {
        report.warn(warning);
    }
    Ok(report)
}

pub async fn reset(args: Reset, client: &Client) -> Result<Report, Failure> {
    let name = terminal::printable(&args.name);
    question::double_check(&format!("Lock {name} out until they have used the new link?"), args.yes)?;

    let body = ResetRequest { ttl: Deferred::from_flag(args.ttl) }.to_body();
    let sent = client.send(Request::post(format!("identity/reset/{}", args.name), body).long_running()).await;
    let answer = sent
        .map_err(|error| Failure::with_permission_hint(error, "Only administrators can reset an account"))?;
    // An empty link means that the server's time ran out before it made the link.
    if ResetLink::from_json(answer.data())?.created.link.is_empty() {
        return Err(Failure::refused(answer.warnings().join("\n")));
    }

    let data = with_address(answer.data(), &first_running(client).await);
    let InvitationLink { invitation, link, .. } = ResetLink::from_json(&data)?.created;
    let shown = format!(
        "Success! Revoked the password, second factor, tokens and access keys of {name}\n\n{}\n\nSend this link to {name} \
         alone, and not to a lost phone: the first to use it gets the account.\nIt is shown only now, and works once, until {}.\n",
        cell(&link),
        time_cell(&invitation.expire_time)
    );
    let mut report = Report::new(shown, &data).with_fields(data.as_object().cloned().unwrap_or_default());
    for warning in answer.warnings() {
        report.warn(warning);
    }
    Ok(report)
}

/// Returns the server's JSON of a new link, completed to a whole URL. Only the client knows by which address
/// the cluster is reached.
fn with_address(created: &Value, client: &Client) -> Value {
    let mut whole = created.clone();
    whole["link"] = format!("{}{}", address(client), cell(&created["link"])).into();
    whole
}

fn address(client: &Client) -> &str {
    client.addresses().first().copied().unwrap_or_default().trim_end_matches('/')
}

/// Describes what an invitation makes of the person, as in "a developer of orders".
fn role(invitation: &InvitationSummary) -> String {
    if invitation.reset {
        return "with a new password and second factor".to_owned();
    }

    let mut roles = Vec::new();
    if !invitation.projects.is_empty() {
        roles.push(format!("a {} of {}", cell(&invitation.role), cell(&invitation.projects)));
    }
    for team in &invitation.teams {
        roles.push(format!("a member of the team {}", cell(team)));
    }
    if roles.is_empty() { "an administrator".to_owned() } else { roles.join(" and ") }
}

async fn list(project: Option<String>, client: &Client) -> Result<Report, Failure> {
    let filter = InvitationFilter { project };
    let answer = client.send(with_query(Request::get(INVITATIONS), &filter.to_body())).await?;
    let Invitations { invitations } = Invitations::from_json(answer.data())?;
    let row = |one: &InvitationSummary| {
        let teams = one.teams.iter().map(|team| format!("team {team}"));
        let places = Vec::from_iter(one.projects.iter().cloned().chain(teams));
        [
            cell(&one.name),
            cell(&one.role),
            cell(&places),
            cell(&one.state),
            cell(&one.invited_by),
            time_cell(&one.expire_time),
        ]
    };
    let headings = ["Name", "Role", "Projects", "State", "Invited by", "Expires"];
    let shown = table_or(headings, &invitations, row, "There are no recent invitations that you manage.");
    Ok(Report::new(shown, answer.data()))
}

async fn revoke(name: &str, client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(INVITATIONS)).await?;
    let Invitations { invitations } = Invitations::from_json(answer.data())?;
    let is_meant = |one: &&InvitationSummary| one.id == name || one.name == name.to_lowercase();
    let (used, unused): (Vec<_>, Vec<_>) =
        invitations.iter().filter(is_meant).partition(|one| one.state == InvitationState::Accepted);
    // If all unused links have expired, try the used links too. Otherwise the revocation of an expired link would
    // look as if the person had lost access. The server refuses to revoke a used link, and says what to do instead.
    let meant = if unused.iter().all(|one| one.state == InvitationState::Expired) {
        [used, unused].concat()
    } else {
        unused
    };
    let Some(first) = meant.first() else {
        return Err(Failure::refused(
            "you manage no invitation with this name or ID: see 'conclave invitation list'",
        ));
    };

    for one in &meant {
        client.send(Request::delete(format!("{INVITATIONS}/{}", cell(&one.id)))).await?;
    }

    if meant.iter().any(|one| one.reset) {
        let name = cell(&first.name);
        return Ok(Report::done(format!(
            "Success! Revoked the reset link of {name}. The old password does not come back: 'conclave auth reset {name}' makes a new link"
        )));
    }
    Ok(Report::done(format!("Success! Revoked the invitation of {}", cell(&first.name))))
}

/// Accepts an invitation or a reset link, and logs in. The link selects the cluster only on a machine that knows none,
/// because later commands would send the new token to the configured cluster.
async fn accept(args: Accept, session: &Session) -> Result<Report, Failure> {
    let text = if args.link == "-" { input::line(std::io::stdin().lock())? } else { args.link };
    let link = Link::parse(&text);
    let Link { origin, code, .. } = link;

    // In a fresh clone this is a person's first command, so it asks about the cluster as `login` does.
    if let Some((file, cluster)) = session.project_cluster()? {
        check_origin(origin, &cluster.addresses)?;
        trust::ask(file, cluster, args.trust)?;
    }
    if session.would_use_home()?
        && trust::home().is_none()
        && let Some(cluster) = link.cluster(session).await?
    {
        // A made-up link must not become the place of all later logins unnoticed.
        trust::ask("The link".as_ref(), &cluster, args.trust)?;
        trust::set_home(&cluster)?;
    }
    session.use_only_home();
    let client = session.client_with(None)?;
    check_origin(origin, &client.addresses())?;

    let mut given = input::data(&args.data)?;
    if !given.keys().all(|name| ["password", "totp_secret", "passcode"].contains(&name.as_str())) {
        return Err(Failure::usage("the command takes only password=, totp_secret= and passcode="));
    }
    given.insert("code".to_owned(), code.into());

    let lookup = InvitationCode { code: code.to_owned().into() };
    let found = client.send(Request::post("sys/invitation/lookup", lookup.to_body())).await?;
    let OpenInvitation { invitation, totp: offer } = OpenInvitation::from_json(found.data())?;
    let name = cell(&invitation.name);

    if !given.contains_key("totp_secret") {
        if given.contains_key("passcode") || !std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            return Err(Failure::usage(format!(
                "to scan a QR code, use a terminal and omit passcode=. Otherwise {IN_SCRIPTS}"
            )));
        }
        eprintln!(
            "{} invites you as {name}, {}.\n\n{}\n\nScan this with an authenticator app, or enter the key {} there.",
            cell(&invitation.invited_by),
            role(&invitation),
            totp::qr_code(&offer.url)?,
            cell(&offer.secret)
        );
        given.insert("totp_secret".to_owned(), offer.secret.as_str().into());
    }

    let (AcceptedInvitation { login_path, first_passcode, .. }, sent) = submit(&given, &client).await?;
    let login_path = cell(&login_path);
    let joined = format!("Success! You are {name}, {}", role(&invitation));
    if args.no_login {
        return Ok(Report::done(joined));
    }

    let log_in = async {
        let pending = client.send(Request::put(&login_path, json!({ "password": sent["password"] }))).await?;
        // A server of release 0.6.0 sends no first passcode, and takes the device's code again.
        let passcode = match first_passcode.as_str() {
            "" => cell(&sent["passcode"]).split_whitespace().collect(),
            first => first.to_owned(),
        };
        let answer = mfa::complete(&client, pending, Some(passcode)).await?;
        session.store_token(token_of(&answer)?.expose(), renewal::lifetime_s(&answer))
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

/// Fails if a link begins with an address that is not one of the cluster's. `origin` is empty for a bare code.
fn check_origin(origin: &str, addresses: &[impl AsRef<str>]) -> Result<(), Failure> {
    let addresses = Vec::from_iter(addresses.iter().map(|own| own.as_ref().trim_end_matches('/')));
    if origin.is_empty() || addresses.contains(&origin) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the link is for another address than {}: set CONCLAVE_ADDR={}. If both are one cluster, give only the part \
         after the #",
        addresses.first().copied().unwrap_or_default(),
        terminal::quoted(origin)
    )))
}

/// Prompts for the missing values, and sends them to accept the invitation. Returns the server's answer,
/// and the values that it accepted.
async fn submit(given: &Map<String, Value>, client: &Client) -> Result<(AcceptedInvitation, Value), Failure> {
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
            Err(error) if error.is_invalid() && attempts_left > 0 => {
                eprintln!("{}", terminal::printable_lines(&error.to_string()));
            }
            answer => return Ok((AcceptedInvitation::from_json(answer?.data())?, body)),
        }
    }
}
