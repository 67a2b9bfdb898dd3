//! The list of commands in `conclave --help`, grouped by who uses them. Clap itself has only one list.

use clap::Command;

/// The readers of each group, and the names of its commands. Each command is in one group.
const GROUPS: [(&str, &str); 6] = [
    ("developers", "login setup run get set unset keys key env check import scan access logout"),
    ("team leads", "project team invitation identity leaked trash history protect unprotect"),
    ("secrets outside projects", "kv watch agent secrets lease pki ssh transit export"),
    ("administrators", "auth policy token access-key audit receiver"),
    (
        "operators of the cluster",
        "dev server cluster status doctor operator members join-token join leave monitor debug plugin version-history",
    ),
    ("scripts and the API", "read write patch delete list path-help unwrap print version"),
];

/// Gives `program` a help template with the grouped list of commands. The commands are hidden from clap's own
/// list, so the result must not be used for completions or manual pages.
pub fn grouped(program: Command) -> Command {
    let heading = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();

    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (readers, names) in GROUPS {
        lines.push(format!("\n{heading}Commands for {readers}:{heading:#}"));
        for name in names.split(' ') {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            lines.extend(about.map(|about| format!("  {literal}{name:width$}{literal:#}  {about}")));
        }
    }
    lines.push("\n{all-args}{after-help}".to_owned());

    program
        .help_template(lines.join("\n"))
        .override_usage("conclave [OPTIONS] <COMMAND>")
        .mut_subcommands(|command| command.hide(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let program = crate::help::command();
        let mut commands: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }
}
