//! `config/NAME`: a database, and how the cluster logs in there.
//!
//! Only the leader connects, and a connection that is idle for a minute is closed. `max_open_connections=-1`
//! means the maximum. A read shows a password in the URL as `xxxxx`. A URL that names a key file needs
//! `sudo`, because that key belongs to the node.

pub mod import;
pub mod object;
pub mod owners;
pub mod request;
mod secret;
mod server;
mod settings;
pub mod tls;

use std::sync::Arc;

use conclave_credentials::connection::RETIRED;
use conclave_credentials::{named, password, username};
use conclave_kernel::external_change::connection_url::ConnectionUrl;
use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalSystem, Protocol, TlsSettings};
use conclave_kernel::lease::secret::has_any;
use conclave_kernel::restore::CARRIED_MS_MAX;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, Stored, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{OneOf, Payload, Response, lenient};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use self::request::ConnectionRequest;
pub use self::secret::EncodedSecret;
pub use self::settings::names_key_file;
use self::settings::{apply_settings, check_key_file};
use crate::dialect::{self, Details, Dialect, PluginName};
use crate::{CONNECTION_RECORDS, mark};

pub const AREA: &str = "config";
/// Default and maximum of `max_open_connections`.
const CONNECTIONS_DEFAULT: u64 = 4;
const CONNECTIONS_MAX: u64 = 100;
/// Details that responses never contain.
const SECRET_DETAILS: [&str; 3] = ["password", "private_key", "tls_certificate_key"];

/// A user with a password, or with a private key in its place.
#[derive(Clone, Serialize, Deserialize)]
pub struct Account {
    pub username: String,
    pub password: Zeroizing<String>,
}

/// The stored configuration of one database.
#[derive(Clone, Serialize, Deserialize)]
pub struct Connection {
    /// The id by which leases refer to this connection. It stays the same when the settings change.
    pub id: String,
    pub name: String,
    pub plugin: OneOf<PluginName>,
    pub allowed_roles: Vec<String>,
    pub root_rotation_statements: Vec<String>,
    password_policy: String,
    /// Whether new static roles keep their users' existing passwords by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_import_rotation: bool,
    details: Details,
    /// The password of an unfinished root rotation. The database may have applied it already.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub next_password: String,
    /// Whether an operator wrote the password, which is then also known outside the cluster. False in the
    /// records of earlier releases.
    #[serde(default)]
    is_password_given: bool,
    /// When the password was written or rotated, in Unix milliseconds, or 0 if unknown.
    #[serde(default)]
    password_ms: u64,
    /// Whether a configured CA makes the connection require verified TLS, even if other settings contradict that. False
    /// in the records of earlier releases, whose databases may have no TLS.
    #[serde(default)]
    enforces_ca: bool,
}

#[derive(Response)]
pub struct ConnectionResponse {
    allowed_roles: Vec<String>,
    /// The database's own settings as they were written, without secrets.
    connection_details: Map<String, Value>,
    password_policy: String,
    plugin_name: OneOf<PluginName>,
    plugin_version: String,
    root_credentials_rotate_statements: Vec<String>,
    #[api(omit_empty)]
    skip_static_role_import_rotation: bool,
}

#[derive(Response)]
pub struct Reloaded {
    connections: Vec<String>,
    count: usize,
}

impl Connection {
    /// Returns the dialect of the connection's plugin.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the plugin is unknown, because a later release stored the connection.
    pub fn dialect(&self) -> Result<&'static dyn Dialect, Error> {
        dialect::find(self.plugin.as_str())
    }

    /// Returns a warning for Redis, which accepts changes to users even if it cannot save them.
    fn restart_warning(&self) -> Result<Option<String>, Error> {
        let warning = "Check that this server has an aclfile, and lets the cluster's user run ACL SAVE. Otherwise its \
                       restart undoes new users and rotations";
        Ok((self.dialect()?.protocol() == Protocol::Redis).then(|| warning.to_owned()))
    }

    /// Returns a warning for MySQL, which hides the sessions of other users instead of refusing to list them.
    fn sessions_warning(&self) -> Result<Option<String>, Error> {
        let warning = "Check that the cluster's user has the PROCESS privilege at this server. Otherwise the open \
                       sessions of a revoked user stay open, and keep their permissions";
        Ok((self.dialect()?.protocol() == Protocol::MySql).then(|| warning.to_owned()))
    }

    /// Generates a username with the cluster's mark, from the role's template or else from the connection's.
    ///
    /// # Errors
    /// [`Error::Invalid`]: as [`username::generate`].
    pub fn make_username(
        &self,
        ctx: &mut Context<'_>,
        role_template: Option<&str>,
        display_name: &str,
        role: &str,
    ) -> Result<String, Error> {
        let inputs = mark::marked_inputs(ctx);
        if let Some(template) = role_template {
            return username::generate_with(inputs, template, display_name, role);
        }

        let template = self.username_template()?;
        if template == dialect::mysql::MYSQL.username_template {
            let (display_name, role) = dialect::mysql::shorten_for_mark(display_name, role);
            return username::generate_with(inputs, &template, &display_name, &role);
        }
        username::generate_with(inputs, &template, display_name, role)
    }

    /// Returns the connection's template for usernames, or else the dialect's default.
    pub fn username_template(&self) -> Result<String, Error> {
        let own = self.details.text("username_template");
        Ok(if own.is_empty() { self.dialect()?.username_template().to_owned() } else { own })
    }

    /// Generates a password by the role's policy, or by the connection's policy if the role has none.
    pub fn make_password(
        &self,
        ctx: &mut Context<'_>,
        role_policy: &str,
    ) -> Result<Zeroizing<String>, Error> {
        let policy = if role_policy.is_empty() { &self.password_policy } else { role_policy };
        password::generate(ctx, policy)
    }

    /// Returns the user that the cluster itself logs in as: the `username` setting, or else the user in the
    /// URL.
    pub fn username(&self) -> String {
        let username = self.details.text("username");
        if !username.is_empty() {
            return username;
        }
        let (username_in_url, _) = ConnectionUrl::parse(&self.details.text("connection_url")).credentials();
        username_in_url
    }

    pub fn password(&self) -> Zeroizing<String> {
        Zeroizing::new(self.details.text("password"))
    }

    /// Replaces the password with the pending one.
    pub fn take_next_password(&mut self, now_ms: u64) {
        self.is_password_given = false;
        self.password_ms = now_ms;
        self.details.0.insert("password".to_owned(), std::mem::take(&mut self.next_password).into());
    }

    /// Checks that the cluster's own password can be rotated.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the cluster's login would not use a new value of the `password` setting.
    pub fn check_can_rotate(&self) -> Result<(), Error> {
        let unable = |why: &str| Err(Error::invalid(format!("unable to rotate root credentials: {why}")));
        if self.details.text("username").is_empty() || self.password().is_empty() {
            return unable("no username or password in configuration");
        }

        let logs_in_by_url = matches!(self.dialect()?.protocol(), Protocol::PostgreSql | Protocol::MongoDb);
        let url = self.details.text("connection_url");
        if logs_in_by_url && (!url.contains("{{password}}") || ConnectionUrl::parse(&url).has_password()) {
            return unable("connection_url must have {{password}} in the place of the password");
        }
        Ok(())
    }

    /// Whether `allowed_roles` lets this role use the connection. The first `*` of an entry matches any text.
    pub fn allows(&self, role: &str) -> bool {
        self.allowed_roles.iter().any(|allowed| match allowed.split_once('*') {
            None => allowed == role,
            Some((start, end)) => {
                role.len() >= start.len() + end.len() && role.starts_with(start) && role.ends_with(end)
            }
        })
    }

    /// Returns the database's address and login, in the form that drivers use.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the settings contradict each other, or a required setting is missing.
    pub fn system(&self, revision: u64) -> Result<Arc<ExternalSystem>, Error> {
        let details = &self.details;
        let dialect = self.dialect()?;

        let connections = match lenient::integer(&details.0, "max_open_connections")? {
            // In Vault, a negative number means no limit.
            Some(..0) => CONNECTIONS_MAX,
            _ => details.number("max_open_connections")?.unwrap_or(CONNECTIONS_DEFAULT),
        };
        if connections > CONNECTIONS_MAX {
            return Err(Error::invalid(format!("max_open_connections is {CONNECTIONS_MAX} at most")));
        }

        let client_pems =
            ["tls_certificate", "private_key", "tls_certificate_key"].map(|name| details.text(name));
        let certificate = Zeroizing::new(client_pems.join("\n").trim().to_owned());
        let lifetime_s = lenient::duration_s(&details.0, "max_connection_lifetime")?.unwrap_or_default();
        let mut system = ExternalSystem {
            id: self.id.clone(),
            revision,
            protocol: dialect.protocol(),
            url: dialect.url(details)?,
            username: details.text("username"),
            password: Zeroizing::new(details.text("password")),
            next_password: Zeroizing::new(self.next_password.clone()),
            tls: TlsSettings {
                is_on: details.is_on("tls")?,
                authorities: [details.text("tls_ca"), details.text("ca_cert")].concat(),
                certificate,
                server_name: details.text("tls_server_name"),
                skips_verification: details.is_on("tls_skip_verify")? || details.is_on("insecure_tls")?,
                demands_verification: false,
            },
            connections_max: usize::try_from(connections).unwrap_or(1),
            lifetime_s: u64::try_from(lifetime_s).unwrap_or_default(),
        };

        dialect.complete(details, &mut system);
        system.tls.demands_verification = self.enforces_ca && tls::demanding_setting(&system).is_some();
        Ok(Arc::new(system))
    }

    /// Builds a change that only tests whether `account` can log in.
    pub fn trial(&self, account: &Account, revision: u64) -> Result<ExternalChange, Error> {
        let mut system = Arc::unwrap_or_clone(self.system(revision)?);
        // The URL still contains the cluster's own password, so error messages must still mask it.
        let cluster_password = std::mem::replace(&mut system.password, account.password.clone());
        system.username = account.username.clone();
        system.next_password = Zeroizing::default();
        Ok(ExternalChange {
            is_trial: true,
            secrets: vec![cluster_password],
            ..ExternalChange::login(Arc::new(system))
        })
    }

    fn details_without_secrets(&self) -> Map<String, Value> {
        let mut details = self.details.0.clone();
        details.retain(|name, _| !SECRET_DETAILS.contains(&name.as_str()));
        if let Some(Value::String(url)) = details.get_mut("connection_url") {
            *url = ConnectionUrl::parse(url).without_passwords();
        }
        details
    }

    /// Returns the response to a read, which contains no secrets.
    fn to_response(&self) -> ConnectionResponse {
        ConnectionResponse {
            allowed_roles: self.allowed_roles.clone(),
            connection_details: self.details_without_secrets(),
            password_policy: self.password_policy.clone(),
            plugin_name: self.plugin.clone(),
            plugin_version: String::new(),
            root_credentials_rotate_statements: self.root_rotation_statements.clone(),
            skip_static_role_import_rotation: self.skips_import_rotation,
        }
    }
}

/// Loads the connection with this name.
pub fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<Connection>>, Error> {
    stored::load(ctx.view, ctx.barrier, &CONNECTION_RECORDS.key(ctx.barrier, mount_uuid, &[name]), 0)
}

/// Loads the connection that a lease refers to. If the connection was deleted, it is found among the retired
/// connections.
pub fn load_for_lease(
    ctx: &Context<'_>,
    mount_uuid: &str,
    name: &str,
    id: &str,
) -> Result<Stored<Connection>, Error> {
    if let Some(found) = load(ctx, mount_uuid, name)?.filter(|found| found.value.id == id) {
        return Ok(found);
    }
    let retired = stored::load(ctx.view, ctx.barrier, &RETIRED.key(ctx.barrier, mount_uuid, &[id]), 0)?;
    retired.ok_or_else(|| Error::invalid(format!("the configuration of database {name:?} is gone")))
}

/// Loads a role's connection, and checks that the connection allows the role.
///
/// # Errors
/// [`Error::Invalid`]: there is no such connection. [`Error::Refused`]: the connection does not allow the
/// role.
pub fn for_role(ctx: &Context<'_>, mount: &Mount, name: &str, role: &str) -> Result<Connection, Error> {
    let found = load(ctx, mount.uuid(), name)?.ok_or_else(|| unknown(name))?;
    if found.value.allows(role) { Ok(found.value) } else { Err(not_allowed(role)) }
}

pub fn not_allowed(role: &str) -> Error {
    Error::refused(format!("{role:?} is not an allowed role"))
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Keys>, Error> {
    named::list(ctx, mount, &CONNECTION_RECORDS, request.query)
}

pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<ConnectionResponse>, Error> {
    let name = request.param("name");
    let found = load(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&found.value.to_response()))
}

/// Stores a connection's settings. Unless `verify_connection` is false, a login with the settings must
/// succeed first.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConnectionRequest>,
) -> Result<PlanOutcome, Error> {
    let name = request.param("name");
    named::check_name(name)?;
    let before = load(ctx, mount.uuid(), name)?;
    let revision = before.as_ref().map_or(0, |before| before.revision);
    let before = before.map(|before| before.value);

    let ignored = before.as_ref().and_then(Connection::ignored_ca);
    let mut connection = apply_settings(ctx, name, before.clone(), payload)?;
    connection.enforce_ca_unless(ignored.as_ref());

    // The test login must not share the connection pool of the stored settings. The next revision is not
    // known yet, but it is greater than this one.
    let system = connection.system(revision + 1)?;
    check_key_file(&connection.details, &system)?;
    username::check(ctx, &connection.username_template()?)?;
    owners::check_connection(ctx, mount, &connection)?;
    let harms = Vec::from_iter(connection.gss_harm(before.as_ref()));

    let (_, _, usage, ..) = payload.split();
    if usage.parse()?.verify_connection.get()?.unwrap_or(true) {
        match request.changed() {
            None => {
                let login = ExternalChange { harms, ..ExternalChange::login(system) };
                return Ok(PlanOutcome::change(Txn::default(), Box::new(login)));
            }
            Some(ChangeResult { result: Err(message), .. }) => {
                return Err(Error::invalid(format!(
                    "error creating database object: error verifying connection: {message}"
                )));
            }
            Some(_) => {}
        }
    }

    let mut txn = mount.guarded_txn(ctx);
    let key = CONNECTION_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, name, &connection, 0)?;

    let mut reply = Reply { harms, ..Reply::no_content() };
    if ConnectionUrl::parse(&connection.details.text("connection_url")).has_password() {
        reply.status = 200;
        reply.warnings.push(
            "Password found in connection_url, use a templated url to enable root rotation and prevent read access \
             to password information."
                .to_owned(),
        );
    }
    reply.warnings.extend(connection.ignored_ca().map(|ignored| ignored.warning()));
    if revision == 0 {
        reply.warnings.extend(connection.restart_warning()?);
        reply.warnings.extend(connection.sessions_warning()?);
    }
    Ok(Plan { txn, reply }.into())
}

/// Deletes a connection. If it still has users with leases, it is kept as a retired connection, because those
/// users could not be revoked without it.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    let mut txn = mount.guarded_txn(ctx);
    if let Some(found) = load(ctx, mount.uuid(), name)? {
        let key = CONNECTION_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
        txn.require(key.clone(), found.revision);
        txn.delete(key);

        let id = found.value.id.as_str();
        if has_any(ctx.view, ctx.barrier, mount.uuid(), Some(id))? {
            let key = RETIRED.key(ctx.barrier, mount.uuid(), &[id]);
            stored::put(ctx, &mut txn, &key, id, &found.value, 0)?;
        }
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Keeps a lease's connection from before a restore as a retired connection, if the restored state lacks it.
pub fn keep_retired(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    present: &dyn View,
    mount_uuid: &str,
    name: &str,
    id: &str,
) -> Result<(), Error> {
    if load_for_lease(ctx, mount_uuid, name, id).is_ok() {
        return Ok(());
    }
    let retired = RETIRED.key(ctx.barrier, mount_uuid, &[id]);
    if txn.writes.iter().any(|write| write.key == retired) {
        return Ok(());
    }

    for key in [CONNECTION_RECORDS.key(ctx.barrier, mount_uuid, &[name]), retired.clone()] {
        let before = stored::load::<Connection>(present, ctx.barrier, &key, 0)?.map(|found| found.value);
        if let Some(before) = before.filter(|before| before.id == id) {
            return stored::put(ctx, txn, &retired, id, &before, ctx.now_ms + CARRIED_MS_MAX);
        }
    }
    Ok(())
}

/// Returns a transaction that deletes one retired connection without leases, or `None` if there is no such
/// connection.
pub fn clear_retired(ctx: &mut Context<'_>, mount: &Mount) -> Result<Option<Txn>, Error> {
    let prefix = RETIRED.key(ctx.barrier, mount.uuid(), &[]);
    for id in stored::names_below(ctx.view, ctx.barrier, &prefix, 0)? {
        if !has_any(ctx.view, ctx.barrier, mount.uuid(), Some(&id))? {
            let mut txn = mount.guarded_txn(ctx);
            txn.delete(RETIRED.key(ctx.barrier, mount.uuid(), &[&id]));
            return Ok(Some(txn));
        }
    }
    Ok(None)
}

/// Closes the connections to a database by storing its settings unchanged: a new revision gets new connections.
pub fn reset(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<PlanOutcome, Error> {
    let name = request.param("name");
    let found = load(ctx, mount.uuid(), name)?.ok_or_else(|| unknown(name))?;
    let system = found.value.system(found.revision + 1)?;
    match request.changed() {
        None => Ok(PlanOutcome::change(Txn::default(), Box::new(ExternalChange::login(system)))),
        Some(ChangeResult { result: Err(message), .. }) => Err(Error::upstream(message.clone())),
        Some(_) => {
            let key = CONNECTION_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
            let mut txn = mount.guarded_txn(ctx);
            txn.require(key.clone(), found.revision);
            stored::put(ctx, &mut txn, &key, name, &found.value, 0)?;
            Ok(Plan { txn, reply: Reply::no_content() }.into())
        }
    }
}

/// Like [`reset`], for all databases of a plugin, and without testing the login.
pub fn reload(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan<Reloaded>, Error> {
    let plugin = request.param("plugin_name");
    let prefix = CONNECTION_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    let mut txn = mount.guarded_txn(ctx);
    let mut names = Vec::new();
    for name in stored::names_below(ctx.view, ctx.barrier, &prefix, 0)? {
        if let Some(found) =
            load(ctx, mount.uuid(), &name)?.filter(|found| found.value.plugin.as_str() == plugin)
        {
            let key = CONNECTION_RECORDS.key(ctx.barrier, mount.uuid(), &[&name]);
            txn.require(key.clone(), found.revision);
            stored::put(ctx, &mut txn, &key, &name, &found.value, 0)?;
            names.push(name);
        }
    }

    let mut reply = Reply::of(&Reloaded { connections: names.clone(), count: names.len() });
    if names.is_empty() {
        reply.warnings.push("no connections were found with this plugin_name".to_owned());
    }
    Ok(Plan { txn, reply })
}

/// Returns the error for a name that no connection has.
pub fn unknown(name: &str) -> Error {
    Error::unknown_item(format!("there is no database {name:?}: configure it at config/{name}"))
}
