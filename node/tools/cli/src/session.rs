//! The settings that all commands share: the connection to the cluster, and the output format.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use conclave_agent::Credential;
use conclave_client::{Builder, Client, Environment, Method, Outgoing, Secret, Staleness};
use conclave_proto::wire::HEADER_FORCE;
use conclave_toolkit::failure::{Failure, with_flags};
use conclave_toolkit::project_file::{self, Cluster, Nearest};
use conclave_toolkit::token_file;

use crate::output::Format;
use crate::renewal;
use crate::{input, trust};

/// Variables for the output format, in order of precedence.
const FORMAT_VARIABLES: [&str; 3] = ["CONCLAVE_FORMAT", "VAULT_FORMAT", "BAO_FORMAT"];

/// Variables for the lifetime of wrapped responses, in order of precedence.
const WRAP_TTL_VARIABLES: [&str; 3] = ["CONCLAVE_WRAP_TTL", "VAULT_WRAP_TTL", "BAO_WRAP_TTL"];

/// Variables for an MFA code, in order of precedence.
const MFA_VARIABLES: [&str; 3] = ["CONCLAVE_MFA", "VAULT_MFA", "BAO_MFA"];

const CREDENTIAL_UNUSED: &str = "this command uses your token, and not the service's credential in the environment. \
    To act as the service, run it without a token";

/// Flags that every command takes.
#[derive(Args, Clone)]
pub struct Global {
    /// Address of a node, or a comma-separated list of addresses to try in turn
    /// [env: CONCLAVE_ADDR, VAULT_ADDR, BAO_ADDR] [default: that of the project file, or of your only login, or https://127.0.0.1:8200]
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        alias = "agent-address",
        value_name = "URL",
        help_heading = "Connection"
    )]
    pub address: Vec<String>,
    /// PEM file with the CA certificates to trust [env: CONCLAVE_CACERT, VAULT_CACERT, BAO_CACERT]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", help_heading = "Connection")]
    pub ca_cert: Option<PathBuf>,
    /// Directory of PEM files with the CA certificates to trust
    /// [env: CONCLAVE_CAPATH, VAULT_CAPATH, BAO_CAPATH]
    #[arg(long, global = true, hide_short_help = true, value_name = "FOLDER", help_heading = "Connection")]
    pub ca_path: Option<PathBuf>,
    /// Name to expect in the server's certificate, if it differs from the host in the address
    /// [env: CONCLAVE_TLS_SERVER_NAME, VAULT_TLS_SERVER_NAME, BAO_TLS_SERVER_NAME]
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", help_heading = "Connection")]
    pub tls_server_name: Option<String>,
    /// PEM file with the client certificate for TLS authentication
    /// [env: CONCLAVE_CLIENT_CERT, VAULT_CLIENT_CERT, BAO_CLIENT_CERT]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", help_heading = "Connection")]
    pub client_cert: Option<PathBuf>,
    /// PEM file with the private key of the client certificate
    /// [env: CONCLAVE_CLIENT_KEY, VAULT_CLIENT_KEY, BAO_CLIENT_KEY]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", help_heading = "Connection")]
    pub client_key: Option<PathBuf>,
    /// Do not verify the server's certificate. Insecure: any server that answers receives the token
    #[arg(long, global = true, hide_short_help = true, help_heading = "Connection")]
    pub tls_skip_verify: bool,
    /// Time limit for a request with all its retries, in seconds [default: 60]
    #[arg(long, global = true, hide_short_help = true, value_name = "SECONDS", help_heading = "Connection")]
    pub timeout: Option<u64>,
    /// Allow stale reads: a node may answer from its own state if that is at most AGE old (30s), or
    /// of "any" age
    #[arg(long, global = true, hide_short_help = true, value_name = "AGE", help_heading = "Connection")]
    pub stale: Option<String>,
    /// Wrap the response for this long (60s), and print the single-use token that unwraps it
    /// [env: CONCLAVE_WRAP_TTL, VAULT_WRAP_TTL, BAO_WRAP_TTL]
    #[arg(long, global = true, hide_short_help = true, value_name = "DURATION", help_heading = "Connection")]
    pub wrap_ttl: Option<String>,
    /// MFA code to send with each request, after the name or ID of its method; can be repeated
    /// [env: CONCLAVE_MFA, VAULT_MFA, BAO_MFA]
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        value_name = "METHOD:CODE",
        help_heading = "Connection"
    )]
    pub mfa: Vec<String>,
    /// HTTP header to send with each request, such as for a proxy; can be repeated
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        value_name = "NAME=VALUE",
        help_heading = "Connection"
    )]
    pub header: Vec<String>,
    /// Only the root namespace exists
    #[arg(long, global = true, hide = true, alias = "ns")]
    pub namespace: Option<String>,
    /// No redirect is ever followed
    #[arg(long = "disable-redirects", global = true, hide = true)]
    _disable_redirects: bool,
    /// There are no policies that could be overridden
    #[arg(long = "policy-override", global = true, hide = true)]
    _policy_override: bool,
    /// Make a change although the server refuses it as harmful
    // A command that needs to know of this flag declares a field of the same name, to which clap gives the same value.
    #[arg(long, global = true, hide_short_help = true, help_heading = "Changes")]
    pub force: bool,
    /// Never prompt, and behave as in a script
    #[arg(long, global = true, hide_short_help = true, help_heading = "Output")]
    pub non_interactive: bool,
    /// Print the request as a curl command, instead of sending it
    #[arg(long, global = true, hide_short_help = true, help_heading = "Output")]
    pub output_curl_string: bool,
    /// Print the policy rule that allows the request, instead of sending it
    #[arg(long, global = true, hide_short_help = true, help_heading = "Output")]
    pub output_policy: bool,
    /// Output format [env: CONCLAVE_FORMAT, VAULT_FORMAT, BAO_FORMAT] [default: table]
    #[arg(long, global = true, value_enum, ignore_case = true, help_heading = "Output")]
    pub format: Option<Format>,
    /// Print only this field, without a trailing newline
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", help_heading = "Output")]
    pub field: Option<String>,
}

impl Global {
    /// Whether requests are printed instead of sent.
    pub fn previews(&self) -> bool {
        self.output_curl_string || self.output_policy
    }
}

pub struct Session {
    pub format: Format,
    pub field: Option<String>,
    global: Global,
    /// The first request that a preview has kept from being sent: see `preview.rs`.
    held_back: Arc<OnceLock<Outgoing>>,
    project_files: OnceLock<Result<Nearest, String>>,
    /// The cluster that is used where nothing names one, once it is known.
    only_login: OnceLock<Option<Cluster>>,
    /// The token of this command's requests, once it is known.
    request_token: OnceLock<Option<Secret<String>>>,
}

/// Runs `work` on a thread with a runtime of its own. Clients are made synchronously within the command's runtime, which
/// cannot be entered twice.
fn on_own_runtime<T: Send>(work: impl AsyncFnOnce() -> Result<T, Failure> + Send) -> Result<T, Failure> {
    let run = move || crate::runtime()?.block_on(work());
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Session {
    /// Completes the flags from the environment variables. `can_be_wrapped` says whether the command can
    /// print a wrapping token. Other commands ignore the variable for wrapping, but not the flag.
    pub fn new(mut global: Global, can_be_wrapped: bool) -> Result<Self, Failure> {
        let variable = |name: &str| std::env::var(name).ok();
        if can_be_wrapped {
            global.wrap_ttl = global.wrap_ttl.or_else(|| wrap_ttl_from(variable));
        }
        if global.mfa.is_empty() {
            global.mfa.extend(first_of(MFA_VARIABLES, variable).map(|(_, code)| code));
        }
        let format = match global.format {
            Some(format) => format,
            None => format_from(variable)?,
        };

        // A preview prints a request and not a response, so there is no field to choose.
        let field = global.field.take();
        let field = if global.previews() { None } else { field };
        Ok(Self {
            format,
            field,
            global,
            held_back: Arc::default(),
            project_files: OnceLock::new(),
            only_login: OnceLock::new(),
            request_token: OnceLock::new(),
        })
    }

    /// Whether the command has the flag `-force`.
    pub fn is_forced(&self) -> bool {
        self.global.force
    }

    pub fn flags(&self) -> &Global {
        &self.global
    }

    pub fn held_back(&self) -> Option<&Outgoing> {
        self.held_back.get()
    }

    /// Whether the output is a table at a terminal, which no script parses.
    pub fn shows_tables_to_a_person(&self) -> bool {
        self.format == Format::Table && self.field.is_none() && std::io::stdout().is_terminal()
    }

    pub fn has_address_flag(&self) -> bool {
        !self.global.address.is_empty()
    }

    /// Whether wrapped responses are requested.
    pub fn wraps(&self) -> bool {
        self.global.wrap_ttl.is_some()
    }

    /// Returns a client with the settings of the flags. Settings without a flag come from the environment.
    pub fn client(&self) -> Result<Client, Failure> {
        self.client_with(self.request_token()?)
    }

    /// Returns a client that accepts a node's fallback to stale answers. Use it only for commands that show
    /// one answer with its warnings: other commands would pass a stale answer off as current.
    pub fn client_allowing_stale(&self) -> Result<Client, Failure> {
        self.lenient_client(self.request_token()?)
    }

    /// Returns the current token: from the environment, or else from the last login.
    pub fn token(&self) -> Result<Option<Secret<String>>, Failure> {
        match Environment::read()?.token {
            Some(token) => Ok(Some(token)),
            None => token_file::read(self.token_path()?.as_deref()),
        }
    }

    /// Returns the token for the command's requests. Without a current token, the first call logs in with the
    /// service's credential in the environment, if there is one.
    pub fn request_token(&self) -> Result<Option<Secret<String>>, Failure> {
        if let Some(token) = self.request_token.get() {
            return Ok(token.clone());
        }

        let token = match (self.token()?, Credential::of_process()) {
            (token, _) if self.global.previews() => token,
            (Some(token), Ok(Some(_))) => {
                eprintln!("Warning: {CREDENTIAL_UNUSED}");
                Some(token)
            }
            (Some(token), _) => {
                self.renew_if_due(&token)?;
                Some(token)
            }
            (None, credential) => credential?.map(|credential| self.log_in(&credential)).transpose()?,
        };
        Ok(self.request_token.get_or_init(|| token).clone())
    }

    /// Renews `token`, if it is the stored one and that is due.
    fn renew_if_due(&self, token: &Secret<String>) -> Result<(), Failure> {
        if !Self::has_token_in_environment()?
            && let Some(path) = self.token_path()?
            && let Some(lifetime_s) = renewal::due(&path)
        {
            let unwrapped = Self::new(Global { wrap_ttl: None, ..self.global.clone() }, false)?;
            let environment = self
                .with_project_cluster(Environment { token: Some(token.clone()), ..Environment::read()? })?;
            let client = self.build(unwrapped.builder()?, environment)?;
            on_own_runtime(async || {
                renewal::renew(&client, &path, lifetime_s).await;
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Logs in as a service.
    fn log_in(&self, credential: &Credential) -> Result<Secret<String>, Failure> {
        let client = self.client_with(None)?;
        on_own_runtime(async || credential.log_in(&client).await).map_err(|failure| {
            failure.with_hint("This was the login with the service's credential in the environment")
        })
    }

    /// Keeps the command from logging in with a service's credential. Such a login would fail at a sealed
    /// cluster, or use up a secret ID that the command itself sends.
    pub fn forgo_service_login(&self) {
        // If the token cannot be read, the command reports that when it needs the token.
        if let Ok(token) = self.token() {
            self.request_token.get_or_init(|| token);
        }
    }

    /// Returns the path of the file in which a login stores its token.
    pub fn token_path(&self) -> Result<Option<PathBuf>, Failure> {
        match self.cluster_in_use()? {
            Some(cluster) => trust::token_path(cluster).map(Some),
            None => Ok(token_file::path()),
        }
    }

    /// Stores a token for later commands, which renew it if it has a [`renewal::lifetime_s`].
    pub fn store_token(&self, token: &str, lifetime_s: Option<u64>) -> Result<(), Failure> {
        let Some(path) = self.token_path()? else { return token_file::store(token) };
        token_file::store_at(&path, token)?;
        renewal::note(&path, lifetime_s);
        Ok(())
    }

    /// Returns the settings of the project files that apply to the current folder. The files are read once,
    /// and only if needed.
    pub fn project_files(&self) -> Result<&Nearest, Failure> {
        let find =
            || Nearest::find(std::env::current_dir().iter().flat_map(|here| project_file::folders(here)));
        self.project_files.get_or_init(find).as_ref().map_err(Failure::usage)
    }

    /// Returns `given`, or else the project that the project file names.
    pub fn project_name(&self, given: Option<String>) -> Result<String, Failure> {
        if let Some(name) = given {
            return Ok(name);
        }
        let name = self.project_files()?.project.as_ref().map(|(_, project)| project.name.clone());
        name.ok_or_else(|| Failure::usage("name a project, or write a project file: conclave setup PROJECT"))
    }

    /// Returns the project file's path and its cluster, unless a flag or a variable names an address.
    pub fn project_cluster(&self) -> Result<Option<&(PathBuf, Cluster)>, Failure> {
        if self.has_address_flag() || !Environment::read()?.addresses.is_empty() {
            return Ok(None);
        }
        Ok(self.project_files()?.cluster.as_ref())
    }

    /// Returns the project file's cluster, or else the user's home, or else the only one that they are logged in to.
    fn cluster_in_use(&self) -> Result<Option<&Cluster>, Failure> {
        if let Some((_, cluster)) = self.project_cluster()? {
            return Ok(Some(cluster));
        }

        if self.is_meant_for_another()? {
            return Ok(None);
        }

        let only_login = || {
            let cluster = trust::only_login()?;
            eprintln!("Using {}, the only cluster that you are logged in to", cluster.addresses.join(", "));
            Some(cluster)
        };
        Ok(self.only_login.get_or_init(|| trust::home().or_else(only_login)).as_ref())
    }

    /// Whether a flag or a variable names an address, or there is a token or credential for the default address.
    fn is_meant_for_another(&self) -> Result<bool, Failure> {
        let environment = Environment::read()?;
        Ok(self.has_address_flag()
            || !environment.addresses.is_empty()
            || environment.token.is_some()
            || token_file::path().is_some_and(|path| path.exists())
            || !matches!(Credential::of_process(), Ok(None)))
    }

    /// Whether later commands would go to the user's home, if they had one.
    pub fn would_use_home(&self) -> Result<bool, Failure> {
        Ok(self.project_cluster()?.is_none() && !self.is_meant_for_another()?)
    }

    /// Makes the command use the user's home where nothing names a cluster, and else the default address.
    pub fn use_only_home(&self) {
        self.only_login.get_or_init(trust::home);
    }

    /// Returns a client without a token for `cluster`. Unless it `is_verified`, it accepts any certificate.
    pub fn client_of(&self, cluster: &Cluster, is_verified: bool) -> Result<Client, Failure> {
        let environment = Environment {
            addresses: cluster.addresses.clone(),
            ca_cert_pem: cluster.ca_cert.clone(),
            token: None,
            ..Environment::read()?
        };
        let builder = if is_verified { self.builder()? } else { self.builder()?.skip_verify(true) };
        self.build(builder, environment)
    }

    /// Adds the project file's cluster to `environment`, or fails if the user has not agreed to that cluster.
    /// If a flag or a variable names an address, nothing is added, so the file's CA never vouches for another
    /// address.
    pub fn with_project_cluster(&self, mut environment: Environment) -> Result<Environment, Failure> {
        if let Some((file, cluster)) = self.project_cluster()? {
            trust::require(file, cluster)?;
        }
        if let Some(cluster) = self.cluster_in_use()? {
            environment.addresses.clone_from(&cluster.addresses);
            environment.ca_cert_pem = environment.ca_cert_pem.or_else(|| cluster.ca_cert.clone());
            environment.server_name = environment.server_name.or_else(|| cluster.tls_server_name.clone());
        }
        Ok(environment)
    }

    pub fn has_token_in_environment() -> Result<bool, Failure> {
        Ok(Environment::read()?.token.is_some())
    }

    /// As [`Session::client`], but with this token or none.
    pub fn client_with(&self, token: Option<Secret<String>>) -> Result<Client, Failure> {
        Ok(self.lenient_client(token)?.without_stale_fallback())
    }

    /// As [`Session::client_allowing_stale`], but with this token or none.
    pub fn lenient_client(&self, token: Option<Secret<String>>) -> Result<Client, Failure> {
        let environment = self.with_project_cluster(Environment { token, ..Environment::read()? })?;
        Ok(self.holding_back(self.build(self.builder()?, environment)?))
    }

    /// As [`Session::client`], but for the one member at `address`, which the cluster has reported.
    pub fn client_at(&self, address: &str) -> Result<Client, Failure> {
        let environment =
            self.with_project_cluster(Environment { token: self.request_token()?, ..Environment::read()? })?;
        let global = Global { address: vec![address.to_owned()], ..self.global.clone() };
        let builder = Self::new(global, false)?.builder()?;
        let client = self.build(builder, environment)?;
        Ok(self.holding_back(client).without_stale_fallback())
    }

    /// Returns a client for a node that is not yet in a cluster. It sends no token but the one that such a node makes. The
    /// node's certificate is self-signed. It is accepted without verification if the node is on this machine and no flag gives a CA certificate.
    pub fn client_of_new_node(&self) -> Result<Client, Failure> {
        let mut environment = Environment::read()?;
        environment
            .token
            .take_if(|token| !token.expose().starts_with(conclave_proto::wire::INIT_TOKEN_PREFIX));
        let builder = self.builder()?.trust_this_machine(self.global.ca_cert.is_none());
        Ok(self.holding_back(self.build(builder, environment)?))
    }

    /// Returns a client that does not retry, and that sends its requests even during a preview.
    pub fn sending_client(&self) -> Result<Client, Failure> {
        self.build(
            self.builder()?.rounds_max(1),
            self.with_project_cluster(Environment { token: self.request_token()?, ..Environment::read()? })?,
        )
    }

    fn build(&self, builder: Builder, environment: Environment) -> Result<Client, Failure> {
        let mut client = builder.environment(environment).build()?;
        for (name, value) in input::pairs(&self.global.header)? {
            if name.to_ascii_lowercase().starts_with("x-vault-") {
                return Err(Failure::usage(
                    "-header cannot set X-Vault-*: those have flags and variables of their own",
                ));
            }
            client = client.with_header(&name, &value)?;
        }
        if self.global.force {
            client = client.with_header(HEADER_FORCE, "true")?;
        }
        Ok(client)
    }

    /// During a preview, makes `client` record its first request and send none, except for lookups of mounts.
    fn holding_back(&self, client: Client) -> Client {
        if !self.global.previews() {
            return client;
        }
        let first = Arc::clone(&self.held_back);
        client.with_interceptor(move |request| {
            // `kv` must learn the mount's version, to know the path of its request.
            let is_held =
                request.method != Method::Get || !request.path.starts_with("sys/internal/ui/mounts/");
            if is_held {
                first.get_or_init(|| request);
            }
            is_held
        })
    }

    /// Returns the settings of the environment variables, overridden by the flags for the connection.
    pub fn environment(&self) -> Result<Environment, Failure> {
        let global = self.global.clone();
        let mut environment = Environment::read()?;

        if !global.address.is_empty() {
            let addresses = global.address.iter().flat_map(|list| list.split(',')).map(str::trim);
            environment.addresses =
                addresses.filter(|address| !address.is_empty()).map(str::to_owned).collect();
        }
        if global.ca_cert.is_some() || global.ca_path.is_some() {
            environment.ca_cert = global.ca_cert;
            environment.ca_path = global.ca_path;
            environment.ca_cert_pem = None;
        }

        environment.server_name = global.tls_server_name.or(environment.server_name);
        environment.client_cert = global.client_cert.or(environment.client_cert);
        environment.client_key = global.client_key.or(environment.client_key);
        environment.skip_verify |= global.tls_skip_verify;
        environment.timeout = global.timeout.map(Duration::from_secs).or(environment.timeout);
        Ok(environment)
    }

    fn builder(&self) -> Result<Builder, Failure> {
        // Announce waiting on standard error, so that programs that read the output are not affected.
        let announce = |what: &str| eprintln!("Waiting for {}", with_flags(what));
        let mut builder = Client::builder()
            .addresses(&self.global.address)
            .skip_verify(self.global.tls_skip_verify)
            .when_waiting(announce);

        if let Some(path) = &self.global.ca_cert {
            builder = builder.ca_cert(path);
        }
        if let Some(path) = &self.global.ca_path {
            builder = builder.ca_path(path);
        }
        if let Some(name) = &self.global.tls_server_name {
            builder = builder.server_name(name);
        }
        if let Some(path) = &self.global.client_cert {
            builder = builder.client_cert(path);
        }
        if let Some(path) = &self.global.client_key {
            builder = builder.client_key(path);
        }
        if let Some(seconds) = self.global.timeout {
            builder = builder.timeout(Duration::from_secs(seconds));
        }

        if let Some(ttl) = &self.global.wrap_ttl {
            builder = builder.wrap_ttl(ttl);
        }
        for code in &self.global.mfa {
            builder = builder.mfa(code);
        }
        if let Some(age) = &self.global.stale {
            builder = builder.stale(staleness(age)?);
        }

        Ok(builder)
    }
}

/// Returns the first of the variables that is set and not empty, with its name.
fn first_of<const COUNT: usize>(
    names: [&'static str; COUNT],
    variable: impl Fn(&str) -> Option<String>,
) -> Option<(&'static str, String)> {
    names.into_iter().find_map(|name| Some((name, variable(name).filter(|value| !value.is_empty())?)))
}

fn wrap_ttl_from(variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    first_of(WRAP_TTL_VARIABLES, variable).map(|(_, ttl)| ttl)
}

fn format_from(variable: impl Fn(&str) -> Option<String>) -> Result<Format, Failure> {
    match first_of(FORMAT_VARIABLES, variable) {
        None => Ok(Format::Table),
        Some((name, value)) => <Format as clap::ValueEnum>::from_str(&value, true)
            .map_err(|_| Failure::usage(format!("{name} must be \"table\", \"json\" or \"yaml\""))),
    }
}

/// Parses the value of `--stale`: `any`, or a number with the unit `ms`, `s`, `m` or `h`.
fn staleness(text: &str) -> Result<Staleness, Failure> {
    let fault = || Failure::usage("--stale takes \"any\" or an age such as 500ms, 30s or 5m");
    if text == "any" {
        return Ok(Staleness::Unbounded);
    }

    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let count: u64 = digits.parse().map_err(|_| fault())?;
    let unit_ms = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => return Err(fault()),
    };
    count.checked_mul(unit_ms).map(|ms| Staleness::AtMost(Duration::from_millis(ms))).ok_or_else(fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_comes_from_the_environment_when_no_flag_says_it() {
        let format = |name: &'static str, value: &'static str| {
            format_from(move |asked| (asked == name).then(|| value.to_owned()))
                .map_err(|failure| failure.to_string())
        };
        assert_eq!(format("VAULT_FORMAT", "json"), Ok(Format::Json));
        assert_eq!(format("CONCLAVE_FORMAT", ""), Ok(Format::Table));
        assert!(format("BAO_FORMAT", "pretty").unwrap_err().contains("BAO_FORMAT"));
    }

    #[test]
    fn how_long_answers_are_wrapped_comes_from_the_strongest_variable_that_says_it() {
        let wrapped = |set: &[(&str, &str)]| {
            let find = |asked: &str| set.iter().find(|(name, _)| *name == asked);
            wrap_ttl_from(|asked| find(asked).map(|(_, value)| (*value).to_owned()))
        };
        assert_eq!(wrapped(&[("BAO_WRAP_TTL", "5m"), ("VAULT_WRAP_TTL", "60s")]).as_deref(), Some("60s"));
        assert_eq!(wrapped(&[("CONCLAVE_WRAP_TTL", ""), ("BAO_WRAP_TTL", "5m")]).as_deref(), Some("5m"));
        assert_eq!(wrapped(&[]), None);
    }

    #[test]
    fn an_age_has_a_unit() {
        assert_eq!(staleness("any").ok(), Some(Staleness::Unbounded));
        assert_eq!(staleness("30s").ok(), Some(Staleness::AtMost(Duration::from_secs(30))));
        assert_eq!(staleness("500ms").ok(), Some(Staleness::AtMost(Duration::from_millis(500))));
        for bad in ["30", "s", "", "-1s", "1d", "99999999999999999999s", "18446744073709551615h"] {
            assert_eq!(staleness(bad).err().map(|failure| failure.code()), Some(1), "{bad}");
        }
    }
}
