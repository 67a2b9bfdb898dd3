//! `config/connection`: the broker, and how the cluster logs in there.

use std::sync::Arc;

use conclave_access::policy::password_api;
use conclave_credentials::{connection, records, username};
use conclave_kernel::backend::importable::Importable;
use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalSystem, Protocol, TlsSettings};
use conclave_kernel::hold::Hold;
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack, Source};
use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, PlanOutcome, Reply, Request, base62};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use url::Url;
use zeroize::Zeroizing;

pub const PATH: &str = "config/connection";
pub const IMPORT: Importable =
    Importable { pattern: PATH, writes: &[PATH], state: Some(connection::state), plan: import };
pub const OBJECT: ObjectType = ObjectType { patterns: &[PATH], read: object, put_back };

/// Maximum number of concurrent requests to the broker.
const CONNECTIONS_MAX: usize = 4;
/// Longest value of a setting, in bytes.
const SETTING_BYTES_MAX: usize = 64 * 1024;
/// Vault's default template, except that the display name is truncated so that the name is never too long.
const USERNAME_TEMPLATE: &str = r#"{{ printf "%s-%s" (.DisplayName | truncate 90) (uuid) }}"#;
/// Length of a password if there is no password policy.
const PASSWORD_CHARACTERS: usize = 36;

#[derive(Request)]
pub struct ConnectionRequest {
    /// URL of the broker's management API.
    #[api(required, bytes_max = SETTING_BYTES_MAX)]
    connection_uri: String,
    /// The administrator that the cluster logs in as.
    #[api(required, bytes_max = SETTING_BYTES_MAX)]
    username: String,
    /// The password of that user.
    #[api(required, bytes_max = SETTING_BYTES_MAX)]
    password: Zeroizing<String>,
    /// The CA certificates that may sign the broker's certificate, in PEM. Default: the system's.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    tls_ca: String,
    /// The password policy for new users.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    password_policy: String,
    /// Template for the names of new users.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    username_template: String,
    /// Whether to test the login before the settings are stored. Default: true.
    #[api(default = true)]
    verify_connection: bool,
}

/// The stored configuration of the broker.
#[derive(Clone, Serialize, Deserialize)]
pub struct Connection {
    /// The URL of the management API, without a trailing slash.
    uri: String,
    pub username: String,
    password: Zeroizing<String>,
    password_policy: String,
    username_template: String,
    /// The CA certificates that may sign the broker's certificate, as PEM. If empty, the node's system CAs
    /// are used.
    tls_ca: String,
}

impl Connection {
    fn new(given: ConnectionRequest) -> Result<Self, Error> {
        for (name, value) in [
            ("connection_uri", &given.connection_uri),
            ("username", &given.username),
            ("password", &given.password),
        ] {
            if value.is_empty() {
                return Err(Error::invalid(format!("missing {name}")));
            }
        }

        Ok(Self {
            uri: base_url(&given.connection_uri)?,
            username: given.username,
            password: given.password,
            password_policy: given.password_policy,
            username_template: given.username_template,
            tls_ca: given.tls_ca,
        })
    }

    /// Returns the broker's address and login, in the form that the driver uses. The mount's uuid identifies
    /// the connection pool.
    pub fn system(&self, mount_uuid: &str, revision: u64) -> Arc<ExternalSystem> {
        Arc::new(ExternalSystem {
            id: mount_uuid.to_owned(),
            revision,
            protocol: Protocol::RabbitMq,
            url: Zeroizing::new(self.uri.clone()),
            username: self.username.clone(),
            password: self.password.clone(),
            next_password: Zeroizing::default(),
            tls: TlsSettings { authorities: self.tls_ca.clone(), ..TlsSettings::default() },
            connections_max: CONNECTIONS_MAX,
            lifetime_s: 0,
        })
    }

    fn ignored_ca(&self) -> Option<IgnoredCa> {
        IgnoredCa::of_url("tls_ca", &self.tls_ca, &self.uri)
    }

    fn username_template(&self) -> &str {
        if self.username_template.is_empty() { USERNAME_TEMPLATE } else { &self.username_template }
    }

    pub fn make_username(
        &self,
        ctx: &mut Context<'_>,
        display_name: &str,
        role: &str,
    ) -> Result<String, Error> {
        username::generate(ctx, self.username_template(), display_name, role)
    }

    pub fn make_password(&self, ctx: &mut Context<'_>) -> Result<Zeroizing<String>, Error> {
        if self.password_policy.is_empty() {
            return Ok(Zeroizing::new(base62::random(PASSWORD_CHARACTERS, ctx.rng)));
        }
        password_api::generate(ctx, &self.password_policy)
    }
}

/// Returns the base URL that paths are appended to. Credentials in the URL are removed, because the
/// `username` and `password` settings apply.
fn base_url(uri: &str) -> Result<String, Error> {
    let parsed = Url::parse(uri).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = parsed.ok_or_else(|| {
        Error::invalid(
            "connection_uri must be the address of the management API, such as https://broker.example:15671",
        )
    })?;

    // These calls fail only for a URL without a host, which an HTTP URL always has.
    let _has_host = url.set_username("").and_then(|()| url.set_password(None));
    url.set_query(None);
    url.set_fragment(None);
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Stores the connection's settings. Unless `verify_connection` is false, a login with the settings must
/// succeed first.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConnectionRequest>,
) -> Result<PlanOutcome, Error> {
    let given = payload.parse()?;
    let verify_connection = given.verify_connection;
    let connection = Connection::new(given)?;
    username::check(ctx, connection.username_template())?;

    let before = connection::load::<Connection>(ctx, mount.uuid())?;
    let revision = before.as_ref().map_or(0, |before| before.revision);
    let warning =
        IgnoredCa::check(connection.ignored_ca(), before.and_then(|before| before.value.ignored_ca()))?;

    if verify_connection {
        match request.changed() {
            None => {
                // The test login must not share the connection pool of the stored settings. The next revision
                // is not known yet, but it is greater than this one.
                let login = ExternalChange::login(connection.system(mount.uuid(), revision + 1));
                return Ok(PlanOutcome::change(Txn::default(), Box::new(login)));
            }
            Some(ChangeResult { result: Err(message), .. }) => {
                return Err(Error::invalid(format!("failed to validate the connection: {message}")));
            }
            Some(_) => {}
        }
    }

    let mut txn = mount.guarded_txn(ctx);
    connection::put(ctx, &mut txn, mount.uuid(), revision, &connection)?;
    Ok(Plan { txn, reply: Reply { warnings: Vec::from_iter(warning), ..Reply::no_content() } }.into())
}

fn import(ctx: &mut Context<'_>, mount: &Mount, _: &str, body: &Map<String, Value>) -> Result<Txn, Error> {
    let connection = Connection::new(ConnectionRequest::parse(body)?)?;
    username::check(ctx, connection.username_template())?;

    let mut txn = mount.guarded_txn(ctx);
    let revision = connection::load::<Connection>(ctx, mount.uuid())?.map_or(0, |before| before.revision);
    connection::put(ctx, &mut txn, mount.uuid(), revision, &connection)?;
    Hold::add_imported(ctx, &mut txn, mount.uuid())?;
    Ok(txn)
}

fn object(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let connection: Connection = source.parse()?;
    let summary = json!({
        "connection_uri": connection.uri,
        "username": connection.username,
        "password_policy": connection.password_policy,
        "username_template": connection.username_template,
        "tls_ca": connection.tls_ca,
    });
    let object = Object::new("connection", PATH.to_owned(), &connection, summary);
    Ok(vec![object.with_password(&Connection { password: Zeroizing::default(), ..connection })])
}

fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut connection: Connection = earlier.parse()?;
    if let Some(present) = earlier.present::<Connection>(ctx)? {
        // The stored password must not be sent to another address. An ordinary write cannot do that either, because it
        // must bring the password.
        if present.uri != connection.uri {
            return Err(Error::invalid(
                "that version is for another broker: write it again, with its password",
            ));
        }
        connection.username = present.username;
        connection.password = present.password;
    }
    earlier.put(ctx, &connection)
}

/// Returns the ignored CA of a stored connection, for `doctor`.
pub fn find_ignored_ca(source: &Source<'_>) -> Result<Option<(String, IgnoredCa)>, Error> {
    Ok(source.parse::<Connection>()?.ignored_ca().map(|ignored| (PATH.to_owned(), ignored)))
}

pub fn references(ctx: &Context<'_>, mounts: &MountTable, source: &Source<'_>) -> records::References {
    let policy = source.parse::<Connection>()?.password_policy;
    records::needs_password_policy(ctx, records::api_path(mounts, source, PATH), &policy)
}

/// Merges the connection in a restore. A password that was configured since the backup is kept, if it is for
/// the same broker and user.
pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some((restored, newer)) = records::restored_and_newer::<Connection>(ctx, difference)? else {
        return Ok(());
    };
    let is_same_login = newer.uri == restored.uri && newer.username == restored.username;
    if !is_same_login || newer.password == restored.password {
        return Ok(());
    }

    difference.count(Outcome::Kept, "RabbitMQ passwords", 1);
    difference.put(ctx, txn, &Connection { password: newer.password, ..restored })
}
