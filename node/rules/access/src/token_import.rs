//! `sys/import/tokens`: imports a live token of Vault or OpenBao, or the changes to it there since the last
//! import.

use std::collections::BTreeMap;

use conclave_kernel::Operation::Write;
use conclave_kernel::credential::revocation;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::lease::{foreign, record};
use conclave_kernel::{Context, Error, ErrorCode, MountTable};
use conclave_proto::log::Txn;
use conclave_schema::lenient;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::identity::ResolvedEntity;
use crate::method::LoginMethods;
use crate::policy::{Right, name};
use crate::token::ancestry::ANCESTORS_MAX;
use crate::token::cubbyhole::{self, CubbyholeContents};
use crate::token::live::ACCESS_KEY_PATH;
use crate::token::root::ROOT_PATH;
use crate::token::{
    self, Identified, Imported, LoginOrigin, StoredToken, TOKEN_BYTES_MAX, TOKEN_CHARACTERS, TokenEntry,
    TokenKind, account, clear, create, imported, mount_root, replaced, store,
};
use crate::wrapping;

const CREATE_PATH: &str = "auth/token/create";

/// The fields of one token in an import. Fields without a comment mean the same as in [`TokenEntry`].
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ForeignToken {
    /// The token without its envelope. The same holds for `parent`.
    token: Zeroizing<String>,
    parent: Zeroizing<String>,
    accessor: String,
    envelope_key: String,
    lease_id: String,
    policies: Vec<String>,
    meta: BTreeMap<String, String>,
    display_name: String,
    role: String,
    entity_id: String,
    #[serde(rename = "bound_cidrs")]
    _bound_cidrs: Vec<String>,
    num_uses: u64,
    renewable: bool,
    created_ms: u64,
    renewed_ms: u64,
    expires_ms: u64,
    ttl_ms: u64,
    renewed_for_ms: u64,
    max_ttl_ms: u64,
    explicit_max_ttl_ms: u64,
    period_ms: u64,
    login: Option<ForeignLogin>,
    /// The cubbyhole's entries by path, each as JSON text.
    cubbyhole: BTreeMap<String, Zeroizing<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ForeignLogin {
    alias: String,
    subject: String,
    internal_data: Map<String, Value>,
}

/// The caller who imports tokens, and the mounts and login methods that the tokens are attached to.
#[derive(Clone, Copy)]
pub struct TokenImport<'a> {
    pub caller: &'a Identified,
    pub mounts: &'a MountTable,
    pub methods: LoginMethods,
}

impl TokenImport<'_> {
    /// Plans the import of one token.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the token cannot be imported. [`Error::Refused`]: the caller could not create such
    /// a token.
    pub fn plan(self, ctx: &mut Context<'_>, txn: &mut Txn, item: &Item<'_>) -> Result<Outcome, Error> {
        let mut given = ForeignToken::deserialize(item.fields).map_err(|_| foreign::malformed())?;
        foreign::to_cluster_time(
            ctx,
            &mut [&mut given.created_ms, &mut given.renewed_ms, &mut given.expires_ms],
        );
        let mut entry = given.entry(ctx.now_ms)?;
        entry.bound_cidrs = lenient::networks(item.fields, "bound_cidrs")?.unwrap_or_default();
        self.check_rights(&entry, given.login.is_some())?;
        let contents = given.cubbyhole(&entry)?;
        // The next import compares with this mark, to see which uses and cubbyhole changes happened at the
        // other server.
        let mark = format!("{} {}", given.num_uses, fingerprint(ctx, &contents));

        // A token that already has a record here is updated.
        let Context { view, barrier, now_ms, .. } = *ctx;
        let hash = barrier.token_hash(given.token.as_bytes());
        if let Some(here) = store::load(view, barrier, &store::token_key(barrier, &hash), now_ms)? {
            if !here.value.released && here.value.imported != entry.imported {
                return Ok(Outcome::Differs);
            }
            let Some(here) = store::find(view, barrier, &hash, now_ms)? else { return Ok(Outcome::Ended) };
            let lives = update(ctx, txn, item, &given, &here, entry.policies, contents)?;
            return Ok(if lives { Outcome::Brought(mark) } else { Outcome::Ended });
        }

        // A token that was revoked or used up here must not come back.
        let was_here = item.is_known
            || imported::accessor(view, barrier, &hash)?.is_some_and(|known| known == given.accessor);
        let indexed = imported::hash(view, barrier, &given.accessor)?;
        // The token had limited uses, and the count of its uses here was lost when its record expired. So it
        // may have been used up.
        let may_be_used_up = item.is_known && given.num_uses > 0;
        if (was_here && indexed.is_none()) || may_be_used_up || given.expires_ms <= now_ms {
            return Ok(Outcome::Ended);
        }

        if indexed.is_some_and(|other| other != hash)
            || foreign::revision(ctx, txn, store::key_at(barrier, &given.accessor))? != 0
            || foreign::revision(ctx, txn, record::key(barrier, &given.lease_id))? != 0
        {
            return Err(Error::coded(
                ErrorCode::InUse,
                "its accessor or lease ID is in use here: its holder must log in again",
            ));
        }
        foreign::revision(ctx, txn, imported::accessor_key(barrier, &given.accessor))?;

        entry.maker = self.caller.maker();
        if !admits_entity(ctx, txn, &entry)? || !self.attach(ctx, txn, &given, &mut entry)? {
            return Ok(Outcome::Ended);
        }

        // A token of this cluster may have had the same custom ID.
        if !was_here && !given.token.contains('.') {
            clear::make_room(ctx, txn, &hash)?;
            replaced::note(ctx, txn)?;
        }
        store::put_new(ctx, txn, &hash, &entry, given.expires_ms)?;
        if !contents.entries.is_empty() {
            let revision = cubbyhole::load(ctx, &hash)?.map_or(0, |found| found.revision);
            cubbyhole::put(ctx, txn, &hash, &contents, revision, given.expires_ms)?;
        }
        Ok(Outcome::Brought(mark))
    }

    /// Checks that the import gives the caller nothing new: their rights must let them get such a token by
    /// other routes too.
    fn check_rights(self, entry: &TokenEntry, is_login: bool) -> Result<(), Error> {
        if self.caller.entry.kind == TokenKind::Batch || self.caller.entry.uses_left > 0 {
            return Err(Error::refused("batch tokens and tokens with limited uses cannot import tokens"));
        }

        let acl = self.caller.identity.acl();
        acl.require(&Right::new(Write, CREATE_PATH).with_sudo(true))?;
        if !entry.entity_id.is_empty() {
            acl.require(&Right::new(Write, "identity/import/entity-alias").with_sudo(true))?;
        }
        if !entry.role.is_empty() {
            acl.require(&Right::new(Write, format!("{CREATE_PATH}/{}", entry.role)))?;
        }
        if is_login && let Some((mount, _)) = self.mounts.resolve(&entry.path) {
            let mount_settings = format!("sys/{}", mount.path().trim_end_matches('/'));
            acl.require(&Right::new(Write, mount_settings).with_sudo(true))?;
        }
        Ok(())
    }

    /// Ties the token to its login mount or its parent. Returns false if that parent was revoked here, or its user or role is gone.
    fn attach(
        self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        given: &ForeignToken,
        entry: &mut TokenEntry,
    ) -> Result<bool, Error> {
        if let Some(login) = &given.login {
            let mount = self.mounts.resolve(&entry.path).map(|(mount, _)| mount);
            let (mount, method) =
                mount.and_then(|mount| Some((mount, self.methods.of(mount)?))).ok_or_else(|| {
                    Error::invalid(
                        "its login mount is not here: import that, or have its holder log in again",
                    )
                })?;

            let mut origin = LoginOrigin {
                method: method.kind(),
                mount_uuid: mount.uuid().to_owned(),
                mount_accessor: mount.accessor().to_owned(),
                alias: login.alias.clone(),
                subject: login.subject.to_lowercase(),
                principal: String::new(),
            };
            method.adopt_token(ctx, &login.internal_data, &mut origin, entry)?;
            entry.login = Some(origin);
            if account::has_ended(ctx.view, ctx.barrier, entry)? {
                return Ok(false);
            }
            entry.parent = Some(mount_root::hash(ctx.barrier, mount.token_root_id()));
            txn.append(mount.guarded_txn(ctx));
        } else if !given.parent.is_empty() {
            let hash = ctx.barrier.token_hash(given.parent.as_bytes());
            let parent = store::find(ctx.view, ctx.barrier, &hash, ctx.now_ms)?;
            let Some(parent) = parent.filter(|parent| parent.entry.imported.is_some()) else {
                if imported::is_revoked(ctx.view, ctx.barrier, &hash)? {
                    return Ok(false);
                }
                return Err(Error::invalid("its parent is not here: import that, or create a new token"));
            };

            if parent.preconditions.len() > ANCESTORS_MAX {
                return Err(Error::invalid(format!(
                    "it has more than {ANCESTORS_MAX} ancestors: create a new token"
                )));
            }

            entry.maker = parent.entry.requester(&hash, 0).maker();
            entry.parent = Some(hash);
            txn.preconditions.extend(parent.preconditions);
        }
        Ok(true)
    }
}

impl ForeignToken {
    /// Validates these fields, and builds the token's record as far as it follows from them alone.
    fn entry(&self, now_ms: u64) -> Result<TokenEntry, Error> {
        let is_usable =
            |text: &str| (1..=TOKEN_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        // Refuse texts in the form of this cluster's own tokens, by which a revoked token could come back.
        let has_foreign_form = match self.token.split_once('.') {
            Some(("s" | "hvs", _)) => self.token.len() < TOKEN_CHARACTERS,
            Some(("b" | "hvb", _)) => false,
            _ => true,
        };
        if !is_usable(&self.token) || !is_usable(&self.accessor) || !has_foreign_form {
            return Err(Error::invalid("this is not a Vault or OpenBao service token with its accessor"));
        }

        foreign::check_times(&[self.expires_ms, self.ttl_ms, self.renewed_for_ms, self.period_ms])?;
        let (path, lease_name) = foreign::split_id(&self.lease_id)?;
        let is_wrapping = self.policies == [name::RESPONSE_WRAPPING];
        let mut policies =
            if is_wrapping { self.policies.clone() } else { create::policies(self.policies.clone())? };
        policies.sort_unstable();
        policies.dedup();

        let entry = TokenEntry {
            ttl_ms: self.ttl_ms,
            renewed_ms: self.renewed_ms.min(now_ms),
            renewed_for_ms: self.renewed_for_ms,
            explicit_max_ttl_ms: self.explicit_max_ttl_ms,
            max_ttl_ms: self.max_ttl_ms,
            period_ms: self.period_ms,
            uses_left: self.num_uses,
            renewable: self.renewable,
            display_name: self.display_name.clone(),
            meta: self.meta.clone(),
            role: self.role.clone(),
            entity_id: self.entity_id.clone(),
            imported: Some(Box::new(Imported {
                accessor: self.accessor.clone(),
                lease_name: lease_name.to_owned(),
                envelope_key: self.envelope_key.clone(),
            })),
            // A creation time in the future is capped at now. Otherwise the token would escape revocations,
            // which cover only credentials that were created before them.
            ..TokenEntry::new(self.accessor.clone(), policies, path, self.created_ms.min(now_ms))
        };

        if entry.is_root() {
            return Err(Error::invalid("root tokens are not imported: use this cluster's own"));
        }
        let fits_path = match self.login {
            Some(_) => self.parent.is_empty() && !is_wrapping,
            None if is_wrapping => ![ROOT_PATH, ACCESS_KEY_PATH].contains(&path),
            None => path.starts_with(CREATE_PATH),
        };
        if fits_path {
            Ok(entry)
        } else {
            Err(Error::invalid("the path of its lease is not a path that issues such tokens"))
        }
    }

    fn cubbyhole(&self, entry: &TokenEntry) -> Result<CubbyholeContents, Error> {
        let mut contents = CubbyholeContents::default();
        for (path, text) in &self.cubbyhole {
            contents
                .entries
                .insert(path.clone(), serde_json::from_str(text).map_err(|_| foreign::malformed())?);
        }
        if entry.is_wrapping() {
            wrapping::adopt(entry, &mut contents)?;
        }
        Ok(contents)
    }
}

/// Checks a token's entity and policies, and returns false if the holder was offboarded here. The token of a
/// disabled entity is accepted: it works once the entity is enabled, as it would at the other server.
fn admits_entity(ctx: &Context<'_>, txn: &mut Txn, entry: &TokenEntry) -> Result<bool, Error> {
    if entry.entity_id.is_empty() {
        return token::check_rules(ctx, &entry.policies, &[]).map(|()| true);
    }
    if revocation::load(ctx.view, ctx.barrier, &entry.entity_id)?.is_some() {
        return Ok(false);
    }

    let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, &entry.entity_id)?.ok_or_else(|| {
        Error::invalid("its entity is not here: import that, or have its holder log in again")
    })?;
    token::check_rules(ctx, &entry.policies, &resolved.policies)?;
    txn.preconditions.extend(resolved.preconditions);
    Ok(resolved.entity.admits(entry.created_ms))
}

/// Merges what both servers have done with a token since the last import. Returns whether it is still valid.
fn update(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    item: &Item<'_>,
    given: &ForeignToken,
    here: &StoredToken,
    policies: Vec<String>,
    contents: CubbyholeContents,
) -> Result<bool, Error> {
    let (uses_before, contents_before) = item.mark.split_once(' ').unwrap_or_default();
    let hash = here.hash.as_str();
    let mut entry = TokenEntry::clone(&here.recorded);
    let mut expires_ms = here.expires_at_ms;

    // The names of the policies can change between imports: for a token from a namespace, a name depends on
    // whether the policy exists.
    entry.policies = policies;

    // The later renewal wins.
    if given.renewed_ms >= entry.renewed_ms {
        entry.renewed_ms = given.renewed_ms.min(ctx.now_ms);
        entry.renewed_for_ms = given.renewed_for_ms;
        entry.period_ms = given.period_ms;
        entry.explicit_max_ttl_ms = given.explicit_max_ttl_ms;
        // If the new expiry is past, the token expires as it is written. It is not revoked, since a later import
        // may show that it was renewed in time.
        expires_ms = given.expires_ms.max(1);
    }

    // Uses at both servers count.
    if entry.uses_left > 0 {
        let used_there = uses_before.parse().unwrap_or(entry.uses_left).saturating_sub(given.num_uses);
        entry.uses_left = entry.uses_left.saturating_sub(used_there);
        if entry.uses_left == 0 {
            return token::end_all(ctx, txn, [(hash, &entry)]).map(|()| false);
        }
    }

    // The token may have become an orphan at the other server.
    if given.parent.is_empty()
        && let Some(parent) = here.entry.listed_below()
    {
        txn.delete(store::child_key(ctx.barrier, parent, hash));
        entry.parent = None;
    }

    txn.preconditions.extend(here.preconditions.iter().cloned());
    store::put_again(ctx, txn, hash, &entry, expires_ms)?;
    store::put_index(ctx, txn, hash, &entry, expires_ms)?;
    token::lease::prolong_for_role(ctx, txn, hash, &entry, expires_ms)?;

    // A cubbyhole that is unchanged here is replaced. If both sides have changed it, the entries here take
    // precedence.
    let (mut kept, revision) =
        cubbyhole::load(ctx, hash)?.map(|found| (found.value, found.revision)).unwrap_or_default();
    if fingerprint(ctx, &kept) == contents_before {
        kept = contents;
    } else if fingerprint(ctx, &contents) != contents_before {
        for (path, value) in contents.entries {
            kept.entries.entry(path).or_insert(value);
        }
    }
    if revision != 0 || !kept.entries.is_empty() {
        cubbyhole::put(ctx, txn, hash, &kept, revision, expires_ms)?;
    }
    Ok(true)
}

/// Returns a keyed hash of a cubbyhole's contents, or an empty text if the cubbyhole is empty, as nearly all
/// are.
fn fingerprint(ctx: &Context<'_>, contents: &CubbyholeContents) -> String {
    if contents.entries.is_empty() {
        return String::new();
    }
    ctx.barrier.token_hash(Zeroizing::new(format!("\0cubbyhole/{}", json!(contents))).as_bytes())
}
