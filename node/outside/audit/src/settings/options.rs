//! Converts a device's options, named as in Vault, into settings. The device comes from the API or from an
//! `audit` block. An option is refused if it would let a client choose a file outside the audit folders, read
//! a file of the node, or weaken the audit log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use conclave_proto::duration;
use conclave_schema::Choice as _;
use conclave_system::audit::Enabled;
use reqwest::Url;

use crate::settings::{
    DeviceHeaders, DeviceSection, DeviceSettings, Rotation, SettingsError, Target, Type, fault, file_mode,
};

/// The option whose values are secrets.
const HEADERS: &str = "headers";
const FILTER: &str = "filter";

/// Options of Vault that are fixed here, because audit records are the same for all devices. Each row has the
/// option, its accepted values, and the explanation that an error message gives for other values.
const FIXED: [(&str, &[&str], &str); 6] = [
    (
        "skip_test",
        &["false", "0"],
        "a required device must accept a test record first: set required=false for a device that cannot \
         accept records yet",
    ),
    ("format", &["json"], "records are JSON"),
    (
        "log_raw",
        &["false", "0"],
        "secrets are logged only as hashes: use sys/audit-hash to get the hash of a text",
    ),
    (
        "hmac_accessor",
        &["true", "1"],
        "accessors are logged only as hashes: use sys/audit-hash to get the hash of one",
    ),
    ("elide_list_responses", &["false", "0"], "list responses are logged completely, as hashes"),
    ("prefix", &[""], "each line begins with its JSON object: the field \"chain\" there names the device"),
];

/// The fixed options for which Vault's manual recommends other values. A client that sets such a value gets a
/// warning instead of an error. The value is ignored, so the records reveal no more than usual.
const TOLERATED: [&str; 3] = ["hmac_accessor", "elide_list_responses", "skip_test"];

/// Lists the options of a type of device, for an error message.
fn option_names(r#type: Type) -> &'static str {
    match r#type {
        Type::File => {
            "file_path, mode, sync, rotate_bytes, rotate_duration, rotate_max_files, filter, required, limit_ms"
        }
        Type::Syslog => "facility, tag, address, ca_pem, message_max_bytes, filter, required, limit_ms",
        Type::Socket => "address, socket_type, write_timeout, ca_pem, filter, required, limit_ms",
        Type::Http => "uri, headers, ca_pem, filter, required, limit_ms",
    }
}

/// Removes the unsupported option values that can safely be ignored, and returns a warning for each.
///
/// `is_configured` says that the device comes from a configuration file. More options are ignored then,
/// because the node should start with stricter records rather than not at all.
pub fn remove_idle(enabled: &mut Enabled, is_configured: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    enabled.options.retain(|option, value| {
        if !is_configured && !TOLERATED.contains(&option.as_str()) {
            return true;
        }

        let explanation = match FIXED.iter().find(|(fixed, ..)| *fixed == option.as_str()) {
            // An accepted value stays, except that `skip_test` is dropped without a warning.
            Some((_, values, _)) if values.contains(&value.as_str()) => return option != "skip_test",
            Some((.., explanation)) => *explanation,
            None if option == "mode" && file_mode(value).is_none() => "it can be 0600 or 0640",
            None => return true,
        };
        warnings.push(format!("the option {option:?} has no effect: {explanation}"));
        false
    });
    warnings
}

/// Converts the options of `enabled` into settings. The file of a `file` device must be in `folder` or in one
/// of `extra_folders`.
///
/// # Errors
/// [`SettingsError`]: an option is unknown, unsupported or invalid.
pub fn settings(
    enabled: &Enabled,
    folder: &Path,
    extra_folders: &[PathBuf],
) -> Result<DeviceSettings, SettingsError> {
    let mut settings = section(enabled, folder, extra_folders)?.complete()?;
    let by_disk = Rotation::by_disk(settings.target.extra_folder().unwrap_or(folder));
    if enabled.is_limited_by_disk
        && let Target::File { rotation, .. } = &mut settings.target
    {
        *rotation = by_disk;
    }
    Ok(settings)
}

/// Converts the options of `enabled` into the equivalent `[[audit]]` section of a TOML file.
pub fn section(
    enabled: &Enabled,
    folder: &Path,
    extra_folders: &[PathBuf],
) -> Result<DeviceSection, SettingsError> {
    let name = enabled.name.as_str();
    let r#type = Type::from_name(&enabled.r#type)
        .ok_or_else(|| fault(name, "its type must be file, syslog, socket or http"))?;

    let mut section = DeviceSection::new(r#type, name);
    let mut socket_type = None;
    for (option, value) in &enabled.options {
        match (option.as_str(), r#type) {
            ("file_path" | "path", Type::File) => {
                let (file, extra_folder) = locate_file(value, folder, extra_folders);
                section.path = Some(file.to_owned());
                section.extra_folder = extra_folder;
            }
            ("mode", Type::File) => section.mode = Some(value.clone()),
            ("sync", Type::File) => section.sync = Some(boolean(name, option, value)?),
            ("rotate_bytes", Type::File) => section.rotate_bytes = Some(number(name, option, value)?),
            ("rotate_duration", Type::File) => section.rotate_duration = Some(value.clone()),
            ("rotate_max_files", Type::File) => section.rotate_max_files = Some(number(name, option, value)?),
            ("tag", Type::Syslog) => section.tag = Some(value.clone()),
            ("facility", Type::Syslog) => section.facility = Some(value.clone()),
            ("socket_type", Type::Socket) => socket_type = Some(value.as_str()),
            ("write_timeout", Type::Socket) => section.limit_ms = Some(timeout_ms(name, value)?),
            (HEADERS, Type::Http) => {
                section.headers = Some(DeviceHeaders::parse(value).map_err(|error| fault(name, &error))?);
            }
            ("address" | "uri", Type::Syslog | Type::Socket | Type::Http) => {
                section.address = Some(value.clone());
            }
            ("ca_pem", Type::Syslog | Type::Socket | Type::Http) => {
                section.ca_pem = Some(check_ca_pem(name, value)?);
            }
            (FILTER, _) => section.filter = Some(value.clone()),
            ("required", _) => section.required = Some(boolean(name, option, value)?),
            ("message_max_bytes", Type::Syslog) => {
                section.message_max_bytes = Some(number(name, option, value)?);
            }
            ("limit_ms", _) => section.limit_ms = Some(number(name, option, value)?),
            _ => check_fixed(name, r#type, option, value)?,
        }
    }

    if let Some(scheme) = socket_type
        && let Some(address) = &mut section.address
    {
        *address = format!("{scheme}:{address}");
    }
    if matches!(section.path.as_deref(), Some("discard" | "/dev/null")) {
        return Err(fault(
            name,
            "the audit log must be kept: set a file name, such as audit.log, or use stdout, syslog, socket or http",
        ));
    }
    Ok(section)
}

/// Returns the options as a listing of the devices shows them: without header values, and without the
/// password in a URL.
pub fn shown(enabled: &Enabled) -> BTreeMap<String, String> {
    let mut options = enabled.options.clone();
    if options.contains_key(FILTER) {
        options.insert("required".to_owned(), "false".to_owned());
    }
    if let Some(headers) = options.get_mut(HEADERS) {
        // The headers were parsed when the device was enabled, so this does not fail.
        *headers = DeviceHeaders::parse(headers).map(|headers| headers.shown()).unwrap_or_default();
    }
    if let Some(address) = options.values_mut().find(|value| has_password(value))
        && let Ok(mut url) = Url::parse(address)
        && url.set_password(Some("not-shown")).is_ok()
    {
        *address = url.into();
    }
    options
}

fn has_password(value: &str) -> bool {
    value.contains("://") && Url::parse(value).is_ok_and(|url| url.password().is_some())
}

/// Splits the option `file_path` into a file's name and, if the file is in one of `extra_folders`, that folder.
/// Any other path is returned unchanged, and is refused later unless it is a plain name or a standard stream.
fn locate_file<'p>(path: &'p str, folder: &Path, extra_folders: &[PathBuf]) -> (&'p str, Option<PathBuf>) {
    if path == "stdout" {
        return ("/dev/stdout", None);
    }
    if let Some(file) = within(folder, path) {
        return (file, None);
    }
    for extra_folder in extra_folders {
        if let Some(file) = within(extra_folder, path)
            && let Ok(absolute) = std::path::absolute(extra_folder)
        {
            return (file, Some(absolute));
        }
    }
    (path, None)
}

/// Returns the file name of the path `given`, if that path lies directly in `folder`.
fn within<'g>(folder: &Path, given: &'g str) -> Option<&'g str> {
    // The settings may give the folder as a relative path, or through a symbolic link.
    let spellings =
        [Some(folder.to_owned()), std::path::absolute(folder).ok(), std::fs::canonicalize(folder).ok()];
    let below = |folder: PathBuf| Path::new(given).strip_prefix(folder).ok()?.to_str();
    spellings.into_iter().flatten().filter_map(below).find(|name| !name.contains('/'))
}

/// Checks that `pem` has certificates that can be trusted as authorities, and returns it.
fn check_ca_pem(name: &str, pem: &str) -> Result<String, SettingsError> {
    conclave_tls::Roots::from_pem(pem.as_bytes()).map_err(|error| fault(name, &error.to_string()))?;
    Ok(pem.to_owned())
}

fn boolean(name: &str, option: &str, value: &str) -> Result<bool, SettingsError> {
    match value {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(fault(name, &format!("the option {option:?} must be true or false"))),
    }
}

fn number<T: FromStr>(name: &str, option: &str, value: &str) -> Result<T, SettingsError> {
    value.parse().map_err(|_| fault(name, &format!("{option} must be a whole number")))
}

/// Parses `write_timeout`, a duration in whole seconds as in Vault, and returns it in milliseconds.
fn timeout_ms(name: &str, value: &str) -> Result<u64, SettingsError> {
    let seconds = duration::parse_s(value).ok().and_then(|seconds| u64::try_from(seconds).ok());
    let seconds = seconds.filter(|seconds| *seconds > 0).ok_or_else(|| {
        fault(name, "write_timeout must be at least one second, such as 2s: use limit_ms for less")
    })?;
    Ok(seconds.saturating_mul(1_000))
}

/// Accepts an option of `FIXED` that has one of its accepted values. Refuses other values, and unknown
/// options.
fn check_fixed(name: &str, r#type: Type, option: &str, value: &str) -> Result<(), SettingsError> {
    match FIXED.iter().find(|(fixed, ..)| *fixed == option) {
        Some((_, values, _)) if values.contains(&value) => Ok(()),
        Some((_, _, explanation)) => {
            Err(fault(name, &format!("the option {option:?} cannot be changed: {explanation}")))
        }
        None => {
            let known = option_names(r#type);
            let r#type = r#type.name();
            Err(fault(name, &format!("unknown option {option:?}: the options of {type} are {known}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::Target;
    use crate::settings::{Authorities, Endpoint, Stream, SyslogSender, check_device};

    fn enabled(r#type: &str, options: &[(&str, &str)]) -> Enabled {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Enabled {
            accessor: String::new(),
            name: "a".to_owned(),
            r#type: r#type.to_owned(),
            description: String::new(),
            is_limited_by_disk: false,
            options,
        }
    }

    fn read(r#type: &str, options: &[(&str, &str)]) -> Result<DeviceSettings, String> {
        let enabled = enabled(r#type, options);
        let settings = settings(&enabled, Path::new("/var/log/audit"), &["/vault/logs".into()])
            .map_err(|error| error.to_string())?;
        check_device(&settings, &[]).map_err(|error| error.to_string())?;
        Ok(settings)
    }

    #[test]
    fn options_mean_what_the_configuration_means() {
        for path in ["a.log", "/var/log/audit/a.log"] {
            let file = read("file", &[("file_path", path), ("sync", "false"), ("mode", "0640")]).unwrap();
            let expected = Target::File {
                name: "a.log".to_owned(),
                mode: 0o640,
                sync: false,
                rotation: Default::default(),
            };
            assert_eq!(file.target, expected);
            assert!(file.required);
        }
        let whole = std::env::current_dir().unwrap().join("audit/a.log");
        assert_eq!(within(Path::new("audit"), whole.to_str().unwrap()), Some("a.log"));
        let target = |path| read("file", &[("file_path", path)]).unwrap().target;
        assert_eq!(target("/vault/logs/a.log").extra_folder(), Some(Path::new("/vault/logs")));
        assert_eq!(
            ["stdout", "/dev/stderr"].map(target),
            [Stream::Stdout, Stream::Stderr].map(Target::Stream)
        );
        let socket = [("address", "h:1"), ("socket_type", "udp"), ("required", "false"), ("limit_ms", "9")];
        let socket = read("socket", &socket).unwrap();
        assert_eq!(socket.target, Target::Socket { endpoint: Endpoint::Udp("h:1".to_owned()) });
        assert_eq!((socket.required, socket.limit), (false, Duration::from_millis(9)));
        read("http", &[("uri", "http://h/audit")]).unwrap();
    }

    #[test]
    fn devices_are_enabled_as_people_are_used_to() {
        let unix = |path: &str| Endpoint::Unix(path.into());
        let syslog = |sender: SyslogSender, message_max_bytes: usize| Target::Syslog {
            endpoint: unix("/dev/log"),
            sender,
            message_max_bytes,
        };
        assert_eq!(read("syslog", &[]).unwrap().target, syslog(SyslogSender::default(), 8_192));
        let options = [("tag", "vault"), ("facility", "AUTHPRIV"), ("message_max_bytes", "65536")];
        let sender = SyslogSender::new(Some("authpriv"), Some("vault".to_owned())).unwrap();
        assert_eq!(read("syslog", &options).unwrap().target, syslog(sender, 65_536));

        let socket = |options: &[(&str, &str)]| match read("socket", options).unwrap() {
            DeviceSettings { target: Target::Socket { endpoint }, limit, .. } => (endpoint, limit),
            other => panic!("{other:?}"),
        };
        let tcp = |authority: &str| Endpoint::Tcp(authority.to_owned());
        let two_seconds = Duration::from_secs(2);
        assert_eq!(socket(&[("address", "h:1")]), (tcp("h:1"), two_seconds));
        assert_eq!(socket(&[("address", "tcp:1")]), (tcp("tcp:1"), two_seconds));
        assert_eq!(
            socket(&[("address", "[::1]:1"), ("write_timeout", "5s")]),
            (tcp("[::1]:1"), Duration::from_secs(5))
        );
        assert_eq!(socket(&[("address", "/run/a"), ("socket_type", "unix")]), (unix("/run/a"), two_seconds));
        assert_eq!(socket(&[("address", "udp:h:1")]).0, Endpoint::Udp("h:1".to_owned()));
    }

    #[test]
    fn what_proves_the_sender_to_an_http_server_is_used_and_not_shown() {
        let given = "{\"Authorization\":[\"Bearer canary-5d1f\"]}";
        let options = [("uri", "https://h/"), ("headers", given)];
        let device = read("http", &options).unwrap();
        let Target::Http { headers, .. } = &device.target else { panic!("{device:?}") };
        assert_eq!(headers.get()["authorization"], "Bearer canary-5d1f");
        assert!(!format!("{device:?}").contains("canary"), "{device:?}");
        let shown = shown(&enabled("http", &options));
        assert_eq!((shown["uri"].as_str(), shown["headers"].contains("authorization")), ("https://h/", true));
        assert!(!shown["headers"].contains("canary"), "{shown:?}");
        let with_password = enabled("http", &[("uri", "https://audit:canary-5d1f@h/x")]);
        assert_eq!(super::shown(&with_password)["uri"], "https://audit:not-shown@h/x");
    }

    #[test]
    fn a_refusal_says_what_to_do_instead() {
        for (r#type, option, words) in [
            ("file", ("file_path", "/var/log/vault_audit.log"), "such as audit.log"),
            ("file", ("file_path", "discard"), "such as audit.log"),
            ("file", ("log_raw", "true"), "sys/audit-hash"),
            ("file", ("mode", "0644"), "0640"),
            ("file", ("facility", "AUTH"), "are file_path"),
            ("file", ("rotate_bytes", "100MB"), "whole number"),
            ("syslog", ("rotate_bytes", "100000"), "unknown option"),
            ("syslog", ("facility", "x"), "one of kern"),
            ("socket", ("write_timeout", "10ms"), "limit_ms"),
            ("http", ("headers", "canary-5d1f"), "JSON object"),
            ("http", ("required", "true"), "URL"),
        ] {
            let message = read(r#type, &[option]).unwrap_err();
            assert!(message.contains(words) && !message.contains("canary"), "{option:?}: {message}");
        }
    }

    fn authority() -> String {
        rcgen::generate_simple_self_signed(["logs".to_owned()]).unwrap().cert.pem()
    }

    #[test]
    fn tls_trusts_the_authorities_of_the_option_or_else_those_of_the_system() {
        let authority = authority();
        let named = read("http", &[("uri", "https://h/"), ("ca_pem", &authority)]).unwrap();
        let authorities = Some(Authorities::Text(authority));
        let headers = DeviceHeaders::default();
        assert_eq!(named.target, Target::Http { url: "https://h/".to_owned(), authorities, headers });
        let unnamed = read("socket", &[("address", "h:1"), ("socket_type", "tls")]).unwrap();
        let endpoint = Endpoint::Tls { authority: "h:1".to_owned(), authorities: Authorities::System };
        assert_eq!(unnamed.target, Target::Socket { endpoint });
    }

    #[test]
    fn no_client_names_a_file_outside_the_folder_or_weakens_the_audit_log() {
        let authority = &authority();
        for (r#type, options) in [
            ("file", &[("file_path", "/etc/cron.d/x")][..]),
            ("file", &[("file_path", "/var/log/audit/../x")]),
            ("file", &[("file_path", "../x")]),
            ("file", &[("file_path", "/var/log/audit")]),
            ("file", &[("file_path", "/vault/logs/../file/x")]),
            ("file", &[("file_path", "/vault/logs/a.head")]),
            ("file", &[("file_path", "/vault/logs2/x")]),
            ("file", &[("file_path", "/dev/fd/3")]),
            ("file", &[("file_path", "stdout"), ("rotate_bytes", "100000")]),
            ("file", &[("file_path", "discard")]),
            ("file", &[("file_path", "a"), ("mode", "0755")]),
            ("file", &[("file_path", "a"), ("prefix", "#!/bin/sh")]),
            ("file", &[("file_path", "a"), ("log_raw", "true")]),
            ("file", &[("file_path", "a"), ("hmac_accessor", "false")]),
            ("file", &[("file_path", "a"), ("format", "jsonx")]),
            ("file", &[("file_path", "a"), ("address", "h:1")]),
            ("file", &[]),
            ("socket", &[("address", "tls:h:1"), ("ca_file", "/etc/shadow")]),
            ("socket", &[("address", "tls:h:1"), ("ca_pem", "/etc/shadow")]),
            ("socket", &[("address", "h:1"), ("socket_type", "tls"), ("ca_pem", "")]),
            ("http", &[("uri", "http://h/"), ("ca_pem", authority)]),
            ("file", &[("file_path", "a"), ("ca_pem", authority)]),
            ("syslog", &[("address", "unix:dev/log")]),
            ("syslog", &[("tag", "a\n<0>b")]),
            ("socket", &[("address", "h:1"), ("headers", "{}")]),
            ("http", &[("uri", "http://h/"), ("headers", "{\"a\":\"file:///etc/shadow\"}")]),
            ("pipe", &[]),
        ] {
            assert!(read(r#type, options).is_err(), "{type} {options:?}");
        }
    }
}
