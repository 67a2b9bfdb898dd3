//! Keeps files and Secrets of Kubernetes up to date. All files are rendered, then written, and then their commands run.

use std::collections::BTreeSet;

use conclave_toolkit::failure::Failure;

use super::{Delivery, DeliveryError, command, kubernetes};
use crate::config::{AbsentFields, Template};
use crate::file::{self, Destination};
use crate::kubernetes::sync::SecretSync;
use crate::template::{Query, Rendering};

/// A template, and the state of its file.
struct Target<'t> {
    template: &'t Template,
    name: String,
    state: State,
    /// The secrets that the template was last rendered from.
    queries: BTreeSet<Query>,
    /// The last output for `/dev/null`, which cannot be read back for comparison.
    discarded: Option<Vec<u8>>,
    /// Whether a file has changed since the command last ran.
    is_command_pending: bool,
}

/// How far the last attempt to deliver a template has come.
#[derive(PartialEq)]
enum State {
    Written,
    Unrendered,
    /// The template was rendered, but its files were not written.
    Unwritten,
}

/// Keeps all files and Kubernetes Secrets up to date. If `exits` is set, returns once all are written.
pub async fn keep(
    delivery: &mut Delivery<'_>,
    mut sync: Option<SecretSync<'_>>,
    exits: bool,
) -> Result<(), Failure> {
    let config = delivery.config;
    let mut targets = targets(&config.templates);
    let mut renders_all = true;
    loop {
        write_files(delivery, &mut targets, renders_all, exits).await?;

        // A failed command is not fatal for an agent that exits after rendering. Such an agent may run in an
        // init container, where the program that the command should reload has not started yet.
        let is_in_use = run_commands(&mut targets, config.exit_on_failure && !exits).await?;
        if let Some(sync) = &mut sync {
            kubernetes::write_secrets(delivery, sync, renders_all).await?;
        }

        if exits && delivery.retries.is_empty() {
            delivery.source.warn_of_expiry();
            return Ok(());
        }
        if is_in_use && delivery.retries.is_empty() {
            delivery.source.report().await;
        }
        renders_all = delivery.wait(sync.as_ref().map(SecretSync::check_at)).await;
    }
}

fn targets(templates: &[Template]) -> Vec<Target<'_>> {
    let targets = templates.iter().enumerate().map(|(index, template)| {
        let path = &template.destination.path;
        // Retries are tracked by name, so templates with the same destination need different names.
        let is_repeated = templates[..index].iter().any(|other| other.destination.path == *path);
        let name = if is_repeated {
            format!("{} (template {})", path.display(), index + 1)
        } else {
            path.display().to_string()
        };

        Target {
            template,
            name,
            state: State::Unrendered,
            queries: BTreeSet::new(),
            discarded: None,
            is_command_pending: false,
        }
    });
    targets.collect()
}

/// Renders and writes all templates if `renders_all` is set, and otherwise only those whose retry is due.
async fn write_files(
    delivery: &mut Delivery<'_>,
    targets: &mut [Target<'_>],
    renders_all: bool,
    exits: bool,
) -> Result<(), Failure> {
    let mut rendered = Vec::new();
    for target in targets {
        if renders_all || delivery.retries.is_due(&target.name) {
            rendered.push((delivery.render(&target.name, &target.template.content).await, target));
        }
    }

    // A fatal failure is returned only after the other files were written.
    let mut outcome = Ok(());
    for (rendering, target) in rendered {
        target.state = if rendering.is_ok() { State::Unwritten } else { State::Unrendered };
        let may_end = target.template.is_error_fatal;
        match rendering.and_then(|rendering| target.write(rendering).map_err(DeliveryError::Write)) {
            Ok(()) => delivery.retries.succeeded(&target.name),
            // Somebody is waiting for the agent to exit, so a failed write is not retried.
            Err(DeliveryError::Write(failure)) if exits && may_end && delivery.config.exit_on_failure => {
                outcome = outcome.and(Err(failure));
            }
            Err(fault) => outcome = outcome.and(delivery.failed(&target.name, fault, may_end)),
        }
    }
    outcome
}

impl Target<'_> {
    /// Writes the template's output and the files of its `writeToFile` calls.
    fn write(&mut self, rendering: Rendering) -> Result<(), Failure> {
        self.queries = rendering.queries;

        // Combine the `writeToFile` calls for each file, so that it is replaced only once.
        let mut files: Vec<(&Destination, Vec<u8>)> = Vec::new();
        for extra in &rendering.written {
            let before = files.iter_mut().find(|(destination, _)| destination.path == extra.destination.path);
            match before {
                Some((_, content)) if extra.appends => content.extend(&extra.content),
                Some((_, content)) => content.clone_from(&extra.content),
                None => files.push((&extra.destination, extra.content.clone())),
            }
        }

        if file::is_null(&self.template.destination.path) {
            self.is_command_pending |= self.discarded.as_ref() != Some(&rendering.content);
            self.discarded = Some(rendering.content);
        } else {
            files.push((&self.template.destination, rendering.content));
        }

        for (destination, content) in files {
            let path = destination.path.display();
            let written = file::write(destination, &content);
            // A write can fail after the file was replaced, so a failure also counts as a change.
            self.is_command_pending |= !matches!(written, Ok(false));

            let has_changed =
                written.map_err(|error| Failure::local(format!("cannot write {path}: {error}")))?;
            if has_changed {
                info!("Wrote {path}");
                if self.template.content.absent_fields == AbsentFields::Printed
                    && String::from_utf8_lossy(&content).contains("<no value>")
                {
                    warn!(
                        "Warning: {path} contains \"<no value>\": its template prints a field that the secret lacks"
                    );
                }
            }
        }

        self.state = State::Written;
        Ok(())
    }

    /// Whether this target's command must wait until `other` is written. Otherwise the command could find one
    /// file new and one old, such as a certificate and its key.
    fn waits_for(&self, other: &Self) -> bool {
        let shares_secret = !self.queries.is_disjoint(&other.queries);
        match other.state {
            State::Written => false,
            State::Unrendered => shares_secret,
            State::Unwritten => shares_secret || self.argv() == other.argv(),
        }
    }

    fn argv(&self) -> Option<&Vec<String>> {
        self.template.command.as_ref().map(|(argv, _)| argv)
    }
}

/// Runs the commands of the files that have changed. A command that several files share runs once. Returns
/// whether all commands have succeeded.
async fn run_commands(targets: &mut [Target<'_>], ends_on_failure: bool) -> Result<bool, Failure> {
    let mut have_succeeded = true;
    for index in 0..targets.len() {
        let target = &targets[index];
        let template = target.template;
        let Some((argv, limit)) = &template.command else { continue };
        if !target.is_command_pending || targets.iter().any(|other| target.waits_for(other)) {
            continue;
        }

        let outcome = command::run(&target.name, argv, *limit).await;
        for target in targets.iter_mut().filter(|target| target.state == State::Written) {
            target.is_command_pending &= target.argv() != Some(argv);
        }

        match outcome {
            Ok(()) => {}
            Err(failure) if ends_on_failure => return Err(failure),
            Err(failure) => {
                warn!("{failure}");
                have_succeeded = false;
            }
        }
    }
    Ok(have_succeeded)
}
