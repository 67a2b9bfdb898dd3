//! `conclave access-key`: creates, lists and revokes the keys with which clients of the clouds' APIs sign.

mod service_account_key;

use clap::{ArgGroup, Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::{Value, json};

use crate::command::common::pages::{cell, time_cell};
use crate::output::{Report, table};
use crate::terminal::printable;

const PATH: &str = "sys/access-keys";
const NOT_FOUND: u16 = 404;

#[derive(Subcommand)]
pub enum AccessKey {
    /// Create an access key; its secret is shown only now
    Create(Create),
    /// List the access keys, with their owners
    List,
    /// Revoke an access key, at all nodes at once
    Revoke {
        /// The access key ID
        id: String,
    },
}

#[derive(Args)]
#[command(group = ArgGroup::new("rights").args(["entity", "role", "policy"]).required(true).multiple(true))]
pub struct Create {
    /// The entity that the key belongs to, by its name, an alias or its ID; the key has its policies
    #[arg(long, value_name = "NAME")]
    entity: Option<String>,
    /// A token role, whose allowed policies and limits the key gets
    #[arg(long, value_name = "NAME", conflicts_with_all = ["policy", "bound_cidr"])]
    role: Option<String>,
    /// A policy of the key itself; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    policy: Vec<String>,
    /// The key's lifetime, such as 90d [default: until it is revoked]
    #[arg(long, value_name = "DURATION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    ttl: Option<String>,
    /// A network from which alone the key can be used; may be repeated
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    bound_cidr: Vec<String>,
    /// What the key is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// The clients that the key is for; with gcp, it is printed as the key file of a service account
    #[arg(long = "type", value_name = "TYPE", value_parser = ["aws", "gcp"], default_value = "aws")]
    key_type: String,
}

pub async fn run(command: AccessKey, client: &Client) -> Result<Report, Failure> {
    match command {
        AccessKey::Create(asked) => create(asked, client).await,
        AccessKey::List => list(client).await,
        AccessKey::Revoke { id } => revoke(&id, client).await,
    }
}

impl Create {
    fn body(&self) -> Value {
        let mut body = json!({ "policies": self.policy, "bound_cidrs": self.bound_cidr });
        let texts = [
            ("entity", &self.entity),
            ("role", &self.role),
            ("ttl", &self.ttl),
            ("description", &self.description),
        ];
        for (name, given) in texts {
            if let Some(given) = given {
                body[name] = given.as_str().into();
            }
        }
        body
    }
}

async fn create(asked: Create, client: &Client) -> Result<Report, Failure> {
    if asked.key_type == "gcp" {
        return service_account_key::create(PATH, asked.body(), client).await;
    }
    let answer = client.send(Request::post(PATH, asked.body())).await?;
    let data = answer.data();
    let variables = json!({ "AWS_ACCESS_KEY_ID": data["access_key_id"], "AWS_SECRET_ACCESS_KEY": data["secret_access_key"] });
    Ok(Report::answer(&answer, table::map(object(data)))
        .with_secret(object(&variables))
        .with_hint("The secret is not shown again."))
}

async fn list(client: &Client) -> Result<Report, Failure> {
    let answer = match client.send(Request::list(PATH).long_running()).await {
        Err(error) if error.status() == Some(NOT_FOUND) => {
            return Ok(Report::new("There are no access keys\n", &json!([])));
        }
        answer => answer?,
    };
    let keys: Vec<&Value> = object(&answer.data()["key_info"]).values().collect();
    let cells = |key: &&Value| {
        let [id, kind, status, entity, role, policies, description] =
            ["access_key_id", "type", "status", "entity_name", "role", "policies", "description"]
                .map(|name| cell(&key[name]));
        let [created, expires] = ["creation_time", "expire_time"].map(|name| time_cell(&key[name]));
        [id, kind, status, entity, role, policies, created, expires, description]
    };
    let headings =
        ["ID", "Type", "Status", "Entity", "Role", "Policies", "Created", "Expires", "Description"];
    Ok(Report::new(table::columns(headings, &keys.iter().map(cells).collect::<Vec<_>>()), &json!(keys)))
}

async fn revoke(id: &str, client: &Client) -> Result<Report, Failure> {
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(Failure::usage("an access key ID has only letters and digits"));
    }
    match client.send(Request::delete(format!("{PATH}/{id}"))).await {
        Ok(_) => Ok(Report::done(format!("Success! Revoked the access key {id}"))),
        Err(error) if error.status() == Some(NOT_FOUND) => Err(Failure::refused(format!(
            "there is no access key {}: 'conclave access-key list' shows those that exist",
            printable(id)
        ))),
        Err(error) => Err(error.into()),
    }
}
