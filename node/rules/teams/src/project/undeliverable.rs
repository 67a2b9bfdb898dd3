//! Finds what `conclave run` does not give to services: keys that cannot be environment variables, secrets that
//! `delete_version_after` will delete, and the further secrets of a service that an earlier release has added.

use conclave_access::policy::{Caller, Right};
use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_kv::reading::Reading;
use conclave_kv::references::{self, Rights};
use conclave_proto::key_name;

use super::lockout::has_services;
use super::record::Project;
use super::resolution::has_further_secrets;
use super::startup::main_path;
use super::unshared::NAMED_MAX;

/// Counts the problems of one kind, and describes the first few that the caller may know.
#[derive(Default)]
struct Problems {
    count: usize,
    named: Vec<String>,
}

impl Problems {
    fn add(&mut self, is_known: bool, problem: String) {
        self.count += 1;
        if is_known && self.named.len() < NAMED_MAX {
            self.named.push(problem);
        }
    }

    fn into_finding(mut self, code: &str, heading: &str, remedy: &str) -> Option<Finding> {
        self.named.insert(0, format!("{heading}: {}", self.count));
        (self.count > 0).then(|| Finding::new(code, self.named.join("; "), remedy))
    }
}

/// Returns `doctor`'s findings about the main secrets of all environments that have services.
pub fn findings(ctx: &Context<'_>, caller: &Caller, table: &MountTable) -> Result<Vec<Finding>, Error> {
    let rights = Rights { caller, table };
    let mut unfit = Problems::default();
    let mut expiring = Problems::default();
    let mut partial = Problems::default();
    Project::each(ctx, |project| {
        for service in project.services.iter().filter(|service| !service.has_all_secrets) {
            let Ok(environment) = project.environment(&service.environment) else { continue };
            match has_further_secrets(ctx, table, &project, environment) {
                Ok(true) => {
                    let is_known = caller.acl().holds(&Right::new(Operation::Read, project.path()));
                    partial
                        .add(is_known, format!("{} of {}", service.name, project.folder(&environment.name)));
                }
                Ok(false) | Err(Error::Corrupt(_)) => {}
                Err(error) => return Err(error),
            }
        }

        for environment in project.environments.iter().filter(|one| has_services(&project, one)) {
            // Missing, broken and damaged secrets have findings of their own.
            let secret = main_path(ctx, table, &project, environment)?;
            let read = match Reading::of(ctx, table, &secret) {
                Ok(Reading::Readable(read)) => read,
                Ok(Reading::Missing | Reading::Broken) | Err(Error::Corrupt(_)) => continue,
                Err(error) => return Err(error),
            };

            let is_known = references::are_keys_known(ctx, &rights, &secret)?;
            for (key, reason) in &read.unfit {
                unfit.add(is_known, format!("{} of {secret} ({reason})", key_name::quoted(key)));
            }
            if let Some(deletion_ms) = read.deletion_ms {
                expiring.add(is_known, format!("{secret} at {}", shown(deletion_ms)));
            }
        }
        Ok(())
    })?;

    let unfit = unfit.into_finding(
        "unfit-variable",
        "Keys that cannot be environment variables, and that 'conclave run' leaves out for services",
        "Change or remove the key. The agent can write such a value to a file, from a secret of its own",
    );
    let expiring = expiring.into_finding(
        "expiring-environment",
        "Secrets that services cannot read once delete_version_after has deleted a version",
        "Turn off delete_version_after for the secret and for the targets of its references, and write them again",
    );
    let partial = partial.into_finding(
        "partial-service",
        "Services from an earlier release that get only the main secret of their environment, unless they name others",
        "Give each all secrets: conclave project service use-all-secrets PROJECT/ENV NAME",
    );
    Ok(unfit.into_iter().chain(expiring).chain(partial).collect())
}
