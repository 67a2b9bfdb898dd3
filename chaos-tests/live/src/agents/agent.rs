//! One real `conclave agent` that logs in by AppRole, keeps a cache on disk, and writes an application's files.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use conclave_oracle::delivery::Credential;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::json;

use crate::cluster::{Api, Process};
use crate::database::CREATE;

/// The mount at which agents log in.
pub const LOGINS: &str = "agents";

/// The settings that decide how an agent learns of a revoked credential: by events, or by renewals.
pub struct Profile {
    /// The name of the agent, and also of its roles, its policy and its secret.
    pub name: &'static str,
    may_watch: bool,
    /// The initial and the maximum lifetime of the agent's token and of its database user.
    lifetimes: (&'static str, &'static str),
    render_interval: &'static str,
}

pub const PROFILES: [Profile; 2] = [
    // Its token and its user outlast the run, so no renewal tells this agent what was revoked.
    Profile { name: "agent-watching", may_watch: true, lifetimes: ("6h", "24h"), render_interval: "5m" },
    // This agent gets no events, and must renew and replace its credentials all the time.
    Profile { name: "agent-polling", may_watch: false, lifetimes: ("30s", "90s"), render_interval: "3s" },
];

pub struct Agent {
    pub profile: &'static Profile,
    program: PathBuf,
    folder: PathBuf,
    /// The running process, or `None` during a restart.
    process: Mutex<Option<Process>>,
}

impl Agent {
    /// Gives the agent a role, a policy, a secret and a folder below `run`, and starts it.
    pub async fn start(
        profile: &'static Profile,
        (program, run): (&Path, &Path),
        (api, urls): (&Api, &[String]),
        has_database: bool,
    ) -> anyhow::Result<Self> {
        let folder = run.join(profile.name);
        std::fs::create_dir_all(folder.join("cache"))?;
        let agent = Self { profile, program: program.to_owned(), folder, process: Mutex::default() };
        agent.admit(api, has_database).await?;
        std::fs::write(agent.folder.join("agent.hcl"), agent.config(urls, has_database))?;
        agent.launch()?;
        Ok(agent)
    }

    /// Creates the agent's policy, roles and secret, and writes its AppRole credentials into its folder.
    async fn admit(&self, api: &Api, has_database: bool) -> anyhow::Result<()> {
        let Profile { name, may_watch, lifetimes: (ttl, max_ttl), .. } = *self.profile;
        let mut paths = vec![self.secret(), self.creds()];
        if may_watch {
            paths.push("sys/events/subscribe/*".to_owned());
        }
        let rules: Vec<_> =
            paths.iter().map(|path| format!("path \"{path}\" {{ capabilities = [\"read\"] }}")).collect();

        let role = format!("auth/{LOGINS}/role/{name}");
        let mut writes = vec![
            (format!("sys/policies/acl/{name}"), json!({"policy": rules.join("\n")})),
            (
                role.clone(),
                json!({"role_id": name, "token_policies": name, "token_ttl": ttl, "token_max_ttl": max_ttl}),
            ),
            (self.secret(), json!({"data": {"value": "0"}})),
        ];
        if has_database {
            let users = json!({"db_name": "main", "creation_statements": CREATE, "default_ttl": ttl, "max_ttl": max_ttl});
            writes.push((format!("database/roles/{name}"), users));
        }

        for (path, body) in writes {
            api.call(Method::POST, &path, Some(&body)).await?;
        }

        let made = api.call(Method::POST, &format!("{role}/secret-id"), None).await?;
        std::fs::write(
            self.folder.join("secret-id"),
            made["data"]["secret_id"].as_str().context("no secret ID")?,
        )?;
        Ok(std::fs::write(self.folder.join("role-id"), name)?)
    }

    /// Returns the text of the agent's configuration. The paths in it are relative to the agent's folder.
    fn config(&self, urls: &[String], has_database: bool) -> String {
        let (addresses, interval) = (urls.join(","), self.profile.render_interval);
        let template = |credential, path: String, fields: &str| {
            let (file, with) = (file_name(credential), format!(r#"{{{{ with secret \"{path}\" }}}}"#));
            format!(
                "template {{\n  contents = \"{with}{fields}{{{{ end }}}}\"\n  destination = \"{file}\"\n}}\n"
            )
        };

        let mut text = format!(
            r#"vault {{ address = "{addresses}" }}
auto_auth {{
  method "approle" {{
    mount_path = "auth/{LOGINS}"
    config = {{
      role_id_file_path = "role-id"
      secret_id_file_path = "secret-id"
      remove_secret_id_file_after_reading = false
    }}
  }}
  sink "file" {{ config = {{ path = "{sink}" }} }}
}}
cache {{
  persist "file" {{ path = "cache" }}
}}
template_config {{ static_secret_render_interval = "{interval}" }}
"#,
            sink = file_name(Credential::Token)
        );

        text += &template(Credential::Secret, self.secret(), "{{ .Data.data.value }}");
        if has_database {
            text += &template(
                Credential::DatabaseUser,
                self.creds(),
                "{{ .Data.username }} {{ .Data.password }}",
            );
        }
        text
    }

    fn launch(&self) -> anyhow::Result<()> {
        let mut command = Command::new(self.program.canonicalize()?);
        command.args(["agent", "-config=agent.hcl"]).current_dir(&self.folder).env_clear();
        *self.process.lock() = Some(Process::start(command, &self.log())?);
        Ok(())
    }

    /// Restarts the agent as after a reboot: kills it, and deletes the files that it wrote, except its cache.
    pub async fn restart(&self) -> anyhow::Result<()> {
        let process = self.process.lock().take();
        // Without a process, another fault is already restarting the agent.
        let Some(process) = process else { return Ok(()) };
        process.kill().await?;

        for credential in [Credential::Token, Credential::Secret, Credential::DatabaseUser] {
            if self.read(credential).is_some() {
                std::fs::remove_file(self.folder.join(file_name(credential)))?;
            }
        }
        self.launch()
    }

    /// Starts the agent again if it has exited by itself, and then returns its exit status.
    pub fn revive(&self) -> anyhow::Result<Option<String>> {
        let ended = self.process.lock().as_mut().and_then(Process::ended);
        if ended.is_some() {
            self.launch()?;
        }
        Ok(ended.map(|status| status.to_string()))
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.lock().as_ref().map(Process::id)
    }

    pub async fn stop(&self) -> anyhow::Result<()> {
        let process = self.process.lock().take();
        if let Some(process) = process {
            process.kill().await?;
        }
        Ok(())
    }

    /// Returns what the application finds in the file of this credential.
    pub fn read(&self, credential: Credential) -> Option<String> {
        std::fs::read_to_string(self.folder.join(file_name(credential))).ok()
    }

    pub fn secret(&self) -> String {
        format!("secret/data/harness/{}", self.profile.name)
    }

    pub fn creds(&self) -> String {
        format!("database/creds/{}", self.profile.name)
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn log(&self) -> PathBuf {
        self.folder.join("agent.log")
    }
}

fn file_name(credential: Credential) -> &'static str {
    match credential {
        Credential::Token => "token",
        Credential::Secret => "secret",
        Credential::DatabaseUser => "database-user",
    }
}
