//! Parses a `connection_url` as Vault's driver does. The PostgreSQL library knows only some of its
//! parameters.
//!
//! Parameters are those of libpq, such as `target_session_attrs` and `sslnegotiation`. Unknown ones, such as
//! `search_path`, go to the server. `passfile`, `service`, `sslcrl`, `sslpassword` and `sslinline` are
//! refused. `sslmode=verify-full` checks the certificate against `tls_ca`, `sslrootcert` or the system's CAs.

use std::path::Path;

use conclave_kernel::external_change::connection_url::{ConnectionUrl, POSTGRESQL_PARAMETERS};
use conclave_kernel::external_change::{ExternalSystem, TlsSettings};
use tokio_postgres::Config;
use tokio_postgres::config::{SslMode, SslNegotiation};

use super::describe;
use crate::tls_files;
use crate::trust::Check;

/// The `application_name` that the server's operators see.
const APPLICATION: &str = "conclave";
/// Parameters that tune features which this driver does not have.
const IGNORED: [&str; 16] = [
    "default_query_exec_mode",
    "statement_cache_capacity",
    "statement_cache_mode",
    "description_cache_capacity",
    "prefer_simple_protocol",
    "binary_parameters",
    "disable_prepared_binary_result",
    "min_read_buffer_size",
    "client_encoding",
    "fallback_application_name",
    "keepalives_count",
    "sslcompression",
    "sslsni",
    "gssencmode",
    "krbsrvname",
    "krbspn",
];
/// Parameters that would read more of the node's files, or put keys into the URL.
const REFUSED: [&str; 6] = ["passfile", "service", "servicefile", "sslcrl", "sslpassword", "sslinline"];
const IS_READ_ONLY: &str = "SHOW transaction_read_only";
const IS_STANDBY: &str = "SELECT pg_catalog.pg_is_in_recovery()";

pub struct Settings {
    pub config: Config,
    pub tls: TlsSettings,
    pub check: Check,
    /// The kind of server that is wanted, or `None` if any server will do.
    pub target: Option<Target>,
}

/// A query, with the answer that identifies the wanted server among several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    pub question: &'static str,
    pub answer: &'static str,
    /// The error for a server that answers otherwise.
    pub complaint: &'static str,
}

impl Settings {
    /// Parses the system's URL, and reads the files that it names.
    ///
    /// # Errors
    /// Returns an error message if the URL or one of its files is invalid.
    pub fn parse(system: &ExternalSystem) -> Result<Self, String> {
        let url = ConnectionUrl::parse(&system.url);

        // Sort the parameters into those for the library, those for the server, and those handled here.
        let mut known = Vec::new();
        let mut options = Vec::new();
        let mut own_files = Vec::new();
        let mut mode = "";
        let mut authorities = "";
        let mut wanted = "any";
        for parameter in &url.parameters {
            let value = parameter.value.as_str();
            match parameter.name {
                "sslmode" => mode = value,
                "sslrootcert" => authorities = value,
                "sslcert" | "sslkey" if value.is_empty() => {}
                "sslcert" | "sslkey" => own_files.push(Path::new(value)),
                "target_session_attrs" => wanted = value,
                "options" => options.push(value.to_owned()),
                name if POSTGRESQL_PARAMETERS.contains(&name) => known.push(parameter.written),
                name if IGNORED.contains(&name) || name.starts_with("pool_") => {}
                name if REFUSED.contains(&name) => {
                    return Err(format!(
                        "connection_url: {name} is not supported: use the settings password, tls_ca, tls_certificate and private_key"
                    ));
                }
                // A run-time parameter. The server refuses those that it does not know.
                name => options.push(format!("-c {}={}", escape(name), escape(value))),
            }
        }

        let mut config: Config =
            url.with(&known).parse().map_err(|error| format!("connection_url: {}", describe(&error)))?;
        if !options.is_empty() {
            config.options(options.join(" "));
        }
        if config.get_application_name().is_none() {
            config.application_name(APPLICATION);
        }

        if authorities == "system" {
            mode = "verify-full";
            authorities = "";
        }
        let (mut mode, check) = tls_mode(mode, config.get_ssl_negotiation() == SslNegotiation::Direct)?;
        // Every mode checks the certificate if there is a CA, so only encryption must be enforced here.
        if system.tls.demands_verification {
            mode = SslMode::Require;
        }
        config.ssl_mode(mode);

        let ca_file = if authorities.is_empty() { None } else { Some(Path::new(authorities)) };
        let tls = match mode {
            SslMode::Disable => system.tls.clone(),
            _ => tls_files::complete_settings(&system.tls, ca_file, &own_files)?,
        };

        Ok(Self { config, tls, check, target: target(wanted)? })
    }
}

/// Escapes `text` as one word of `options`.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character == '\\' || character.is_ascii_whitespace() {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Parses `sslmode`. A direct TLS handshake (`is_direct`) cannot fall back to a plain connection.
fn tls_mode(mode: &str, is_direct: bool) -> Result<(SslMode, Check), String> {
    Ok(match mode {
        "disable" => (SslMode::Disable, Check::IfConfigured),
        "" | "allow" | "prefer" if !is_direct => (SslMode::Prefer, Check::IfConfigured),
        "" | "allow" | "prefer" | "require" => (SslMode::Require, Check::IfConfigured),
        "verify-ca" => (SslMode::Require, Check::Authority),
        "verify-full" => (SslMode::Require, Check::Name),
        _ => {
            return Err(
                "sslmode must be disable, allow, prefer, require, verify-ca or verify-full".to_owned()
            );
        }
    })
}

/// What a server must be unless the URL says otherwise. A standby may not have a user yet, and would confirm that they are gone.
pub const WRITABLE: Target =
    Target { question: IS_READ_ONLY, answer: "off", complaint: "the database does not allow writes" };

/// Parses `target_session_attrs`.
fn target(wanted: &str) -> Result<Option<Target>, String> {
    let (question, answer, complaint) = match wanted {
        // Users cannot be created at a standby, so `prefer-standby` does not look for one.
        "any" | "prefer-standby" => return Ok(None),
        "read-write" => return Ok(Some(WRITABLE)),
        "read-only" => (IS_READ_ONLY, "on", "the database is not read only"),
        "primary" => (IS_STANDBY, "f", "the server is a standby"),
        "standby" => (IS_STANDBY, "t", "the server is not a standby"),
        _ => {
            return Err(
                "target_session_attrs must be any, read-write, read-only, primary, standby or prefer-standby"
                    .to_owned(),
            );
        }
    };
    Ok(Some(Target { question, answer, complaint }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::tests::change;

    fn of(url: &str) -> Result<Settings, String> {
        Settings::parse(&change(url.to_owned()).system)
    }

    #[test]
    fn all_modes_of_tls_are_known() {
        for (url, mode, check) in [
            ("postgresql://u:p@h/d?sslmode=verify-full&connect_timeout=5", SslMode::Require, Check::Name),
            (
                "postgresql://u:sslmode=p@h/d?sslmode=disable&sslrootcert=none",
                SslMode::Disable,
                Check::IfConfigured,
            ),
            ("postgresql://u@h?sslrootcert=system", SslMode::Require, Check::Name),
            ("postgresql://u@h?sslnegotiation=direct", SslMode::Require, Check::IfConfigured),
            ("host=h sslmode='verify-ca' user=u", SslMode::Require, Check::Authority),
            ("host=h user=u", SslMode::Prefer, Check::IfConfigured),
        ] {
            let found = of(url).unwrap();
            assert_eq!(
                (found.config.get_ssl_mode(), found.check, found.config.get_user()),
                (mode, check, Some("u")),
                "{url}"
            );
        }
        for wrong in ["host=h sslmode=maybe", "host=h passfile=p", "host=h target_session_attrs=best"] {
            assert!(of(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn parameters_that_no_driver_knows_are_the_servers() {
        let found = of("postgresql://h/d?search_path=a,+b&default_query_exec_mode=exec&options=-c%20x.y%3D1")
            .unwrap();
        assert_eq!(found.config.get_options(), Some(r"-c search_path=a,\ b -c x.y=1"));
    }
}
