//! Additions to clap's help and usage errors: examples, and suggestions for the words that people try.

mod groups;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory as _};

pub use self::groups::grouped;
use crate::arguments::Arguments;

/// One example on each line. An example appears in the help of the command that its first words name.
const EXAMPLES: &str = "\
dev
dev -detach -dir=cluster
dev -stop=cluster
project create orders
project adopt -dry-run secret/shop
project update -environments=dev,qa,staging,prod -approve-changes=prod orders
project member add -role=maintainer orders ann
project group add -role=developer orders oidc engineers
project service add orders/prod api
project service add -kubernetes=shop/orders orders/prod worker
project service add -github=acme/orders -branch=main orders/prod deploy
project share orders/prod secret/shared/smtp
project promote orders/staging prod
project promote -keys=TIMEOUT orders/staging prod
get DB_PASSWORD
get -project=orders -env=staging DB_HOST
set LOG_LEVEL=debug PORT=8080
set DB_PASSWORD
set -guard=openai OPENAI_API_KEY
set -env=prod -propose -reason=timeouts TIMEOUT=9s
unset LOG_LEVEL
keys -env=prod
env -for=dotenv
env -for=json -project=orders -env=staging
key history -show-values PORT
key rollback PORT
key rename DB_PASS DB_PASSWORD
kv get secret/shop/db
kv get -field=password -version=1 secret/shop/db
kv put secret/shop/db user=shop password=-
kv put secret/shop/tls key=@key.pem
kv patch secret/shop/db port=5432
kv edit secret/shop/db
kv delete secret/shop/db
kv undelete -versions=2 secret/shop/db
kv destroy -versions=1,2 secret/shop/db
kv list secret/shop
kv scan secret/
kv rollback -version=1 secret/shop/db
kv cp -recursive secret/shop secret/shop-staging
kv mv secret/shop/tls secret/shop/certificate
kv diff -versions=1,2 secret/shop/db
kv diff secret/shop-staging/ secret/shop/
kv search smtp
kv report -older-than=90d secret/shop
kv metadata get secret/shop/db
kv metadata put -max-versions=20 -custom-metadata=owner=ann secret/shop/db
kv metadata delete secret/shop/db
leaked
leaked -revoke AKIAIOSFODNN7EXAMPLE
receiver add ops url=@slack-url
receiver add siem url=https://siem.example/conclave topics=alerts
receiver test ops
trash list secret/shop
trash restore secret/shop/db
trash restore transit/keys/orders
history list auth/approle/role/shop
history read -version=1 database/config/main
history diff identity/group/name/devs
history rollback -version=1 auth/approle/role/shop
protect secret/shop
protect sys/policies/acl/shop
unprotect secret/shop
import .env.development .env.production
import -env=staging secret.yaml
import .env secret/shop/env
import vault -from=https://old.example:8200 -from-token-file=old-token -dry-run
export vault -to=https://other.example:8200 -to-token-file=other-token -dry-run
export files -to=secrets -only=secret/shop
secrets list -detailed
secrets enable -path=team kv-v2
secrets enable transit
secrets tune -max-lease-ttl=24h team
secrets disable team
transit import transit/keys/orders @key.b64 type=aes256-gcm96
pki init example.com
pki expiring -within=720h
ssh -role=admin deploy@web1.example.com uptime
auth list -detailed
auth enable approle
auth enable -path=people userpass
auth disable people
auth totp ann
login -method=userpass username=ann
login -method=oidc
token create -policy=shop -ttl=1h
token list -user=ann
token lookup
token renew -increment=8h
token capabilities secret/data/shop/db
token revoke -accessor ACCESSOR
lease lookup database/creds/shop/ID
lease renew -increment=1h database/creds/shop/ID
lease revoke -prefix database/creds/shop
policy write shop shop.hcl
policy write -dry-run shop shop.hcl
policy read shop
policy history shop
policy diff -from=1 shop
policy rollback -version=1 shop
policy fmt shop.hcl
policy explain -operation=update secret/data/shop/db
access who secret/shop/db
access of -secrets ann
access-key create -policy=shop -ttl=720h
identity offboard -dry-run ann
identity group add devs ann ldap/bo
project invite -role=viewer orders,billing ann bo
invitation create -administrator lea
invitation revoke ann
auth reset ann
operator init -key-shares=5 -key-threshold=3
operator unseal -address=https://n1.example:8200
operator snapshot save backup.snap
operator snapshot verify backup.snap
operator snapshot restore -only=secret/shop -to=secret/shop-then backup.snap
audit enable file file_path=audit.jsonl rotate_bytes=100000000 rotate_max_files=10
audit query -since=24h secret/shop/db
status -address=https://n2.example:8200
join-token -ttl=10m
join -address=https://n4.example:8200 -addr=https://n1.example:8200 -token=TOKEN
write auth/approle/role/shop token_policies=shop token_ttl=20m
write -f auth/approle/role/shop/secret-id
read -field=role_id auth/approle/role/shop/role-id
list auth/approle/role
list -detailed identity/entity/id
patch pki/roles/default ttl=24h
delete auth/approle/role/shop
agent -config=agent.hcl
run -- npm start
run -env=staging -- npm test
run -project=orders -secret=worker -- ./worker
run -mask -- npm test
run -path=secret/shop/db -- ./shop
setup orders
setup -secret=app -secret=worker -login-method=oidc orders
scan
scan -history -only=secret/orders
scan -history origin/main..HEAD
scan -install-hook
watch secret/shop
path-help auth/approle/role/shop
unwrap WRAPPING_TOKEN";

/// Commands of other tools, each with the equivalent command of Conclave. The name of one of Conclave's own subcommands
/// needs no row, because [`commands_named`] finds it.
const SYNONYMS: &[(&str, &str)] = &[
    ("backup", "operator snapshot save"),
    ("exec", "run"),
    ("export --env", "env -for=dotenv"),
    ("export --for", "env -for=dotenv"),
    ("export --format", "env -for=dotenv"),
    ("export --project", "env -for=dotenv"),
    ("health", "status"),
    ("kv list --recursive", "kv scan"),
    ("kv rename", "kv mv"),
    ("logs", "monitor"),
    ("ls", "keys"),
    ("nodes", "members"),
    ("project diff", "kv diff"),
    ("put", "set"),
    ("undo", "trash list"),
    ("whoami", "token lookup"),
];

/// Commands that remove or replace something. They are never suggested, because people run suggestions without reading them.
const DESTRUCTIVE: &str = "delete destroy disable leave new-secret promote purge put recover release-name remove \
    remove-peer reset restore retire revoke rollback seal unprotect unset write";

/// Returns the definition of the whole command line, with its examples.
pub fn command() -> Command {
    with_examples(Arguments::command(), &EXAMPLES.lines().collect::<Vec<_>>(), 0)
}

/// Adds each example to the help of `command`, or of the subcommand that it names. The first `depth` words of
/// all `examples` name `command`.
fn with_examples(command: Command, examples: &[&str], depth: usize) -> Command {
    if examples.is_empty() {
        return command;
    }

    let (below, own): (Vec<&str>, Vec<&str>) = examples.iter().partition(|example| {
        example.split(' ').nth(depth).is_some_and(|word| command.find_subcommand(word).is_some())
    });
    let command = command.mut_subcommands(|subcommand| {
        let mut examples = below.clone();
        examples.retain(|example| example.split(' ').nth(depth) == Some(subcommand.get_name()));
        with_examples(subcommand, &examples, depth + 1)
    });

    if own.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    command.after_help(format!("{notes}Examples:\n  conclave {}", own.join("\n  conclave ")))
}

/// Adds to a usage error the commands that the user may have meant by `words`. Clap itself suggests only similar spellings.
pub fn suggest_command(error: &mut clap::Error, words: &[OsString]) {
    if let Some(ContextValue::Strings(mut similar)) = error.remove(ContextKind::SuggestedSubcommand) {
        similar.retain(|name| !is_destructive(name));
        if !similar.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
        }
    }

    let synonym = SYNONYMS.iter().find(|(synonym, _)| begins_with(words, synonym));
    let commands = match (synonym, error.get(ContextKind::InvalidSubcommand)) {
        (Some((_, command)), _) => vec![format!("conclave {command}")],
        (None, Some(ContextValue::String(word)))
            if error.kind() == ErrorKind::InvalidSubcommand && begins_with(words, word) =>
        {
            commands_named(&Arguments::command(), word)
        }
        _ => return,
    };

    if !commands.is_empty() {
        let tips = commands.iter().map(|command| format!("try '{command}'").into()).collect();
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
}

/// Whether `words` begin with the words of `line`. A flag matches with any value.
fn begins_with(words: &[OsString], line: &str) -> bool {
    let mut names = words.iter().map(|word| word.to_str()?.split('=').next());
    line.split(' ').all(|expected| names.next().flatten() == Some(expected))
}

fn is_destructive(name: &str) -> bool {
    DESTRUCTIVE.split(' ').any(|destructive| destructive == name)
}

/// Returns the whole command lines that end in the subcommand `word`. For a destructive subcommand, the line
/// asks for the help that lists it instead. A match hides any others that are deeper below the same parent.
fn commands_named(parent: &Command, word: &str) -> Vec<String> {
    let below = match parent.find_subcommand(word) {
        Some(command) if is_destructive(command.get_name()) => vec!["--help".to_owned()],
        Some(command) => vec![command.get_name().to_owned()],
        None => parent.get_subcommands().flat_map(|command| commands_named(command, word)).collect(),
    };
    below.iter().map(|line| format!("{} {line}", parent.get_name())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::with_two_dashes;

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        let words = format!("conclave {line}").split(' ').map(Into::into).collect();
        command().try_get_matches_from(with_two_dashes(words))
    }

    #[test]
    fn every_example_parses_and_is_in_the_help_of_its_command() {
        for example in EXAMPLES.lines() {
            let matches = parse(example).unwrap_or_else(|error| panic!("{example}: {error}"));
            let path = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
            let path: Vec<_> = path.map(|(name, _)| name).collect();
            let help = parse(&format!("{} --help", path.join(" "))).unwrap_err().to_string();
            assert!(help.contains(&format!("\n  conclave {example}\n")), "{example}: {help}");
        }
        assert!(parse("login --help").unwrap_err().to_string().contains("Methods and their data"));
    }

    #[test]
    fn every_synonym_is_refused_with_its_command() {
        for (synonym, meant) in SYNONYMS {
            let mut error = parse(synonym).unwrap_err();
            suggest_command(&mut error, &Vec::from_iter(synonym.split(' ').map(OsString::from)));
            assert!(error.to_string().contains(meant), "{synonym}: {error}");
        }
    }

    #[test]
    fn every_synonym_names_a_command() {
        for (_, line) in SYNONYMS {
            assert!(!line.split(' ').any(is_destructive), "{line}");
            assert_eq!(
                parse(&format!("{line} --help")).unwrap_err().kind(),
                ErrorKind::DisplayHelp,
                "{line}"
            );
        }
    }
}
