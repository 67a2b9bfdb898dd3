//! Hands a parsed command line to the code of its command.

use conclave_proto::wire::API_VERSION;
use conclave_toolkit::failure::Failure;

use crate::arguments::Command;
use crate::command::diagnostics::doctor;
use crate::command::diagnostics::{debug, monitor};
use crate::command::login::logout;
use crate::command::operator::{cluster, status};
use crate::command::project::invitation;
use crate::command::undo::{history, protect, trash};
use crate::command::{access, access_key, identity, key, leak};
use crate::command::{
    audit, auth, kv, lease, logical, login, operator, policy, print, secrets, token, watch,
};
use crate::command::{pki, plugin, project, receiver, ssh, transit};
use crate::local::Local;
use crate::output::Report;
use crate::properties::Properties;
use crate::session::Session;
use crate::{agent, dev, help, import};

pub async fn run(command: Command, session: &Session, local: &Local) -> Result<Report, Failure> {
    let properties = Properties::of(&command);
    if session.wraps() && !properties.can_be_wrapped {
        return Err(Failure::usage("the output of this command cannot be wrapped: omit --wrap-ttl"));
    }

    // Namespaces are not supported, except in an import, where the flag names a namespace of the source.
    let namespace = session.flags().namespace.as_deref().unwrap_or_default();
    let is_root_namespace = matches!(namespace.trim_matches('/'), "" | "root");
    if !is_root_namespace && !matches!(command, Command::Import(_)) {
        return Err(Failure::usage("namespaces are not supported: omit -namespace"));
    }

    // These commands may well mean the node on this machine, and must not send a password or a key share elsewhere.
    let is_for_a_node =
        matches!(command, Command::Operator(_) | Command::Cluster(_) | Command::Join(_) | Command::Leave(_));
    if properties.needs_no_token || is_for_a_node || matches!(command, Command::Login(_)) {
        session.use_only_home();
    }
    if properties.needs_no_token {
        session.forgo_service_login();
    }

    match command {
        Command::Server { .. } => Err(Failure::usage("flags of the server must follow the word \"server\"")),
        Command::Dev(dev) => {
            // `dev` starts its nodes by running this program again, so the program must include the server.
            local.require_server()?;
            dev::run(dev, session.format).await
        }
        Command::Project(command) => project::run(command, session).await,
        Command::Team(command) => project::team::run(command, &session.client()?).await,
        Command::Get(args) => key::read::get(args, session).await,
        Command::Set(args) => key::write::set(args, session).await,
        Command::Unset(args) => key::write::unset(args, session).await,
        Command::Keys(scope) => key::read::keys(scope, session).await,
        Command::Env(args) => key::env::run(args, session).await,
        Command::Check(args) => key::check::run(args, session).await,
        Command::Key(command) => key::run(command, session).await,
        Command::Kv(kv) => kv::run(kv, session).await,
        Command::History(args) => history::run(args, &session.client()?).await,
        Command::Trash(args) => trash::run(args, &session.client()?).await,
        Command::Protect(args) => protect::protect(args, &session.client()?).await,
        Command::Unprotect(args) => protect::unprotect(args, &session.client()?).await,
        Command::Secrets(secrets) => secrets::run(secrets, &session.client()?).await,
        Command::Pki(args) => pki::run(args, &session.client()?).await,
        Command::Transit(args) => transit::run(args, &session.client()?).await,
        Command::Plugin(args) => plugin::run(args, &session.client()?).await,
        Command::VersionHistory => cluster::version_history(&session.client()?).await,
        Command::Ssh(args) => ssh::run(args, &session.client()?).await,
        Command::Auth(auth) => auth::run(auth, &session.client()?).await,
        Command::Login(login) => login::run(login, session).await,
        Command::Logout(args) => logout::run(args, session).await,
        Command::Access(access) => access::run(access, &session.client()?).await,
        Command::AccessKey(command) => access_key::run(command, &session.client()?).await,
        Command::Identity(identity) => identity::run(identity, &session.client()?).await,
        Command::Invitation(command) => invitation::run(command, session).await,
        Command::Token(token) => token::run(token, &session.client()?).await,
        Command::Lease(lease) => lease::run(lease, &session.client()?).await,
        Command::Policy(policy) => policy::run(policy, session, local.policy_format).await,
        Command::Operator(operator) => operator::run(operator, session, local).await,
        Command::Print(print) => print::run(&print, session, help::command),
        Command::Unwrap(args) => logical::unwrap(args, session).await,
        Command::Patch(patch) => logical::patch(patch, &session.client()?).await,
        Command::Version => Ok(Report::text(version(local))),
        Command::Audit(audit) => audit::run(audit, session, local).await,
        Command::Status => status::run(&session.client()?).await,
        Command::Doctor(args) if args.is_offline() => {
            doctor::run_offline(&args, local.require_server()?.examine_data)
        }
        Command::Doctor(args) => doctor::run(args, &session.client()?).await,
        Command::Receiver(args) => receiver::run(args, &session.client()?).await,
        Command::Leaked(args) => leak::run(args, &session.client()?).await,
        Command::Monitor(args) => monitor::run(args, session).await,
        Command::Debug(args) => debug::run(args, session, local.version).await,
        Command::Cluster(command) => crate::command::cluster::run(command, session).await,
        Command::Members => cluster::members(&session.client()?).await,
        Command::JoinToken(join_token) => cluster::join_token(join_token, &session.client()?).await,
        Command::Join(join) => cluster::join(join, session).await,
        Command::Leave(flag) => cluster::leave(flag, session).await,
        Command::Read(read) => logical::read(read, &session.client_allowing_stale()?).await,
        Command::Write(write) => logical::write(write, session).await,
        Command::Delete(path) => logical::delete(path, session).await,
        Command::List(list) => logical::list(list, &session.client_allowing_stale()?).await,
        Command::Import(import) => import::run(import, session, local).await,
        Command::Export(export) => crate::export::run(export, session).await,
        Command::Agent(agent) => {
            agent::run_agent(agent, session.environment()?).await?;
            Ok(Report::text(""))
        }
        Command::Run(args) => match crate::command::project::run::run(args, session).await? {},
        Command::Setup(args) => crate::command::project::setup::run(args, session).await,
        Command::Scan(args) => crate::scan::run(args, session).await,
        Command::Watch(watch) => watch::run(watch, session).await,
        Command::PathHelp(path) => logical::path_help(path, &session.client()?).await,
    }
}

/// Returns the line that the command `version` prints. If the program is called as `vault` or `bao`, the line
/// begins as that program's does, with the version of the API, because scripts read the second word.
fn version(local: &Local) -> String {
    let own = local.version;
    let api = API_VERSION;
    match crate::called_as() {
        None => format!("Conclave v{own}\n"),
        Some("bao") => format!("OpenBao v{api} (Conclave v{own})\n"),
        Some(_) => format!("Vault v{api} (Conclave v{own})\n"),
    }
}
