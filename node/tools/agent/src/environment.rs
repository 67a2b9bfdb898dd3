//! Checks which variables the environment of a child process can hold.

use std::collections::HashMap;

use conclave_proto::{key_name, variable};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;

/// Refuses names and values that no environment can hold, so that a running command is not stopped for a
/// restart that must fail. Error messages quote no value.
pub fn check(variables: &[(String, String)]) -> Result<(), Failure> {
    match unfit(variables, |_| true).into_iter().next() {
        Some((_, problem)) => Err(Failure::refused(format!("{problem}. The agent can write it to a file"))),
        None => Ok(()),
    }
}

/// Returns the names of the variables that an environment cannot hold, each with a message that quotes no value.
/// If all of them together are too large, the largest that are not required count as unfit.
pub fn unfit(variables: &[(String, String)], is_required: impl Fn(&str) -> bool) -> Vec<(String, String)> {
    let (one_max, all_max) = platform::environment_limits();

    // Required variables get room first, and then the smallest ones.
    let mut by_rank = Vec::from_iter(variables);
    by_rank.sort_by_key(|(name, value)| (!is_required(name), variable::size(name, value)));

    let mut total = 0;
    let mut taken = HashMap::new();
    let mut unfit = Vec::new();
    for (name, value) in by_rank {
        let size = variable::size(name, value);
        let identity = platform::variable_identity(name);
        let reason = match variable::check(name, value, one_max) {
            Err(reason) => reason.to_string(),
            Ok(()) if taken.get(&identity).is_some_and(|other| *other != name) => {
                "another name differs from it only in case, which this system ignores".to_owned()
            }
            Ok(()) if total + size > all_max => {
                format!("with it, the variables would total more than {} KiB", all_max / 1024)
            }
            Ok(()) => {
                total += size;
                taken.insert(identity, name);
                continue;
            }
        };

        let problem = format!("{} cannot be an environment variable: {reason}", key_name::quoted(name));
        unfit.push((name.clone(), problem));
    }
    unfit
}
