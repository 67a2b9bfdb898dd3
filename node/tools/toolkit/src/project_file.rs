//! `.conclave.toml`, which says for a folder of code where its secrets are.
//!
//! The file comes with a cloned repository, so it is untrusted. It can name no file, command or variable, and
//! cannot turn a check off.

use std::path::{Path, PathBuf};

use conclave_api::teams::{SECRET_DEFAULT, SECRET_ITSELF, ServiceEnvironment};
use conclave_proto::path::SecretPath;
use conclave_proto::text_file;
use serde::{Deserialize, Serialize};

use crate::platform;

pub const NAME: &str = ".conclave.toml";
/// The methods by which people log in.
pub const LOGIN_METHODS: [&str; 6] = ["userpass", "oidc", "ldap", "github", "cert", "token"];
const BYTES_MAX: u64 = 512 * 1024;
/// The most addresses, and the most secrets, that a file may list.
const ITEMS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProjectFile {
    pub project: Option<Project>,
    pub cluster: Option<Cluster>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Project {
    pub name: String,
    pub mount: String,
    pub environment: String,
    /// The secrets that the environment is narrowed to. Empty for all of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    pub addresses: Vec<String>,
    pub login_method: Option<String>,
    pub login_path: Option<String>,
    pub login_role: Option<String>,
    pub tls_server_name: Option<String>,
    /// The CA certificate, in PEM.
    pub ca_cert: Option<String>,
}

/// The tables `project` and `cluster`, each from the nearest project file that has it, with the path of that file.
#[derive(Default)]
pub struct Nearest {
    pub project: Option<(PathBuf, Project)>,
    pub cluster: Option<(PathBuf, Cluster)>,
}

/// Returns `folder` and its ancestors, up to the top of its git repository.
pub fn folders(folder: &Path) -> impl Iterator<Item = &Path> {
    std::iter::successors(Some(folder), |folder| {
        let is_top = folder.join(".git").exists();
        if is_top { None } else { folder.parent() }
    })
}

/// Returns `CONCLAVE_ENV`, which takes precedence over the file.
pub fn environment_variable() -> Option<String> {
    std::env::var("CONCLAVE_ENV").ok().filter(|name| !name.is_empty())
}

/// Whether `project` is the current name or a former name of the service's project.
pub fn serves(service: &ServiceEnvironment, project: &str) -> bool {
    service.project == project || service.former_projects.iter().any(|name| name == project)
}

/// Whether `environment` is the current name or a former name of the service's environment, or one of its previews.
pub fn reads_environment(service: &ServiceEnvironment, environment: &str) -> bool {
    service.environment == environment || service.other_environments.iter().any(|name| name == environment)
}

impl Nearest {
    pub fn find<'a>(folders: impl Iterator<Item = &'a Path>) -> Result<Self, String> {
        let mut nearest = Self::default();
        for folder in folders {
            let path = folder.join(NAME);
            let file = ProjectFile::read(&path).map_err(|reason| format!("{}: {reason}", path.display()))?;
            nearest.project = nearest.project.or(file.project.map(|project| (path.clone(), project)));
            nearest.cluster = nearest.cluster.or(file.cluster.map(|cluster| (path, cluster)));
            if nearest.project.is_some() && nearest.cluster.is_some() {
                break;
            }
        }
        Ok(nearest)
    }
}

/// Whether there is a project file to use at `path`. Another user's file in a sticky folder such as `/tmp` is
/// ignored.
pub fn is_present(path: &Path) -> Result<bool, String> {
    let Ok(file) = path.symlink_metadata() else { return Ok(false) };
    if platform::is_planted(path, &file) {
        return Ok(false);
    }

    if !file.is_file() || file.len() > BYTES_MAX {
        return Err(format!("it must be a file of at most {BYTES_MAX} bytes, and not a link"));
    }
    Ok(true)
}

impl ProjectFile {
    fn read(path: &Path) -> Result<Self, String> {
        if is_present(path)? {
            Self::parse(&text_file::read_with_line_feeds(path)?)
        } else {
            Ok(Self::default())
        }
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let file: Self = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            format!("line {line}: {}", error.message())
        })?;

        if let Some(project) = &file.project {
            project.check()?;
        }
        if let Some(cluster) = &file.cluster {
            cluster.check()?;
        }
        Ok(file)
    }

    pub fn print(&self) -> String {
        let tables = toml::to_string(self).expect("texts and lists become TOML");
        format!("# For `conclave login` and `conclave run`. It has no secrets: commit it.\n\n{tables}")
    }
}

impl Default for Project {
    fn default() -> Self {
        Self { name: String::new(), mount: "secret".into(), environment: "dev".into(), secrets: Vec::new() }
    }
}

impl Project {
    /// Describes a service's environment, narrowed to its main secret.
    pub fn of_service(service: &ServiceEnvironment) -> Self {
        let folder = format!("/{}/{}", service.project, service.environment);
        let (mount, secret) = match service.path.strip_suffix(&format!("{folder}/{SECRET_DEFAULT}")) {
            Some(mount) => (mount, SECRET_DEFAULT),
            None => (service.path.strip_suffix(&folder).unwrap_or_default(), SECRET_ITSELF),
        };
        Self {
            name: service.project.clone(),
            mount: mount.to_owned(),
            environment: service.environment.clone(),
            secrets: vec![secret.to_owned()],
        }
    }

    /// Returns the folder that holds the project's environments.
    pub fn folder(&self) -> String {
        format!("{}/{}", self.mount.trim_matches('/'), self.name)
    }

    /// Checks the names, because they become parts of paths.
    pub fn check(&self) -> Result<(), String> {
        let is_name = |name: &str| !name.is_empty() && consists_of(name, "-_");
        if !is_name(&self.name) || !is_name(&self.environment) {
            return Err("a project and an environment need a name of letters, digits, - and _".into());
        }
        if self.secrets.len() > ITEMS_MAX {
            return Err(format!("name at most {ITEMS_MAX} secrets, or none to get all"));
        }

        let folder = format!("{}/{}", self.folder(), self.environment);
        let below = self.secrets.iter().filter(|secret| *secret != SECRET_ITSELF);
        for path in below.map(|secret| format!("{folder}/{secret}")).chain([folder.clone()]) {
            SecretPath::parse(&path).map_err(|error| format!("the mount or a secret is invalid: {error}"))?;
        }
        Ok(())
    }
}

impl Cluster {
    /// Whether the cluster has at least one of these addresses.
    pub fn has_any(&self, addresses: &[&str]) -> bool {
        self.addresses.iter().any(|own| addresses.contains(&own.trim_end_matches('/')))
    }

    fn check(&self) -> Result<(), String> {
        // A user decides whether to trust an address by reading it, so no character may make one host look
        // like another.
        let is_plain = |address: &String| {
            let rest = address.strip_prefix("https://").or_else(|| address.strip_prefix("http://"));
            rest.is_some_and(|rest| (1..256).contains(&rest.len()) && consists_of(rest, "-_.:[]/"))
        };
        if !(1..=ITEMS_MAX).contains(&self.addresses.len()) || !self.addresses.iter().all(is_plain) {
            return Err(format!(
                "addresses must be 1 to {ITEMS_MAX} URLs in ASCII, such as \"https://n1.example:8200\""
            ));
        }

        if self.login_method.as_deref().is_some_and(|method| !LOGIN_METHODS.contains(&method)) {
            return Err(format!("login_method must be one of {}", LOGIN_METHODS.join(", ")));
        }

        let mut names = [&self.login_path, &self.login_role, &self.tls_server_name].into_iter().flatten();
        if !names.all(|name| name.len() < 256 && consists_of(name, "-_./")) {
            return Err(
                "login_path, login_role and tls_server_name may contain only letters, digits and - _ . /"
                    .into(),
            );
        }
        Ok(())
    }
}

/// Whether `text` has only ASCII letters, digits and characters from `signs`.
fn consists_of(text: &str, signs: &str) -> bool {
    text.chars().all(|sign| sign.is_ascii_alphanumeric() || signs.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strangers_file_is_refused_with_the_cause() {
        for (text, cause) in [
            ("cluster.addresses = ['https://ours.example@theirs.example']", "addresses must"),
            ("cluster.addresses = ['https://ours.example,https://theirs.example']", "addresses must"),
            ("cluster.addresses = ['https://\u{43e}urs.example']", "addresses must"),
            ("cluster.addresses = []", "addresses must"),
            ("[cluster]\naddresses = ['https://a']\ntls_skip_verify = true", "line 3: unknown field"),
            ("cluster = { addresses = ['https://a'], login_method = 'aws' }", "login_method must"),
            ("cluster = { addresses = ['https://a'], login_role = '@/etc/shadow' }", "login_role"),
            ("project = { name = 'a', environment = '../b' }", "need a name"),
            ("project = { name = 'a', secrets = ['../prod/app'] }", "a secret is invalid"),
            ("[project]", "need a name"),
        ] {
            assert!(ProjectFile::parse(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn each_table_comes_from_the_nearest_file_in_the_repository() {
        let top = tempfile::tempdir().unwrap();
        let (service, below) = (top.path().join("b"), top.path().join("b/src"));
        std::fs::create_dir_all(&below).unwrap();
        std::fs::write(top.path().join(NAME), "project.name = 'a'\ncluster.addresses = ['https://a']")
            .unwrap();
        std::fs::write(service.join(NAME), "\u{feff}[project]\r\nname = 'b'\r\nsecrets = ['.', 'db']")
            .unwrap();
        let find = || Nearest::find(folders(&below));
        let (_, project) = find().unwrap().project.unwrap();
        assert_eq!(
            (project.folder(), project.secrets),
            ("secret/b".to_owned(), vec![".".into(), "db".into()])
        );
        assert!(find().unwrap().cluster.is_some());
        std::fs::create_dir(service.join(".git")).unwrap();
        assert!(find().unwrap().cluster.is_none());
        std::os::unix::fs::symlink("/dev/zero", below.join(NAME)).unwrap();
        assert!(find().err().unwrap().contains("not a link"));
    }
}
