//! Imports the settings, roles and users of auth mounts. Passwords and other values that a server never returns
//! cannot be imported.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::importer::{Copy, DIFFERS, Outcome, set_members};
use super::mounts::Mount;
use super::remainder::{self, Stays};

/// The paths below an auth mount of one type.
struct Kept {
    methods: &'static [&'static str],
    /// Paths of the settings.
    settings: &'static [&'static str],
    /// The path below which its roles or users are.
    entries: &'static str,
    stays: &'static [Stays],
}

const ALL: [Kept; 7] = [
    Kept { methods: &["token"], settings: &[], entries: "roles", stays: &[] },
    Kept { methods: &["approle"], settings: &[], entries: "role", stays: &[] },
    Kept { methods: &["userpass"], settings: &[], entries: "users", stays: &[] },
    Kept {
        methods: &["cert"],
        settings: &["config"],
        entries: "certs",
        stays: &[Stays::list(
            "crls",
            "revocation lists cannot be read: write them here from their files. Until then, revoked certificates can log in",
        )],
    },
    Kept { methods: &["kubernetes"], settings: &["config"], entries: "role", stays: &[] },
    Kept {
        methods: &["jwt", "oidc"],
        settings: &["config"],
        entries: "role",
        stays: &[Stays::list(
            "cel/role",
            "this server has no CEL roles: write ordinary roles for these logins",
        )],
    },
    Kept {
        methods: &["aws"],
        settings: &["config/client", "config/identity"],
        entries: "role",
        stays: &[
            Stays::list(
                "config/sts",
                "this server assumes no roles in other accounts: check the roles that name them",
            ),
            Stays::list("config/certificates", EC2),
            Stays::list("identity-accesslist", EC2),
            Stays::list("roletag-denylist", EC2),
        ],
    },
];
const EC2: &str = "this server has no EC2 logins: give the instances IAM roles, and use auth_type=iam";

/// Settings that responses omit because they are secret, each after the field that shows that it is set.
const SECRET_SETTINGS: [(&str, &str); 3] = [
    ("oidc_client_id", "oidc_client_secret"),
    ("token_reviewer_jwt_set", "token_reviewer_jwt"),
    ("access_key", "secret_key"),
];

/// Members of a role that are not written with it: its ID, and a setting that decides about no login.
const NOT_WRITTEN: [&str; 2] = ["role_id", "ocsp_max_retries"];

fn kept(method: &str) -> Option<&'static Kept> {
    ALL.iter().find(|kept| kept.methods.contains(&method))
}

/// Why an auth mount of this type cannot be imported; `None`: it can.
pub fn obstacle(method: &str) -> Option<&'static str> {
    kept(method).is_none().then_some(
        "this server has no such login method: give its users another one. Their entities and external groups are \
         imported as they are now, and no longer follow this mount",
    )
}

pub async fn all(copy: &mut Copy, mount: &Mount) -> Result<(), Failure> {
    let Some(kept) = kept(&mount.kind) else { return Ok(()) };
    let path = mount.path.trim_end_matches('/');
    settings(copy, mount, kept).await?;
    let folder = format!("{path}/{}", kept.entries);
    let names = copy.names(&folder).await?;
    let has_gap = copy.gaps.is_everywhere || copy.gaps.accessors.contains(&mount.accessor);
    let mut withheld = 0;
    for name in &names {
        let path = format!("{folder}/{name}");
        let is_new = copy.here(&path).await?.is_none();
        if is_new && has_gap {
            withheld += 1;
        } else {
            entry(copy, &mount.kind, &path, is_new).await?;
        }
    }
    if withheld > 0 {
        copy.leave(format!(
            "{folder} ({withheld} new): a policy, an entity, a group or a setting named above is missing or differs, so their logins \
             could get more rights than they have there: correct that and import again, or import them all the same with \
             -only={path}"
        ));
    }
    if !names.is_empty() && mount.kind == "approle" {
        copy.leave(format!(
            "{path}/: secret IDs cannot be read: create new secret IDs for its clients, or register those that they have \
             with conclave write {folder}/NAME/custom-secret-id secret_id=-"
        ));
    }
    remainder::name(copy, &mount.path, kept.stays).await
}

async fn settings(copy: &mut Copy, mount: &Mount, kept: &Kept) -> Result<(), Failure> {
    for settings in kept.settings {
        let path = format!("{}{settings}", mount.path);
        let Some(told) = copy.selected(&path).await? else { continue };
        let mut told = set_members(&told);
        // 0 means the server's default, which cannot be written.
        told.retain(|_, value| value != &json!(0));
        let secret = SECRET_SETTINGS.iter().find(|(sign, name)| {
            told.get(*sign).is_some_and(|value| value != &json!(false)) && !told.contains_key(*name)
        });
        if let Some((_, name)) = secret {
            copy.leave(format!(
                "{path}: its {name} cannot be read: read the settings there, and write them here with {name}=-"
            ));
            continue;
        }
        let outcome = copy.put_over(|_| mount.is_new, "settings of logins", &path, told.into()).await?;
        // These settings decide the names and the metadata of aliases.
        if outcome == Outcome::Refused && matches!(mount.kind.as_str(), "aws" | "cert") {
            copy.gaps.accessors.insert(mount.accessor.clone());
        }
    }
    Ok(())
}

/// Imports a role or a user.
async fn entry(copy: &mut Copy, method: &str, path: &str, is_new: bool) -> Result<(), Failure> {
    let Some(there) = copy.there(path).await? else { return Ok(()) };
    let mut body = set_members(&there);
    body.retain(|name, _| !NOT_WRITTEN.contains(&name.as_str()));
    if method == "userpass" && is_new {
        // The user gets the same policies, and a random password that nobody knows.
        let password = BASE64.encode(rand::random::<[u8; 32]>());
        body.insert("password".to_owned(), password.into());
        copy.leave(format!(
            "{path}: its password cannot be read: set a new one with conclave write {path} password=-"
        ));
    }
    if copy.put("roles and users", path, Value::Object(body)).await? == Outcome::Refused {
        return Ok(());
    }
    // A role's ID is the name of its alias. The server has generated one for a new role, which is overwritten.
    match method {
        "approle" => {
            let path = format!("{path}/role-id");
            if let Some(there) = copy.there(&path).await? {
                copy.put_over(|_| is_new, "role IDs", &path, json!({ "role_id": there["role_id"] })).await?;
            }
        }
        "aws" if copy.here(path).await?.is_none_or(|here| here["role_id"] != there["role_id"]) => {
            if is_new || copy.overwrites {
                let request = Request::post(
                    format!("sys/import/role-id/{path}"),
                    json!({ "role_id": there["role_id"] }),
                );
                copy.send("role IDs", path, request).await?;
            } else {
                copy.leave(format!("the role_id of {path}, by which logins find their entity: {DIFFERS}"));
            }
        }
        _ => {}
    }
    Ok(())
}
