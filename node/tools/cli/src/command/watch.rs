//! `conclave watch`: prints changes of secrets until it is stopped. If a node fails, the watch continues at
//! another.

use std::io::Write as _;

use clap::Args;
use conclave_client::{Error, Event};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::yaml;

use crate::output::{Format, Report};
use crate::session::Session;

const RIGHTS: &str =
    "The token's policies must allow \"read\" at sys/events/subscribe/*, and at the secrets themselves.";

#[derive(Args)]
pub struct Watch {
    /// A secret or a folder, such as secret/shop; without it, all secrets that the token may read
    #[arg(default_value = "")]
    path: String,
    /// Only events of this type, such as kv-v2/data-write; * stands for any text
    #[arg(long, value_name = "TYPE", default_value = "*")]
    event_type: String,
}

pub async fn run(args: Watch, session: &Session) -> Result<Report, Failure> {
    let mut watch = session.client()?.watch(args.path.trim_start_matches('/')).event_types(args.event_type);
    let mut is_cut_off = false;
    loop {
        let event = match watch.next().await {
            Ok(event) => event,
            Err(error @ Error::Unreachable { .. }) => {
                if !std::mem::replace(&mut is_cut_off, true) {
                    eprintln!("{error}; trying again until a node responds");
                }
                continue;
            }
            Err(error) => return Err(Failure::with_permission_hint(error, RIGHTS)),
        };
        is_cut_off = false;

        let line = match (&event, session.format) {
            (Event::Changed(changed), Format::Json) => changed.body.to_string(),
            (Event::Changed(changed), Format::Yaml) => format!("---\n{}", yaml::write(&changed.body)),
            (Event::Changed(changed), _) => {
                let version =
                    changed.version.map(|version| format!("  version {version}")).unwrap_or_default();
                let time = changed.body["time"].as_str().unwrap_or_default();
                format!("{time}  {}  {}{version}", changed.event_type, changed.path)
            }
            _ => {
                eprintln!("Some changes were missed: read the secrets again");
                continue;
            }
        };

        // Stop without an error if the program that reads the output has exited.
        if writeln!(std::io::stdout(), "{line}").is_err() {
            return Ok(Report::text(String::new()));
        }
    }
}
