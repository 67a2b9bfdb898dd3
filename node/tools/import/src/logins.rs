//! Imports the settings, roles and users of auth mounts. Passwords and other values that a server never
//! returns can be imported only from its storage.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::gaps::{self, Gaps};
use crate::importer::{DIFFERS, Importer, Outcome, names};
use crate::json::{differing, is_empty, lenient, object, set_members, texts};
use crate::mfa::{ENFORCEMENTS, lacks_enforcement};
use crate::mounts::Mount;
use crate::remainder::{self, NotImported};
use crate::responses::Policy;
use crate::routed::{self, Routed, spare_replaced, was_brought};
use crate::stored::fields::to_list;
use crate::stored::logins::{CEL, EC2, OTHER_ACCOUNTS, has_own_mfa};
use crate::{offboarded, policy_text, secret_ids};

/// The paths below an auth mount of one type.
struct MethodPaths {
    methods: &'static [&'static str],
    /// Paths of the settings.
    settings: &'static [&'static str],
    /// The folders of the method's roles, users or groups.
    entries: &'static [&'static str],
    not_imported: &'static [NotImported],
}

const ALL: [MethodPaths; 9] = [
    MethodPaths { methods: &["token"], settings: &[], entries: &["roles"], not_imported: &[] },
    MethodPaths { methods: &["approle"], settings: &[], entries: &["role"], not_imported: &[] },
    MethodPaths { methods: &["userpass"], settings: &[], entries: &["users"], not_imported: &[] },
    MethodPaths { methods: &["cert"], settings: &["config"], entries: &["certs"], not_imported: &[] },
    MethodPaths {
        methods: &["ldap"],
        settings: &["config"],
        entries: &["groups", "users"],
        not_imported: &[],
    },
    MethodPaths {
        methods: &["github"],
        settings: &["config"],
        entries: &["map/teams", "map/users"],
        not_imported: &[],
    },
    MethodPaths {
        methods: &["kubernetes", "gcp", "azure"],
        settings: &["config"],
        entries: &["role"],
        not_imported: &[],
    },
    MethodPaths {
        methods: &["jwt", "oidc"],
        settings: &["config"],
        entries: &["role"],
        not_imported: &[NotImported::list("cel/role", CEL)],
    },
    MethodPaths {
        methods: &["aws"],
        settings: &["config/client", "config/identity"],
        entries: &["role"],
        not_imported: &[
            NotImported::list("config/sts", OTHER_ACCOUNTS),
            NotImported::list("config/certificates", EC2),
            NotImported::list("identity-accesslist", EC2),
            NotImported::list("roletag-denylist", EC2),
        ],
    },
];

/// Secret settings that responses omit. Each pair has a visible field whose presence implies the secret, and
/// the secret's own field.
const SECRET_SETTINGS: [(&str, &str); 4] = [
    ("binddn", "bindpass"),
    ("oidc_client_id", "oidc_client_secret"),
    ("token_reviewer_jwt_set", "token_reviewer_jwt"),
    ("access_key", "secret_key"),
];

/// Members that are not written with their item: a role's ID, a mapping's name, and settings that affect no
/// login.
const NOT_WRITTEN: [&str; 6] =
    ["role_id", "key", "ocsp_max_retries", "schema", "password_policy", "rotation_url"];

/// Maximum number of records that one line of the report names.
const CAUSES_MAX: usize = 10;

/// The members of a role or user that need special handling.
#[derive(Response)]
struct Role {
    role_id: Option<String>,
    token_type: String,
    local_secret_ids: Option<bool>,
}

/// The members by which a role, a user, a mapping or settings grant policies. Each is a list, or a
/// comma-separated string.
#[derive(Response)]
struct Grants {
    token_policies: Value,
    policies: Value,
    allowed_policies: Value,
    /// The policies of a GitHub mapping.
    value: Value,
    token_no_default_policy: bool,
}

/// The settings of an LDAP or GitHub mount.
#[derive(Response)]
struct DirectorySettings {
    organization: Option<String>,
    url: String,
    userdn: Option<String>,
    upndomain: Option<String>,
    case_sensitive_names: bool,
}

/// A revocation list of a `cert` mount.
#[derive(Response)]
struct Crl {
    cdp: DistributionPoint,
    /// An object whose keys are the serial numbers.
    serials: Value,
}

/// The place from which the source fetches a revocation list.
#[derive(Response)]
struct DistributionPoint {
    url: Value,
}

fn method_paths(method: &str) -> Option<&'static MethodPaths> {
    ALL.iter().find(|paths| paths.methods.contains(&method))
}

pub async fn import(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let Some(paths) = method_paths(&mount.kind) else { return Ok(()) };
    let stored = importer.folder(&mount.path);
    if stored.as_ref().map_or(Ok(false), has_own_mfa)? {
        importer.gaps.accessors.insert(mount.accessor.clone());
    }

    if matches!(mount.kind.as_str(), "ldap" | "github") {
        return import_directory(importer, mount, paths).await;
    }

    let mut has_gap = has_gap(&importer.gaps, mount);
    for path in paths.settings {
        // Missing settings could give a login more rights only with these three methods. The other methods
        // allow no logins without their settings.
        let is_reliable = import_settings(importer, mount, path).await?;
        has_gap |= !is_reliable && matches!(mount.kind.as_str(), "aws" | "cert" | "gcp");
    }
    if mount.kind == "cert" {
        let has_all_crls = import_crls(importer, mount).await?;
        has_gap |= !has_all_crls && importer.is_stored();
    }

    if !importer.is_stored() && importer.selection.selects(ENFORCEMENTS) {
        has_gap |= lacks_enforcement(importer, mount).await?;
    }

    let (count, sound) = import_entries(importer, mount, paths.entries[0], has_gap).await?;
    if mount.kind == "userpass" && count > 0 {
        note_self_service(importer, mount).await?;
    }

    if mount.kind == "approle" {
        if let Some(folder) = stored {
            secret_ids::import(importer, &folder, &sound).await?;
        } else if count > 0 {
            importer.skip(format!(
                "{0}: secret IDs cannot be read: create new secret IDs for its clients, or register those that they have \
                 with conclave write {0}role/NAME/custom-secret-id secret_id=-",
                mount.path
            ));
        }
    }

    remainder::report(importer, &mount.path, paths.not_imported).await
}

/// Reports that the target's default policy lets users change their own password, if it does.
async fn note_self_service(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let default = importer.read_target_as::<Policy>("sys/policies/acl/default").await?.unwrap_or_default();
    if policy_text::paths(default.text()).iter().any(|path| path == "auth/+/change-password") {
        importer.note(format!(
            "Access is gained by the users at {0}: the default policy here lets them change their own password and second factor. \
             For a shared account, deny {0}change-password and {0}second-factor",
            mount.path
        ));
    }
    Ok(())
}

/// Whether each user or role of the mount has exactly one alias, so that it can be left out without affecting
/// the others.
fn has_one_alias_per_entry(mount: &Mount) -> bool {
    matches!(mount.kind.as_str(), "approle" | "userpass")
}

/// Holds back a directory's user or group mapping if one of its policies is missing, and returns whether it
/// did. The mapping cannot be left out, since its people would log in without it.
fn hold_back_mapping(importer: &mut Importer, mount: &Mount, path: &str, source: &mut Value) -> bool {
    let field = match mount.kind.as_str() {
        "ldap" => "policies",
        "github" => "value",
        _ => return false,
    };
    let Some(cause) = importer.gaps.cause_to_hold_back(&source[field]) else { return false };
    gaps::hold_back(&mut source[field]);
    importer.skip_one_of_many("roles and users", gaps::held_back_line(path, &cause));
    true
}

/// Returns the maximum TTL of a role or user, if the TTL in `member` exceeds it. Vault stores such a TTL, and
/// caps it at each login.
pub fn capped_ttl<'v>(item: &'v Value, member: &str) -> Option<&'v Value> {
    let max = item.get("token_max_ttl")?;
    let max_s = max.as_u64()?;
    (max_s > 0 && item[member].as_u64()? > max_s).then_some(max)
}

/// Whether any login at the mount could get more rights than it has at the source.
fn has_gap(gaps: &Gaps, mount: &Mount) -> bool {
    gaps.is_everywhere
        || gaps.accessors.contains(&mount.accessor)
        || (!has_one_alias_per_entry(mount)
            && gaps.open_aliases.iter().any(|(accessor, _)| *accessor == mount.accessor))
}

/// Whether a role, a user, a mapping or settings grant a policy that means something else at the target.
fn lacks_policy(gaps: &Gaps, source: &Value) -> bool {
    lacking_policy(gaps, source).is_some()
}

/// Returns the first policy that an item grants and that means something else at the target.
fn lacking_policy<'g>(gaps: &'g Gaps, source: &Value) -> Option<&'g String> {
    let grants: Grants = lenient(source);
    let has_default = grants.token_policies.is_array() && !grants.token_no_default_policy;
    let lists =
        [&grants.token_policies, &grants.policies, &grants.allowed_policies, &grants.value].map(to_list);

    let mut names = Vec::from_iter(lists.iter().flat_map(texts));
    if has_default {
        names.push("default");
    }
    names.into_iter().find_map(|name| gaps.policies.get(&name.trim().to_lowercase()))
}

/// Reports that `what` was not imported because its logins would lack a restriction, and names the causes.
fn report_withheld(importer: &mut Importer, mount: &Mount, what: &str) {
    let otherwise = if importer.is_stored() {
        ". With -only, select sys/policies, identity and the whole mount too".to_owned()
    } else {
        format!(", or import them anyway with -only={}", mount.path.trim_end_matches('/'))
    };

    let aliases =
        if has_one_alias_per_entry(mount) { &importer.gaps.aliases } else { &importer.gaps.open_aliases };
    let own = aliases.iter().filter(|(accessor, _)| *accessor == mount.accessor);
    let owners = own.map(|(_, name)| format!("the entity or group of {name:?}"));
    let roles = importer.gaps.roles.iter().filter(|path| path.starts_with(&mount.path)).cloned();
    let cause = match Vec::from_iter(owners.chain(roles).take(CAUSES_MAX)).as_slice() {
        [] => "a policy, an entity, a group or a setting in this report is missing or differs".to_owned(),
        records => format!("{} could not be imported with all restrictions", records.join(", ")),
    };

    importer.skip(format!(
        "{what}: {cause}, so their logins could get more \
         rights than they have there: correct that and import again{otherwise}"
    ));
}

/// Imports the roles, users or groups of a folder. Returns their number, and the paths of the ones that the
/// target now has with all restrictions.
async fn import_entries(
    importer: &mut Importer,
    mount: &Mount,
    folder: &str,
    has_gap: bool,
) -> Result<(usize, BTreeSet<String>), Failure> {
    let folder = format!("{}{folder}", mount.path);
    let mut names = importer.selected_names(&folder).await?;
    if folder.ends_with("/users") {
        skip_offboarded(importer, mount, &folder, &mut names);
    }

    let mut withheld = 0;
    let mut sound = BTreeSet::new();
    let mut with_batch_tokens = Vec::new();
    for name in &names {
        let path = format!("{folder}/{name}");
        let Some(mut source) = importer.read_source(&path).await? else {
            importer.gaps.roles.insert(path);
            continue;
        };
        let role: Role = lenient(&source);
        let alias = (mount.accessor.clone(), role.role_id.as_ref().unwrap_or(name).to_lowercase());
        let target = importer.read_target(&path).await?;
        let is_held_back = hold_back_mapping(importer, mount, &path, &mut source);

        let gaps = &importer.gaps;
        let is_new = target.is_none();
        let is_restricted = has_gap
            || (!is_held_back && lacks_policy(gaps, &source))
            || (has_one_alias_per_entry(mount) && gaps.aliases.contains(&alias));
        // An entry that the target has is still updated, since the source may have taken rights away. But the
        // update must not be the first to give it a policy that means something else at the target.
        let may_stay =
            target.is_some_and(|target| !lacks_policy(gaps, &source) || lacks_policy(gaps, &target));
        let outcome = if !is_restricted || may_stay {
            import_entry(importer, &mount.kind, &path, &source, is_new).await?
        } else {
            withheld += 1;
            if importer.is_stored() {
                let lacking = match lacking_policy(gaps, &source) {
                    Some(name) => format!("the policy {name:?}"),
                    None if has_gap => "each of its restrictions".to_owned(),
                    None => "all of its entity and its groups".to_owned(),
                };
                importer.skip_one_of_many(
                    "roles and users",
                    format!("{path}: it is not imported until {lacking} is here"),
                );
            }
            Outcome::Refused
        };

        if importer.is_stored() && role.token_type == "batch" {
            with_batch_tokens.push(name.as_str());
        }
        if outcome == Outcome::Refused {
            importer.gaps.roles.insert(path);
        } else if outcome == Outcome::Same && !is_restricted {
            sound.insert(path);
        }
    }

    if withheld > 0 && (has_gap || !importer.is_stored()) {
        report_withheld(importer, mount, &format!("{folder} ({withheld} new)"));
    }
    if !with_batch_tokens.is_empty() {
        importer.note(format!(
            "{folder} ({}): batch tokens are not stored, so their holders must log in again",
            with_batch_tokens.join(", ")
        ));
    }
    Ok((names.len(), sound))
}

/// Removes the users who were offboarded at the target from `names`, and reports them.
fn skip_offboarded(importer: &mut Importer, mount: &Mount, folder: &str, names: &mut Vec<String>) {
    let gone = Vec::from_iter(
        names.extract_if(.., |name| importer.offboarded.has_login(&mount.accessor_here, name)),
    );
    for name in gone {
        let path = format!("{folder}/{name}");
        // A user of the same name may have been created at the target, and the sweep must not delete them.
        importer.offer(&path, &path);
        importer.skip_one_of_many("offboarded people", offboarded::line(&path));
    }
}

/// Imports an LDAP or GitHub mount. Its settings come last, because they alone let people log in. The mappings
/// of groups must be there by then, since they may add a policy that denies something.
async fn import_directory(
    importer: &mut Importer,
    mount: &Mount,
    paths: &MethodPaths,
) -> Result<(), Failure> {
    let path = format!("{}config", mount.path);
    let source = importer.read_source(&path).await?;
    // The mount is open if the target has settings, so that people can log in already.
    let is_open = importer.read_target(&path).await?.is_some_and(|target| !is_unset(&target));

    // This setting decides how the names of users and groups are stored, so it must precede them.
    if !is_open
        && source.as_ref().is_some_and(|source| lenient::<DirectorySettings>(source).case_sensitive_names)
    {
        let request = Request::post(&path, json!({ "case_sensitive_names": true }));
        let sent = importer.attempt_for("case_sensitive_names", request).await;
        importer.or_skip(&path, sent)?;
    }

    let mut has_gap = has_gap(&importer.gaps, mount) || !importer.selection.covers(&mount.path);
    for folder in paths.entries {
        let (count, sound) = import_entries(importer, mount, folder, false).await?;
        has_gap |= sound.len() < count;
    }

    if is_open {
        if source.is_some() {
            import_settings(importer, mount, "config").await?;
        }
        return Ok(());
    }

    if let Some(source) = source {
        if has_gap || lacks_policy(&importer.gaps, &source) {
            report_withheld(importer, mount, &path);
        } else if lacks_enforcement(importer, mount).await? {
            importer.skip(format!(
                "{path}: its logins may need a second factor there: write the enforcements here, or import from a snapshot"
            ));
        } else if import_settings(importer, mount, "config").await? {
            return Ok(());
        }
    }

    // The mount stays closed, which later steps must know.
    importer.gaps.accessors.insert(mount.accessor.clone());
    Ok(())
}

/// Whether these are the settings of a mount that nobody has set up.
fn is_unset(settings: &Value) -> bool {
    let directory: DirectorySettings = lenient(settings);
    let is_blank = |setting: &Option<String>| setting.as_deref() == Some("");
    let is_default_github = is_blank(&directory.organization);
    let is_default_ldap =
        directory.url == "ldap://127.0.0.1" && is_blank(&directory.userdn) && is_blank(&directory.upndomain);
    is_default_github || is_default_ldap || object(settings).values().all(is_empty)
}

/// Imports the settings at `below`. Returns whether roles can rely on the target's settings.
async fn import_settings(importer: &mut Importer, mount: &Mount, below: &str) -> Result<bool, Failure> {
    let path = format!("{}{below}", mount.path);
    let Some(fields) = importer.read_if_selected(&path).await? else {
        let Some(folder) = importer.folder(&path) else { return Ok(true) };
        return Ok(folder.get(below)?.is_none()
            || (was_brought(importer, &path) && !importer.selection.covers(&path)));
    };

    let mut fields = set_members(&fields);
    // 0 means the server's default, which cannot be written.
    fields.retain(|name, value| value != &json!(0) && !NOT_WRITTEN.contains(&name.as_str()));
    if fields.contains_key("groupdn") && !fields.contains_key("groupfilter") {
        importer.skip(format!(
            "{path}: an empty groupfilter means the default in some releases, and no groups in others: set it there, or \
             clear groupdn, and import again"
        ));
        return Ok(false);
    }

    let secret = SECRET_SETTINGS.iter().find(|(indicator, name)| {
        fields.get(*indicator).is_some_and(|value| value != &json!(false)) && !fields.contains_key(*name)
    });
    if !importer.is_stored()
        && let Some((_, name)) = secret
    {
        importer.skip(format!(
            "{path}: its {name} cannot be read: read the settings there, and write them here with {name}=-"
        ));
        return Ok(true);
    }

    let body = Value::Object(fields);
    let has_roles = !matches!(mount.kind.as_str(), "ldap" | "github");
    let fills_in = importer.is_stored() || !has_roles;
    let is_default = |target: &Value| {
        mount.is_new
            || (fills_in && is_unset(target))
            || differing(target, &body).all(|name| name == "skip_jwks_validation")
    };
    Ok(match importer.put_over(is_default, "settings of logins", &path, body.clone()).await? {
        Outcome::Same => true,
        Outcome::Differs => !importer.is_stored() || was_brought(importer, &path),
        Outcome::Refused => false,
    })
}

/// Imports the revocation lists of a `cert` mount. Returns whether the target has all of them.
async fn import_crls(importer: &mut Importer, mount: &Mount) -> Result<bool, Failure> {
    let folder = format!("{}crls", mount.path);
    let listed = names(&importer.source(), &folder).await;

    let mut is_complete = true;
    for name in importer.or_skip(&folder, listed)? {
        is_complete &= import_crl(importer, &format!("{folder}/{name}")).await?;
    }
    Ok(is_complete)
}

/// Imports one revocation list. Returns whether the target has it.
async fn import_crl(importer: &mut Importer, path: &str) -> Result<bool, Failure> {
    // Mark the list as still present at the source. So the target keeps its copy, even if the list can no
    // longer be imported.
    importer.offer(path, path);
    let Some(crl) = importer.read_if_selected(path).await?.as_ref().map(lenient::<Crl>) else {
        return Ok(routed::read_target(importer, path).await?.is_some());
    };
    if !is_empty(&crl.cdp.url) {
        importer.skip(format!(
            "{path}: this server fetches no CRL from a URL: write it here with crl=@FILE, now and whenever it \
             changes, and import again. Without it, revoked certificates could log in"
        ));
        return Ok(routed::read_target(importer, path).await?.is_some());
    }

    let serials = Vec::from_iter(object(&crl.serials).keys().map(String::as_str));
    let request =
        Request::post(format!("sys/import/login-crl/{path}"), json!({ "serials": serials.join(" ") }));
    let source = json!({ "serials": crl.serials });
    if Routed::new("revocation lists", path, &source, request).put(importer).await? == Outcome::Same {
        return Ok(true);
    }

    // A different list at the target is enough if it revokes all that the source's does.
    Ok(match routed::read_target(importer, path).await?.as_ref().map(lenient::<Crl>) {
        Some(here) => serials.iter().all(|serial| !here.serials[serial].is_null()),
        None => was_brought(importer, path),
    })
}

/// Imports a role or a user.
async fn import_entry(
    importer: &mut Importer,
    method: &str,
    path: &str,
    source: &Value,
    is_new: bool,
) -> Result<Outcome, Failure> {
    let kind = "roles and users";
    let role: Role = lenient(source);
    let mut body = set_members(source);
    for member in ["ttl", "token_ttl"] {
        if let Some(max) = capped_ttl(source, member) {
            body.insert(member.to_owned(), max.clone());
        }
    }
    if capped_ttl(source, "token_ttl").is_some() {
        importer
            .note(format!("{path}: its TTL is lowered to its maximum TTL, which its tokens get there too"));
    }

    if method == "aws" && importer.is_stored() {
        let body = Value::Object(body);
        let request = Request::post(format!("sys/import/aws-role/{path}"), body.clone());
        let outcome = Routed::new(kind, path, &body, request).put(importer).await?;
        if outcome == Outcome::Refused && !is_new {
            importer.withdraw(path);
        }
        return Ok(outcome);
    }

    body.retain(|name, _| !NOT_WRITTEN.contains(&name.as_str()));
    // An update of a role must not include this field, even with its current value.
    if role.local_secret_ids == Some(false) {
        body.remove("local_secret_ids");
    }

    if method == "userpass" && is_new && !importer.is_stored() {
        // The user gets the same policies, and a random password that nobody knows.
        let password = BASE64.encode(rand::random::<[u8; 32]>());
        body.insert("password".to_owned(), password.into());
        importer.skip(format!(
            "{path}: its password cannot be read: set a new one with conclave write {path} password=-"
        ));
    }

    let outcome = importer.put(kind, path, Value::Object(body)).await?;
    if outcome == Outcome::Refused {
        return Ok(outcome);
    }

    // Mute the cluster's warnings for a new role. It would only warn that the role gets the rights of its
    // entity.
    let writer = importer.mute(is_new);
    let has_id = import_role_id(importer, method, path, &role, is_new).await;
    importer.writer = writer;
    if has_id? {
        return Ok(outcome);
    }

    // A new GCP role that did not get the source's ID is deleted again, because its logins would not find their
    // entity.
    if method == "gcp" && is_new && importer.is_stored() {
        importer.attempt(Request::delete(path)).await?;
        importer.withdraw(path);
        return Ok(Outcome::Refused);
    }
    Ok(Outcome::Differs)
}

/// Imports a role's ID, which is the name of its alias. This overwrites the ID that the target has generated
/// for a new role. Returns whether the role has the source's ID, or had it before an operator changed it.
async fn import_role_id(
    importer: &mut Importer,
    method: &str,
    path: &str,
    source: &Role,
    is_new: bool,
) -> Result<bool, Failure> {
    let body = json!({ "role_id": source.role_id });
    if method == "approle" {
        let path = format!("{path}/role-id");
        let body = if importer.is_stored() { Some(body) } else { importer.read_source(&path).await? };
        let Some(body) = body else { return Ok(false) };
        let overwrites = if is_new { importer.overwrites } else { spare_replaced(importer, &path) };
        let outcome = importer.put_over(|_| is_new, "role IDs", &path, body).await;
        importer.overwrites = overwrites;
        return Ok(outcome? == Outcome::Same);
    }

    if source.role_id.as_deref().is_none_or(str::is_empty)
        || importer.read_target_as::<Role>(path).await?.is_some_and(|target| target.role_id == source.role_id)
    {
        return Ok(true);
    }
    if is_new || importer.overwrites || was_brought(importer, path) {
        return importer
            .send("role IDs", path, Request::post(format!("sys/import/role-id/{path}"), body))
            .await;
    }
    importer.skip(format!("the role_id of {path}, by which logins find their entity: {DIFFERS}"));
    Ok(false)
}
