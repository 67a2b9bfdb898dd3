//! `conclave run`: runs a command with fields of secrets as environment variables, also while the cluster is unreachable.

mod credential;
mod environment;
mod files;
mod fitting;
mod launcher;
mod notices;
mod overrides;
mod selection;
mod session;
mod switch;
mod turns;
mod usage;
mod values;
mod variables;
mod watch;

use std::convert::Infallible;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use conclave_client::Client;
use conclave_toolkit::env_file;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

pub use self::credential::Credential;
use self::files::FileKey;
use self::fitting::Fitting;
use self::launcher::Launcher;
pub use self::selection::Selection;
pub use self::session::{Identity, RunSession};
use self::values::{Fields, Values};
use self::variables::Wishes;
use self::watch::Source;
use crate::cache::Purpose;
use crate::guarded;

#[derive(Args)]
pub struct Run {
    /// File that names the variables, such as .env.example: the values in it are defaults
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    #[command(flatten)]
    selection: Selection,
    /// Give this key as a private file, which is removed afterwards. The variable has its path; can be repeated
    #[arg(long, value_name = "[VARIABLE=]KEY", value_parser = FileKey::parse)]
    file: Vec<FileKey>,
    /// Replace secrets and your token in the command's output with ***, also in part, escaped or in Base64. This prevents accidents, not theft
    #[arg(long)]
    mask: bool,
    /// Maximum age of the cached values that are used while no node responds; 0 disables the cache
    #[arg(long, value_name = "DURATION", default_value = "24h")]
    offline_max: String,
    /// Renew the token and the leases, and restart the command when its variables change. A service's replicas take turns
    #[arg(long)]
    watch: bool,
    /// With -watch, how long a service's command must stay up with new values before the next replica restarts
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration, requires = "watch")]
    stay_up: Duration,
    /// Pass CONCLAVE_TOKEN, VAULT_TOKEN and BAO_TOKEN on to the command
    #[arg(long, overrides_with = "without_token")]
    with_token: bool,
    /// Remove these variables from the command's environment, as happens by default
    #[arg(long)]
    without_token: bool,
    /// The command, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run {
    /// Opens the session, which begins to log in if `identity` is a service.
    pub fn open(&self, client: &Client, identity: Identity) -> Result<RunSession, Failure> {
        let offline_max = conclave_proto::duration::parse(&self.offline_max)
            .map_err(|_| Failure::usage("--offline-max must be a duration, such as 24h, or 0"))?;
        let purpose = if self.watch { Purpose::Delivery } else { Purpose::Once };
        Ok(RunSession::open(client, identity, offline_max, purpose))
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    conclave_proto::duration::parse(text).map_err(|_| "give a duration, such as 30s")
}

/// Runs the command with the secrets at `paths`. Returns only if its variables cannot be had. Otherwise
/// this process exits as the command does, or as a shell does that cannot start it.
///
/// `overrides` take precedence over the secrets, also in values that refer to the overridden keys. `None`
/// means that this run cannot have overrides.
pub async fn run_command(
    args: Run,
    paths: &[String],
    overrides: Option<&Map<String, Value>>,
    session: RunSession,
) -> Result<Infallible, Failure> {
    let template = args.env_file.as_deref().map(env_file::read).transpose()?;
    let values = Values::open(&session, paths, overrides);
    let Fields { fields, guarded } = values.first().await?;

    let own = overrides.cloned().unwrap_or_default();
    let wishes = Wishes {
        template: template.as_ref(),
        overrides: &own,
        selection: &args.selection,
        files: &args.file,
    };
    let mut fitting = Fitting::new(template.as_ref());
    let mut variables = wishes.variables(&fields, &mut fitting, &[])?;
    notices::name_replaced(&variables);
    wishes.name_defaults(&fields);
    guarded::attach(&mut variables, guarded);

    let launcher = Launcher::new(&args, &session)?;
    if args.watch {
        let source = Source { session, values, overrides, wishes: &wishes, fitting };
        watch::supervise(source, launcher, variables, args.stay_up).await;
    }

    values.warn_of_expiry();
    // Nothing is read again, even where this process stays to wait for the command.
    drop(values);
    launcher.run_once(&variables, session).await
}
