//! `conclave plugin`: Vault's commands for the plugin catalog. Conclave's catalog lists only built-in plugins.

use clap::Subcommand;
use conclave_api::cluster::node::PluginCatalog;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::json;

use crate::command::common::pages::items;
use crate::output::{Report, table};

const TYPES: [&str; 3] = ["auth", "database", "secret"];

#[derive(Subcommand)]
pub enum Plugin {
    /// List the built-in plugins, or those of one type
    List {
        /// The type to list
        #[arg(value_name = "TYPE", value_parser = TYPES)]
        kind: Option<String>,
    },
    /// Describe a built-in plugin
    Info {
        /// Its type
        #[arg(value_name = "TYPE", value_parser = TYPES)]
        kind: String,
        /// Its name, such as transit
        name: String,
    },
}

pub async fn run(command: Plugin, client: &Client) -> Result<Report, Failure> {
    match command {
        Plugin::List { kind } => {
            let answer = client.send(Request::get("sys/plugins/catalog")).await?;
            let is_meant = |own: &str| kind.as_deref().is_none_or(|kind| kind == own);
            let catalog = PluginCatalog::from_json(answer.data())?;
            // The JSON output has each plugin as the server has sent it.
            let all = catalog.detailed.into_iter().zip(items(&answer.data()["detailed"]));
            let (rows, details): (Vec<_>, Vec<_>) = all
                .filter(|(plugin, _)| is_meant(&plugin.kind))
                .map(|(plugin, json)| ([plugin.name, plugin.kind, plugin.version], json))
                .unzip();

            let mut data = json!({ "details": details });
            for plugin_type in TYPES {
                if is_meant(plugin_type) {
                    data[plugin_type] = answer.data()[plugin_type].clone();
                }
            }
            Ok(Report::new(table::columns(["Name", "Type", "Version"], &rows), &data))
        }
        Plugin::Info { kind, name } => {
            let path = format!("sys/plugins/catalog/{kind}/{name}");
            let answer = client.send(Request::get(&path)).await.map_err(|error| Failure::at(&path, error))?;
            Ok(Report::new(table::map(object(answer.data())), answer.data()))
        }
    }
}
