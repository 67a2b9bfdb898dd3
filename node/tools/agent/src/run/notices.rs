//! Notices about variables of `conclave run` that may surprise the user. No notice contains the value of a variable.

use conclave_client::Secret;
use conclave_proto::key_name;
use conclave_scan::mask::{Patterns, hidden_parts};
use conclave_toolkit::env_file::EnvFile;
use conclave_toolkit::platform::OWN_VALUE_EXAMPLE;

/// Warns of the variables in the caller's environment that the command gets with another value.
pub fn name_replaced(variables: &[(String, String)]) {
    let is_replaced = |name: &str, value: &str| std::env::var_os(name).is_some_and(|own| own != *value);
    let replaced = variables.iter().filter(|(name, value)| is_replaced(name, value));
    let names = key_name::list(replaced.map(|(name, _)| name));
    if !names.is_empty() {
        eprintln!(
            "Warning: your environment has other values for {names}, which are replaced. To use your own: conclave run -- {OWN_VALUE_EXAMPLE}"
        );
    }
}

/// Prints the names of the variables that get their default from `template`, because no secret has them.
pub fn name_defaults(template: &EnvFile, defaults: &[&str]) {
    if !defaults.is_empty() {
        eprintln!("No secret has {}: using the defaults of -env-file", key_name::list(defaults));
    }
    for name in defaults {
        if let Some(reason) = template.dispute(name) {
            eprintln!("Warning: loaders of .env files disagree on the default of {name}: {reason}");
        }
    }
}

/// Returns the patterns that mask `variables` and `credentials`, and prints the names of the variables that stay readable.
pub fn mask(variables: &[(String, String)], credentials: &[Secret<String>]) -> Patterns {
    let visible =
        variables.iter().filter(|(name, value)| !value.is_empty() && hidden_parts(name, value).is_empty());
    let visible = key_name::list(visible.map(|(name, _)| name));
    if !visible.is_empty() {
        eprintln!("Not masked, because short or ordinary: {visible}");
    }

    let mut secrets = variables.to_vec();
    secrets.extend(credentials.iter().map(|credential| ("TOKEN".to_owned(), credential.expose().clone())));
    Patterns::new(&secrets)
}
