//! Runs a process with secrets as environment variables, and restarts it when they change.

use std::path::Path;
use std::process::Command;

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::Child;

use super::{Delivery, DeliveryError};
use crate::config::{Content, Process};
use crate::environment;
use crate::guarded::{self, Proxy};
use crate::source::RenderError;

type Variables = Vec<(String, String)>;

/// Starts the process once all its variables can be rendered, and restarts it when they change. Returns its exit code.
pub async fn run(delivery: &mut Delivery<'_>, process: &Process) -> Result<i32, Failure> {
    let mut command = command(&process.command);
    let mut variables = loop {
        match render_all(delivery, process, true).await? {
            Some(variables) => break variables,
            None => delivery.wait(None).await,
        };
    };

    loop {
        let (mut given, keys) = guarded::detach(&variables);
        let _proxy = Proxy::start(keys, delivery.source.upstream(), command.get_program(), &mut given)?;
        let mut child = Child::start(&mut command, &given, None)
            .map_err(|error| Failure::local(format!("cannot run {}: {error}", process.command[0])))?;
        child.withhold_hangup();
        variables = tokio::select! {
            code = child.wait() => return Ok(code),
            changed = changed(delivery, process, &variables) => changed?,
        };

        info!("The secrets have changed: restarting the process");
        if let Some(code) = child.stop(process.stop_signal).await {
            return Ok(code);
        }
    }
}

/// Builds the command. A single string with spaces is run by the shell, unless it is the path of a file.
fn command(argv: &[String]) -> Command {
    let is_line = matches!(argv, [line] if line.contains(char::is_whitespace) && !Path::new(line).is_file());
    let mut command = Command::new(if is_line { "sh" } else { &argv[0] });
    if is_line {
        command.arg("-c").arg(&argv[0]);
    }
    command.args(&argv[1..]);
    command
}

/// Resolves with the new variables when the process must be restarted.
async fn changed(
    delivery: &mut Delivery<'_>,
    process: &Process,
    present: &Variables,
) -> Result<Variables, Failure> {
    let mut has_newest = true;
    loop {
        // The versions are reported as in use only if the process really has them.
        if has_newest {
            delivery.source.report().await;
        }

        delivery.wait(None).await;
        let newest = render_all(delivery, process, false).await?;
        has_newest = newest.as_ref() == Some(present);
        if process.restarts
            && !has_newest
            && let Some(newest) = newest
        {
            return Ok(newest);
        }
    }
}

/// Renders all variables. Returns `None` if one of them cannot be rendered at present.
async fn render_all(
    delivery: &mut Delivery<'_>,
    process: &Process,
    may_end: bool,
) -> Result<Option<Variables>, Failure> {
    let mut variables = Vec::new();
    for (name, content) in &process.variables {
        match render(delivery, name, content).await {
            Ok(variable) => {
                delivery.retries.succeeded(name);
                variables.push(variable);
            }
            Err(fault) => delivery.failed(name, fault, may_end)?,
        }
    }

    let is_complete = variables.len() == process.variables.len();
    guarded::attach(&mut variables, delivery.source.guarded());
    Ok(is_complete.then_some(variables))
}

async fn render(
    delivery: &mut Delivery<'_>,
    name: &str,
    content: &Content,
) -> Result<(String, String), DeliveryError> {
    let wrong = |failure| DeliveryError::Render(RenderError::Invalid(failure));
    let value = String::from_utf8(delivery.render(name, content).await?.content)
        .map_err(|_| wrong(Failure::refused(format!("{name}: the template's output is not valid UTF-8"))))?;
    let variable = (name.to_owned(), value);
    environment::check(std::slice::from_ref(&variable)).map_err(wrong)?;
    Ok(variable)
}
