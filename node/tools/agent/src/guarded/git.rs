//! Settings for git, which prefers its own configuration to the usual variables, and takes passwords only from helpers.
//!
//! They are given as `git -c` gives them to its children. Unlike `GIT_CONFIG_COUNT`, that needs one variable, and is not
//! lost when a script sets options of its own.

use std::process::{Command, Stdio};

use conclave_cloud::Variables as Environment;
use conclave_proto::shell;

use super::keys::{self, Key};
use super::routing::Entrance;
use super::trust::GIT_VARIABLE;

const SETTINGS_VARIABLE: &str = "GIT_CONFIG_PARAMETERS";

/// Returns the variables for git. `bundle` is the path of the certificates that git is to trust.
pub fn variables(
    keys: &[Key],
    entrance: &Entrance,
    bundle: &str,
    earlier: &Environment,
) -> Vec<(String, String)> {
    // An empty helper clears the list of helpers. Otherwise git would store the proxy's password in the user's keychain.
    let mut settings = vec![format!("credential.http://{}.helper=", entrance.address)];
    for host in keys::hosts(keys) {
        // git compares the ports of credentials as text.
        let url = format!("https://{}", host.trim_suffix(":443"));
        settings.push(format!("http.{url}.proxy={}", entrance.proxy_url()));
        settings.push(format!("http.{url}.sslCAInfo={bundle}"));
        if cfg!(windows) {
            // Windows' own TLS would ignore the bundle, and demand a list of revoked certificates.
            settings.push(format!("http.{url}.schannelUseSSLCAInfo=true"));
            settings.push(format!("http.{url}.schannelCheckRevoke=false"));
        }

        if let Some(helper) = keys.iter().filter(|key| key.destination.has_host(host)).find_map(helper) {
            settings.push(format!("credential.{url}.helper="));
            settings.push(format!("credential.{url}.helper={helper}"));
        }
    }

    let quoted = settings.iter().map(|setting| format!("'{}'", setting.replace('\'', r"'\''")));
    let all: Vec<_> = earlier.get(SETTINGS_VARIABLE).into_iter().chain(quoted).collect();
    let mut variables = vec![(SETTINGS_VARIABLE.to_owned(), all.join(" "))];

    // Some tools pass only this variable on to git. But it would replace the certificates that git's configuration names.
    if earlier.get(GIT_VARIABLE).is_some() || !has_configured_certificates() {
        variables.push((GIT_VARIABLE.to_owned(), bundle.to_owned()));
    }
    variables
}

/// Returns a credential helper that answers with the key's placeholder, if the key is one for git.
fn helper(key: &Key) -> Option<String> {
    let user = key.destination.preset()?.git_user?;
    let password = shell::quoted(&key.placeholder);
    Some(format!("!f() {{ test $1 != get || printf 'username=%s\\npassword=%s\\n' {user} {password}; }}; f"))
}

fn has_configured_certificates() -> bool {
    let mut git = Command::new("git");
    git.args(["config", "--get-regexp", r"^http\.(.*\.)?sslcainfo$"]).stdin(Stdio::null());
    git.output().is_ok_and(|output| output.status.success())
}
