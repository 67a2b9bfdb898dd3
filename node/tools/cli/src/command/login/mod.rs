//! `conclave login`: exchanges credentials for a token, which later commands use.
//!
//! Each method builds its own login request. The rest is the same for all of them: a second factor if
//! the server requires one (`mfa`), then the token, which is stored and shown.
//!
//! A login that waits for a second factor has an empty token, which never replaces the stored one.

mod callback;
mod device;
pub mod logout;
pub mod mfa;
mod oidc;
mod options;

use clap::Args;
use conclave_api::auth::UserpassLogin;
use conclave_client::{Answer, Request, Secret};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::login::token_of;
use conclave_toolkit::platform;
use conclave_toolkit::{aws_login, platform_login};

use self::options::Options;
use super::{logical, trimmed};
use crate::output::Report;
use crate::renewal;
use crate::session::Session;
use crate::{input, terminal, trust};

const STORED: &str = "\
Success! You are now authenticated. The token information displayed below is
already stored in the token helper. You do NOT need to run \"conclave login\"
again. Future requests will automatically use this token.

";
const NOT_STORED: &str = "\
Success! You are now authenticated. The token was not stored in the token
helper. Set CONCLAVE_TOKEN or run the desired command with it.

";
pub const OVERRIDDEN: &str = "a token is set in the environment (CONCLAVE_TOKEN, VAULT_TOKEN or BAO_TOKEN), and \
    takes precedence over the stored one: unset it";
/// The options of each method, for the help text.
const METHODS: &str = "\
Methods and their data:
  token       TOKEN
  userpass    username= password=
  ldap        username= (default: LOGNAME or USER) password= (default: VAULT_LDAP_PASSWORD)
  github      token= (default: VAULT_AUTH_GITHUB_TOKEN)
  approle     role_id= secret_id=
  cert        name=, with --client-cert and --client-key
  jwt         role= jwt=
  kubernetes  role= jwt=
  oidc        role= port=8250 listenaddress=127.0.0.1 callbackhost=localhost callbackport= callbackmethod=http
              skip_browser=false: logs in with a browser, which returns to this machine. With a role for the
              device flow, the browser can be anywhere
  aws         role= header_value= region=us-east-1 (auto: from AWS_REGION), signed with AWS_ACCESS_KEY_ID and
              AWS_SECRET_ACCESS_KEY, or a web identity, a profile, or the container's or instance's role
  gcp         role= service_account= credentials= jwt_exp=15m: signed with a key file, or by Google for this instance
  azure       role= resource=https://management.azure.com/ client_id= object_id=: the token of the application that
              AZURE_CLIENT_ID names, or of this machine's managed identity. Both also take a token as jwt=
All but token also take mount= (same as --path) and passcode=, the code of a second factor.";

#[derive(Args)]
#[command(after_help = METHODS)]
pub struct Login {
    /// Login method: see below [default: that of the project file, or token]
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// Trust the cluster that the project file names, without a prompt
    #[arg(long)]
    trust: bool,
    /// Where the method is mounted [default: its name]
    #[arg(long)]
    path: Option<String>,
    /// Do not store the token
    #[arg(long)]
    no_store: bool,
    /// Do not print the token
    #[arg(long)]
    no_print: bool,
    /// Print only the token, and do not store it
    #[arg(long)]
    token_only: bool,
    /// key=value, key=@file, key=-, or a token; the command prompts for missing secrets, and for the passcode
    /// of a second factor
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

/// Exit code for a login that succeeded and printed its token, but could not store it.
const CODE_NOT_STORED: u8 = 2;

pub async fn run(mut login: Login, session: &Session) -> Result<Report, Failure> {
    if let Some((file, cluster)) = session.project_cluster()? {
        trust::ask(file, cluster, login.trust)?;
        // Name the cluster, because the user may have agreed to several.
        eprintln!("Logging in at {}", cluster.addresses.join(", "));
    }
    follow_project_file(&mut login, session)?;

    let (token, answer) = match login.method.as_deref() {
        None | Some("token") => by_token(&login, session).await?,
        Some(method) => by_method(method, &login, session).await?,
    };
    let mut report = logical::report(&answer);
    if login.token_only {
        return Ok(Report::text(token.expose().clone()));
    }

    let is_overridden = !login.no_store && Session::has_token_in_environment()?;
    let stored = if login.no_store {
        Ok(())
    } else {
        session.store_token(token.expose(), renewal::lifetime_s(&answer))
    };
    if login.no_print {
        // A token that is neither printed nor stored would be lost.
        stored?;
        report = Report::done("Success! You are now authenticated.");
    } else {
        report.lead(if login.no_store || stored.is_err() { NOT_STORED } else { STORED });
        if let Err(reason) = stored {
            report.warn(reason.to_string());
            // The next command would not use this token, so the exit code must let a script stop.
            return Ok(report.with_code(CODE_NOT_STORED));
        }
    }

    if is_overridden {
        report.warn(OVERRIDDEN);
    }
    Ok(report)
}

/// Takes the login method, path and role from the project file, unless the command line has a method or a token.
fn follow_project_file(login: &mut Login, session: &Session) -> Result<(), Failure> {
    let has = |data: &[String], prefix: &str| data.iter().any(|word| word.starts_with(prefix));
    let has_token = has(&login.data, "token=") || login.data.iter().any(|word| !word.contains('='));
    if login.method.is_some() || has_token {
        return Ok(());
    }

    // A project file's settings apply only to the cluster that it names.
    let client = session.client_with(None)?;
    let named = session.project_files().ok().and_then(|nearest| nearest.cluster.as_ref());
    let Some((_, cluster)) = named.filter(|(_, cluster)| cluster.has_any(&client.addresses())) else {
        return Ok(());
    };

    login.method.clone_from(&cluster.login_method);
    login.path = login.path.take().or_else(|| cluster.login_path.clone());
    match login.method.as_deref() {
        None | Some("token") => return Ok(()),
        Some("oidc") if !has(&login.data, "role=") => {
            login.data.extend(cluster.login_role.iter().map(|role| format!("role={role}")));
        }
        Some("userpass" | "ldap") if !has(&login.data, "username=") && terminal::has_keyboard() => {
            eprint!("User name: ");
            login.data.push(format!("username={}", input::line(std::io::stdin().lock())?));
        }
        Some(_) => {}
    }

    // A person does not need to see a token that is stored, so keep it off the screen.
    if !login.no_store && session.shows_tables_to_a_person() {
        login.no_print = true;
    }
    Ok(())
}

/// Verifies a token by looking it up.
async fn by_token(login: &Login, session: &Session) -> Result<(Secret<String>, Answer), Failure> {
    let token = match login.data.as_slice() {
        [] => read_hidden("Token (will be hidden): ", "give - to read the token from standard input")?,
        [token] if token == "-" => input::line(std::io::stdin().lock())?,
        [token] => token.trim_prefix("token=").to_owned(),
        _ => return Err(Failure::usage("the method token takes a single token")),
    };
    if token.is_empty() {
        return Err(Failure::usage("the token is empty"));
    }

    let token = Secret::new(token);
    let client = session.lenient_client(Some(token.clone()))?;
    let answer = client.send(Request::get("auth/token/lookup-self")).await?;
    Ok((token, answer))
}

/// Logs in by any method but a token.
async fn by_method(
    method: &str,
    login: &Login,
    session: &Session,
) -> Result<(Secret<String>, Answer), Failure> {
    let mut options = Options::read(&login.data)?;
    let passcode = options.text("passcode");
    let mount = options.text("mount").or_else(|| login.path.clone());
    let mount = trimmed(mount.as_deref().unwrap_or(method));

    // A login request carries no token.
    let client = session.client_with(None)?;
    let answer = match method {
        "userpass" => client.send(by_password("userpass", mount, options)?).await?,
        "ldap" => {
            options.or_environment("username", platform::USER_VARIABLES);
            options.or_environment("password", &["VAULT_LDAP_PASSWORD"]);
            // The first node gets the whole time limit, because a retry at another node would bind to the LDAP
            // directory a second time.
            client.send(by_password("ldap", mount, options)?.long_running()).await?
        }
        "github" => {
            options.only("github", &["token"])?;
            options.or_environment("token", &["VAULT_AUTH_GITHUB_TOKEN"]);
            options.or_prompt("token", "GitHub personal access token (will be hidden): ")?;
            client.send(options.into_request(mount)).await?
        }
        "cert" => {
            options.only("cert", &["name"])?;
            client.send(options.into_request(mount)).await?
        }
        "approle" => {
            options.require("role_id")?;
            client.send(options.into_request(mount)).await?
        }
        "jwt" | "kubernetes" => {
            options.or_prompt("jwt", "JWT (will be hidden): ")?;
            client.send(options.into_request(mount)).await?
        }
        "aws" => client.send(by_aws(mount, options).await?).await?,
        "gcp" | "azure" if options.has("jwt") => client.send(options.into_request(mount)).await?,
        "gcp" => client.send(by_gcp(options)?.request(mount).await?).await?,
        "azure" => client.send(by_azure(options)?.request(mount).await?).await?,
        "oidc" => oidc::login(mount, options, &client).await?,
        _ => {
            return Err(Failure::usage(
                "the method must be token, userpass, ldap, github, approle, cert, jwt, kubernetes, oidc, aws, gcp \
                 or azure: for others use 'conclave write auth/PATH/login'",
            ));
        }
    };

    let answer = mfa::complete(&client, answer, passcode).await?;
    Ok((token_of(&answer)?, answer))
}

fn by_password(method: &str, mount: &str, mut options: Options) -> Result<Request, Failure> {
    options.only(method, &["username", "password"])?;
    let name = options.text("username").ok_or_else(|| Failure::usage("Must supply username=NAME"))?;
    // The name becomes part of a path, so it must not contain characters that change the path.
    if name.contains(['/', '?', '#', '%']) {
        return Err(Failure::usage("the username must not contain / ? # or %"));
    }

    options.or_prompt("password", "Password (will be hidden): ")?;
    let password = options.text("password").unwrap_or_default();
    // The method `ldap` takes the same body.
    let login = UserpassLogin { password: Some(password.into()) };
    Ok(Request::put(format!("auth/{mount}/login/{name}"), login.to_body()))
}

async fn by_aws(mount: &str, mut options: Options) -> Result<Request, Failure> {
    let names = [
        "role",
        "header_value",
        "region",
        "aws_access_key_id",
        "aws_secret_access_key",
        "aws_security_token",
    ];
    options.only("aws", &names)?;
    let [role, header_value, region, access_key_id, secret_access_key, session_token] =
        names.map(|name| options.text(name));
    let settings =
        aws_login::Options { role, header_value, region, access_key_id, secret_access_key, session_token };
    aws_login::request(mount, settings).await
}

fn by_gcp(mut options: Options) -> Result<platform_login::Gcp, Failure> {
    let names = ["role", "type", "service_account", "credentials", "jwt_exp", "project"];
    options.only("gcp", &names)?;
    options.require("role")?;
    let [role, kind, service_account, credentials, lifetime, _] = names.map(|name| options.text(name));
    let lifetime = lifetime.map(|text| conclave_proto::duration::parse(&text)).transpose();
    let lifetime = lifetime.map_err(|_| Failure::usage("jwt_exp must be a duration, such as 15m"))?;
    let jwt_lifetime_s = lifetime.map(|lifetime| lifetime.as_secs());
    Ok(platform_login::Gcp {
        role: role.unwrap_or_default(),
        kind,
        service_account,
        credentials,
        jwt_lifetime_s,
    })
}

fn by_azure(mut options: Options) -> Result<platform_login::Azure, Failure> {
    let names = ["role", "resource", "client_id", "object_id"];
    options.only("azure", &names)?;
    options.require("role")?;
    let [role, resource, client_id, object_id] = names.map(|name| options.text(name));
    let role = role.unwrap_or_default();
    Ok(platform_login::Azure { role, resource, client_id, object_id, from_environment: true })
}

fn read_hidden(prompt: &str, remedy: &str) -> Result<String, Failure> {
    terminal::prompt_hidden(prompt)
        .map_err(|error| Failure::usage(format!("cannot prompt on this terminal: {error}: {remedy}")))
}
