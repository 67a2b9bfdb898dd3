//! Runs the command of a template.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::Group;
use tokio::process::Command;

/// Runs the command of the template `name`, and kills it after `limit`. If `limit` is zero, the command may
/// run forever, so it is not waited for.
pub async fn run(name: &str, argv: &[String], limit: Duration) -> Result<(), Failure> {
    let (program, arguments) = match argv {
        [line] => ("sh", vec!["-c", line]),
        [program, arguments @ ..] => (program.as_str(), arguments.iter().map(String::as_str).collect()),
        [] => return Ok(()),
    };

    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(!limit.is_zero());
    let (mut child, mut group) = match Group::start(&mut command) {
        Ok(started) => started,
        Err(error) => return outcome(name, Err(error)),
    };

    if limit.is_zero() {
        let name = name.to_owned();
        tokio::spawn(async move {
            if let Err(failure) = outcome(&name, child.wait().await) {
                warn!("{failure}");
            }
        });
        return Ok(());
    }

    match tokio::time::timeout(limit, child.wait()).await {
        Ok(status) => outcome(name, status),
        Err(_) => {
            group.kill().await;
            Err(Failure::local(format!("{name}: its command was killed after {} s", limit.as_secs_f32())))
        }
    }
}

fn outcome(name: &str, status: io::Result<ExitStatus>) -> Result<(), Failure> {
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::local(format!("{name}: its command ended with {status}"))),
        Err(error) => Err(Failure::local(format!("{name}: its command cannot be run: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_that_fails_or_hangs_is_reported() {
        let (long, short) = (Duration::from_secs(60), Duration::from_millis(300));
        for (argv, limit, expected) in [
            (vec!["true"], long, None),
            (vec!["exit 3"], long, Some("3")),
            (vec!["/nonexistent", "a"], long, Some("cannot be run")),
            (vec!["sleep", "90"], short, Some("was killed")),
        ] {
            let argv: Vec<_> = argv.into_iter().map(str::to_owned).collect();
            let message = run("t", &argv, limit).await.err().map(|failure| failure.to_string());
            assert!(
                message.as_deref().unwrap_or_default().contains(expected.unwrap_or_default()),
                "{message:?}"
            );
            assert_eq!(message.is_some(), expected.is_some());
        }
    }
}
