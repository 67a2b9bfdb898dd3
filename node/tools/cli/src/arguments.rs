//! The command line: commands, flags and their spellings.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::LazyLock;

use clap::{ArgAction, CommandFactory as _, Parser, Subcommand};

use crate::agent::Agent;
use crate::command::access::Access;
use crate::command::access_key::AccessKey;
use crate::command::audit::Audit;
use crate::command::auth::Auth;
use crate::command::cluster::ClusterCommand;
use crate::command::common::one_node::NodeFlag;
use crate::command::diagnostics::debug::Debug;
use crate::command::diagnostics::doctor::Doctor;
use crate::command::diagnostics::monitor::Monitor;
use crate::command::identity::Identity;
use crate::command::key::Key;
use crate::command::key::check::Check;
use crate::command::key::env::Env;
use crate::command::key::read::Get;
use crate::command::key::scope::ScopeFlags;
use crate::command::key::write::{Set, Unset};
use crate::command::kv::Kv;
use crate::command::leak::Leaked;
use crate::command::lease::Lease;
use crate::command::logical::{Delete, List, Path, Read, Unwrap, Write};
use crate::command::login::Login;
use crate::command::login::logout::Logout;
use crate::command::operator::Operator;
use crate::command::operator::cluster::{Join, JoinToken};
use crate::command::pki::Pki;
use crate::command::plugin::Plugin;
use crate::command::policy::Policy;
use crate::command::print::Print;
use crate::command::project::Project;
use crate::command::project::invitation::Invitation;
use crate::command::project::run::Run;
use crate::command::project::setup::Setup;
use crate::command::project::team::Team;
use crate::command::receiver::Receiver;
use crate::command::secrets::Secrets;
use crate::command::ssh::Ssh;
use crate::command::token::Token;
use crate::command::transit::Transit;
use crate::command::undo::history::History;
use crate::command::undo::protect::{Protect, Unprotect};
use crate::command::undo::trash::Trash;
use crate::command::watch::Watch;
use crate::dev::Dev;
use crate::export::Export;
use crate::import::Import;
use crate::scan::Scan;
use crate::session::Global;

/// A distributed, replicated secrets cluster.
#[derive(Parser)]
#[command(
    name = "conclave",
    version,
    args_override_self = true,
    after_help = "Exit codes: 0 success, 1 usage or local error, 2 the server refused or did not respond, or \
        a check failed."
)]
pub struct Arguments {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run a node (conclave server --help lists its flags)
    #[command(disable_help_flag = true)]
    Server {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        args: Vec<OsString>,
    },
    /// Run a whole cluster on this machine, for development
    Dev(Dev),
    /// Set up projects, with their environments, members and services
    #[command(subcommand)]
    Project(Project),
    /// Put people into teams, and give a team a role in projects
    #[command(subcommand)]
    Team(Team),
    /// Print the value of a key
    Get(Get),
    /// Add or change keys, and keep the others
    ///
    /// A key is changed in the secret of the environment that has it. A new key goes into app, or into the
    /// environment's only secret. Of secrets that the project file names, the last one counts.
    Set(Set),
    /// Remove keys, and keep the others
    Unset(Unset),
    /// List the keys of an environment, without their values
    Keys(ScopeFlags),
    /// Print all keys of an environment for a shell, Docker, Compose, dotenv, GitHub Actions or as JSON
    Env(Env),
    /// Check that an environment has the keys that a file names, without reading values (exit code 2: it does not)
    ///
    /// The check fails for a key that is missing or empty, for a key that two secrets have, and for a broken
    /// reference. It needs only the right to see the names of keys.
    Check(Check),
    /// Show a key's history, roll it back or rename it
    #[command(subcommand)]
    Key(Key),
    /// Read and write whole secrets by their paths
    #[command(subcommand)]
    Kv(Kv),
    /// List, restore and purge disabled mounts, and deleted secrets, keys and configuration
    #[command(subcommand)]
    Trash(Trash),
    /// List, compare and roll back the versions of policies, roles, groups and connections
    #[command(subcommand)]
    History(History),
    /// Protect a mount, folder, secret, key, policy or role from deletion, or list what is protected
    ///
    /// Protection also refuses lowering a secret's max_versions or delete_version_after, overwriting or
    /// trimming a key, and disabling a mount that has a protected path. It does not stop offboarding, or
    /// expiry in the trash.
    Protect(Protect),
    /// Allow the deletion of a protected path again
    Unprotect(Unprotect),
    /// Import a .env, JSON or YAML file, or the secrets of a cloud, Vault or OpenBao
    Import(Import),
    /// Export secrets and policies to a Vault or OpenBao, or secrets to files
    #[command(
        subcommand,
        after_help = "For the keys of one environment, as a .env file or for a shell: conclave env -for=dotenv"
    )]
    Export(Export),
    /// List, enable and configure secrets engines
    #[command(subcommand)]
    Secrets(Secrets),
    /// Set up a certificate authority, and list certificates that expire soon
    #[command(subcommand)]
    Pki(Pki),
    /// Bring a key of your own into the transit engine
    #[command(subcommand)]
    Transit(Transit),
    /// List the login methods, databases and engines that are built in
    #[command(subcommand)]
    Plugin(Plugin),
    /// Log in to a host with a signed key or a one-time password
    Ssh(Ssh),
    /// List, enable and configure login methods
    #[command(subcommand)]
    Auth(Auth),
    /// Log in, and store the token for later commands
    Login(Login),
    /// Revoke the token that a login has stored, and forget it
    Logout(Logout),
    /// Create, list, look up, renew and revoke tokens
    #[command(subcommand)]
    Token(Token),
    /// Inspect, renew and revoke leases
    #[command(subcommand)]
    Lease(Lease),
    /// Manage access policies
    #[command(subcommand)]
    Policy(Policy),
    /// Request and approve access, and show who can read what
    #[command(subcommand)]
    Access(Access),
    /// Create, list and revoke the keys of clients that speak AWS's or Google's API
    #[command(subcommand)]
    AccessKey(AccessKey),
    /// Change the members of groups, and offboard a person
    #[command(subcommand)]
    Identity(Identity),
    /// Accept, list and revoke invitations
    #[command(subcommand)]
    Invitation(Invitation),
    /// Print the current token, shell completions or manual pages
    #[command(subcommand)]
    Print(Print),
    /// Initialise, unseal, back up and maintain a cluster
    #[command(subcommand)]
    Operator(Operator),
    /// List, enable and disable audit devices, and search and verify audit logs
    #[command(subcommand)]
    Audit(Audit),
    /// Show the seal status and the leader of a node (exit code 2: sealed, 1: no response)
    Status,
    /// Check the cluster for risks, and suggest fixes (exit code 2: findings, 1: no answer)
    Doctor(Doctor),
    /// Send alerts, requests and findings to Slack, Teams, Discord, Google Chat or a webhook
    #[command(subcommand)]
    Receiver(Receiver),
    /// Show a leaked credential's owner and use, or revoke it (needs sudo)
    ///
    /// For STS's temporary credentials, give the session token. Batch tokens that the credential has made are
    /// revoked, but not listed. The exit code is 2 if the credential is unknown, or if any stays valid after
    /// -revoke.
    Leaked(Leaked),
    /// Print the log of a node, as it is written
    Monitor(Monitor),
    /// Write an archive with a node's state, metrics and log, and without secrets
    Debug(Debug),
    /// Set up a cluster for production
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List the cluster's nodes
    Members,
    /// Create a single-use token that lets a new node join the cluster
    JoinToken(JoinToken),
    /// Join the addressed node, which must be new, to a cluster
    Join(Join),
    /// Remove the addressed node from its cluster; `operator raft remove-peer NAME` removes any node
    Leave(NodeFlag),
    /// Read any path of the API
    Read(Read),
    /// Write to any path of the API
    Write(Write),
    /// Delete any path of the API
    Delete(Delete),
    /// List the names below any path of the API
    List(List),
    /// Update some fields at any path of the API
    Patch(Write),
    /// Log in for an application, and give it its secrets as files or variables, as Vault Agent does
    #[command(alias = "proxy")]
    Agent(Agent),
    /// Run a command with your secrets as environment variables
    ///
    /// The command replaces this process, so signals and the exit code are its own. The code is 127 if the
    /// command is not found, and 126 if it cannot be executed.
    ///
    /// With -watch, -mask or -file, this process stays. SIGTERM, SIGINT and SIGKILL then end the command and its
    /// children, and SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 go only to the command.
    ///
    /// With -mask, the command writes to a pipe, so it may drop colours or buffer its output. A process that
    /// it leaves running loses its output after a second.
    Run(Run),
    /// Link this folder to a project, so that login, run, get and set need no flags
    Setup(Setup),
    /// Find your secrets and Conclave's tokens in files or in git (exit code 2: found)
    ///
    /// The exit code is also 2 if the cluster could not be asked. It is 1 for a wrong path or revision, an
    /// unreadable file or a shallow clone. The token needs the permissions of the policy default.
    ///
    /// To remove the hooks, delete their lines from BEGIN to END, and run: git config --remove-section conclave
    Scan(Scan),
    /// Print each change of the secrets below a path, as it happens
    Watch(Watch),
    /// Show the help for a path of the API
    PathHelp(Path),
    /// Unwrap a wrapped response, which works once
    Unwrap(Unwrap),
    /// Print the version of this program
    Version,
    /// List the releases that the addressed node has run
    VersionHistory,
}

/// The long flags that take no value, such as `--force`, of all commands.
static SWITCHES: LazyLock<BTreeSet<String>> = LazyLock::new(|| switches(&Arguments::command()));

/// Returns the index of the first argument of the command `ssh` that is not a flag, or `None` for any other
/// command. The arguments from there on, such as `ls -la`, are passed to the ssh program.
fn destination_of_ssh(args: &[OsString]) -> Option<usize> {
    let mut at = 1;
    let mut is_ssh = false;
    loop {
        match args.get(at)?.to_str()? {
            "--" => return None,
            flag if flag.starts_with('-') => {
                // Skip the flag's value too, unless the flag includes it or takes none.
                let is_whole =
                    flag.contains('=') || SWITCHES.contains(&format!("--{}", flag.trim_start_matches('-')));
                at += usize::from(!is_whole);
            }
            _ if is_ssh => return Some(at),
            "ssh" => is_ssh = true,
            _ => return None,
        }
        at += 1;
    }
}

/// Rewrites Vault's spellings of flags into those that clap parses: long flags with one dash
/// (`-mount=secret`), and switches with a value (`-force=false`). Arguments after `--` stay as they are.
pub fn with_two_dashes(mut args: Vec<OsString>) -> Vec<OsString> {
    if let Some(at) = destination_of_ssh(&args) {
        args.insert(at, "--".into());
    }

    // Some names, such as `--remove`, are a switch in one command and take a value in another.
    let with_values = LazyCell::new(|| flags_with_values(&args));
    let is_switch = |name: &str| SWITCHES.contains(name) && !with_values.contains(name);

    let mut is_after_separator = false;
    args.iter()
        .cloned()
        .filter_map(|argument| {
            is_after_separator |= argument == "--";
            if is_after_separator {
                return Some(argument);
            }

            let Some(text) = argument.to_str() else { return Some(argument) };
            let text = if is_long_flag_with_one_dash(text) { format!("-{text}") } else { text.to_owned() };
            match text.split_once('=') {
                Some((name, "true" | "True" | "TRUE" | "t" | "T" | "1")) if is_switch(name) => {
                    Some(name.into())
                }
                Some((name, "false" | "False" | "FALSE" | "f" | "F" | "0")) if is_switch(name) => None,
                _ => Some(text.into()),
            }
        })
        .collect()
}

/// Returns the long flags that take a value in the command that `args` select.
fn flags_with_values(args: &[OsString]) -> BTreeSet<String> {
    let root = Arguments::command();
    let mut command = &root;
    for word in args.iter().skip(1) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        }
    }

    let flags = command.get_arguments().filter(|argument| argument.get_action().takes_values());
    flags.filter_map(|flag| Some(format!("--{}", flag.get_long()?))).collect()
}

/// Collects the long flags that take no value, from `command` and all its subcommands.
fn switches(command: &clap::Command) -> BTreeSet<String> {
    let own = command.get_arguments().filter(|argument| matches!(argument.get_action(), ArgAction::SetTrue));
    let own = own.filter_map(|argument| Some(format!("--{}", argument.get_long()?)));
    own.chain(command.get_subcommands().flat_map(switches)).collect()
}

fn is_long_flag_with_one_dash(text: &str) -> bool {
    let Some(name) = text.strip_prefix('-').and_then(|rest| rest.split('=').next()) else { return false };
    name.len() > 1
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c == '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        let args = line.split_whitespace().map(OsString::from).collect();
        Arguments::try_parse_from(with_two_dashes(args))
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_argument_is_described() {
        fn bare(command: &clap::Command, path: &str) -> Vec<String> {
            let path = format!("{path} {}", command.get_name());
            let own = command.get_arguments().filter(|argument| {
                !argument.is_hide_set() && argument.get_help().is_none_or(|help| help.to_string().len() < 4)
            });
            let own: Vec<String> = own.map(|argument| format!("{path}: {}", argument.get_id())).collect();
            own.into_iter().chain(command.get_subcommands().flat_map(|below| bare(below, &path))).collect()
        }
        assert_eq!(bare(&Arguments::command(), ""), [""; 0]);
    }

    #[test]
    fn vaults_spellings_are_understood() {
        for line in [
            "conclave kv put -mount=secret -cas=0 foo bar=baz",
            "conclave kv put secret/foo bar=-",
            "conclave kv put secret/foo -",
            "conclave kv get -field=bar -format=json secret/foo",
            "conclave kv get --version 2 secret/foo",
            "conclave kv delete -versions=1,2 secret/foo",
            "conclave kv patch -method=rw -remove-data=a -remove-data=b secret/foo x=y",
            "conclave kv metadata put -cas-required -max-versions=5 -custom-metadata=a=b secret/foo",
            "conclave kv metadata put -cas-required=false -delete-version-after=3h25m19s secret/foo",
            "conclave kv get -format=env secret/app",
            "conclave import .env secret/app",
            "conclave import vault -from=https://old:8200 -from-token-file=t -from-ca-cert=ca.pem",
            "conclave secrets enable -path=secret -version=2 kv",
            "conclave secrets tune -max-lease-ttl=30m secret/",
            "conclave auth list -detailed",
            "conclave auth enable -path=people -default-lease-ttl=1h userpass",
            "conclave auth disable people/",
            "conclave auth tune -max-lease-ttl=30m -token-type=service -user-lockout-threshold=3 people/",
            "conclave auth totp -path=people ann",
            "conclave auth totp -remove ann",
            "conclave login",
            "conclave login s.token",
            "conclave login -method=userpass username=bob",
            "conclave login -method=userpass -path=people -no-store -token-only username=bob password=-",
            "conclave login -method=userpass -mfa=phone:123456 username=bob",
            "conclave login -method=oidc role=people skip_browser=true",
            "conclave login -method=aws role=web header_value=vault.example",
            "conclave login -method=approle role_id=r secret_id=-",
            "conclave print token",
            "conclave token revoke -mode=path auth/userpass",
            "conclave policy fmt my-policy.hcl",
            "conclave policy explain -operation=update secret/data/a ttl=5m",
            "conclave auth enable -audit-non-hmac-request-keys=a -audit-non-hmac-response-keys=b userpass",
            "conclave auth tune -audit-non-hmac-request-keys=a -audit-non-hmac-request-keys=b userpass",
            "conclave operator key-status",
            "conclave operator init -n 5 -t 3",
            "conclave operator init -key-shares=5 -key-threshold=3",
            "conclave operator raft snapshot save backup.snap",
            "conclave operator snapshot restore -force backup.snap",
            "conclave operator unseal",
            "conclave operator generate-root -generate-otp",
            "conclave operator generate-root -init -otp=abc",
            "conclave operator generate-root -decode=abc -otp=abc",
            "conclave operator generate-root -nonce=n KEY",
            "conclave operator rekey -init -key-shares=3 -key-threshold=2 -verify",
            "conclave operator rekey -init -n 3 -t 2 -target=recovery",
            "conclave operator rekey -verify -nonce=n KEY",
            "conclave operator rotate-keys -cancel",
            "conclave lease lookup auth/approle/login/h1",
            "conclave lease renew -increment=60 auth/approle/login/h1",
            "conclave lease revoke auth/approle/login/h1",
            "conclave lease revoke -force -prefix auth/approle",
            "conclave lease revoke -sync -prefix auth/approle",
            "conclave read -wrap-ttl=5m secret/foo",
            "conclave unwrap",
            "conclave status -non-interactive -tls-skip-verify=1 -format=table -format=JSON -ns=root",
            "conclave proxy -config=proxy.hcl",
            "conclave operator raft snapshot inspect backup.snap",
            "conclave secrets enable -force-no-cache -plugin-name=kv plugin",
            "conclave version",
            "conclave patch secret/data/foo data=@file",
            "conclave login -no-print=true -method=userpass username=bob",
            "conclave token create -orphan=false -renewable -ttl=1h",
            "conclave operator init -recovery-shares=5 -recovery-threshold=3",
            "conclave -format=yaml status",
            "conclave unwrap -field=a s.token",
            "conclave audit enable -path=all -description=x file file_path=audit.log required=false",
            "conclave audit disable all/",
            "conclave audit query -by=ann -since=24h secret/payment/api_key n1.log n2.log",
            "conclave audit verify -from=5 -anchors=heads.json audit.log.1 audit.log",
            "conclave -address=https://n1:8200 status",
            "conclave write -f sys/rotate",
            "conclave dev --nodes 3 --dir D --base-port 0 --no-tls --root-token T --detach --json",
            "conclave dev --stop D",
        ] {
            if let Err(error) = parse(line) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn usage_errors_are_distinct_from_help() {
        for line in [
            "conclave bogus",
            "conclave kv get",
            "conclave kv get --version x secret/a",
            "conclave dev --stop D --detach",
        ] {
            assert!(parse(line).err().unwrap().use_stderr(), "{line}");
        }
        assert!(!parse("conclave kv --help").err().unwrap().use_stderr());
    }

    #[test]
    fn the_words_of_ssh_stay_as_they_are() {
        for (line, expected) in [
            ("c ssh -no-exec -role a b@c -tt ls -la", "c ssh --no-exec --role a -- b@c -tt ls -la"),
            ("c -address=x ssh -role=a -- -vv b@c", "c --address=x ssh --role=a -- -vv b@c"),
            ("c secrets enable ssh -path=a b", "c secrets enable ssh --path=a b"),
        ] {
            let words = with_two_dashes(line.split(' ').map(OsString::from).collect());
            assert_eq!(words, expected.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_name_that_is_a_switch_elsewhere_keeps_its_value() {
        for (line, expected) in [
            ("c project propose -remove=F -remove=T", "c project propose --remove=F --remove=T"),
            ("c -address x join-token -replace=0", "c --address x join-token --replace=0"),
            ("c auth totp -remove=T ann", "c auth totp --remove ann"),
        ] {
            let words = with_two_dashes(line.split(' ').map(OsString::from).collect());
            assert_eq!(words, expected.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn values_are_not_taken_for_flags() {
        let before: Vec<OsString> =
            ["-", "-5", "-f", "a=-b", "-Mount=x", "--", "-mount"].into_iter().map(OsString::from).collect();
        assert_eq!(with_two_dashes(before.clone()), before);
        assert_eq!(with_two_dashes(vec!["-mount=-x".into()]), ["--mount=-x"]);
        let switches = ["-orphan=true", "-force=false", "-cas-required=false", "orphan=true"];
        let expected = ["--orphan", "--cas-required=false", "orphan=true"];
        assert_eq!(with_two_dashes(switches.map(OsString::from).into()), expected);
    }
}
