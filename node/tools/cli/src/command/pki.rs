//! `conclave pki`: sets up a certificate authority, and lists the certificates that expire soon.

use clap::{Args, Subcommand};
use conclave_api::pki::{
    AuthorityKey, CertificateFormat, ExpiringRequest, ImportIssuersRequest, NameFields, NewCsrRequest,
    NewKey, PkiCluster, PkiCsr, PkiDefaultIssuer, PkiExpiringCertificate, PkiExpiringIssuer, PkiFailingRole,
    PkiIntermediate, PkiIssuer, PkiRoot, PkiUrls, RootRequest, SignIntermediateRequest, UrlLists,
};
use conclave_api::system::{MountConfigRequest, MountRequest, MountSettings, Mounts, TuneRequest};
use conclave_client::{Client, Method, Request};
use conclave_proto::duration;
use conclave_schema::{Deferred, OneOf, Response};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use url::Url;

use super::trimmed;
use crate::command::common::pages::{Pages, cell, items};
use crate::output::{Report, table};
use crate::terminal::quoted;

/// Maximum length of the name with which both CAs' common names begin. RFC 5280 limits a common name to 64 characters,
/// and " Issuing CA" is appended to this name.
const NAME_CHARS_MAX: usize = 53;

#[derive(Subcommand)]
pub enum Pki {
    /// Create a root, an intermediate that renews itself, their URLs and a role (needs sudo)
    Init(Box<Init>),
    /// List the certificates and issuers that expire soon, and the roles that fail then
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
    /// Mount of the root. If the mount already has an issuer, that issuer signs the intermediate [default: MOUNT-root]
    #[arg(long, value_name = "PATH")]
    root_mount: Option<String>,
    /// Address at which verifiers reach the cluster for CRLs and OCSP [default: the address that this command uses]
    #[arg(long, value_name = "URL", value_parser = base_url)]
    url: Option<String>,
    /// Prefix of the common names of both CAs [default: the first domain]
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
    /// Also list certificates that were replaced by a later one with the same names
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

async fn all_mounts(client: &Client) -> Result<Mounts, Failure> {
    let answer = client.send(Request::get("sys/mounts")).await?;
    Ok(Mounts::from_json(answer.data())?)
}

/// One run of `init`. A run creates only the parts that are missing, so it can be repeated after a failure.
struct Setup<'a> {
    args: &'a Init,
    /// The lifetime of the role's certificates, in seconds.
    ttl_s: i64,
    client: &'a Client,
    mounts: Mounts,
    /// The paths of everything that this run has created.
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
            "--ttl must be shorter than --intermediate-ttl, ideally at most 40 % of it",
        ));
    }

    let mounts = all_mounts(client).await?;
    let mut setup = Setup { args, ttl_s, client, mounts, created: Vec::new() };
    let chain =
        setup.create_missing(&root, mount).await.map_err(|failure| match setup.created.join(", ") {
            created if created.is_empty() => failure,
            created => {
                failure.with_hint(&format!("Created so far: {created}. Repeat the command to continue"))
            }
        })?;

    let issue = quoted(&format!("{mount}/issue/{}", args.role));
    let shown = match &setup.created[..] {
        [] => format!("Nothing was changed: {mount}/ has an issuer and the role {}.\n", args.role),
        created => format!("Success! Created:\n  {}\n", created.join("\n  ")),
    };
    let data = json!({ "created": setup.created, "certificate": chain.last(), "ca_chain": chain });
    Ok(Report::new(shown, &data)
        .with_hint(format!(
            "Print the chain, which ends with the root that verifiers must trust: conclave read -field=ca_chain {mount}/cert/ca_chain"
        ))
        .with_hint(format!(
            "Issue a certificate: conclave write {issue} common_name=www.{}",
            args.domains[0]
        )))
}

impl Setup<'_> {
    /// Creates the missing mounts, issuers and role. Returns the chain that the role's certificates have.
    async fn create_missing(&mut self, root: &str, mount: &str) -> Result<Vec<String>, Failure> {
        let args = self.args;
        for path in [mount, root] {
            if self.mounts.get(&format!("{path}/")).is_some_and(|mount| mount.r#type != "pki") {
                return Err(Failure::refused(format!(
                    "another secrets engine is at {path}/: choose --mount and --root-mount"
                )));
            }
        }

        self.enable(mount, None).await?;
        if !self.has_issuer(mount).await? {
            self.create_root(root).await?;
            self.create_intermediate(root, mount).await?;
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
            Err(error) if error.is_missing() => {
                self.raise_max_ttl(mount).await?;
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

        Ok(self.default_issuer(mount).await?.public.ca_chain)
    }

    /// Raises the mount's maximum lease TTL if it would cut the role's certificates short.
    async fn raise_max_ttl(&self, mount: &str) -> Result<(), Failure> {
        let tune = format!("sys/mounts/{mount}/tune");
        let ttl_s = u64::try_from(self.ttl_s).unwrap_or(0);
        if MountSettings::from_json(&self.read(&tune).await?)?.max_lease_ttl < ttl_s {
            let config = MountConfigRequest { max_lease_ttl: Some(ttl_s).into(), ..Default::default() };
            self.write(&tune, TuneRequest { config, ..Default::default() }.to_body()).await?;
        }
        Ok(())
    }

    /// Creates the root's mount and its issuer, unless they exist.
    async fn create_root(&mut self, root: &str) -> Result<(), Failure> {
        self.enable(root, Some(self.args.root_ttl.clone())).await?;
        if !self.has_issuer(root).await? {
            let mut request =
                RootRequest { names: self.names("Root"), key: self.key(), ..Default::default() };
            request.validity.period.ttl = Deferred::from_flag(Some(self.args.root_ttl.clone()));
            let made = self.write(&format!("{root}/root/generate/internal"), request.to_body()).await?;
            self.created.push(format!("{root}/issuer/{}", cell(&PkiRoot::from_json(&made)?.issuer_id)));
        }

        // The URLs are set only now, because the root's own certificate needs none.
        self.configure_urls(root).await
    }

    /// Creates an issuer in `mount`, whose certificate the issuer in `root` signs.
    async fn create_intermediate(&mut self, root: &str, mount: &str) -> Result<(), Failure> {
        self.configure_urls(mount).await?;
        let request = NewCsrRequest { names: self.names("Issuing"), key: self.key(), ..Default::default() };
        let made = self.write(&format!("{mount}/intermediate/generate/internal"), request.to_body()).await?;

        let mut request = SignIntermediateRequest { auto_renew: true, ..Default::default() };
        request.input.csr = PkiCsr::from_json(&made)?.csr.to_string();
        request.encoding.format = CertificateFormat::PemBundle.into();
        request.validity.period.ttl = Deferred::from_flag(Some(self.args.intermediate_ttl.clone()));
        request.constraints.max_path_length = Some(0);
        if self.args.constrain {
            request.constraints.permitted_dns_domains.clone_from(&self.args.domains);
        }
        let signed = self.write(&format!("{root}/root/sign-intermediate"), request.to_body()).await?;

        let chain = PkiIntermediate::from_json(&signed)?.ca_chain.join("\n");
        let request = ImportIssuersRequest { certificate: chain.into(), ..Default::default() };
        self.write(&format!("{mount}/intermediate/set-signed"), request.to_body()).await?;
        let issuer = self.default_issuer(mount).await?;
        self.created.push(format!("{mount}/issuer/{}", cell(&issuer.public.issuer_id)));
        Ok(())
    }

    fn names(&self, title: &str) -> NameFields {
        let name = self.args.name.as_ref().unwrap_or(&self.args.domains[0]);
        NameFields { common_name: format!("{name} {title} CA"), ..Default::default() }
    }

    fn key(&self) -> AuthorityKey {
        let key_type = OneOf::from_text(&self.args.key_type);
        let new = NewKey { key_type: Some(key_type).into(), ..Default::default() };
        AuthorityKey { new, ..Default::default() }
    }

    /// Configures the mount's URLs for issuers, CRLs and OCSP, unless it has some. Each issuer gets a CRL
    /// address of its own, so that another issuer can become the default.
    async fn configure_urls(&mut self, mount: &str) -> Result<(), Failure> {
        let cluster = format!("{mount}/config/cluster");
        let urls = format!("{mount}/config/urls");
        if !PkiUrls::from_json(&self.read(&urls).await?)?.is_empty() {
            return Ok(());
        }

        if PkiCluster::from_json(&self.read(&cluster).await?)?.path.is_empty() {
            let own = self.client.addresses().first().map(|address| (*address).to_owned());
            let address = self.args.url.clone().or(own).unwrap_or_default();
            let path = format!("{}/v1/{mount}", address.trim_end_matches('/'));
            self.write(&cluster, PkiCluster { path, ..Default::default() }.to_body()).await?;
        }

        let lists = UrlLists {
            issuing_certificates: vec!["{{cluster_path}}/issuer/{{issuer_id}}/der".to_owned()],
            crl_distribution_points: vec!["{{cluster_path}}/issuer/{{issuer_id}}/crl/der".to_owned()],
            ocsp_servers: vec!["{{cluster_path}}/ocsp".to_owned()],
            ..Default::default()
        };
        self.write(&urls, PkiUrls { lists, enable_templating: true }.to_body()).await?;
        self.created.push(urls);
        Ok(())
    }

    /// Mounts a PKI engine at `mount`, unless something is mounted there.
    async fn enable(&mut self, mount: &str, max_ttl: Option<String>) -> Result<(), Failure> {
        if !self.mounts.contains_key(&format!("{mount}/")) {
            let config =
                MountConfigRequest { max_lease_ttl: Deferred::from_flag(max_ttl), ..Default::default() };
            let request = MountRequest { r#type: "pki".to_owned(), config, ..Default::default() };
            self.write(&format!("sys/mounts/{mount}"), request.to_body()).await?;
            self.created.push(format!("{mount}/"));
        }
        Ok(())
    }

    /// Whether the mount has a default issuer. An issuer that was imported without its key does not count.
    async fn has_issuer(&self, mount: &str) -> Result<bool, Failure> {
        let config = PkiDefaultIssuer::from_json(&self.read(&format!("{mount}/config/issuers")).await?)?;
        Ok(!config.default.is_empty() && !self.default_issuer(mount).await?.key_id.is_empty())
    }

    async fn default_issuer(&self, mount: &str) -> Result<PkiIssuer, Failure> {
        Ok(PkiIssuer::from_json(&self.read(&format!("{mount}/issuer/default")).await?)?)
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
        let all = all_mounts(client).await?.into_iter();
        mounts.extend(all.filter(|(_, mount)| mount.r#type == "pki").map(|(path, _)| path));
    }
    let request = ExpiringRequest {
        within: Deferred::from_flag(Some(args.within.clone())),
        include_replaced: Some(args.include_replaced),
        ..Default::default()
    };

    let mut roles = Vec::<Row<PkiFailingRole>>::new();
    let mut issuers = Vec::<Row<PkiExpiringIssuer>>::new();
    let mut certificates = Vec::<Row<PkiExpiringCertificate>>::new();
    for mount in mounts.iter().map(|mount| trimmed(mount)) {
        let path = format!("{mount}/expiring");
        let data = Pages::ask(client, (Method::Get, &path), request.to_body(), "certificates").await?.data;
        roles.extend(rows_of(mount, &data["roles"])?);
        issuers.extend(rows_of(mount, &data["issuers"])?);
        certificates.extend(rows_of(mount, &data["certificates"])?);
    }
    roles.sort_by(|one, other| one.item.fails_from.cmp(&other.item.fails_from));
    issuers.sort_by(|one, other| one.item.not_after.cmp(&other.item.not_after));
    certificates.sort_by(|one, other| one.item.not_after.cmp(&other.item.not_after));

    let mut tables = Vec::new();
    tables.extend(table_if_any(&roles, ["Role fails from", "Mount", "Role", "Why"], |mount, role| {
        [cell(&role.fails_from), mount, cell(&role.name), cell(&role.reason)]
    }));
    tables.extend(table_if_any(
        &issuers,
        ["Issuer expires", "Mount", "Common name", "Replaced at"],
        |mount, issuer| {
            [cell(&issuer.not_after), mount, cell(&issuer.common_name), cell(&issuer.replaced_at)]
        },
    ));
    let headings = ["Certificate expires", "Mount", "Common name", "Other names", "Role", "Serial number"];
    tables.extend(table_if_any(&certificates, headings, |mount, certificate| {
        let PkiExpiringCertificate { not_after, common_name, alt_names, role, serial_number, .. } =
            certificate;
        [cell(not_after), mount, cell(common_name), cell(alt_names), cell(role), cell(serial_number)]
    }));

    let shown = match (mounts.is_empty(), tables.is_empty()) {
        (true, _) => "There is no PKI mount: `conclave pki init` makes one.\n".to_owned(),
        (_, true) => format!("Nothing expires within {}.\n", args.within),
        _ => tables.join("\n"),
    };
    let data = json!({ "roles": json_of(roles), "issuers": json_of(issuers), "certificates": json_of(certificates) });
    Ok(Report::new(shown, &data))
}

/// An item of one mount's answer.
struct Row<T> {
    mount: String,
    item: T,
    /// The item as the server has sent it, for the JSON output.
    json: Value,
}

fn rows_of<T: Response>(mount: &str, list: &Value) -> Result<Vec<Row<T>>, Failure> {
    let row =
        |json: &Value| Ok(Row { mount: format!("{mount}/"), item: T::from_json(json)?, json: json.clone() });
    items(list).iter().map(row).collect()
}

fn json_of<T>(rows: Vec<Row<T>>) -> Value {
    let with_mount = |mut row: Row<T>| {
        row.json["mount"] = row.mount.into();
        row.json
    };
    rows.into_iter().map(with_mount).collect()
}

/// Formats `rows` as a table, or returns `None` if there are none. `cells` gets the mount's cell and the
/// item.
fn table_if_any<T, const N: usize>(
    rows: &[Row<T>],
    headings: [&str; N],
    cells: impl Fn(String, &T) -> [String; N],
) -> Option<String> {
    let lines: Vec<_> = rows.iter().map(|row| cells(cell(&row.mount), &row.item)).collect();
    (!lines.is_empty()).then(|| table::columns(headings, &lines))
}
