//! `sys/plugins/catalog`: the login methods, databases and engines that are built in. No other can be registered.

use std::collections::BTreeSet;

use conclave_api::cluster::node::{PluginCatalog, PluginInfo};
use conclave_kernel::mount::RUNNING_VERSION;
use conclave_kernel::{Error, Reply};
use conclave_schema::list::Keys;

use crate::registry::{DATABASE_PLUGINS, ENGINES, METHODS};

fn names(plugin_type: &str) -> Result<Vec<String>, Error> {
    let sorted: BTreeSet<&str> = match plugin_type {
        "auth" => METHODS.0.iter().map(|method| method.kind().name()).collect(),
        "database" => DATABASE_PLUGINS.split_whitespace().collect(),
        "secret" => ENGINES.0.iter().flat_map(|engine| engine.types()).collect(),
        _ => return Err(Error::invalid("the type of a plugin is auth, database or secret")),
    };
    Ok(sorted.into_iter().map(str::to_owned).collect())
}

fn describe(plugin_type: &str, name: &str) -> PluginInfo {
    PluginInfo {
        kind: plugin_type.to_owned(),
        name: name.to_owned(),
        version: RUNNING_VERSION.to_owned(),
        builtin: true,
        deprecation_status: "supported".to_owned(),
    }
}

pub fn all() -> Result<Reply<PluginCatalog>, Error> {
    let mut detailed = Vec::new();
    for plugin_type in ["auth", "database", "secret"] {
        detailed.extend(names(plugin_type)?.iter().map(|name| describe(plugin_type, name)));
    }
    Ok(Reply::of(&PluginCatalog {
        auth: names("auth")?,
        database: names("database")?,
        secret: names("secret")?,
        detailed,
    }))
}

pub fn list(plugin_type: &str) -> Result<Reply<Keys>, Error> {
    Ok(Reply::of(&Keys { keys: names(plugin_type.trim_end_matches('/'))? }))
}

/// Describes one plugin. `path` has the form TYPE/NAME.
pub fn read(path: &str) -> Result<Reply<PluginInfo>, Error> {
    let (plugin_type, name) = path.split_once('/').ok_or(Error::NotFound)?;
    let is_known = names(plugin_type)?.iter().any(|known| known == name);
    if !is_known {
        return Err(Error::NotFound);
    }
    Ok(Reply::of(&describe(plugin_type, name)))
}
