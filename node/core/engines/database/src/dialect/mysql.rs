//! MySQL and MariaDB. A name may have accounts at several hosts: so the driver drops users and sets passwords, as it can look them up.

use conclave_kernel::external_change::Protocol;

use super::Sql;

pub static MYSQL: Sql = Sql {
    plugins: &["mysql-database-plugin", "mysql-aurora-database-plugin", "mysql-rds-database-plugin"],
    protocol: Protocol::MySql,
    details: DETAILS,
    username_template: r#"{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time) | truncate 32 }}"#,
    set_password: "",
    set_expiration: "",
};

/// Before MySQL 5.7, whose names have 16 characters at most.
pub static MYSQL_LEGACY: Sql = Sql {
    plugins: &["mysql-legacy-database-plugin"],
    protocol: Protocol::MySql,
    details: DETAILS,
    username_template: r#"{{ printf "v-%s-%s-%s" (.RoleName | truncate 4) (random 20) | truncate 16 }}"#,
    set_password: "",
    set_expiration: "",
};

const DETAILS: &[&str] = &["tls_ca", "tls_certificate_key", "tls_server_name", "tls_skip_verify"];
const QUOTES: [char; 3] = ['\'', '"', '`'];

/// The hosts at which a statement names the user. None, if it leaves that to a procedure.
pub fn hosts(statement: &str) -> Vec<String> {
    let statement = statement.replace("{{username}}", "{{name}}");
    let parts: Vec<&str> = statement.split("{{name}}").collect();
    let host = |around: &[&str]| {
        let after = around[1].strip_prefix(QUOTES).unwrap_or(around[1]).trim_start();
        let Some(host) = after.strip_prefix('@').map(str::trim_start) else {
            let word = around[0].trim_end_matches(QUOTES).split_whitespace().next_back()?;
            let is_account = ["USER", "EXISTS", "TO"].iter().any(|known| word.eq_ignore_ascii_case(known));
            return is_account.then(|| "%".to_owned());
        };
        let host = match host.strip_prefix(QUOTES) {
            Some(quoted) => quoted.split(QUOTES).next(),
            None => {
                host.split(|character: char| character.is_whitespace() || ",;".contains(character)).next()
            }
        };
        host.map(str::to_owned)
    };
    parts.windows(2).filter_map(host).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_found_however_they_are_quoted() {
        let statement = "CREATE USER '{{name}}'@'127.0.%', `{{username}}` @ `::1`, {{name}}@localhost; grant a to \"{{name}}\"";
        assert_eq!(hosts(statement), ["127.0.%", "::1", "localhost", "%"]);
        assert!(hosts("CALL make_user('{{name}}', '{{password}}')").is_empty());
    }
}
