//! The environment that a command about keys works on. Flags and the project file describe it, and the server resolves it.

use std::collections::BTreeMap;

use clap::Args;
use conclave_agent::Credential;
use conclave_api::teams::{ResolvedEnvironment, ResolvedSecret};
use conclave_client::{Client, Request};
use conclave_toolkit::environment::{Resolved, Selection};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::project_file;
use tokio::sync::OnceCell;

use crate::command::project::api;
use crate::session::Session;
use crate::terminal::{printable, quoted};

#[derive(Args)]
pub struct ScopeFlags {
    /// The project [default: that of the project file, or of the service that is logged in]
    #[arg(long, value_name = "NAME", value_parser = api::name)]
    pub project: Option<String>,
    /// The environment, such as staging [env: CONCLAVE_ENV] [default: that of the service or the project file, or the first that is not production]
    #[arg(long, value_name = "NAME")]
    pub env: Option<String>,
    /// Only this secret of the environment [default: those that the project file names, or all]
    #[arg(long, value_name = "NAME")]
    pub secret: Option<String>,
}

/// The environment that a command works on, and a client that is logged in.
pub struct Scope {
    pub client: Client,
    selection: Selection,
    layout: OnceCell<Layout>,
}

/// The secrets of an environment, with the names of their keys.
pub struct Layout {
    pub resolved: ResolvedEnvironment,
    /// Whether the server has resolved the environment. If not, nothing is known about the keys but their names.
    pub is_by_server: bool,
    /// For each key, the positions of the secrets that have it.
    holders: BTreeMap<String, Vec<usize>>,
}

impl ScopeFlags {
    /// Runs `command` in the scope, and adds advice if it fails.
    pub async fn enter<T>(
        self,
        session: &Session,
        command: impl AsyncFnOnce(&Scope) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let credential = Credential::of_process()?;
        let selection = self.into_selection(session, credential.is_some())?;
        let client = match &credential {
            Some(credential) => {
                session.client_with(Some(credential.log_in(&session.client_with(None)?).await?))?
            }
            None => session.client()?,
        };

        let scope = Scope { client, selection, layout: OnceCell::new() };
        match command(&scope).await {
            Err(failure) => Err(api::explain(failure, &scope.client, &scope.selection).await),
            done => done,
        }
    }

    /// Combines the flags with `CONCLAVE_ENV` and the project file. The file counts only if it matches `-project`.
    pub fn into_selection(self, session: &Session, is_service: bool) -> Result<Selection, Failure> {
        let Self { project, env, secret } = self;
        let file = session.project_files()?.project.as_ref().map(|(_, file)| file);
        let file = file.filter(|file| project.as_ref().is_none_or(|name| *name == file.name)).cloned();
        let environment = env.or_else(project_file::environment_variable);
        let selection = Selection { project, environment, secret, file, is_service };
        selection.check()?;
        Ok(selection)
    }
}

impl Scope {
    /// Returns the names of the keys, which needs no right to read values. The server is asked only once.
    pub async fn layout(&self) -> Result<&Layout, Failure> {
        let load = async || Layout::new(self.selection.keys(&self.client).await?);
        self.layout.get_or_try_init(load).await
    }

    /// Reads the values. With `key`, the result may lack the other keys.
    pub async fn values(&self, key: Option<&str>) -> Result<Resolved, Failure> {
        let resolved = self.selection.values(&self.client, key, false).await?;
        print_notice(&resolved.environment);
        Ok(resolved)
    }
}

fn print_notice(resolved: &ResolvedEnvironment) {
    if !resolved.notice.is_empty() {
        eprintln!("Warning: {}", printable(&resolved.notice));
    }
}

impl Layout {
    fn new(Resolved { environment: resolved, is_by_server, .. }: Resolved) -> Result<Self, Failure> {
        print_notice(&resolved);
        // A write would start such a secret again without its keys.
        for (secret, version) in &resolved.deleted {
            let path = quoted(&resolved.path(secret));
            eprintln!(
                "Warning: version {version} of {path} was deleted with all its keys. To see its versions: conclave kv metadata get {path}"
            );
        }
        let is_in_the_way =
            |secret: &&ResolvedSecret| resolved.narrowed || secret.name == resolved.default_secret;
        if let Some(secret) = resolved.secrets.iter().filter(|secret| secret.encrypted).find(is_in_the_way) {
            return Err(encrypted(&secret.path));
        }

        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for (position, secret) in resolved.secrets.iter().enumerate() {
            for key in &secret.keys {
                holders.entry(key.clone()).or_default().push(position);
            }
        }
        Ok(Self { resolved, is_by_server, holders })
    }

    /// Returns the environment's name as `PROJECT/ENV`.
    pub fn shown(&self) -> String {
        self.resolved.shown()
    }

    /// Builds the request that reads a secret as it is written.
    pub fn read_raw(&self, secret: &str) -> Request {
        let mount = &self.resolved.mount;
        let path = self.resolved.path(secret);
        Request::get(format!("{mount}/data{}", path.trim_prefix(mount.as_str()))).query("raw", "true")
    }

    /// Returns all keys, sorted by name.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.holders.keys().map(String::as_str)
    }

    pub fn has(&self, key: &str) -> bool {
        self.holders.contains_key(key)
    }

    /// Returns the secrets that have `key`. Fails if there are several, unless the user has named them in an order.
    pub fn secrets_with(&self, key: &str) -> Result<Vec<&str>, Failure> {
        let positions = self.holders.get(key).into_iter().flatten();
        let secrets =
            Vec::from_iter(positions.map(|position| self.resolved.secrets[*position].name.as_str()));
        match secrets[..] {
            [first, second, ..] if !self.resolved.narrowed => {
                Err(Failure::refused(self.resolved.describe_duplicate(key, [first, second])))
            }
            _ => Ok(secrets),
        }
    }

    /// Returns the secret from which readers get `key`, or else the secret that new keys belong to.
    pub fn secret_for(&self, key: &str) -> Result<&str, Failure> {
        Ok(self.secrets_with(key)?.pop().unwrap_or(&self.resolved.default_secret))
    }

    /// Like [`Layout::secrets_with`], but fails if there is none.
    pub fn require(&self, key: &str) -> Result<Vec<&str>, Failure> {
        let secrets = self.secrets_with(key)?;
        if secrets.is_empty() { Err(no_such_key(&self.resolved, key)) } else { Ok(secrets) }
    }

    /// Describes what keeps readers from getting the values.
    pub fn obstacles(&self) -> Vec<String> {
        let broken = self.resolved.secrets.iter().filter(|secret| !secret.problem.is_empty());
        let broken =
            broken.map(|secret| printable(&format!("{} cannot be read: {}", secret.path, secret.problem)));
        let duplicates = self.resolved.duplicates.iter().filter_map(|key| self.secrets_with(key).err());
        broken.chain(duplicates.map(|failure| failure.to_string())).collect()
    }

    /// Describes the secrets whose keys are not known.
    pub fn gaps(&self) -> Vec<String> {
        let sealed = self.resolved.secrets.iter().filter(|secret| secret.encrypted);
        let describe = |secret: &ResolvedSecret| {
            format!(
                "The keys of {} are not known, because a client has encrypted it",
                printable(&secret.path)
            )
        };
        let mut gaps = Vec::from_iter(sealed.map(describe));
        if self.resolved.hidden > 0 {
            gaps.push(format!(
                "Secrets of {} whose keys you may not see: {}",
                self.shown(),
                self.resolved.hidden
            ));
        }
        gaps
    }
}

pub fn no_such_key(
    ResolvedEnvironment { project, environment, .. }: &ResolvedEnvironment,
    key: &str,
) -> Failure {
    // Text after an equals sign may be a value, so the message leaves it out.
    let key = key.split_inclusive('=').next().unwrap_or_default();
    Failure::refused(format!(
        "{project}/{environment} has no key {key}. To list its keys: conclave keys -project={project} -env={environment}"
    ))
}

/// Returns the error for a secret that a client has encrypted, whose keys cannot be read or changed one by one.
pub fn encrypted(path: &str) -> Failure {
    Failure::usage(format!(
        "{path} is encrypted by the client, as a whole. Read it with 'conclave kv get {path}', and write all its keys with \
         'conclave kv put -encrypt=NAME {path} KEY=VALUE'"
    ))
}
