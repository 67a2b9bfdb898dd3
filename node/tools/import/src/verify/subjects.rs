//! What is compared below each type of mount, and how.

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Compares all members of the source's response.
    Members,
    /// Compares these members, which are separated by spaces.
    Only(&'static str),
    /// Like `Only`, for settings that the source may lack. An empty string compares all members.
    Settings(&'static str),
    Entity,
    Group,
    Alias,
    Connection,
    Secret,
    Versions,
    Policy,
    Token,
    SecretId,
    Lease,
    Transit,
    Issuer,
    SshKey,
    SshIssuer,
    Certificate,
    Code,
    KeySet,
}

/// One kind of item that is compared below mounts.
pub struct Subject {
    /// The types of mounts that have this subject, separated by spaces.
    mount_types: &'static str,
    /// The label under which the report counts these items.
    pub kind: &'static str,
    /// The items' path below the mount. `*` stands for each listed name.
    pattern: &'static str,
    /// Where the names are listed, if not in the folder before the `*`.
    list: Option<&'static str>,
    pub check: Check,
    /// Whether a cluster creates such items by itself, when it is set up or used. An item that only the target
    /// has is then no difference.
    pub may_be_own: bool,
}

const fn row(mount_types: &'static str, kind: &'static str, pattern: &'static str, check: Check) -> Subject {
    Subject { mount_types, kind, pattern, list: None, check, may_be_own: false }
}

const fn settings(mount_types: &'static str, path: &'static str) -> Subject {
    row(mount_types, "settings", path, Check::Settings(""))
}

const fn roles(mount_types: &'static str, pattern: &'static str) -> Subject {
    row(mount_types, "roles and users", pattern, Check::Members)
}

const fn identity(kind: &'static str, pattern: &'static str, members: &'static str) -> Subject {
    row("identity", kind, pattern, Check::Only(members))
}

pub const SUBJECTS: &[Subject] = &[
    row("kv", "secrets", "*", Check::Secret),
    row("kv-v2", "secrets", "*", Check::Versions).listed_at("metadata/"),
    settings("kv-v2 kubernetes", "config"),
    row("transit", "transit keys", "keys/*", Check::Transit),
    row("totp", "TOTP keys", "code/*", Check::Code).listed_at("keys/"),
    row("pki", "issuers", "issuer/*", Check::Issuer).listed_at("issuers/"),
    row("pki", "certificates", "cert/ca", Check::Only("certificate")),
    row("pki", "certificates", "cert/*", Check::Certificate).listed_at("certs/").or_own(),
    settings("pki", "config/urls"),
    settings("pki", "config/cluster"),
    settings("pki", "config/acme"),
    settings("ssh", "config/zeroaddress"),
    row("ssh", "issuers", "config/ca", Check::SshKey),
    row("ssh", "issuers", "issuer/*", Check::SshIssuer).listed_at("issuers/"),
    roles("pki ssh database rabbitmq aws kubernetes auth/token", "roles/*"),
    roles("database aws", "static-roles/*"),
    row("database", "connections", "config/*", Check::Connection),
    row("database", "static passwords", "static-creds/*", Check::Only("username password rsa_private_key"))
        .listed_at("static-roles/"),
    settings("aws", "config/root"),
    settings("aws rabbitmq", "config/lease"),
    row("database rabbitmq aws kubernetes pki", "leases", "*", Check::Lease).or_own(),
    row("system", "policies", "policies/acl/*", Check::Policy).or_own(),
    row("system", "policies", "policies/password/*", Check::Only("policy")).or_own(),
    row("identity", "entities", "entity/id/*", Check::Entity).or_own(),
    row("identity", "aliases", "entity-alias/id/*", Check::Alias).or_own(),
    row("identity", "groups", "group/id/*", Check::Group).or_own(),
    identity("aliases", "group-alias/id/*", "name canonical_id mount_accessor").or_own(),
    identity("MFA", "mfa/method/*", "type algorithm digits period skew"),
    row("identity", "MFA", "mfa/login-enforcement/*", Check::Members),
    row("identity", "OIDC", "oidc/.well-known/keys", Check::KeySet),
    row("identity", "OIDC", "oidc/provider/*/.well-known/keys", Check::KeySet),
    row("identity", "OIDC", "oidc/role/*", Check::Members),
    row("identity", "OIDC", "oidc/client/*", Check::Members),
    row("identity", "OIDC", "oidc/assignment/*", Check::Members).or_own(),
    settings("identity", "oidc/config"),
    row("auth/token", "tokens", "accessors/*", Check::Token),
    settings("auth/jwt auth/kubernetes auth/cert auth/ldap auth/github", "config"),
    // The other settings are not compared. They concern requests to the cloud that this server does not make.
    row("auth/azure", "settings", "config", Check::Settings("tenant_id resource")),
    row(
        "auth/aws",
        "settings",
        "config/client",
        Check::Settings("access_key iam_server_id_header_value sts_endpoint"),
    ),
    roles("auth/approle auth/jwt auth/kubernetes auth/aws auth/gcp auth/azure", "role/*"),
    row("auth/approle", "role IDs", "role/*/role-id", Check::Members),
    row("auth/approle", "secret IDs", "role/*", Check::SecretId),
    roles("auth/userpass auth/ldap", "users/*"),
    roles("auth/ldap", "groups/*"),
    row("auth/github", "roles and users", "map/teams/*", Check::Only("value")),
    row("auth/github", "roles and users", "map/users/*", Check::Only("value")),
    roles("auth/cert", "certs/*"),
    row("auth/cert", "settings", "crls/*", Check::Only("serials")),
];

impl Subject {
    const fn listed_at(self, list: &'static str) -> Self {
        Self { list: Some(list), ..self }
    }

    const fn or_own(self) -> Self {
        Self { may_be_own: true, ..self }
    }

    pub fn applies_to(&self, mount_type: &str) -> bool {
        self.mount_types.split(' ').any(|known| known == mount_type)
    }

    /// Returns the path at which the items are listed, or `None` for a single item.
    pub fn list(&self, mount: &str) -> Option<String> {
        let (folder, _) = self.pattern.split_once('*')?;
        // This list needs no token, so this server accepts only one spelling of its path.
        if self.check == Check::Issuer {
            return Some(format!("{mount}issuers"));
        }
        let above = if self.check == Check::Lease { "sys/leases/lookup/" } else { "" };
        Some(format!("{above}{mount}{}", self.list.unwrap_or(folder)))
    }

    pub fn path(&self, mount: &str, name: &str) -> String {
        format!("{mount}{}", self.pattern.replace('*', name))
    }

    /// Returns the path of an item or folder as the report shows it, and as `-only` selects it.
    pub fn shown(&self, mount: &str, name: &str) -> String {
        let folder = match self.list {
            // The paths of KV v2 secrets are shown without `metadata/`.
            Some(list) if self.check != Check::Versions => list,
            _ => self.pattern.split_once('*').map_or(self.pattern, |(folder, _)| folder),
        };
        format!("{mount}{folder}{name}")
    }
}
