//! The lines that start a service, for the console and the command line alike.

use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::is_url;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, MountTable, fields};
use serde_json::{Map, Value, json};

use crate::project::{Project, Service, ServiceMethod};

const ADDRESS_BYTES_MAX: usize = 1_024;
const SECRET_DEFAULT: &str = "app";

/// Only the client knows by which address the cluster is reached. There may be several, with commas.
pub fn address(body: &Map<String, Value>) -> Result<String, Error> {
    let given = fields::bounded_text(body, "address", ADDRESS_BYTES_MAX)?;
    let is_plain = given.chars().all(|sign| sign.is_ascii_alphanumeric() || ":/.-_[],~%".contains(sign));
    match given.as_str() {
        "" => Ok("https://ADDRESS:8200".to_owned()),
        _ if is_plain && given.split(',').all(is_url) => Ok(given),
        _ => Err(Error::invalid("the address must be a URL, such as https://conclave.example:8200")),
    }
}

/// The secret that the lines read, below the mount: the usual one, unless an adopted environment is itself a secret.
pub fn main_secret(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &Project,
    environment: &str,
) -> Result<String, Error> {
    let folder = project.folder(environment);
    let usual = format!("{folder}/{SECRET_DEFAULT}");
    let Some(mount) = mounts.find(&project.mount) else { return Ok(usual) };
    let stamp = |path: &str| {
        ctx.view.stamp(&ctx.barrier.key(Kind::KvMeta, [mount.uuid()].into_iter().chain(path.split('/'))))
    };
    Ok(if stamp(&usual)?.is_none() && stamp(&folder)?.is_some() { folder } else { usual })
}

pub struct Instructions<'a> {
    pub project: &'a Project,
    pub service: &'a Service,
    /// Without `auth/` and its last slash.
    pub login_mount: &'a str,
    pub address: &'a str,
    pub secret: &'a str,
    pub role_id: &'a str,
    /// It is known only when it is made.
    pub secret_id: Option<&'a str>,
}

impl Instructions<'_> {
    pub fn all(&self) -> Value {
        let blocks = match self.service.method {
            ServiceMethod::AppRole => vec![
                ("Once, where the service runs", self.secret_file()),
                (
                    "Start the service",
                    self.start("approle", &format!("role_id={} secret_id=@secret-id", quoted(self.role_id))),
                ),
            ],
            ServiceMethod::Kubernetes => vec![("In the pod's spec, with conclave in the image", self.pod())],
            ServiceMethod::GitHub => vec![("In the workflow's job", self.job())],
        };
        blocks.into_iter().map(|(title, text)| json!({ "title": title, "text": text })).collect()
    }

    fn secret_file(&self) -> String {
        format!("(umask 077; printf %s {} > secret-id)", self.secret_id.unwrap_or("SECRET_ID"))
    }

    /// If the login fails, nothing runs: not with another token of the shell either.
    fn start(&self, method: &str, proof: &str) -> String {
        format!(
            "export CONCLAVE_ADDR={}\n\
             # For a cluster with its own certificate authority: export CONCLAVE_CACERT=FILE\n\
             token=$(conclave login -token-only -method={method} -path={} {proof}) &&\n  \
             CONCLAVE_TOKEN=$token {}conclave run -without-token -path={} -- YOUR_COMMAND",
            quoted(self.address),
            quoted(self.login_mount),
            // The process of a container must get its signals.
            if self.service.method == ServiceMethod::Kubernetes { "exec " } else { "" },
            quoted(&[&self.project.mount, self.secret].concat()),
        )
    }

    // In YAML, a text in JSON's quotes stays a text.
    fn pod(&self) -> String {
        let (role, account) =
            (self.project.service_role(self.service), json!(self.service.bound.get("service_account")));
        let script = self
            .start("kubernetes", &format!("role={role} jwt=@/var/run/conclave/token"))
            .replace('\n', "\n        ");
        format!(
            "\
serviceAccountName: {account}
containers:
  - name: app
    image: YOUR_IMAGE
    command:
      - sh
      - -c
      - |
        {script}
    volumeMounts:
      - {{ name: conclave, mountPath: /var/run/conclave }}
volumes:
  - name: conclave
    projected:
      sources:
        - serviceAccountToken: {{ path: token, audience: {role} }}"
        )
    }

    fn job(&self) -> String {
        let environment = self.service.bound.get("github_environment");
        let environment =
            environment.map(|name| format!("environment: {}\n", json!(name))).unwrap_or_default();
        let (url, path) = (json!(self.address.split(',').next()), json!(self.login_mount));
        let (role, secrets) = (
            self.project.service_role(self.service),
            json!(format!("{}data/{} *", self.project.mount, self.secret)),
        );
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
      jwtGithubAudience: {role}
      secrets: {secrets}"
        )
    }
}
