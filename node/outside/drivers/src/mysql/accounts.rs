//! Revokes the accounts of a MySQL or MariaDB user, and sets their passwords. A user has one account for each
//! of their hosts.
//!
//! ```text
//! ACCOUNT LOCK -> their sessions end -> their rights go -> DROP USER -> they are looked up
//! ```
//!
//! Each step is tried even if the previous one was refused. A role's own revocation statements replace the
//! last two changes, and run while the user still has their rights. If they fail, the rights are revoked
//! anyway.

use conclave_kernel::external_change::{NewPassword, RevokedUser};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Error, Row};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{MySql, change_error};
use crate::executor::{ChangeError, not_dropped};

const ANY_HOST: &str = "%";
/// The error code of `ALTER USER` and `DROP USER` for an account that does not exist.
const NO_ACCOUNT: u16 = 1_396;
/// The error codes of the forms of `REVOKE` for an account or a grant that does not exist.
const NO_GRANT: [u16; 3] = [1_141, 1_147, 1_269];
const NO_SESSION: u16 = 1_094;
/// The most accounts of one name that are handled.
const ACCOUNTS_MAX: usize = 1_000;
/// The most sessions that are ended at a time.
const SESSIONS_MAX: usize = 100_000;

/// The accounts of a user that were found.
#[derive(Default)]
struct Accounts {
    /// The accounts, quoted as statements name them.
    names: Vec<String>,
    /// Whether the server has listed the accounts, so that there are no others.
    are_listed: bool,
    /// Whether any account could not be locked.
    has_unlocked: bool,
}

fn account(name: &str, host: &str) -> String {
    format!("`{}`@`{}`", name.replace('`', "``"), host.replace('`', "``"))
}

impl MySql {
    pub(super) async fn revoke_user(
        &mut self,
        user: &RevokedUser,
        statements: &[Zeroizing<String>],
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let found = self.lock(user, deadline).await?;
        let ended = self.end_sessions(&user.name, deadline).await?;

        let mut made = self.execute_all(statements, deadline).await?;
        if statements.is_empty() || made.is_err() {
            for account in &found.names {
                let _taken = self
                    .execute(&format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {account}"), deadline)
                    .await?;
            }
        }
        if statements.is_empty() {
            for account in &found.names {
                made = made.and(self.execute(&format!("DROP USER {account}"), deadline).await?);
            }
        }

        // Look the accounts up again, and judge the revocation by what is left.
        let left = self.lock(user, deadline).await?;
        if !found.are_listed && found.names.is_empty() && !user.are_places_certain {
            return Err(
                "the user is at none of the hosts that its role names: grant SELECT on mysql.user to the \
                 cluster's user, so that it can search all hosts"
                    .into(),
            );
        }

        match made {
            // The statements have failed only because the user was dropped before, which is no error.
            Err(error)
                if left.names.is_empty() && (error.code == NO_ACCOUNT || NO_GRANT.contains(&error.code)) =>
            {
                ended
            }
            Err(error) if left.has_unlocked || left.names.is_empty() => Err(error.to_string().into()),
            Err(error) => Err(not_dropped(&error.to_string())),
            Ok(()) if left.has_unlocked && left.are_listed => {
                Err("the user can still log in after the revocation_statements".into())
            }
            Ok(()) => ended,
        }
    }

    /// Locks the user's existing accounts, and returns them. If the server does not list them, the role's
    /// hosts and `%` are tried.
    async fn lock(&mut self, user: &RevokedUser, deadline: Instant) -> Result<Accounts, ChangeError> {
        let listed = self.hosts(&user.name).await?;
        let mut found = Accounts { are_listed: listed.is_some(), ..Accounts::default() };
        let likely_hosts = || {
            let named = user.places.iter().filter(|host| *host != ANY_HOST).cloned();
            named.chain([ANY_HOST.to_owned()]).collect()
        };

        for host in listed.unwrap_or_else(likely_hosts) {
            let account = account(&user.name, &host);
            match self.execute(&format!("ALTER USER {account} ACCOUNT LOCK"), deadline).await? {
                Err(error) if error.code == NO_ACCOUNT && !found.are_listed => continue,
                locked => found.has_unlocked |= locked.is_err(),
            }
            found.names.push(account);
        }
        Ok(found)
    }

    /// Returns the hosts of a user's accounts, or `None` if the cluster's user may not list them.
    async fn hosts(&mut self, name: &str) -> Result<Option<Vec<String>>, ChangeError> {
        let question =
            format!("SELECT host FROM mysql.user WHERE user = X'{}' AND host <> ''", hex::encode(name));
        let add = |mut hosts: Vec<String>, row: Row| {
            if hosts.len() < ACCOUNTS_MAX
                && let Some(host) = text(&row, 0)
            {
                hosts.push(host);
            }
            hosts
        };
        match self.connection.query_fold(question, Vec::new(), add).await {
            Ok(hosts) => Ok(Some(hosts)),
            Err(Error::Server(_)) => Ok(None),
            Err(error) => Err(change_error(&error)),
        }
    }

    /// Ends the user's sessions, because a session keeps its rights on a database even after its user is
    /// dropped. Without the privilege `PROCESS`, the sessions of other users are not visible. The inner error is
    /// a refusal by the server, after which the revocation goes on.
    async fn end_sessions(
        &mut self,
        name: &str,
        deadline: Instant,
    ) -> Result<Result<(), ChangeError>, ChangeError> {
        let add = |mut ids: Vec<u64>, row: Row| {
            // The columns are Id, User, Host, db and Command.
            let belongs_to_user = text(&row, 1).as_deref() == Some(name);
            let is_killed = text(&row, 4).as_deref() == Some("Killed");
            if belongs_to_user
                && !is_killed
                && ids.len() < SESSIONS_MAX
                && let Some(id) = text(&row, 0).and_then(|id| id.parse().ok())
            {
                ids.push(id);
            }
            ids
        };
        let ids = match self.connection.query_fold("SHOW PROCESSLIST", Vec::new(), add).await {
            Ok(ids) => ids,
            Err(error @ Error::Server(_)) => return Ok(Err(change_error(&error))),
            Err(error) => return Err(change_error(&error)),
        };

        let mut ended = Ok(());
        for id in ids {
            if let Err(error) = self.execute(&format!("KILL CONNECTION {id}"), deadline).await?
                && error.code != NO_SESSION
            {
                let right = "CONNECTION_ADMIN (in MariaDB: CONNECTION ADMIN)";
                ended = Err(format!(
                    "a session of the user is still open: grant {right} to the cluster's user: {error}"
                )
                .into());
            }
        }
        Ok(ended)
    }

    /// Sets the password at all hosts of the user. For the cluster's own user, it is set only at the hosts
    /// from which the cluster may log in, so that `root@localhost` stays with the operators.
    pub(super) async fn set_passwords(
        &mut self,
        new: &NewPassword,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        // A backslash escapes a quote in some SQL modes and not in others, so no quoting is safe in all.
        if new.password.contains(['\\', '\0']) {
            return Err("password must not have a backslash".into());
        }

        let own: Option<Row> = self
            .connection
            .query_first("SELECT CURRENT_USER()")
            .await
            .map_err(|error| change_error(&error))?;
        let own = own.and_then(|row| text(&row, 0)).unwrap_or_default();
        let mut hosts = match own.rsplit_once('@') {
            Some((name, host)) if name == new.username => vec![ANY_HOST.to_owned(), host.to_owned()],
            _ => self.hosts(&new.username).await?.unwrap_or_else(|| vec![ANY_HOST.to_owned()]),
        };
        hosts.dedup();

        let password = Zeroizing::new(new.password.replace('\'', "''"));
        let mut made = Err(format!("there is no user {:?}", new.username).into());
        for host in hosts {
            let account = account(&new.username, &host);
            let statement =
                Zeroizing::new(format!("ALTER USER {account} IDENTIFIED BY '{}'", password.as_str()));
            match self.execute(&statement, deadline).await? {
                Ok(()) => made = Ok(()),
                Err(error) if error.code == NO_ACCOUNT => {
                    made = made.map_err(|_| ChangeError::from(error.to_string()));
                }
                Err(error) => return Err(error.to_string().into()),
            }
        }
        made
    }
}

fn text(row: &Row, column: usize) -> Option<String> {
    row.get_opt(column)?.ok()
}
