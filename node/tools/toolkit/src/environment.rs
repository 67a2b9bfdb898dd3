//! Asks the server to resolve an environment. The server decides which secrets belong to it.
//!
//! Vault and OpenBao lack that request, and so does a node that is not upgraded yet. From them, the secrets that a
//! project file names are read one by one.

use std::collections::BTreeMap;

use conclave_api::kv::VersionedSecret;
use conclave_api::teams::{
    ENVIRONMENT_PATH, EnvironmentQuery, ResolvedEnvironment, ResolvedPart, ResolvedSecret, SECRET_DEFAULT,
    ServiceEnvironment,
};
use conclave_client::{Client, ErrorCode, Request, is_encrypted};
use conclave_schema::{Encode as _, Response as _};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::counted;
use crate::failure::Failure;
use crate::json::{lenient, object, variable_text};
use crate::mount::{Kind, Location, Version};
use crate::project_file::{self, Project};

/// Maximum number of secrets that a message names one by one.
const SECRETS_NAMED_MAX: usize = 4;

/// What flags and the project file say about the environment. The server decides what they leave open.
#[derive(Clone, Default, Serialize)]
pub struct Selection {
    pub project: Option<String>,
    pub environment: Option<String>,
    pub secret: Option<String>,
    /// The project file's table, unless `project` names another project.
    pub file: Option<Project>,
    /// Whether the program logs in with a service's credential. The service's own environment then takes
    /// precedence over the project file.
    pub is_service: bool,
}

/// An environment, and the response that has brought it.
pub struct Resolved {
    /// The secrets that clients have encrypted are decrypted here.
    pub environment: ResolvedEnvironment,
    pub response: Value,
    /// False if the secrets were read one by one.
    pub is_by_server: bool,
}

impl Selection {
    /// Checks the names that flags have given.
    pub fn check(&self) -> Result<(), Failure> {
        let name = self.project_name().unwrap_or("own").to_owned();
        self.overriding(Project { name, ..self.file.clone().unwrap_or_default() })
            .check()
            .map_err(Failure::usage)
    }

    pub fn project_name(&self) -> Option<&str> {
        self.project.as_deref().or(self.file.as_ref().map(|file| file.name.as_str()))
    }

    pub fn environment_name(&self) -> Option<&str> {
        self.environment.as_deref().or(self.file.as_ref().map(|file| file.environment.as_str()))
    }

    /// Replaces the names by those in the server's response, which go on working when a former name is released.
    pub fn follow_renames(&mut self, resolved: &ResolvedEnvironment) {
        // A service may have been given the file of another project, which then has not narrowed its secrets.
        let has_narrowed =
            |file: &Project| resolved.secrets.iter().map(|secret| &secret.name).eq(&file.secrets);
        if let Some(file) = &mut self.file
            && (!self.is_service || (resolved.narrowed && has_narrowed(file)))
        {
            file.name.clone_from(&resolved.project);
            file.environment.clone_from(&resolved.environment);
        }
        if let Some(project) = &mut self.project {
            project.clone_from(&resolved.project);
        }
        if let Some(environment) = &mut self.environment {
            environment.clone_from(&resolved.environment);
        }
    }

    /// Returns the names of the keys, which needs no right to read values.
    pub async fn keys(&self, client: &Client) -> Result<Resolved, Failure> {
        self.resolve(client, self.query(ResolvedPart::Keys)).await
    }

    /// Returns the values. With `key`, the result may lack the other keys.
    pub async fn values(
        &self,
        client: &Client,
        key: Option<&str>,
        templates: bool,
    ) -> Result<Resolved, Failure> {
        let query =
            EnvironmentQuery { key: key.map(str::to_owned), templates, ..self.query(ResolvedPart::Values) };
        let mut resolved = self.resolve(client, query).await?;
        let environment = &mut resolved.environment;
        if !environment.secrets.iter().any(|secret| secret.encrypted) {
            return Ok(resolved);
        }

        let mount = format!("{}/", environment.mount);
        for secret in environment.secrets.iter_mut().filter(|secret| secret.encrypted) {
            let stored = secret.values.take().unwrap_or_default();
            secret.values = Some(client.decrypt_data(secret.path.trim_prefix(&*mount), &stored).await?);
        }

        if environment.narrowed {
            return Ok(resolved);
        }

        // The server could not compare the keys of the encrypted secrets with the others.
        let mut holders = BTreeMap::new();
        for secret in &environment.secrets {
            let names = secret.values.iter().flat_map(Map::keys);
            for name in names.filter(|name| key.is_none_or(|key| key == *name)) {
                if let Some(first) = holders.insert(name, &secret.name) {
                    return Err(Failure::refused(
                        environment.describe_duplicate(name, [first, &secret.name]),
                    ));
                }
            }
        }
        Ok(resolved)
    }

    fn query(&self, part: ResolvedPart) -> EnvironmentQuery {
        let list = |names: &[String]| if names.is_empty() { String::new() } else { json!(names).to_string() };
        let flags = EnvironmentQuery {
            resolve: part.into(),
            project: self.project.clone().unwrap_or_default(),
            environment: self.environment.clone().unwrap_or_default(),
            secrets: list(self.secret.as_slice()),
            ..EnvironmentQuery::default()
        };
        match self.file.clone() {
            None => flags,
            Some(Project { name, mount, environment, secrets }) if self.is_service => EnvironmentQuery {
                mount,
                default_project: name,
                default_environment: environment,
                default_secrets: list(&secrets),
                ..flags
            },
            Some(file) => {
                let Project { name, mount, environment, secrets } = self.overriding(file);
                EnvironmentQuery { mount, project: name, environment, secrets: list(&secrets), ..flags }
            }
        }
    }

    /// Applies `-env` and `-secret` to `project`.
    fn overriding(&self, project: Project) -> Project {
        Project {
            environment: self.environment.clone().unwrap_or(project.environment),
            secrets: self.secret.clone().map_or(project.secrets, |secret| vec![secret]),
            ..project
        }
    }

    async fn resolve(&self, client: &Client, query: EnvironmentQuery) -> Result<Resolved, Failure> {
        let mut request = Request::get(ENVIRONMENT_PATH);
        for (name, value) in object(&query.to_body()) {
            request = request.query(name, variable_text(value));
        }

        // A server that knows the request has a more specific code for each of its refusals.
        let lacks_request =
            [ErrorCode::NotFound, ErrorCode::NoRoute, ErrorCode::Unsupported, ErrorCode::Denied];
        let service = match client.send(request).await {
            Ok(answer) if answer.data()["secrets"].is_array() => {
                let environment = ResolvedEnvironment::from_json(answer.data())?;
                return Ok(Resolved { environment, response: answer.into_body(), is_by_server: true });
            }
            Ok(answer) => Some(ServiceEnvironment::from_json(answer.data())?),
            Err(error) if error.code().is_some_and(|code| lacks_request.contains(&code)) => None,
            Err(error) => return Err(error.into()),
        };
        read_by_path(client, self.folder(service.as_ref())?, &query).await
    }

    /// Says where the secrets are, for a server that cannot resolve an environment.
    fn folder(&self, service: Option<&ServiceEnvironment>) -> Result<Project, Failure> {
        let service = service.filter(|own| {
            (self.is_service || self.file.is_none())
                && self.project.as_deref().is_none_or(|name| project_file::serves(own, name))
        });
        let project = match (&self.file, service, &self.project) {
            (Some(file), Some(own), _) if project_file::serves(own, &file.name) => {
                Project { environment: own.environment.clone(), ..file.clone() }
            }
            (_, Some(own), _) => Project::of_service(own),
            (Some(file), None, _) => file.clone(),
            (None, None, Some(name)) if self.environment.is_some() => {
                Project { name: name.clone(), ..Project::default() }
            }
            (None, None, Some(_)) => {
                return Err(Failure::refused(
                    "this server does not resolve environments: name one with -env",
                ));
            }
            (None, None, None) => {
                return Err(Failure::usage(
                    "name a project with -project, or write a project file: conclave setup PROJECT. Outside projects, \
                     'conclave run' takes a secret with -path",
                ));
            }
        };
        Ok(self.overriding(project))
    }
}

/// Reads the named secrets of `project`, or else `app`, into what the server would have responded.
async fn read_by_path(
    client: &Client,
    project: Project,
    query: &EnvironmentQuery,
) -> Result<Resolved, Failure> {
    let Project { name, mount, environment, mut secrets } = project;
    let mount = mount.trim_matches('/').to_owned();
    let mut resolved =
        ResolvedEnvironment { project: name, environment, mount, narrowed: true, ..Default::default() };
    if secrets.is_empty() {
        secrets.push(SECRET_DEFAULT.to_owned());
        resolved.notice =
            "this server does not resolve environments, so only the secret app is used. Name the secrets in the project file".to_owned();
    }
    let usual = secrets.iter().find(|name| *name == SECRET_DEFAULT).or(secrets.last());
    resolved.default_secret = usual.cloned().unwrap_or_default();

    let has_values = query.resolve == ResolvedPart::Values;
    let mut response = json!({});
    for name in secrets {
        let path = resolved.path(&name);
        let location = Location::find(client, None, &path).await?;
        let api_path = match has_values {
            true => location.path(Kind::Data),
            false => format!("{}/subkeys/{}", resolved.mount, location.key()),
        };
        resolved.watched_paths.push(api_path.clone());
        response = match client.send(Request::get(&api_path)).await {
            Err(error) if error.is_missing() && (!has_values || query.key.is_some()) => continue,
            answer => answer.map_err(|error| Failure::at(&path, error))?.into_body(),
        };

        let data = &response["data"];
        let metadata = lenient::<VersionedSecret>(data).metadata;
        let fields = object(match (has_values, location.version()) {
            (false, _) => &data["subkeys"],
            (true, Version::One) => data,
            (true, Version::Two) => &data["data"],
        });
        resolved.watched_paths.extend(metadata.targets.into_keys());
        resolved.secrets.push(ResolvedSecret {
            name,
            path,
            version: metadata.version,
            keys: fields.keys().cloned().collect(),
            values: has_values.then(|| fields.clone()),
            templates: (!metadata.state.references).then(BTreeMap::new),
            encrypted: is_encrypted(fields),
            ..ResolvedSecret::default()
        });
    }

    response["data"] = resolved.to_json();
    Ok(Resolved { environment: resolved, response, is_by_server: false })
}

impl Resolved {
    /// Returns the keys of all secrets with their values. Of named secrets, the later ones take precedence.
    pub fn into_fields(self) -> Map<String, Value> {
        self.environment.secrets.into_iter().filter_map(|secret| secret.values).flatten().collect()
    }
}

/// Names the secrets of an environment for a message, or only their folder if there are many.
pub fn describe_secrets(environment: &ResolvedEnvironment) -> String {
    match &environment.secrets[..] {
        [] => environment.path(&environment.default_secret),
        few if few.len() <= SECRETS_NAMED_MAX => {
            Vec::from_iter(few.iter().map(|one| one.path.as_str())).join(", ")
        }
        many => format!(
            "{}/{} ({})",
            environment.mount,
            environment.shown(),
            counted(many.len() as u64, "secret")
        ),
    }
}

/// Returns the field with this name, or else the only field whose name is alike.
pub fn find_key<'f>(fields: &'f Map<String, Value>, name: &str) -> Option<&'f Value> {
    if let Some(value) = fields.get(name) {
        return Some(value);
    }

    let mut alike = fields.iter().filter(|(field, _)| is_alike(field, name)).map(|(_, value)| value);
    let first = alike.next()?;
    let is_ambiguous = alike.next().is_some();
    if is_ambiguous { None } else { Some(first) }
}

/// Whether two names differ at most in case and dashes, as `db-password` and `DB_PASSWORD` do.
pub fn is_alike(one: &str, other: &str) -> bool {
    one.len() == other.len() && one.replace('-', "_").eq_ignore_ascii_case(&other.replace('-', "_"))
}
