//! `creds/ROLE` and `sts/ROLE`: creates an IAM user that is deleted with its lease, or an STS session that
//! expires by itself.
//!
//! A user's lease stays until IAM has confirmed the deletion, and while IAM still shows the user. If the
//! leader dies while it creates a user, the next one deletes that user after a minute.

use conclave_credentials::{connection, dynamic_user, memo};
use conclave_kernel::external_change::{ChangeResult, ExternalChange, INTENT_MS};
use conclave_kernel::lease::foreign::{Adopted, ForeignLease};
use conclave_kernel::lease::secret::{self, NewSecret, SecretLease};
use conclave_kernel::{Context, Error, Mount, Operation, PlanOutcome, Reply, Request, fields};
use conclave_proto::log::Txn;
use conclave_schema::input::bounded;
use conclave_schema::{Deferred, OneOf, Payload, Request, Response, lenient};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::role::CredentialKind::{self, AssumedRole, FederationToken, IamUser, SessionToken};
use crate::role::{self, Role};
use crate::root::{self, IAM, Root, STS};
use crate::statement::{self, AwsResponse, Form};
use crate::{NAME, ROLE_RECORDS, USERS, lifetime};

/// The lease group of sessions, for which nothing can be revoked.
const SESSIONS: &str = "sessions";
const SESSION_TTL_S: u64 = 3_600;
const PARAMETER_BYTES_MAX: usize = 2_048;

/// The parameters of a session. A field is checked only if the role's type of session uses it.
#[derive(Request)]
#[api(ignored = "name")]
pub struct SessionRequest {
    /// Lifetime of a session. Default: the role's.
    #[api(duration)]
    ttl: u64,
    /// The IAM role to assume, if the role has several.
    role_arn: Deferred<String>,
    /// Name of the assumed role's session. Default: a name made from `username_template`.
    role_session_name: Deferred<String>,
    /// For `session_token`: the current code of the role's MFA device.
    mfa_code: Deferred<Zeroizing<String>>,
}

#[derive(Response)]
pub struct Credentials {
    access_key: String,
    secret_key: Zeroizing<String>,
    /// The token of the session. Null for an IAM user.
    session_token: Option<Zeroizing<String>>,
    /// An older name of `session_token`.
    #[api(omit_empty)]
    security_token: Option<Zeroizing<String>>,
    /// The lifetime of a session, in seconds.
    #[api(omit_empty)]
    ttl: Option<u64>,
    /// The ARN of the assumed role's session.
    #[api(omit_empty)]
    arn: Option<Option<String>>,
}

/// The data that a lease stores.
#[derive(Serialize, Deserialize)]
struct LeaseData {
    /// The name of the IAM user, or `None` for a session.
    username: Option<String>,
}

/// The state that is passed to the decision about AWS's response.
#[derive(Serialize, Deserialize)]
enum Memo {
    /// AWS was asked for the policies of the role's groups. The number is the role's revision at that time.
    Groups(u64),
    /// AWS was asked to create the credentials for this lease.
    Credentials { lease: String, kind: OneOf<CredentialKind>, made: LeaseData },
}

pub fn create(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SessionRequest>,
) -> Result<PlanOutcome<Credentials>, Error> {
    let Some(changed) = request.changed() else { return intend(ctx, mount, request, payload, None) };
    match memo::decode(changed)? {
        Memo::Groups(revision) => intend(ctx, mount, request, payload, Some((revision, changed))),
        Memo::Credentials { lease, kind, made } => hand_out(ctx, request, changed, &lease, &kind, &made),
    }
}

/// Plans the lease as an intent, together with the change that creates the credentials. `groups` has the
/// role's revision and the policies of its groups, once AWS has returned them.
fn intend(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SessionRequest>,
    groups: Option<(u64, &ChangeResult)>,
) -> Result<PlanOutcome<Credentials>, Error> {
    let name = request.param("name");
    let uuid = mount.uuid();
    let found = role::load(ctx, mount, name)?
        .ok_or_else(|| Error::unknown_item(format!("Role {name:?} not found")))?;
    let mut role = found.value;
    let root = root::load_required(ctx, mount)?;

    let mut txn = mount.guarded_txn(ctx);
    txn.require(ROLE_RECORDS.key(ctx.barrier, uuid, &[name]), found.revision);
    txn.require(connection::key(ctx.barrier, uuid), root.revision);
    let root = root.value;

    // A session needs the policies of the role's groups first. They are fetched again if the role has
    // changed.
    let is_user = role.credential_type == IamUser;
    if !is_user && !role.iam_groups.is_empty() {
        let Some((_, groups_result)) = groups.filter(|(revision, _)| *revision == found.revision) else {
            let statements =
                role.iam_groups.iter().map(|group| statement::compound("group", group)).collect();
            let change = statement::change(root.system(uuid, IAM), statements, &Memo::Groups(found.revision));
            return Ok(PlanOutcome::change(Txn::default(), change));
        };
        add_group_policies(&mut role, groups_result)?;
    }

    let name_type = if role.credential_type == FederationToken { "STS" } else { "IAM" };
    let username = root.make_name(ctx, name_type, request.requester.display_name, name)?;
    let (service, group, ttl_s, max_ttl_s, statements) = if is_user {
        let lifetime = lifetime::load(ctx, mount)?.unwrap_or_default();
        (IAM, USERS, lifetime.ttl_s, lifetime.max_ttl_s, user_statements(&role, name, &username))
    } else {
        let given = match request.operation {
            Operation::Read => SessionRequest::parse(&request.query.fields())?,
            _ => payload.parse()?,
        };
        let wanted_s = [given.ttl, role.default_sts_ttl].into_iter().find(|ttl_s| *ttl_s > 0);
        let ttl_s = dynamic_user::capped_ttl_s(wanted_s.unwrap_or(SESSION_TTL_S), role.max_sts_ttl, mount);
        let form = session_form(&root, &role, &given, &username)?.with("DurationSeconds", &ttl_s.to_string());
        (STS, SESSIONS, ttl_s, ttl_s, vec![form.into_statement()])
    };

    let made = LeaseData { username: is_user.then_some(username) };
    let path = format!("{}{}", mount.path(), request.path);
    let data = json!({ "username": made.username, "outlives_lease": !is_user });
    let new = NewSecret { engine: NAME, path, group, ttl_s, max_ttl_s, data };
    let lease = secret::intend(ctx, &mut txn, mount, &request.requester, new)?.id;

    let memo = Memo::Credentials { lease, kind: role.credential_type, made };
    Ok(PlanOutcome::change(txn, statement::change(root.system(uuid, service), statements, &memo)))
}

/// Adds the policies of the role's groups to the role, because a session cannot be a member of a group.
fn add_group_policies(role: &mut Role, groups_result: &ChangeResult) -> Result<(), Error> {
    if let Err(message) = &groups_result.result {
        return Err(Error::upstream(format!("the policies of iam_groups cannot be read: {message}")));
    }

    let mut documents = vec![role.policy_document.clone()];
    for response in groups_result.answers.iter().map(|text| AwsResponse::parse(text)) {
        role.policy_arns.extend(response.all("PolicyArn").map(str::to_owned));
        documents.extend(response.all("PolicyDocument").map(decode_policy));
    }
    role.policy_arns.sort_unstable();
    role.policy_arns.dedup();

    // A session takes only one inline policy, so the statements of all documents are merged.
    let mut statements = Vec::new();
    for document in documents.iter().filter(|document| !document.is_empty()) {
        let parsed = serde_json::from_str::<Map<String, Value>>(document).ok();
        match parsed.and_then(|mut document| document.remove("Statement")) {
            Some(Value::Array(several)) => statements.extend(several),
            Some(statement) => statements.push(statement),
            None => return Err(Error::invalid("a policy of the role or of its iam_groups has no Statement")),
        }
    }
    if statements.is_empty() && role.policy_arns.is_empty() {
        // A session without policies would have all rights of the assumed role.
        return Err(Error::invalid("neither the role nor its iam_groups have a policy"));
    }

    role.policy_document = if statements.is_empty() {
        String::new()
    } else {
        json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
    };
    Ok(())
}

/// Decodes a policy document that IAM has percent-encoded. A document in plain JSON is returned as it is.
fn decode_policy(document: &str) -> String {
    if document.starts_with('{') {
        return document.to_owned();
    }
    percent_decode_str(document).decode_utf8_lossy().into_owned()
}

/// Returns the requests that create an IAM user. The access key comes last, so that no key exists unless all
/// of the user's restrictions are in place.
fn user_statements(role: &Role, role_name: &str, username: &str) -> Vec<Zeroizing<String>> {
    let form = |action| Form::new(action).with("UserName", username);
    let user = form("CreateUser").with("Path", &role.user_path);
    let mut forms = vec![user.with("PermissionsBoundary", &role.permissions_boundary_arn)];

    forms.extend(role.policy_arns.iter().map(|arn| form("AttachUserPolicy").with("PolicyArn", arn)));
    if !role.policy_document.is_empty() {
        forms.push(
            form("PutUserPolicy").with("PolicyName", role_name).with("PolicyDocument", &role.policy_document),
        );
    }
    forms.extend(role.iam_groups.iter().map(|group| form("AddUserToGroup").with("GroupName", group)));
    if !role.iam_tags.is_empty() {
        forms.push(form("TagUser").with_tags(&role.iam_tags));
    }

    forms.push(form("CreateAccessKey"));
    forms.into_iter().map(Form::into_statement).collect()
}

/// Builds the STS request for the role's type of session.
fn session_form(root: &Root, role: &Role, given: &SessionRequest, name: &str) -> Result<Form, Error> {
    let kind = &role.credential_type;
    if *kind == AssumedRole {
        return assume_role_form(role, given, name);
    }

    if root.key.id.is_empty() {
        return Err(Error::invalid(format!(
            "{kind} needs an access_key at config/root: without one, it would hand out the rights of the node itself"
        )));
    }

    if *kind == FederationToken {
        if role.policy_document.is_empty() && role.policy_arns.is_empty() {
            return Err(Error::invalid(
                "must specify at least one of policy_arns or policy_document with federation_token credential_type",
            ));
        }
        let form = Form::new("GetFederationToken").with_policies(&role.policy_document, &role.policy_arns);
        return Ok(form.with("Name", name));
    }

    let mfa_code = bounded(given.mfa_code.get()?, "mfa_code", PARAMETER_BYTES_MAX)?;
    Ok(Form::new("GetSessionToken")
        .with("SerialNumber", &role.mfa_serial_number)
        .with("TokenCode", &mfa_code))
}

/// Builds the request that assumes an IAM role. The session is named `default_name` unless the caller names it.
fn assume_role_form(role: &Role, given: &SessionRequest, default_name: &str) -> Result<Form, Error> {
    let requested_arn = bounded(given.role_arn.get()?, "role_arn", PARAMETER_BYTES_MAX)?;
    let arn = match &role.role_arns[..] {
        [only] if requested_arn.is_empty() => only,
        allowed if allowed.contains(&requested_arn) => &requested_arn,
        _ => return Err(Error::invalid("role_arn must be one of the role's role_arns")),
    };

    let requested_name = bounded(given.role_session_name.get()?, "role_session_name", PARAMETER_BYTES_MAX)?;
    let requested_name = root::sanitize_name(&requested_name);
    let session_name = if requested_name.is_empty() { default_name } else { &requested_name };

    Ok(Form::new("AssumeRole")
        .with_policies(&role.policy_document, &role.policy_arns)
        .with("RoleArn", arn)
        .with("ExternalId", &role.external_id)
        .with("RoleSessionName", session_name)
        .with_tags(&role.session_tags))
}

/// Responds with the credentials that AWS has created, or refuses the request if the creation failed.
fn hand_out(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    changed: &ChangeResult,
    lease: &str,
    kind: &OneOf<CredentialKind>,
    made: &LeaseData,
) -> Result<PlanOutcome<Credentials>, Error> {
    let is_user = *kind == IamUser;
    let response = AwsResponse::last(changed);
    let token = response.first("SessionToken");
    let ends_ms = response.first("Expiration").and_then(|ends| fields::moment_ms_of(&json!(ends)));

    // The key of a session is usable only together with its token and its expiry.
    let is_complete = changed.result.is_ok() && (is_user || (token.is_some() && ends_ms.is_some()));
    let (id, secret) = match response.key() {
        Some(key) if is_complete => key,
        _ => {
            let reason =
                changed.result.clone().err().unwrap_or_else(|| "the response has no access key".to_owned());
            // The first request creates the user. So if any request has succeeded, there is a user to delete.
            let to_revoke = if is_user && !changed.answers.is_empty() { Some(json!(made)) } else { None };
            let message = format!("AWS did not create the credentials: {reason}");
            return dynamic_user::give_up(ctx, changed, lease, to_revoke, message);
        }
    };

    dynamic_user::answer(ctx, request, lease, secret, ends_ms, |terms| {
        let session_token = token.map(|token| Zeroizing::new(token.to_owned()));
        let has_security_token = !is_user && *kind != SessionToken;
        Reply::of(&Credentials {
            access_key: id.to_owned(),
            secret_key: Zeroizing::new(secret.to_owned()),
            security_token: if has_security_token { session_token.clone() } else { None },
            session_token,
            ttl: (!is_user).then_some(terms.duration_s),
            arn: (*kind == AssumedRole).then(|| response.first("Arn").map(str::to_owned)),
        })
    })
}

/// Builds the change that deletes a lease's IAM user. Returns `None` for a session, because AWS cannot revoke
/// a single session.
pub fn revocation(ctx: &Context<'_>, lease: &SecretLease) -> Result<Option<ExternalChange>, Error> {
    let data: LeaseData = dynamic_user::lease_data(lease)?;
    let Some(username) = data.username else { return Ok(None) };
    let root = connection::load_for_lease::<Root>(ctx, &lease.mount_uuid)?.value;

    // For some seconds after its creation, IAM may report that a user does not exist. If the driver took the user for
    // deleted then, the user would outlast the lease.
    let verb = if ctx.now_ms < lease.issued_ms + INTENT_MS { "delete-new-user" } else { "delete-user" };
    let statements = vec![statement::compound(verb, &username)];
    Ok(Some(ExternalChange { statements, ..ExternalChange::login(root.system(&lease.mount_uuid, IAM)) }))
}

/// Converts a lease that is imported from another server.
pub fn adopt(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    foreign: &ForeignLease<'_>,
) -> Result<Adopted, Error> {
    let handed_out = dynamic_user::foreign_secret(foreign, "secret_key");
    if lenient::boolean(foreign.internal, "is_sts")? == Some(true) {
        let data = json!({ "username": null, "outlives_lease": true });
        return Ok(Adopted { group: SESSIONS.to_owned(), data, handed_out, ..Adopted::default() });
    }

    connection::require(ctx, txn, mount)?;
    let username = dynamic_user::foreign_name(foreign)?;
    if root::sanitize_name(&username) != username {
        return Err(Error::invalid("it names no IAM user: revoke it on the old server"));
    }

    let lifetime::Lifetime { ttl_s, max_ttl_s } = lifetime::load(ctx, mount)?.unwrap_or_default();
    let data = json!({ "username": username, "outlives_lease": false });
    Ok(Adopted { group: USERS.to_owned(), data, ttl_s, max_ttl_s, handed_out })
}
