//! The instructions for starting a service, which both the console and the command line show.

use conclave_api::teams::{ClusterAddress, ServiceInstruction, ServiceMethod};
use conclave_kernel::Error;
use conclave_kernel::external_call::is_url;
use conclave_kernel::shell::quoted;
use serde_json::json;

use crate::project::{Project, Service, check_literal};

/// The folder for the files of secret IDs. It is outside any checkout, so that no credential is committed.
const CREDENTIALS_FOLDER: &str = "~/.config/conclave/services";
/// The ways to give a pod its secrets: the tool, a title, and the manifest.
const MANIFESTS: [(&str, &str, &str); 6] = [
    ("run", "In the pod's spec, with conclave in the image", include_str!("manifests/run.yaml")),
    ("sync", "Or as a Secret, by Conclave's sync", include_str!("manifests/sync.yaml")),
    ("csi", "Or as files, by the Secrets Store CSI driver", include_str!("manifests/csi.yaml")),
    (
        "injector",
        "Or as a file, by Vault's injector: in the pod's template",
        include_str!("manifests/injector.yaml"),
    ),
    (
        "external-secrets",
        "Or as a Secret, by External Secrets",
        include_str!("manifests/external-secrets.yaml"),
    ),
    (
        "vault-operator",
        "Or as a Secret, by Vault Secrets Operator",
        include_str!("manifests/vault-operator.yaml"),
    ),
];

/// Validates the cluster's address as the client has given it, because only the client knows how the cluster
/// is reached. There may be several addresses, separated by commas.
pub fn address(cluster: &ClusterAddress) -> Result<String, Error> {
    let given = &cluster.address;
    let is_plain = given.chars().all(|sign| sign.is_ascii_alphanumeric() || ":/.-_[],~%".contains(sign));
    match given.as_str() {
        "" => Ok("https://ADDRESS:8200".to_owned()),
        _ if is_plain && given.split(',').all(is_url) => Ok(given.clone()),
        _ => Err(Error::invalid("the address must be a URL, such as https://conclave.example:8200")),
    }
}

pub struct Instructions<'a> {
    pub project: &'a Project,
    pub service: &'a Service,
    /// The path of the login mount, without `auth/` and without its trailing slash.
    pub login_mount: &'a str,
    pub address: &'a str,
    /// The paths of the service's secrets, below the project's mount. Tools that read by path must name each.
    pub secrets: &'a [String],
    pub role_id: &'a str,
    /// The secret ID, which is known only to the request that creates it.
    pub secret_id: Option<&'a str>,
}

impl Instructions<'_> {
    pub fn all(&self) -> Vec<ServiceInstruction> {
        let mut blocks = match self.service.method {
            ServiceMethod::AppRole => vec![
                ("run", "Once, where the service runs", self.save_secret_id()),
                ("run", "Start the service", self.start()),
            ],
            ServiceMethod::Kubernetes => {
                MANIFESTS.map(|(tool, title, text)| (tool, title, self.manifest(text))).into()
            }
            ServiceMethod::GitHub => vec![("github", "In the workflow's job", self.github_job())],
            ServiceMethod::GitLab => vec![(
                "gitlab",
                "In the job of .gitlab-ci.yml, with conclave in its image",
                self.gitlab_job(),
            )],
        };

        if self.service.writes {
            blocks.push(("write", "To change a key, in the service's shell", self.write_command()));
        }
        blocks
            .into_iter()
            .map(|(tool, title, text)| ServiceInstruction {
                tool: tool.to_owned(),
                title: title.to_owned(),
                text: text.into(),
            })
            .collect()
    }

    /// Returns the path of the secret ID's file, for a shell. The name of a role needs no quotes.
    fn secret_file(&self) -> String {
        format!("{CREDENTIALS_FOLDER}/{}.secret-id", self.project.service_role(self.service))
    }

    /// Returns the lines that save the secret ID. They make Git ignore the folder, because some home directories
    /// are repositories.
    fn save_secret_id(&self) -> String {
        format!(
            "(umask 077; mkdir -p {CREDENTIALS_FOLDER}; echo '*' > {CREDENTIALS_FOLDER}/.gitignore\n \
             printf %s {} > {})",
            self.secret_id.unwrap_or("SECRET_ID"),
            self.secret_file()
        )
    }

    fn start(&self) -> String {
        let login_path = match self.login_mount {
            "approle" => String::new(),
            other => format!(" CONCLAVE_LOGIN_PATH={}", quoted(other)),
        };
        format!(
            "export CONCLAVE_ADDR={}\n\
             # For a cluster with its own certificate authority: export CONCLAVE_CACERT=FILE\n\
             CONCLAVE_ROLE_ID={}{login_path} \\\n  \
             CONCLAVE_SECRET_ID_FILE={} \\\n  \
             conclave run -- YOUR_COMMAND",
            quoted(self.address),
            quoted(self.role_id),
            self.secret_file(),
        )
    }

    /// Returns the paths of the secrets. One that a tool could misread is left for the user to quote.
    fn secrets(&self) -> impl Iterator<Item = &str> {
        self.secrets.iter().map(|path| check_literal(path).map_or("YOUR_SECRET", |()| path))
    }

    /// Fills in the placeholders of a Kubernetes manifest.
    fn manifest(&self, template: &str) -> String {
        let bound = |field: &str| self.service.bound.get(field).map_or("", String::as_str);
        // The other values were checked when they were given, but the login mount may have been moved since.
        let login_mount = check_literal(self.login_mount).map_or("LOGIN_PATH", |()| self.login_mount);
        let extracts: Vec<_> =
            self.secrets().map(|path| format!("{{extract: {{key: \"{path}\"}}}}")).collect();
        let further: Vec<_> = self.secrets().skip(1).collect();
        let mut template = template.trim_end().to_owned();
        if template.contains("$secret") && !further.is_empty() {
            template.insert_str(
                0,
                &format!("# Repeat the part that names $secret for: {}\n", further.join(", ")),
            );
        }

        [
            ("$account", bound("service_account")),
            ("$addresses", self.address),
            ("$extracts", &extracts.join(", ")),
            ("$first_address", self.address.split(',').next().unwrap_or_default()),
            ("$login_mount", login_mount),
            ("$mount", self.project.mount.trim_end_matches('/')),
            ("$namespace", bound("namespace")),
            ("$name", &self.service.name.replace('_', "-")),
            ("$role", &self.project.service_role(self.service)),
            ("$secret", self.secrets().next().unwrap_or_default()),
            ("$version", env!("CARGO_PKG_VERSION")),
        ]
        .iter()
        .fold(template, |text, (placeholder, value)| text.replace(placeholder, value))
    }

    fn write_command(&self) -> String {
        let role = self.project.service_role(self.service);
        let proof = match self.service.method {
            ServiceMethod::AppRole => {
                Some(format!("role_id={} secret_id=- < {}", quoted(self.role_id), self.secret_file()))
            }
            ServiceMethod::Kubernetes | ServiceMethod::GitLab => {
                Some(format!("role={role} jwt=@\"$CONCLAVE_JWT_FILE\""))
            }
            // The GitHub action exports its token, so no login is needed.
            ServiceMethod::GitHub => None,
        };
        let path = quoted(&format!("auth/{}/login", self.login_mount));
        let login =
            proof.map(|proof| format!("CONCLAVE_TOKEN=$(conclave write -field=token {path} {proof}) \\\n  "));
        format!(
            "export CONCLAVE_ADDR={}\n{}conclave set -project={} -env={} KEY=VALUE",
            quoted(self.address),
            login.unwrap_or_default(),
            self.project.name,
            self.service.environment
        )
    }

    /// Returns a CI job's `environment:` line, or an empty string if the service is bound to no environment. The
    /// name is quoted as in JSON, so that YAML always reads it as a string.
    fn environment_line(&self, field: &str) -> String {
        self.service
            .bound
            .get(field)
            .map(|name| format!("environment: {}\n", json!(name)))
            .unwrap_or_default()
    }

    /// Returns the lines for a GitLab job. Other projects' jobs may use the same runner, so neither the ID
    /// token nor a cache is left there.
    fn gitlab_job(&self) -> String {
        let environment = self.environment_line("gitlab_environment");
        let address = quoted(self.address);
        let path = quoted(self.login_mount);
        let role = self.project.service_role(self.service);
        format!(
            r#"{environment}id_tokens:
  CONCLAVE_ID_TOKEN:
    aud: {role}
script:
  - |
    export CONCLAVE_ADDR={address} CONCLAVE_LOGIN_PATH={path}
    # For a cluster with its own certificate authority: export CONCLAVE_CACERT=FILE
    export CONCLAVE_ROLE={role} CONCLAVE_JWT_FILE="$(mktemp)"
    trap 'rm -f "$CONCLAVE_JWT_FILE"' EXIT
    printf %s "$CONCLAVE_ID_TOKEN" > "$CONCLAVE_JWT_FILE"
    unset CONCLAVE_ID_TOKEN
  - conclave run -offline-max=0 -- YOUR_COMMAND"#
        )
    }

    fn github_job(&self) -> String {
        let environment = self.environment_line("github_environment");
        let export = if self.service.writes { "\n      exportToken: true" } else { "" };
        let url = json!(self.address.split(',').next());
        let path = json!(self.login_mount);
        let role = self.project.service_role(self.service);
        let secrets: Vec<_> =
            self.secrets().map(|path| format!("{}data/{path} **", self.project.mount)).collect();
        let secrets = json!(secrets.join("; "));
        format!(
            "\
{environment}permissions:
  contents: read
  id-token: write
steps:
  - uses: hashicorp/vault-action@v3
    with:
      url: {url}
      # For a cluster with its own certificate authority: caCertificate, its PEM in Base64
      method: jwt
      path: {path}
      role: {role}
      jwtGithubAudience: {role}{export}
      # The action drops hyphens from the names of keys, and turns dots into __
      secrets: {secrets}"
        )
    }
}
