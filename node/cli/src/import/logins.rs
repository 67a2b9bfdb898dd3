//! Imports the settings, roles and users of auth mounts. Passwords and other values that a server never returns
//! cannot be imported.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::importer::{DIFFERS, Importer, Outcome, set_members};
use super::mounts::Mount;
use super::remainder::{self, NotImported};

/// The paths below an auth mount of one type.
struct MethodPaths {
    methods: &'static [&'static str],
    /// Paths of the settings.
    settings: &'static [&'static str],
    /// The path below which its roles or users are.
    entries: &'static str,
    not_imported: &'static [NotImported],
}

const ALL: [MethodPaths; 7] = [
    MethodPaths { methods: &["token"], settings: &[], entries: "roles", not_imported: &[] },
    MethodPaths { methods: &["approle"], settings: &[], entries: "role", not_imported: &[] },
    MethodPaths { methods: &["userpass"], settings: &[], entries: "users", not_imported: &[] },
    MethodPaths {
        methods: &["cert"],
        settings: &["config"],
        entries: "certs",
        not_imported: &[NotImported::list(
            "crls",
            "revocation lists cannot be read: write them here from their files. Until then, revoked certificates can log in",
        )],
    },
    MethodPaths {
        methods: &["kubernetes", "gcp", "azure"],
        settings: &["config"],
        entries: "role",
        not_imported: &[],
    },
    MethodPaths {
        methods: &["jwt", "oidc"],
        settings: &["config"],
        entries: "role",
        not_imported: &[NotImported::list(
            "cel/role",
            "this server has no CEL roles: write ordinary roles for these logins",
        )],
    },
    MethodPaths {
        methods: &["aws"],
        settings: &["config/client", "config/identity"],
        entries: "role",
        not_imported: &[
            NotImported::list(
                "config/sts",
                "this server assumes no roles in other accounts: check the roles that name them",
            ),
            NotImported::list("config/certificates", EC2),
            NotImported::list("identity-accesslist", EC2),
            NotImported::list("roletag-denylist", EC2),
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

fn paths_of(method: &str) -> Option<&'static MethodPaths> {
    ALL.iter().find(|paths| paths.methods.contains(&method))
}

/// Why an auth mount of this type cannot be imported; `None`: it can.
pub fn obstacle(method: &str) -> Option<&'static str> {
    paths_of(method).is_none().then_some(
        "this server has no such login method: give its users another one. Their entities and external groups are \
         imported as they are now, and no longer follow this mount",
    )
}

pub async fn all(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let Some(paths) = paths_of(&mount.kind) else { return Ok(()) };
    let path = mount.path.trim_end_matches('/');
    settings(importer, mount, paths).await?;
    let folder = format!("{path}/{}", paths.entries);
    let names = importer.names(&folder).await?;
    let has_gap = importer.gaps.is_everywhere || importer.gaps.accessors.contains(&mount.accessor);
    let mut withheld = 0;
    for name in &names {
        let path = format!("{folder}/{name}");
        let is_new = importer.read_target(&path).await?.is_none();
        if is_new && has_gap {
            withheld += 1;
        } else {
            entry(importer, &mount.kind, &path, is_new).await?;
        }
    }
    if withheld > 0 {
        importer.skip(format!(
            "{folder} ({withheld} new): a policy, an entity, a group or a setting named above is missing or differs, so their logins \
             could get more rights than they have there: correct that and import again, or import them all the same with \
             -only={path}"
        ));
    }
    if !names.is_empty() && mount.kind == "approle" {
        importer.skip(format!(
            "{path}/: secret IDs cannot be read: create new secret IDs for its clients, or register those that they have \
             with conclave write {folder}/NAME/custom-secret-id secret_id=-"
        ));
    }
    remainder::name(importer, &mount.path, paths.not_imported).await
}

async fn settings(importer: &mut Importer, mount: &Mount, paths: &MethodPaths) -> Result<(), Failure> {
    for settings in paths.settings {
        let path = format!("{}{settings}", mount.path);
        let Some(fields) = importer.selected(&path).await? else { continue };
        let mut fields = set_members(&fields);
        // 0 means the server's default, which cannot be written.
        fields.retain(|_, value| value != &json!(0));
        let secret = SECRET_SETTINGS.iter().find(|(sign, name)| {
            fields.get(*sign).is_some_and(|value| value != &json!(false)) && !fields.contains_key(*name)
        });
        if let Some((_, name)) = secret {
            importer.skip(format!(
                "{path}: its {name} cannot be read: read the settings there, and write them here with {name}=-"
            ));
            continue;
        }
        let outcome = importer.put_over(|_| mount.is_new, "settings of logins", &path, fields.into()).await?;
        // These settings decide the names and the metadata of aliases.
        if outcome == Outcome::Refused && matches!(mount.kind.as_str(), "aws" | "cert" | "gcp") {
            importer.gaps.accessors.insert(mount.accessor.clone());
        }
    }
    Ok(())
}

/// Imports a role or a user.
async fn entry(importer: &mut Importer, method: &str, path: &str, is_new: bool) -> Result<(), Failure> {
    let Some(source) = importer.read_source(path).await? else { return Ok(()) };
    let mut body = set_members(&source);
    body.retain(|name, _| !NOT_WRITTEN.contains(&name.as_str()));
    if method == "userpass" && is_new {
        // The user gets the same policies, and a random password that nobody knows.
        let password = BASE64.encode(rand::random::<[u8; 32]>());
        body.insert("password".to_owned(), password.into());
        importer.skip(format!(
            "{path}: its password cannot be read: set a new one with conclave write {path} password=-"
        ));
    }
    if importer.put("roles and users", path, Value::Object(body)).await? == Outcome::Refused {
        return Ok(());
    }
    // A role's ID is the name of its alias. The server has generated one for a new role, which is overwritten.
    match method {
        "approle" => {
            let path = format!("{path}/role-id");
            if let Some(source) = importer.read_source(&path).await? {
                importer
                    .put_over(|_| is_new, "role IDs", &path, json!({ "role_id": source["role_id"] }))
                    .await?;
            }
        }
        "aws" | "gcp"
            if importer
                .read_target(path)
                .await?
                .is_none_or(|target| target["role_id"] != source["role_id"]) =>
        {
            if is_new || importer.overwrites {
                let request = Request::post(
                    format!("sys/import/role-id/{path}"),
                    json!({ "role_id": source["role_id"] }),
                );
                importer.send("role IDs", path, request).await?;
            } else {
                importer.skip(format!("the role_id of {path}, by which logins find their entity: {DIFFERS}"));
            }
        }
        _ => {}
    }
    Ok(())
}
