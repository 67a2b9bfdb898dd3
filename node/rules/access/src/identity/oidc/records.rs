//! Describes the OIDC table to history, trash and restores: the objects in it, and the credentials that it
//! issues.

use conclave_kernel::Operation::Read;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_schema::Encode;
use zeroize::Zeroizing;

use super::client::Client;
use super::key::{ANY, NamedKey};
use super::merge::merge;
use super::settings::Config;
use super::table::{ALLOW_ALL, Loaded, Table};

const CONFIG: &str = "identity/oidc/config";

pub const RECORD_TYPES: &[RecordType] =
    &[RecordType::new(Kind::IdentityTokens, "OpenID keys and settings", Class::KeyMaterial(&OBJECTS, merge))
        .with_references(references)];

pub const CREDENTIAL_TYPES: &[CredentialType] = &[
    CredentialType {
        name: "identity-token",
        issued_at: &[(Read, "identity/oidc/token/{name}")],
        tracking: Tracking::Dependent,
    },
    CredentialType {
        name: "oidc-client-secret",
        issued_at: &[(Read, "identity/oidc/client/{name}")],
        tracking: Tracking::Shared {
            paths: secret_paths,
            advice: "delete the client, create it again, and give its service the new ID and secret",
        },
    },
];

const OBJECTS: ObjectType = ObjectType {
    patterns: &[
        "identity/oidc/key/{name}",
        "identity/oidc/role/{name}",
        "identity/oidc/assignment/{name}",
        "identity/oidc/scope/{name}",
        "identity/oidc/client/{name}",
        "identity/oidc/provider/{name}",
        CONFIG,
    ],
    read: objects,
    put_back,
};

fn path(area: &str, name: &str) -> String {
    format!("identity/oidc/{area}/{name}")
}

fn objects(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let table: Table = source.parse()?;
    let mut objects = vec![Object::new(
        "configuration",
        CONFIG.to_owned(),
        &table.issuer,
        Config { issuer: table.issuer.clone() }.to_json(),
    )];

    for (name, key) in &table.keys {
        // The key pairs are declared as a password, and not as keys. Otherwise each rotation that drops a pair
        // would copy the object to the trash.
        objects.push(
            Object::new("key", path("key", name), key, key.show().to_json())
                .with_password(&key.without_pairs()),
        );
    }
    for (name, role) in &table.roles {
        objects.push(
            Object::new("role", path("role", name), role, role.to_json()).requiring(path("key", &role.key)),
        );
    }
    for (name, assignment) in table.assignments.iter().filter(|(name, _)| *name != ALLOW_ALL) {
        objects.push(Object::new("assignment", path("assignment", name), assignment, assignment));
    }
    for (name, scope) in &table.scopes {
        objects.push(Object::new("scope", path("scope", name), scope, scope));
    }
    for (name, client) in &table.clients {
        let object = Object::new("client", path("client", name), client, client.show().to_json());
        let object = object.with_password(&Client { secret: Zeroizing::default(), ..client.clone() });
        let assignments =
            client.assignments.iter().filter(|name| *name != ALLOW_ALL).map(|name| path("assignment", name));
        objects.push(assignments.chain([path("key", &client.key)]).fold(object, Object::requiring));
    }
    for (name, provider) in &table.providers {
        let object = Object::new("provider", path("provider", name), provider, provider);
        objects.push(
            provider.scopes_supported.iter().map(|name| path("scope", name)).fold(object, Object::requiring),
        );
    }
    Ok(objects)
}

fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let loaded = Loaded::load(ctx)?;
    let mut table = loaded.table.clone();
    let name = earlier.name().to_owned();
    let mut warnings = Vec::new();
    match earlier.path.split('/').nth(2) {
        Some("config") => table.issuer = earlier.parse()?,
        Some("role") => table.roles.extend([(name, earlier.parse()?)]),
        Some("assignment") => table.assignments.extend([(name, earlier.parse()?)]),
        Some("scope") => table.scopes.extend([(name, earlier.parse()?)]),
        Some("provider") => table.providers.extend([(name, earlier.parse()?)]),
        Some("key") => {
            let wanted: NamedKey = earlier.parse()?;
            let key = wanted.with_pairs_from(table.keys.get(&name).unwrap_or(&wanted));
            if key.algorithm != wanted.algorithm {
                warnings.push(format!(
                    "{} keeps its key pairs, and therefore its algorithm: to change the algorithm, write the key again",
                    earlier.path
                ));
            }
            table.keys.insert(name, key);
        }
        Some("client") => {
            let mut client: Client = earlier.parse()?;
            if let Some(present) = table.clients.get(&name) {
                client.take_credentials(present);
            } else if table.client(&client.client_id).is_some() {
                return Err(Error::invalid("another client has its client_id now: delete that one first"));
            }
            if !client.is_public && client.secret.is_empty() {
                client.generate_secret(ctx);
                warnings.push(format!("{} has a new client_secret", earlier.path));
            }
            table.rolled_back_clients.remove(&client.client_id);
            table.clients.insert(name, client);
        }
        _ => return Err(stored::unknown()),
    }

    enforce_invariants(ctx, &mut table)?;
    Ok(PutBack { warnings, ..loaded.put(ctx, &table)?.into() })
}

/// Enforces the invariants that requests keep: every name that an entry refers to exists, and each key in use
/// has pairs that outlast its tokens.
fn enforce_invariants(ctx: &mut Context<'_>, table: &mut Table) -> Result<(), Error> {
    let gone = |area, name: &str| {
        Error::invalid(format!("it needs {}, which is gone: restore that first", path(area, name)))
    };
    let mut assignments = table.clients.values().flat_map(|client| &client.assignments);
    if let Some(name) = assignments.find(|name| !table.assignments.contains_key(*name)) {
        return Err(gone("assignment", name));
    }
    let mut scopes = table.providers.values().flat_map(|provider| &provider.scopes_supported);
    if let Some(name) = scopes.find(|name| !table.scopes.contains_key(*name)) {
        return Err(gone("scope", name));
    }

    let of_roles = table.roles.values().map(|role| (&role.key, role.ttl_s));
    for (name, ttl_s) in
        of_roles.chain(table.clients.values().map(|client| (&client.key, client.id_token_ttl_s)))
    {
        let key = table.keys.get_mut(name).ok_or_else(|| gone("key", name))?;
        if ttl_s > key.verification_ttl_s {
            return Err(Error::invalid(format!(
                "tokens would outlast the verification_ttl of {}: raise that, or shorten their lifetime",
                path("key", name)
            )));
        }
        key.prepare(ctx)?;
    }
    Ok(())
}

/// Returns the entities and groups that assignments refer to. Only references that lead out of the table can
/// be dangling.
fn references(
    _: &Context<'_>,
    _: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let mut references = Vec::new();
    for (name, assignment) in source.parse::<Table>()?.assignments {
        let entities = assignment.entity_ids.into_iter().filter(|id| id != ANY).map(Reference::Entity);
        let groups = assignment.group_ids.into_iter().filter(|id| id != ANY).map(Reference::Group);
        references.extend(entities.chain(groups).map(|reference| (path("assignment", &name), reference)));
    }
    Ok(references)
}

fn secret_paths(ctx: &Context<'_>, _: &Mount) -> Result<Vec<String>, Error> {
    let loaded = Loaded::load(ctx)?;
    let confidential = loaded.table.clients.iter().filter(|(_, client)| !client.is_public);
    Ok(confidential.map(|(name, _)| path("client", name)).collect())
}
