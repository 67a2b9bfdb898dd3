//! Ends the access of users of PostgreSQL, and drops them.
//!
//! ```text
//! NOLOGIN -> their sessions end -> their rights go -> DROP ROLE -> they are looked up
//! ```
//!
//! Each step is committed by itself, and the next is tried even if it was refused. A role's own revocation
//! statements replace the last two changes, and run while the user still has their rights. If they fail, the
//! rights are revoked anyway.

use std::time::Duration;

use conclave_kernel::external_change::RevokedUser;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use zeroize::Zeroizing;

use super::{PostgreSql, Refusal, rows};
use crate::executor::{ChangeError, not_dropped};

/// How long sessions may take to end.
const ENDING_MAX: Duration = Duration::from_secs(2);
/// The pause between two checks for remaining sessions.
const ENDING_PAUSE: Duration = Duration::from_millis(20);
/// Restricts the search path, because users may have created functions with the names of the server's own.
const OWN_NAMES_ONLY: &str = "SET LOCAL search_path = pg_catalog, pg_temp";

/// Ends the sessions of the roles `{ids}`. An administrator who is not a superuser needs a role's rights for
/// that. The grant is undone at once, because some rights, such as `rds_iam`, would change how the
/// administrator logs in.
const END_SESSIONS: &str = r"DO $conclave$
DECLARE
    inherits CONSTANT text := CASE WHEN current_setting('server_version_num')::int >= 160000 THEN ' WITH INHERIT TRUE' ELSE '' END;
    session record;
BEGIN
    FOR session IN SELECT pid, usename, usesysid FROM pg_stat_activity WHERE usesysid IN ({ids}) LOOP
        BEGIN
            IF NOT pg_has_role(session.usesysid, 'USAGE') AND NOT pg_has_role('pg_signal_backend', 'USAGE') THEN
                EXECUTE format('GRANT %I TO CURRENT_USER%s', session.usename, inherits);
            END IF;
            PERFORM pg_terminate_backend(session.pid);
            RAISE 'undone';
        EXCEPTION WHEN OTHERS THEN
            NULL;
        END;
    END LOOP;
END
$conclave$";

/// Revokes all memberships and rights from the roles `{ids}`, as far as the administrator may. `DROP OWNED`
/// revokes rights in one go, but also drops what the role owns, so it is used only for roles that own no
/// data. What is left is revoked object by object. Conflicts with other transactions are not caught here, so
/// that the whole transaction is repeated.
const TAKE_RIGHTS: &str = r"DO $conclave$
DECLARE
    is_recent CONSTANT boolean := current_setting('server_version_num')::int >= 160000;
    here CONSTANT oid := (SELECT oid FROM pg_database WHERE datname = current_database());
    commands text[];
    command text;
BEGIN
    FOR step IN 1..3 LOOP
        IF step = 1 THEN
            commands := ARRAY(
                SELECT format('REVOKE %s FROM %s', roleid::regrole, member::regrole)
                    || CASE WHEN is_recent THEN format(' GRANTED BY %s CASCADE', grantor::regrole) ELSE '' END
                FROM pg_auth_members WHERE member IN ({ids}));
        ELSIF step = 2 THEN
            commands := ARRAY(
                SELECT format(CASE WHEN pg_has_role(refobjid, 'USAGE') THEN 'DROP OWNED BY %1$s'
                                   ELSE 'GRANT %1$s TO CURRENT_USER%2$s; DROP OWNED BY %1$s; REVOKE %1$s FROM CURRENT_USER' END,
                              refobjid::regrole, CASE WHEN is_recent THEN ' WITH INHERIT TRUE' ELSE '' END)
                FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid IN ({ids}) GROUP BY refobjid
                HAVING NOT bool_or(deptype = 'o' AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)));
        ELSE
            commands := ARRAY(
                SELECT format('REVOKE ALL ON %s %s FROM %s CASCADE', kind,
                              (pg_identify_object(classid, objid, 0)).identity, refobjid::regrole)
                FROM pg_shdepend JOIN (VALUES
                    ('pg_class', 'TABLE'), ('pg_namespace', 'SCHEMA'), ('pg_database', 'DATABASE'), ('pg_proc', 'ROUTINE'),
                    ('pg_type', 'TYPE'), ('pg_language', 'LANGUAGE'), ('pg_largeobject', 'LARGE OBJECT'),
                    ('pg_tablespace', 'TABLESPACE'), ('pg_foreign_server', 'FOREIGN SERVER'), ('pg_parameter_acl', 'PARAMETER'),
                    ('pg_foreign_data_wrapper', 'FOREIGN DATA WRAPPER')) AS kinds (catalog, kind) ON classid::regclass::text = catalog
                WHERE refclassid = 'pg_authid'::regclass AND refobjid IN ({ids}) AND deptype = 'a' AND dbid IN (0, here)
                UNION
                SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s%s REVOKE ALL ON %s FROM %s', defaclrole::regrole,
                              ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, kind, grantee::regrole)
                FROM pg_default_acl JOIN (VALUES
                    ('r', 'TABLES'), ('S', 'SEQUENCES'), ('f', 'FUNCTIONS'), ('T', 'TYPES'), ('n', 'SCHEMAS'), ('L', 'LARGE OBJECTS'))
                    AS kinds (letter, kind) ON defaclobjtype::text = letter, aclexplode(defaclacl)
                WHERE grantee IN ({ids}) AND grantee <> defaclrole);
        END IF;
        FOREACH command IN ARRAY commands LOOP
            BEGIN
                EXECUTE command;
            EXCEPTION
                WHEN internal_error OR transaction_rollback THEN RAISE;
                WHEN OTHERS THEN NULL;
            END;
        END LOOP;
    END LOOP;
END
$conclave$";

/// A role that exists on the server.
struct Role {
    id: String,
    /// The name, quoted as an identifier.
    name: String,
    has_login: bool,
    /// Whether the role's `VALID UNTIL` has passed.
    has_expired: bool,
}

/// The result of executing statements. After the inner error, the session is still usable.
type ExecuteResult = Result<Result<(), Refusal>, ChangeError>;

/// Returns the OIDs of the roles as a list for SQL.
fn ids(roles: &[Role]) -> String {
    roles.iter().map(|role| role.id.as_str()).collect::<Vec<_>>().join(",")
}

impl PostgreSql {
    pub(super) async fn revoke_users(
        &self,
        users: &[RevokedUser],
        statements: &[Zeroizing<String>],
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let roles = self.roles(users).await?;
        let logins = roles.iter().filter(|role| role.has_login);
        let logins: String = logins.map(|role| format!("ALTER ROLE {} NOLOGIN;", role.name)).collect();
        // A refusal here shows in the final check.
        let _locked = self.execute_own(&logins, deadline).await?;
        let mut has_sessions = self.end_sessions(&roles, deadline).await?;

        let mut made = Ok(());
        if !statements.is_empty() {
            made = self.execute(statements, deadline).await?;
        }
        if statements.is_empty() || made.is_err() {
            let _taken = self.execute_for_roles(TAKE_RIGHTS, &roles, deadline).await?;
            // Try again to end the sessions. For that, the administrator must be granted these roles, which is
            // impossible while they are members of the administrator's own role. Those memberships are revoked
            // now.
            has_sessions = has_sessions && self.end_sessions(&roles, deadline).await?;
        }
        if statements.is_empty() {
            let drops: String =
                roles.iter().map(|role| format!("DROP ROLE IF EXISTS {};", role.name)).collect();
            made = self.execute_own(&drops, deadline).await?;
        }

        // Look the roles up again, and judge the revocation by what is left.
        let left = if roles.is_empty() { Vec::new() } else { self.roles(users).await? };
        let can_log_in = left.iter().any(|role| role.has_login && !role.has_expired);
        match made {
            // The statements have failed only because the user was dropped before, which is no error.
            Err(refusal)
                if users.len() == 1 && left.is_empty() && refusal.code == SqlState::UNDEFINED_OBJECT =>
            {
                Ok(())
            }
            Err(refusal) if can_log_in || left.is_empty() => Err(refusal.message.into()),
            Err(refusal) => Err(not_dropped(&refusal.message)),
            Ok(()) if can_log_in => Err("the user can still log in after the revocation_statements".into()),
            Ok(()) if has_sessions && !left.is_empty() => {
                Err("the user's sessions cannot be ended: grant pg_signal_backend to the cluster's user"
                    .into())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Returns the roles of those users that exist. Each name is also tried in lower case, because the server
    /// folds a name that was not quoted in its statement.
    async fn roles(&self, users: &[RevokedUser]) -> Result<Vec<Role>, ChangeError> {
        let literal = |name: &str| format!("E'{}'", name.replace('\\', r"\\").replace('\'', "''"));
        let names =
            users.iter().flat_map(|user| [literal(&user.name), literal(&user.name.to_ascii_lowercase())]);
        let question = format!(
            "SELECT oid, rolname, rolcanlogin, rolvaliduntil < pg_catalog.now() FROM pg_catalog.pg_roles \
             WHERE rolname IN ({}) AND rolname <> session_user",
            names.collect::<Vec<_>>().join(",")
        );
        self.allowance.renew();
        let found = rows(&self.client, &question).await?;

        let find_row = |name: &str| {
            found.iter().find(|row| row.get(1).is_some_and(|known| known == truncate_name(name)))
        };
        let role = |user: &RevokedUser| {
            let row = find_row(&user.name).or_else(|| find_row(&user.name.to_ascii_lowercase()))?;
            let [id, name, has_login, has_expired] = row.as_slice() else { return None };
            Some(Role {
                // The ID goes into SQL unquoted, so it must be a number.
                id: id.parse::<u64>().ok()?.to_string(),
                name: format!("\"{}\"", name.replace('"', "\"\"")),
                has_login: has_login == "t",
                has_expired: has_expired == "t",
            })
        };
        Ok(users.iter().filter_map(role).collect())
    }

    /// Ends the roles' sessions, and returns whether any are left. It waits for them to end, because they own
    /// their temporary tables until then.
    async fn end_sessions(&self, roles: &[Role], deadline: Instant) -> Result<bool, ChangeError> {
        if roles.is_empty() {
            return Ok(false);
        }

        let question =
            format!("SELECT 1 FROM pg_catalog.pg_stat_activity WHERE usesysid IN ({}) LIMIT 1", ids(roles));
        let until = deadline.min(Instant::now() + ENDING_MAX);
        let mut has_tried = false;
        while !rows(&self.client, &question).await?.is_empty() {
            if Instant::now() >= until && has_tried {
                return Ok(true);
            }
            let _ended = self.execute_for_roles(END_SESSIONS, roles, deadline).await?;
            tokio::time::sleep(ENDING_PAUSE).await;
            has_tried = true;
        }
        Ok(false)
    }

    /// Executes one of this file's code blocks, with the roles' OIDs in place of `{ids}`.
    async fn execute_for_roles(&self, code: &str, roles: &[Role], deadline: Instant) -> ExecuteResult {
        if roles.is_empty() {
            Ok(Ok(()))
        } else {
            self.execute_own(&code.replace("{ids}", &ids(roles)), deadline).await
        }
    }

    /// Executes statements of the driver itself, with a safe search path.
    async fn execute_own(&self, statements: &str, deadline: Instant) -> ExecuteResult {
        if statements.is_empty() {
            return Ok(Ok(()));
        }
        self.execute(&[OWN_NAMES_ONLY, statements].map(|text| Zeroizing::new(text.to_owned())), deadline)
            .await
    }
}

/// Truncates a name to the length that the server stores. Like the server, it drops a character that does
/// not fit completely.
fn truncate_name(name: &str) -> &str {
    const NAME_BYTES_MAX: usize = 63;
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_is_cut_before_a_character_that_does_not_fit() {
        assert_eq!(truncate_name("short"), "short");
        assert_eq!(truncate_name(&"a".repeat(64)), "a".repeat(63));
        assert_eq!(truncate_name(&"é".repeat(32)), "é".repeat(31));
    }
}
