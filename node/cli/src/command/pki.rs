//! `conclave pki`: sets up a certificate authority, and lists what ends soon.

use clap::{Args, Subcommand};
use conclave_client::{Client, Method, Request};
use conclave_proto::duration;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use url::Url;

use super::trimmed;
use crate::command::common::pages::{Pages, cell, items};
use crate::output::{Report, table};
use crate::terminal::quoted;

/// RFC 5280 allows a common name 64, and "Issuing CA" follows it.
const NAME_CHARS_MAX: usize = 53;

#[derive(Subcommand)]
pub enum Pki {
    /// Create a root, an intermediate that renews itself, their URLs and a role (needs sudo)
    Init(Box<Init>),
    /// List the certificates and issuers that end soon, and the roles that fail then
    Expiring(Expiring),
}

#[derive(Args)]
pub struct Init {
    /// The role allows these domains and all names below them
    #[arg(value_name = "DOMAIN", required = true, value_delimiter = ',', value_parser = domain)]
    domains: Vec<String>,
    /// Mount of the intermediate and the role
    #[arg(long, value_name = "PATH", default_value = "pki")]
    mount: String,
    /// Mount of the root. If it has an issuer, that signs the intermediate [default: MOUNT-root]
    #[arg(long, value_name = "PATH")]
    root_mount: Option<String>,
    /// Address at which verifiers reach the cluster for CRLs and OCSP [default: that of this command]
    #[arg(long, value_name = "URL", value_parser = base_url)]
    url: Option<String>,
    /// What the common names of both authorities begin with [default: the first domain]
    #[arg(long)]
    name: Option<String>,
    /// Name of the role
    #[arg(long, default_value = "default")]
    role: String,
    /// Type of all keys
    #[arg(long, default_value = "ec", value_parser = ["ec", "rsa", "ed25519"])]
    key_type: String,
    /// Lifetime of the role's certificates
    #[arg(long, value_name = "DURATION", default_value = "72h")]
    ttl: String,
    /// Lifetime of each intermediate
    #[arg(long, value_name = "DURATION", default_value = "8760h")]
    intermediate_ttl: String,
    /// Lifetime of the root
    #[arg(long, value_name = "DURATION", default_value = "87600h")]
    root_ttl: String,
    /// Write the domains into the intermediate as name constraints, so that no role can go beyond them
    #[arg(long)]
    constrain: bool,
}

#[derive(Args)]
pub struct Expiring {
    /// Mounts to look at [default: all of the type pki]
    #[arg(value_name = "MOUNT")]
    mounts: Vec<String>,
    /// How far to look ahead
    #[arg(long, value_name = "DURATION", default_value = "720h")]
    within: String,
    /// Also list certificates that have a later one with the same names
    #[arg(long)]
    include_replaced: bool,
}

fn domain(text: &str) -> Result<String, &'static str> {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    match text.trim() {
        name if name.split('.').all(is_label) => Ok(name.to_owned()),
        _ => Err("write a domain such as example.com: it includes all names below it"),
    }
}

fn base_url(text: &str) -> Result<String, &'static str> {
    let text = text.trim().trim_end_matches('/');
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(text.trim_end_matches("/v1").to_owned()),
        _ => Err("write the cluster's address, such as https://conclave.example.com"),
    }
}

pub async fn run(command: Pki, client: &Client) -> Result<Report, Failure> {
    match command {
        Pki::Init(args) => init(&args, client).await,
        Pki::Expiring(args) => expiring(args, client).await,
    }
}

/// One run of `init`. It makes only what is missing, so a run that has failed can be repeated.
struct Setup<'a> {
    args: &'a Init,
    /// Of the role's certificates.
    ttl_s: i64,
    client: &'a Client,
    mounts: Value,
    /// The paths of what it has made.
    created: Vec<String>,
}

async fn init(args: &Init, client: &Client) -> Result<Report, Failure> {
    let mount = trimmed(&args.mount);
    let root =
        args.root_mount.as_deref().map_or_else(|| format!("{mount}-root"), |root| trimmed(root).into());
    if root == mount {
        return Err(Failure::usage(
            "the root needs a mount of its own: --root-mount must differ from --mount",
        ));
    }
    if args.name.as_ref().unwrap_or(&args.domains[0]).chars().count() > NAME_CHARS_MAX {
        return Err(Failure::usage(format!(
            "the names of the authorities would be too long: give a --name of up to {NAME_CHARS_MAX} characters"
        )));
    }
    let ttl_s = duration::parse_s(&args.ttl).map_err(|error| Failure::usage(format!("--ttl: {error}")))?;
    if duration::parse_s(&args.intermediate_ttl).is_ok_and(|intermediate_s| ttl_s >= intermediate_s) {
        return Err(Failure::usage(
            "--ttl must be shorter than --intermediate-ttl, and best 40 % of it at most",
        ));
    }
    let mounts = client.send(Request::get("sys/mounts")).await?.data().clone();
    let mut setup = Setup { args, ttl_s, client, mounts, created: Vec::new() };
    let chain = setup.all(&root, mount).await.map_err(|failure| match setup.created.join(", ") {
        created if created.is_empty() => failure,
        created => failure.with_hint(&format!("Created so far: {created}. Repeat the command to go on")),
    })?;
    let issue = quoted(&format!("{mount}/issue/{}", args.role));
    let shown = match &setup.created[..] {
        [] => format!("Nothing was changed: {mount}/ has an issuer and the role {}.\n", args.role),
        created => format!("Success! Created:\n  {}\n", created.join("\n  ")),
    };
    let data = json!({ "created": setup.created, "certificate": items(&chain).last(), "ca_chain": chain });
    Ok(Report::new(shown, &data)
        .with_hint(format!(
            "The chain, with the root for verifiers last: conclave read -field=ca_chain {mount}/cert/ca_chain"
        ))
        .with_hint(format!(
            "Issue a certificate: conclave write {issue} common_name=www.{}",
            args.domains[0]
        )))
}

impl Setup<'_> {
    /// Returns the chain that the role's certificates have.
    async fn all(&mut self, root: &str, mount: &str) -> Result<Value, Failure> {
        let args = self.args;
        for path in [mount, root] {
            if self.mounts[format!("{path}/")]["type"].as_str().is_some_and(|kind| kind != "pki") {
                return Err(Failure::refused(format!(
                    "another secrets engine is at {path}/: choose --mount and --root-mount"
                )));
            }
        }
        self.enable(mount, json!({})).await?;
        if !self.has_issuer(mount).await? {
            self.root(root).await?;
            self.intermediate(root, mount).await?;
        }
        let role = format!("{mount}/roles/{}", args.role);
        match self.client.send(Request::get(&role)).await {
            Ok(found) => {
                let allowed = items(&found.data()["allowed_domains"]);
                if let Some(domain) = args.domains.iter().find(|domain| !allowed.contains(&json!(domain))) {
                    return Err(Failure::refused(format!(
                        "{role} exists, and does not list {domain}: add it to its allowed_domains, or choose another --role"
                    )));
                }
            }
            Err(error) if error.status() == Some(404) => {
                let tune = format!("sys/mounts/{mount}/tune");
                if self.read(&tune).await?["max_lease_ttl"].as_i64() < Some(self.ttl_s) {
                    self.write(&tune, json!({ "max_lease_ttl": self.ttl_s })).await?;
                }
                // Vault's defaults would also allow localhost, wildcards and any address.
                let settings = json!({
                    "allowed_domains": args.domains, "allow_bare_domains": true, "allow_subdomains": true,
                    "allow_localhost": false, "allow_wildcard_certificates": false, "allow_ip_sans": false,
                    "key_type": args.key_type, "ttl": args.ttl,
                });
                self.write(&role, settings).await?;
                self.created.push(role);
            }
            Err(error) => return Err(Failure::at(&role, error)),
        }
        Ok(self.read(&format!("{mount}/issuer/default")).await?["ca_chain"].take())
    }

    async fn root(&mut self, root: &str) -> Result<(), Failure> {
        self.enable(root, json!({ "max_lease_ttl": self.args.root_ttl })).await?;
        if !self.has_issuer(root).await? {
            let mut subject = self.subject("Root");
            subject["ttl"] = self.args.root_ttl.as_str().into();
            let made = self.write(&format!("{root}/root/generate/internal"), subject).await?;
            self.created.push(format!("{root}/issuer/{}", cell(&made["issuer_id"])));
        }
        // Only now: a root needs no URLs of its own.
        self.urls(root).await
    }

    async fn intermediate(&mut self, root: &str, mount: &str) -> Result<(), Failure> {
        self.urls(mount).await?;
        let subject = self.subject("Issuing");
        let made = self.write(&format!("{mount}/intermediate/generate/internal"), subject).await?;
        let mut request = json!({
            "csr": made["csr"], "format": "pem_bundle", "ttl": self.args.intermediate_ttl, "max_path_length": 0,
            "auto_renew": true,
        });
        if self.args.constrain {
            request["permitted_dns_domains"] = json!(self.args.domains);
        }
        let signed = self.write(&format!("{root}/root/sign-intermediate"), request).await?;
        let chain: Vec<&str> = items(&signed["ca_chain"]).iter().filter_map(Value::as_str).collect();
        self.write(&format!("{mount}/intermediate/set-signed"), json!({ "certificate": chain.join("\n") }))
            .await?;
        let issuer = self.read(&format!("{mount}/issuer/default")).await?;
        self.created.push(format!("{mount}/issuer/{}", cell(&issuer["issuer_id"])));
        Ok(())
    }

    fn subject(&self, title: &str) -> Value {
        let name = self.args.name.as_ref().unwrap_or(&self.args.domains[0]);
        json!({ "common_name": format!("{name} {title} CA"), "key_type": self.args.key_type })
    }

    /// Each issuer gets a CRL address of its own, so that another can become the default.
    async fn urls(&mut self, mount: &str) -> Result<(), Failure> {
        let (cluster, urls) = (format!("{mount}/config/cluster"), format!("{mount}/config/urls"));
        if self.read(&urls).await?.as_object().into_iter().flatten().any(|(_, list)| !items(list).is_empty())
        {
            return Ok(());
        }
        if self.read(&cluster).await?["path"] == "" {
            let own = self.client.addresses().first().map(|address| (*address).to_owned());
            let address = self.args.url.clone().or(own).unwrap_or_default();
            let path = format!("{}/v1/{mount}", address.trim_end_matches('/'));
            self.write(&cluster, json!({ "path": path })).await?;
        }
        let settings = json!({
            "enable_templating": true,
            "issuing_certificates": "{{cluster_path}}/issuer/{{issuer_id}}/der",
            "crl_distribution_points": "{{cluster_path}}/issuer/{{issuer_id}}/crl/der",
            "ocsp_servers": "{{cluster_path}}/ocsp",
        });
        self.write(&urls, settings).await?;
        self.created.push(urls);
        Ok(())
    }

    async fn enable(&mut self, mount: &str, config: Value) -> Result<(), Failure> {
        if self.mounts[format!("{mount}/")].is_null() {
            self.write(&format!("sys/mounts/{mount}"), json!({ "type": "pki", "config": config })).await?;
            self.created.push(format!("{mount}/"));
        }
        Ok(())
    }

    /// One that was imported without its key does not count.
    async fn has_issuer(&self, mount: &str) -> Result<bool, Failure> {
        Ok(self.read(&format!("{mount}/config/issuers")).await?["default"] != ""
            && self.read(&format!("{mount}/issuer/default")).await?["key_id"] != "")
    }

    async fn read(&self, path: &str) -> Result<Value, Failure> {
        let answer = self.client.send(Request::get(path)).await;
        Ok(answer.map_err(|error| Failure::at(path, error))?.data().clone())
    }

    async fn write(&self, path: &str, body: Value) -> Result<Value, Failure> {
        let answer = self.client.send(Request::post(path, body).long_running()).await;
        Ok(answer.map_err(|error| Failure::at(path, error))?.data().clone())
    }
}

async fn expiring(args: Expiring, client: &Client) -> Result<Report, Failure> {
    let mut mounts = args.mounts;
    if mounts.is_empty() {
        let answer = client.send(Request::get("sys/mounts")).await?;
        let all = answer.data().as_object().into_iter().flatten();
        mounts.extend(all.filter(|(_, mount)| mount["type"] == "pki").map(|(path, _)| path.clone()));
    }
    let (mut roles, mut issuers, mut certificates) = (Vec::new(), Vec::new(), Vec::new());
    for mount in mounts.iter().map(|mount| trimmed(mount)) {
        let fields = json!({ "within": args.within, "include_replaced": args.include_replaced });
        let path = format!("{mount}/expiring");
        let data = Pages::ask(client, (Method::Get, &path), fields, "certificates").await?.data;
        for (rows, name) in
            [(&mut roles, "roles"), (&mut issuers, "issuers"), (&mut certificates, "certificates")]
        {
            for mut row in items(&data[name]).iter().cloned() {
                row["mount"] = format!("{mount}/").into();
                rows.push(row);
            }
        }
    }
    let mut tables = Vec::new();
    tables.extend(listed(
        &mut roles,
        ["Role fails from", "Mount", "Role", "Why"],
        ["fails_from", "mount", "name", "reason"],
    ));
    tables.extend(listed(
        &mut issuers,
        ["Issuer ends", "Mount", "Common name", "Replaced at"],
        ["not_after", "mount", "common_name", "replaced_at"],
    ));
    tables.extend(listed(
        &mut certificates,
        ["Certificate ends", "Mount", "Common name", "Other names", "Role", "Serial number"],
        ["not_after", "mount", "common_name", "alt_names", "role", "serial_number"],
    ));
    let shown = match (mounts.is_empty(), tables.is_empty()) {
        (true, _) => "There is no PKI mount: `conclave pki init` makes one.\n".to_owned(),
        (_, true) => format!("Nothing ends within {}.\n", args.within),
        _ => tables.join("\n"),
    };
    Ok(Report::new(shown, &json!({ "roles": roles, "issuers": issuers, "certificates": certificates })))
}

/// Sorts the rows by their first field, which is a time. `None`: there are none.
fn listed<const N: usize>(rows: &mut [Value], headings: [&str; N], fields: [&str; N]) -> Option<String> {
    rows.sort_by(|one, other| one[fields[0]].as_str().cmp(&other[fields[0]].as_str()));
    let cells: Vec<_> = rows.iter().map(|row| fields.map(|field| cell(&row[field]))).collect();
    (!cells.is_empty()).then(|| table::columns(headings, &cells))
}
