//! Finds the secrets that a command about keys works on: from flags, the project file or a service's login.

use clap::Args;
use conclave_agent::Credential;
use conclave_client::{Client, Error, ErrorCode, Outcome, Request, is_encrypted};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use conclave_toolkit::project_file::{self, Project, SECRET_DEFAULT, SECRET_ITSELF};

use crate::command::kv::version_of;
use crate::command::project::run::explain;
use crate::command::project::{api, setup};
use crate::command::trimmed;
use crate::session::Session;
use crate::terminal::quoted;

#[derive(Args)]
pub struct ScopeFlags {
    /// The project [default: that of the project file, or of the service that is logged in]
    #[arg(long, value_name = "NAME", value_parser = api::name)]
    pub project: Option<String>,
    /// The environment, such as staging [env: CONCLAVE_ENV] [default: that of the service or the project file, or the first that is not production]
    #[arg(long, value_name = "NAME")]
    pub env: Option<String>,
    /// Only this secret of the environment [default: those of the project file, or app]
    #[arg(long, value_name = "NAME")]
    pub secret: Option<String>,
}

/// The environment that a command works on, and a client that is logged in.
pub struct Scope {
    pub client: Client,
    pub project: Project,
}

/// The names of the keys of each secret, in the order of the project file.
pub struct Layout<'a>(Vec<(&'a str, Vec<String>)>);

impl ScopeFlags {
    /// Runs `command` in the scope, and adds advice if it fails.
    pub async fn enter<T>(
        self,
        session: &Session,
        command: impl AsyncFnOnce(&Scope) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let scope = self.resolve(session).await?;
        match command(&scope).await {
            Err(failure) => Err(explain(failure, &scope.client, &scope.project).await),
            done => done,
        }
    }

    async fn resolve(self, session: &Session) -> Result<Scope, Failure> {
        let credential = Credential::of_process()?;
        let client = match &credential {
            Some(credential) => {
                session.client_with(Some(credential.log_in(&session.client_with(None)?).await?))?
            }
            None => session.client()?,
        };

        // The project file and the service count only if they match `-project`.
        let name = self.project.as_deref();
        let environment = self.env.or_else(project_file::environment_variable);
        let file = session.project_files()?.project.as_ref().map(|(_, project)| project);
        let file = file.filter(|project| name.is_none_or(|name| name == project.name));
        let service =
            if credential.is_some() || file.is_none() { api::own_service(&client).await? } else { None };
        let service = service.filter(|service| name.is_none_or(|name| project_file::serves(service, name)));

        // A service's environment takes precedence over that of the project file.
        let mut project = match (file, service) {
            (Some(file), Some(service)) if project_file::serves(&service, &file.name) => {
                Project { environment: service.environment, ..file.clone() }
            }
            (_, Some(service)) => Project::of_service(&service),
            (Some(file), None) => file.clone(),
            (None, None) => {
                let name = name.ok_or_else(|| {
                    Failure::usage(
                        "name a project with -project, or write a project file: conclave setup PROJECT",
                    )
                })?;
                setup::defaults(&client, name, environment.as_deref()).await?
            }
        };

        // The flags and `CONCLAVE_ENV` override both the project file and the service.
        project.environment = environment.unwrap_or(project.environment);
        if let Some(secret) = self.secret {
            project.secrets = vec![secret];
        }
        project.paths(&project.environment).map_err(Failure::usage)?;
        Ok(Scope { client, project })
    }
}

impl Scope {
    /// Returns the environment's name as `PROJECT/ENV`.
    pub fn shown(&self) -> String {
        format!("{}/{}", self.project.name, self.project.environment)
    }

    pub fn mount(&self) -> &str {
        trimmed(&self.project.mount)
    }

    /// Returns the path of a secret, relative to the mount.
    pub fn path(&self, secret: &str) -> String {
        if secret == SECRET_ITSELF { self.shown() } else { format!("{}/{secret}", self.shown()) }
    }

    /// Builds the request that reads `secret` at an endpoint of the mount, such as `data`.
    pub fn read(&self, endpoint: &str, secret: &str) -> Request {
        Request::get(format!("{}/{endpoint}/{}", self.mount(), self.path(secret)))
    }

    /// Reads the names of each secret's keys, which needs no right to read values. Secrets that do not exist
    /// are left out.
    pub async fn layout(&self) -> Result<Layout<'_>, Failure> {
        let mut secrets = Vec::new();
        for secret in &self.project.secrets {
            let answer = match self.client.send(self.read("subkeys", secret)).await {
                Err(error) if error.is_missing() => {
                    self.warn_if_deleted(secret, &error);
                    continue;
                }
                answer => answer?,
            };

            let keys = object(&answer.data()["subkeys"]);
            if is_encrypted(keys) {
                return Err(encrypted(&format!("{}/{}", self.mount(), self.path(secret))));
            }
            secrets.push((secret.as_str(), keys.keys().cloned().collect()));
        }
        Ok(Layout(secrets))
    }

    /// Warns if the newest version of `secret` is deleted, because a write would start again without its
    /// keys. The server's 404 has the number of that version.
    fn warn_if_deleted(&self, secret: &str, error: &Error) {
        if let Some(version) = error.refusal().and_then(|refusal| version_of(refusal.answer())) {
            let path = quoted(&format!("{}/{}", self.mount(), self.path(secret)));
            eprintln!(
                "Warning: version {version} of {path} was deleted with all its keys. To see its versions: conclave kv metadata get {path}"
            );
        }
    }

    /// Returns the secret from which `run` takes the value of `key`. A new key belongs to `app`, or else to the
    /// last secret.
    pub fn secret_for<'a>(&'a self, layout: &Layout<'a>, key: &str) -> &'a str {
        let secrets = &self.project.secrets;
        let main = secrets.iter().find(|secret| *secret == SECRET_DEFAULT).or(secrets.last());
        layout.secrets_with(key).pop().or(main.map(String::as_str)).unwrap_or(SECRET_DEFAULT)
    }

    /// Returns the secrets that have `key`. Fails if there is none.
    pub fn require<'a>(&self, layout: &Layout<'a>, key: &str) -> Result<Vec<&'a str>, Failure> {
        let secrets = layout.secrets_with(key);
        if secrets.is_empty() { Err(self.no_such_key(key)) } else { Ok(secrets) }
    }

    pub fn no_such_key(&self, key: &str) -> Failure {
        let Project { name, environment, .. } = &self.project;
        // Text after an equals sign may be a value, so the message leaves it out.
        let key = key.split_inclusive('=').next().unwrap_or_default();
        Failure::refused(format!(
            "{name}/{environment} has no key {key}. To list its keys: conclave keys -project={name} -env={environment}"
        ))
    }

    /// Returns the error for an environment without a secret. It has the same message as in `run`, and the code
    /// `NotFound`, for which [`explain`] adds a hint.
    pub fn no_secret(&self) -> Failure {
        Failure::refused(format!(
            "No value found at {}/{}",
            self.mount(),
            self.path(&self.project.secrets[0])
        ))
        .with_outcome(Some(Outcome::Refused(ErrorCode::NotFound)))
    }
}

impl<'a> Layout<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|(_, keys)| keys).map(String::as_str)
    }

    pub fn secrets_with(&self, key: &str) -> Vec<&'a str> {
        let found = self.0.iter().filter(|(_, keys)| keys.iter().any(|own| own == key));
        found.map(|(secret, _)| *secret).collect()
    }
}

/// Returns the error for a secret that a client has encrypted, whose keys cannot be read or changed one by one.
pub fn encrypted(path: &str) -> Failure {
    Failure::usage(format!(
        "{path} is encrypted by the client, as a whole. Read it with 'conclave kv get {path}', and write all its keys with \
         'conclave kv put -encrypt=NAME {path} KEY=VALUE'"
    ))
}
