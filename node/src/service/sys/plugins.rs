//! `sys/plugins/catalog`: the login methods, databases and engines that are built in. No other can be registered.

use std::collections::BTreeSet;

use conclave_kernel::mount::RUNNING_VERSION;
use conclave_kernel::{Error, Reply};
use serde_json::{Value, json};

use crate::registry::{DATABASE_PLUGINS, ENGINES, METHODS};

fn names(plugin_type: &str) -> Result<BTreeSet<&'static str>, Error> {
    Ok(match plugin_type {
        "auth" => METHODS.0.iter().map(|method| method.kind().name()).collect(),
        "database" => DATABASE_PLUGINS.split_whitespace().collect(),
        "secret" => ENGINES.0.iter().flat_map(|engine| engine.types()).collect(),
        _ => return Err(Error::invalid("the type of a plugin is auth, database or secret")),
    })
}

fn described(plugin_type: &str, name: &str) -> Value {
    json!({
        "type": plugin_type, "name": name, "version": RUNNING_VERSION, "builtin": true, "deprecation_status": "supported",
    })
}

pub fn all() -> Result<Reply, Error> {
    let (mut data, mut detailed) = (json!({}), Vec::new());
    for plugin_type in ["auth", "database", "secret"] {
        let names = names(plugin_type)?;
        detailed.extend(names.iter().map(|name| described(plugin_type, name)));
        data[plugin_type] = json!(names);
    }
    data["detailed"] = detailed.into();
    Ok(Reply::json(&data))
}

pub fn list(plugin_type: &str) -> Result<Reply, Error> {
    Ok(Reply::json(&json!({ "keys": names(plugin_type.trim_end_matches('/'))? })))
}

/// `path`: TYPE/NAME.
pub fn read(path: &str) -> Result<Reply, Error> {
    let (plugin_type, name) = path.split_once('/').ok_or(Error::NotFound)?;
    let is_known = names(plugin_type)?.contains(name);
    is_known.then(|| Reply::json(&described(plugin_type, name))).ok_or(Error::NotFound)
}
