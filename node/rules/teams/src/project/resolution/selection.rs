//! Works out which environment, and which of its secrets, a request means.

use std::collections::BTreeSet;
use std::ops::ControlFlow::Continue;

use conclave_access::policy::Right;
use conclave_api::teams::{EnvironmentQuery, ResolvedEnvironment, SECRET_DEFAULT, SECRET_ITSELF};
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::{Context, Error, ErrorCode, Message, Operation, Reply};
use conclave_kv::Location;
use conclave_kv::member::Member;
use conclave_kv::references::Rights;
use conclave_proto::key_name;

use super::contents::{folder_of, has_further_secrets, main_name};
use crate::project::policies::with_previews;
use crate::project::{Environment, Project, Service};

/// Maximum number of secrets that one request resolves.
const SECRETS_MAX: usize = 10_000;
/// Maximum size of the keys or the values of one response, in bytes.
pub(super) const BYTES_MAX: usize = 16 * 1024 * 1024;

pub enum Resolution {
    Resolved {
        reply: Box<Reply<ResolvedEnvironment>>,
        /// The secrets whose values are in the reply, followed by the targets of their references.
        reads: Vec<TargetRead>,
        /// If this is the first time that a service reads its whole environment: the mount's UUID, and the mark to
        /// note there as a last read.
        mark: Option<(String, String)>,
    },
    Denied(Box<Denial>),
}

/// The refusal of one secret, which refuses the whole request.
pub struct Denial {
    /// The secret, for the audit log.
    pub secret: TargetRead,
    /// The API path that the refusal may name. Nothing in it is news to the caller.
    pub api_path: String,
    /// The refusal, if there is more to say than that policies do not allow `api_path`.
    pub error: Option<Error>,
}

pub(super) struct Selection<'a> {
    pub rights: Rights<'a>,
    /// `None` for a folder that is no project's environment, or that the caller may not know as one.
    pub home: Option<(Project, Environment)>,
    pub folder: Location<'a>,
    /// The secrets that are chosen by name. Empty if all are chosen.
    named: Vec<String>,
    /// The names of the mount, the project and the environment, as the caller may know them.
    names: [String; 3],
    /// What a service is told that is refused outside its own environment.
    advice: Option<String>,
    notice: String,
}

/// The request's fields after its defaults and the calling service have been considered.
struct Wanted<'q> {
    mount: &'q str,
    project: &'q str,
    environment: &'q str,
    secrets: &'q str,
}

fn first_given<const N: usize>(texts: [&str; N]) -> &str {
    texts.into_iter().find(|text| !text.is_empty()).unwrap_or_default()
}

impl<'q> Wanted<'q> {
    /// `service` is the caller, unless the request names another project than that service's.
    fn new(query: &'q EnvironmentQuery, service: Option<&'q (Project, Service)>) -> Result<Self, Error> {
        let (own_project, own_environment) =
            service.map_or(("", ""), |(project, service)| (&*project.name, &*service.environment));
        let project = first_given([&query.project, own_project, &query.default_project]);
        if project.is_empty() {
            return Err(Error::NotFound);
        }

        // The settings of a project file count only for the project that the file names.
        let is_of_file = |name: &str| name == query.default_project;
        let uses_file = query.default_project.is_empty()
            || is_of_file(project)
            || service.is_some_and(|(own, _)| own.names().any(is_of_file));
        let of_file = |text: &'q str| if uses_file { text } else { "" };
        Ok(Self {
            mount: of_file(query.mount.trim_matches('/')),
            project,
            environment: first_given([
                &query.environment,
                own_environment,
                of_file(&query.default_environment),
            ]),
            secrets: first_given([&query.secrets, of_file(&query.default_secrets)]),
        })
    }

    fn secret_names(&self) -> Result<Vec<String>, Error> {
        let names: Vec<String> = match self.secrets {
            "" => return Ok(Vec::new()),
            list if list.starts_with('[') => serde_json::from_str(list).unwrap_or_default(),
            list => list.split(',').map(str::to_owned).collect(),
        };
        if names.is_empty() || names.iter().any(String::is_empty) {
            return Err(Error::invalid("secrets must be names, separated by commas or as a JSON array"));
        }
        Ok(names)
    }

    /// Returns the environment that the request names, or else the first that is not production.
    fn environment_of<'p>(&self, project: &'p Project) -> Option<&'p Environment> {
        match self.environment {
            "" => project.environments.iter().find(|one| !one.production),
            name => project.environment(name).ok(),
        }
    }

    fn unknown_environment(&self, project: &Project) -> Error {
        let all = Vec::from_iter(project.environments.iter().map(|one| one.name.as_str())).join(", ");
        let name = &project.name;
        match self.environment {
            "" => Error::invalid(format!("name an environment of {name} with -env: {all}")),
            asked => Error::unknown_item(format!(
                "{name} has no environment {}. Choose one with -env: {all}",
                key_name::shown(asked)
            )),
        }
    }

    /// Returns advice if `service` asks for another project or environment than those that it reads.
    fn advice_for(&self, (project, service): &(Project, Service)) -> Option<String> {
        let Service { environment, .. } = service;
        if !project.names().any(|name| name == self.project) {
            return Some(format!(
                "This service belongs to {}, not {}: omit -project, or name a secret with -path",
                project.name,
                key_name::shown(self.project)
            ));
        }

        let own = project.environment(environment).ok()?;
        let is_read = with_previews(project, own).any(|one| one.has_name(self.environment));
        (!is_read).then(|| {
            format!(
                "This service reads {}, not {}: use -env={environment}, or set CONCLAVE_ENV",
                project.folder(environment),
                key_name::shown(self.environment)
            )
        })
    }
}

impl<'a> Selection<'a> {
    pub fn find(
        ctx: &Context<'_>,
        Rights { caller, table }: Rights<'a>,
        calling_service: Option<&(Project, Service)>,
        query: &EnvironmentQuery,
    ) -> Result<Self, Error> {
        let service = calling_service
            .filter(|(own, _)| query.project.is_empty() || own.names().any(|name| name == query.project));
        let wanted = Wanted::new(query, service)?;
        let advice = calling_service.and_then(|service| wanted.advice_for(service));

        let project = match service {
            Some((own, _)) => Some(own.clone()),
            None => Project::find(ctx, wanted.project)?.map(|found| found.value),
        };
        let project =
            project.filter(|one| wanted.mount.is_empty() || one.mount.trim_matches('/') == wanted.mount);
        let is_member = |project: &Project| caller.acl().holds(&Right::new(Operation::Read, project.path()));

        // A caller who is neither a member nor a service must be allowed to list the environment. For any other
        // caller, the response is the same whether or not the project exists.
        if let Some(project) = &project
            && let Some(environment) = wanted.environment_of(project)
        {
            let is_own = is_member(project) || (service.is_some() && advice.is_none());
            if is_own {
                project.require_mount(table)?;
            }
            if let Some(folder) = folder_of(table, project, environment)
                && (is_own || Member::may_list(caller, &folder)?)
            {
                let mut selection = Self {
                    rights: Rights { caller, table },
                    names: [project.mount.trim_matches('/'), &project.name, &environment.name]
                        .map(str::to_owned),
                    home: Some((project.clone(), environment.clone())),
                    folder,
                    named: wanted.secret_names()?,
                    advice,
                    notice: String::new(),
                };
                if let Some((_, service)) = service {
                    selection.limit_earlier_service(ctx, service)?;
                }
                return Ok(selection);
            }
        }

        // A project file can also describe a plain folder. A member is told of a mistyped environment instead.
        let known = project.as_ref().filter(|project| is_member(project));
        if let Some(plain) = Self::of_plain_folder(Rights { caller, table }, &wanted, advice.clone())? {
            let first = Member::named(ctx, &plain.folder, &plain.named[0])?;
            if known.is_none() || (first.may_read_keys(caller) && first.version(ctx).is_some()) {
                return Ok(plain);
            }
        }
        Err(match (known, advice) {
            (Some(project), _) => wanted.unknown_environment(project),
            (None, Some(advice)) => not_allowed(&advice),
            (None, None) => Error::unknown_item(format!(
                "there is no project {}, or you have no role in it: 'conclave project list' shows yours",
                key_name::shown(wanted.project)
            )),
        })
    }

    /// Selects from a folder that is no project's environment: the named secrets, or else `app`. Returns `None` unless
    /// the request names a mount, a project and an environment.
    fn of_plain_folder(
        rights: Rights<'a>,
        wanted: &Wanted<'_>,
        advice: Option<String>,
    ) -> Result<Option<Self>, Error> {
        let names = [wanted.mount, wanted.project, wanted.environment];
        if names.contains(&"") {
            return Ok(None);
        }

        let typed = names.join("/");
        let Ok(folder) = Location::find(rights.table, &typed) else {
            // A caller without rights must not learn whether the mount exists.
            let typed = key_name::shown(&typed);
            if rights.caller.is_root() || rights.caller.acl().reaches_below(&format!("{}/", wanted.mount)) {
                return Err(Error::unknown_item(format!(
                    "{typed} is in no key-value mount: correct the project file, or run 'conclave setup' again"
                )));
            }
            return Err(not_allowed(&format!(
                "the token may not read {typed}: check the mount in the project file"
            )));
        };

        let mut named = wanted.secret_names()?;
        if named.is_empty() {
            named.push(SECRET_DEFAULT.to_owned());
        }
        let names = names.map(str::to_owned);
        Ok(Some(Self { rights, home: None, folder, named, names, advice, notice: String::new() }))
    }

    /// Keeps a service that an earlier release has added at its main secret, so that an upgrade gives it no other
    /// variables.
    fn limit_earlier_service(&mut self, ctx: &Context<'_>, service: &Service) -> Result<(), Error> {
        let Some((project, environment)) = &self.home else { return Ok(()) };
        if service.has_all_secrets || !self.named.is_empty() {
            return Ok(());
        }

        let table = self.rights.table;
        self.named = vec![main_name(ctx, table, project, &service.environment)?.to_owned()];
        if has_further_secrets(ctx, table, project, environment)? {
            self.notice = format!(
                "{} has further secrets, which this service does not get, because an earlier release has added it. To give \
                 it all: conclave project service use-all-secrets {} {}",
                project.folder(&environment.name),
                project.folder(&service.environment),
                service.name
            );
        }
        Ok(())
    }

    pub fn is_whole(&self) -> bool {
        self.named.is_empty()
    }

    /// Returns the project's environment, if all of it is selected.
    pub fn whole_environment(&self) -> Option<&Environment> {
        if !self.is_whole() {
            return None;
        }
        self.home.as_ref().map(|(_, environment)| environment)
    }

    /// Returns the named secrets in their order, or else all that have a current version, by name.
    ///
    /// The main secret is included if there is no other, or if its newest version is deleted. Readers then get an
    /// error, and no service starts with only a part of its keys.
    pub fn members(&self, ctx: &Context<'_>) -> Result<Vec<Member<'a>>, Error> {
        if !self.is_whole() {
            return self.named.iter().map(|name| Member::named(ctx, &self.folder, name)).collect();
        }

        let main = self.main_name(ctx)?;
        let mut members = Vec::new();
        Member::each(ctx, &self.folder, |member| {
            if member.version(ctx).is_some() || (member.name == main && member.deleted_version(ctx).is_some())
            {
                members.push(member);
            }
            if members.len() > SECRETS_MAX {
                Err(too_large(SECRETS_MAX, "secrets"))
            } else {
                Ok(Continue(()))
            }
        })?;
        if members.is_empty() {
            members.push(Member::named(ctx, &self.folder, main)?);
        }
        members.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(members)
    }

    fn main_name(&self, ctx: &Context<'_>) -> Result<&'static str, Error> {
        let Some((project, environment)) = &self.home else { return Ok(SECRET_DEFAULT) };
        main_name(ctx, self.rights.table, project, &environment.name)
    }

    /// Returns the API paths at which a change, or a new secret, changes the selected secrets.
    pub fn watched_paths(&self, ctx: &Context<'_>) -> Result<BTreeSet<String>, Error> {
        let data_path = |name: &str| Ok(Member::named(ctx, &self.folder, name)?.data_path());
        if self.is_whole() {
            let itself = data_path(SECRET_ITSELF)?;
            return Ok([format!("{itself}/"), itself].into());
        }
        self.named.iter().map(|name| data_path(name)).collect()
    }

    /// Begins the response: names the environment and its default secret. The caller adds the secrets.
    pub fn head(&self, ctx: &Context<'_>, members: &[Member<'_>]) -> Result<ResolvedEnvironment, Error> {
        let default_secret = match members {
            _ if members.iter().any(|member| member.name == SECRET_DEFAULT) => SECRET_DEFAULT,
            [.., last] if !self.is_whole() => &last.name,
            // An adopted environment may have one secret of another name, which its programs read by path.
            [only] if only.may_read_keys(self.rights.caller) => &only.name,
            _ => self.main_name(ctx)?,
        };

        let [mount, project, environment] = self.names.clone();
        Ok(ResolvedEnvironment {
            project,
            environment,
            mount,
            narrowed: !self.is_whole(),
            default_secret: default_secret.to_owned(),
            notice: self.notice.clone(),
            ..ResolvedEnvironment::default()
        })
    }

    /// Refuses the whole request, because the caller may not read `member`. `endpoint` is `data` or `subkeys`.
    pub fn deny(
        &self,
        ctx: &Context<'_>,
        member: &Member<'_>,
        endpoint: &str,
        may_read_others: bool,
    ) -> Result<Resolution, Error> {
        let is_nameable = !self.is_whole() || member.may_name(self.rights.caller);
        let name = if is_nameable { &member.name } else { self.main_name(ctx)? };
        let [mount, project, environment] = &self.names;
        let endpoint = if self.folder.mount.is_versioned() { format!("{endpoint}/") } else { String::new() };
        let mut api_path = format!("{mount}/{endpoint}{project}/{environment}");
        if name != SECRET_ITSELF {
            api_path = format!("{api_path}/{name}");
        }

        let mut reason = self.advice.clone();
        if reason.is_none() && self.is_whole() && (may_read_others || !is_nameable) {
            let secret = if is_nameable { key_name::visible(&member.path()) } else { "a secret".to_owned() };
            reason = Some(format!(
                "you may not read {secret}, which belongs to {project}/{environment}. Name the secrets that you need with \
                 -secret, or in the project file"
            ));
        }
        let secret = member.as_target(ctx, self.rights.table);
        Ok(Resolution::Denied(Box::new(Denial {
            secret,
            api_path,
            error: reason.as_deref().map(not_allowed),
        })))
    }
}

/// Returns a refusal with a code. Clients take a refusal without one for that of a server which lacks this request.
fn not_allowed(reason: &str) -> Error {
    Error::Refused(Message::coded(ErrorCode::NotAllowed, format!("permission denied: {reason}")))
}

pub(super) fn too_large(limit: usize, unit: &str) -> Error {
    Error::TooLarge(format!(
        "this environment has more than {limit} {unit}: name the secrets that you need with -secret, or in the project file"
    ))
}
