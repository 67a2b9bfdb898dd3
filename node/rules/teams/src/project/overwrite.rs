//! Warns when a whole secret is written into a project: that the write drops keys, or that it makes a further secret
//! where one key may have been meant.

use conclave_api::kv::WriteSecretRequest;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error};
use conclave_kv::key_names::KeyNames;
use conclave_kv::references::Rights;
use conclave_proto::key_name;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};

use super::record::Project;
use super::startup::own_services;

/// Maximum number of keys that one warning names.
const NAMED_MAX: usize = 1_000;

/// Returns the warning for a planned write to any engine. `ctx` must show the state before the write.
pub fn warning(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    api_path: &str,
    body: &Map<String, Value>,
) -> Result<Option<String>, Error> {
    let found = rights.table.resolve(api_path).filter(|(mount, _)| mount.is_versioned());
    let Some((mount, rest)) = found else { return Ok(None) };
    let Some(secret) = rest.strip_prefix("data/") else { return Ok(None) };
    let Ok(path) = SecretPath::parse(secret) else { return Ok(None) };

    let (name, below) = path.as_str().split_once('/').unwrap_or((path.as_str(), ""));
    let (environment, leaf) = below.split_once('/').unwrap_or((below, "."));
    let project = Project::find(ctx, name)?.map(|found| found.value);
    let Some(project) = project.filter(|project| project.mount == mount.path()) else { return Ok(None) };

    let shown = quoted(&[mount.path(), path.as_str()].concat());
    let Ok(found) = project.environment(environment) else {
        // `advice::written` warns of an unknown environment.
        return Ok(below.is_empty().then(|| {
            format!("{shown} is in no environment. To give the application a key: conclave set -project={name} KEY=VALUE")
        }));
    };

    // The rollback takes the new keys from the services again.
    let force = if own_services(&project, found).is_empty() { "" } else { " -force" };
    match KeyNames::read(ctx, rights.caller, mount, path.clone())? {
        KeyNames::NoSecret if leaf != "app" => Ok(Some(format!(
            "{shown} is a further secret of its environment. 'conclave run' gives commands its fields, unless a project \
             file names other secrets. To add only a key: conclave set -project={name} -env={environment} KEY=VALUE"
        ))),
        KeyNames::NoSecret | KeyNames::Hidden => Ok(None),
        KeyNames::Stored { version, keys } => Ok(dropped(keys, body).map(|keys| {
            format!(
                "This replaced all keys of {shown}, and dropped {keys}. 'conclave set' keeps the other keys. \
                 To undo it: conclave kv rollback{force} -version={version} {shown}"
            )
        })),
    }
}

/// Lists the stored `keys` that the write would drop, for a message.
fn dropped(mut keys: Vec<String>, body: &Map<String, Value>) -> Option<String> {
    let write = WriteSecretRequest::parse(body).ok()?;
    // A write with `from_version` comes from an editor or a rollback. Its user has seen the keys, and needs no warning.
    if write.options.from_version.get().ok()?.is_some() {
        return None;
    }

    let fields = write.checked_data().ok()?;
    keys.retain(|key| fields.get(key).is_none());
    let name = |key: &String| if key == "*" { "all inherited keys".to_owned() } else { key_name::shown(key) };
    let mut named: Vec<_> = keys.iter().take(NAMED_MAX).map(name).collect();
    if keys.len() > NAMED_MAX {
        named.push("and more".to_owned());
    }
    (!named.is_empty()).then(|| named.join(", "))
}
