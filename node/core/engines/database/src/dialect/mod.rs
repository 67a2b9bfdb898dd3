//! The kinds of databases: the default statements of each, for roles that have none.

mod details;
mod mongodb;
mod mysql;
pub mod postgresql;
pub mod redis;

use conclave_kernel::Error;
use conclave_kernel::external_change::{ExternalSystem, Protocol};
use zeroize::Zeroizing;

pub use self::details::Details;
use crate::statement::filled;

/// Statements that are carried out together.
pub type Statements = Vec<Zeroizing<String>>;

/// All supported dialects.
static DIALECTS: &[&dyn Dialect] =
    &[&postgresql::POSTGRESQL, &mysql::MYSQL, &mysql::MYSQL_LEGACY, &redis::Redis, &mongodb::MongoDb];

/// A user that statements are about. What is not known is empty.
#[derive(Clone, Copy, Default)]
pub struct User<'a> {
    pub name: &'a str,
    /// As it is sent to the database: plain or hashed.
    pub password: &'a str,
    /// In its place, `SubjectPublicKeyInfo` in Base64.
    pub public_key: &'a str,
    /// When it can no longer log in, in UTC.
    pub expiration: &'a str,
}

/// One kind of database. `given` are the statements of a role, decoded; empty: its own are used.
pub trait Dialect: Sync {
    /// The values of `plugin_name` that select it.
    fn plugins(&self) -> &'static [&'static str];

    fn protocol(&self) -> Protocol;

    /// A Go template for the names of its users.
    fn username_template(&self) -> &'static str;

    /// The settings that it has beside those that all have.
    fn details(&self) -> &'static [&'static str];

    /// Whether its users can have keys and certificates: if the statements of a role say so.
    fn takes_keys(&self) -> bool {
        false
    }

    /// Where it is, with the credentials filled in if they stand there.
    ///
    /// # Errors
    /// [`Error::Invalid`]: something is missing.
    fn url(&self, details: &Details) -> Result<Zeroizing<String>, Error> {
        details.connection_url()
    }

    /// Applies the settings that only this dialect has.
    fn complete(&self, _details: &Details, _system: &mut ExternalSystem) {}

    /// # Errors
    /// [`Error::Invalid`]: the statements are wrong, or missing.
    fn create(&self, user: User<'_>, given: &[String]) -> Result<Statements, Error>;

    /// Nothing, where the driver does it.
    fn set_password(&self, _user: User<'_>, _given: &[String]) -> Result<Statements, Error> {
        Ok(Vec::new())
    }

    /// Nothing, where users do not end by themselves.
    fn set_expiration(&self, _user: User<'_>, _given: &[String]) -> Result<Statements, Error> {
        Ok(Vec::new())
    }

    /// What nodes of earlier releases must know to drop a user that was created so.
    fn revocation_of(&self, _creation: &[String]) -> Vec<String> {
        Vec::new()
    }

    /// The places (`ExternalUser`) at which these statements name a user.
    fn places(&self, _given: &[String]) -> Vec<String> {
        Vec::new()
    }

    /// Whether many users may be dropped in one transaction.
    fn drops_together(&self, _given: &[String]) -> bool {
        false
    }

    /// Nothing, where the driver does it.
    fn drop_user(&self, _user: User<'_>, _given: &[String]) -> Result<Statements, Error> {
        Ok(Vec::new())
    }
}

/// The dialect of a plugin.
pub fn of(plugin: &str) -> Result<&'static dyn Dialect, Error> {
    let found = DIALECTS.iter().copied().find(|dialect| dialect.plugins().contains(&plugin));
    found.ok_or_else(|| {
        let known: Vec<&str> = DIALECTS.iter().flat_map(|dialect| dialect.plugins()).copied().collect();
        Error::invalid(format!("there is no plugin_name {plugin:?}: use one of {}", known.join(", ")))
    })
}

/// # Errors
/// The message for a role that cannot create users.
pub fn no_creation() -> Error {
    Error::invalid("empty creation statements")
}

/// A database that is spoken to in SQL, with `{{name}}` and the like filled in.
pub struct Sql {
    pub plugins: &'static [&'static str],
    pub protocol: Protocol,
    pub details: &'static [&'static str],
    pub username_template: &'static str,
    /// Empty: the driver does it.
    pub set_password: &'static str,
    /// Empty: its users do not end by themselves.
    pub set_expiration: &'static str,
}

impl Sql {
    fn filled(user: User<'_>, given: &[String], own: &str) -> Result<Statements, Error> {
        let values = [
            ("name", user.name),
            ("username", user.name),
            ("password", user.password),
            ("public_key", user.public_key),
            ("expiration", user.expiration),
        ];
        let values: Vec<_> = values.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        match given {
            [] if own.is_empty() => Ok(Vec::new()),
            [] => Ok(vec![filled(own, &values)?]),
            given => given.iter().map(|statement| filled(statement, &values)).collect(),
        }
    }
}

impl Dialect for Sql {
    fn plugins(&self) -> &'static [&'static str] {
        self.plugins
    }

    fn protocol(&self) -> Protocol {
        self.protocol
    }

    fn username_template(&self) -> &'static str {
        self.username_template
    }

    fn details(&self) -> &'static [&'static str] {
        self.details
    }

    fn takes_keys(&self) -> bool {
        true
    }

    fn create(&self, user: User<'_>, given: &[String]) -> Result<Statements, Error> {
        if given.is_empty() { Err(no_creation()) } else { Self::filled(user, given, "") }
    }

    fn set_password(&self, user: User<'_>, given: &[String]) -> Result<Statements, Error> {
        Self::filled(user, given, self.set_password)
    }

    fn set_expiration(&self, user: User<'_>, given: &[String]) -> Result<Statements, Error> {
        Self::filled(user, given, self.set_expiration)
    }

    fn places(&self, given: &[String]) -> Vec<String> {
        match self.protocol {
            Protocol::MySql => given.iter().flat_map(|statement| mysql::hosts(statement)).collect(),
            _ => Vec::new(),
        }
    }

    /// The other databases end a transaction with each of these statements.
    fn drops_together(&self, given: &[String]) -> bool {
        self.protocol == Protocol::PostgreSql && given.iter().all(|statements| only_takes_away(statements))
    }

    fn drop_user(&self, user: User<'_>, given: &[String]) -> Result<Statements, Error> {
        Self::filled(user, given, "")
    }
}

/// Whether these statements are only such as take rights and users away: then none of them ends a transaction. A text with a semicolon
/// in it may be taken for something else, which does no harm.
fn only_takes_away(statements: &str) -> bool {
    const VERBS: [&str; 3] = ["DROP", "REVOKE", "REASSIGN"];
    let mut statements = statements.split(';').map(str::trim).filter(|statement| !statement.is_empty());
    statements.all(|statement| {
        let verb = statement.split_whitespace().next().unwrap_or_default();
        VERBS.iter().any(|known| verb.eq_ignore_ascii_case(known))
    })
}
