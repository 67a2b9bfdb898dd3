//! The flags of Vault's server that change nothing here. Each is accepted, with a warning.

use clap::{Arg, ArgAction, ArgMatches, Command, Error};

/// The flags that take a value, separated by spaces.
const WITH_VALUE: &str = "log-file log-rotate-bytes log-rotate-duration log-rotate-max-files dev-plugin-dir experiment \
    pprof-dump-dir address agent-address ca-cert ca-path client-cert client-key header mfa namespace ns tls-server-name \
    unlock-key wrap-ttl";
/// The flags that need no value.
const SWITCHES: &str = "exit-on-core-shutdown combine-logs disable-gated-logs dev-plugin-init dev-ha dev-transactional \
    disable-redirects non-interactive output-curl-string output-policy policy-override tls-skip-verify";

/// The names of the unused flags that were given.
pub(super) struct UnusedFlags(pub Vec<&'static str>);

impl clap::FromArgMatches for UnusedFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let names = WITH_VALUE.split(' ').chain(SWITCHES.split(' '));
        let is_given = |name: &&str| matches.get_one::<String>(name).is_some_and(|value| value != "false");
        Ok(Self(names.filter(is_given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for UnusedFlags {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str| Arg::new(name).long(name).hide(true).action(ArgAction::Append);
        let switch = |name| flag(name).num_args(0..=1).require_equals(true).default_missing_value("true");
        command.args(WITH_VALUE.split(' ').map(flag)).args(SWITCHES.split(' ').map(switch))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
