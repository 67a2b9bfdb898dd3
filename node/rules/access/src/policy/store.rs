//! Stores policies: each under its name, and one record that changes with any of them.
//!
//! ACLs that are compiled from policies may be cached while the record at [`epoch_key`] keeps its revision. A
//! transaction that was decided by policies requires that revision, so it conflicts if a policy changes in
//! between (I7).

use std::collections::BTreeMap;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::time::time_text;
use conclave_kernel::{Barrier, Context, Error, MountTable, Stored, View, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::acl::Named;
use super::terms::Terms;
use super::{Policy, builtin, name};

/// Maximum number of policies in a cluster.
pub const POLICIES_MAX: usize = 20_000;

/// The record of a policy.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    name: String,
    text: String,
    /// How often the policy was written.
    version: u64,
    /// Unix milliseconds of the cluster's time.
    modified_ms: u64,
    /// Whether the next write must state the current version.
    #[serde(default)]
    cas_required: bool,
}

/// A policy with its properties.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyDetails {
    pub text: String,
    /// How often the policy was written; 0: never.
    pub version: u64,
    /// The time of the last write, in RFC 3339.
    pub modified: Option<String>,
    /// When the policy expires, in RFC 3339.
    pub expiration: Option<String>,
    pub cas_required: bool,
}

/// The policy epoch: a record that is rewritten whenever any policy changes.
#[derive(Debug, Serialize, Deserialize)]
struct Epoch {
    /// The number of policies, including those that have expired since they were counted. `None`: an earlier
    /// release wrote the record.
    count: Option<usize>,
}

/// Returns the key of the record whose revision changes with every change of any policy.
pub fn epoch_key() -> Vec<u8> {
    plain_key(Kind::PolicyEpoch)
}

/// Returns a policy's text; `None`: there is no such policy. The text of `root` is empty.
pub fn text(view: &dyn View, barrier: &Barrier, now_ms: u64, name: &str) -> Result<Option<String>, Error> {
    Ok(details(view, barrier, now_ms, name)?.map(|details| details.text))
}

/// Returns a policy's text, and how often and when it was written.
pub fn details(
    view: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
    name: &str,
) -> Result<Option<PolicyDetails>, Error> {
    let unwritten = |text: &str| Some(PolicyDetails { text: text.to_owned(), ..PolicyDetails::default() });
    match name {
        name::ROOT => return Ok(unwritten("")),
        name::RESPONSE_WRAPPING => return Ok(unwritten(builtin::RESPONSE_WRAPPING_TEXT)),
        _ => {}
    }

    Ok(match load(view, barrier, name, now_ms)? {
        Some(Stored { value, expires_at_ms, .. }) => Some(PolicyDetails {
            text: value.text,
            version: value.version,
            modified: Some(time_text(value.modified_ms)),
            expiration: (expires_at_ms > 0).then(|| time_text(expires_at_ms)),
            cas_required: value.cas_required,
        }),
        None if name == name::DEFAULT => unwritten(builtin::DEFAULT_TEXT),
        None => None,
    })
}

/// Loads and parses a policy, with its expiry; `None`: there is no such policy.
pub fn named(view: &dyn View, barrier: &Barrier, name: &str) -> Result<Option<Named>, Error> {
    Ok(named_with_revision(view, barrier, name)?.0)
}

/// Like [`named`], but also returns the revision of the policy's record, which is 0 if there is none.
pub(crate) fn named_with_revision(
    view: &dyn View,
    barrier: &Barrier,
    name: &str,
) -> Result<(Option<Named>, u64), Error> {
    match name {
        name::ROOT => return Ok((Some(builtin::root()), 0)),
        name::RESPONSE_WRAPPING => return Ok((Some(builtin::response_wrapping()), 0)),
        _ => {}
    }

    let (text, expires_at_ms, revision) = match load(view, barrier, name, 0)? {
        Some(stored) => (stored.value.text, stored.expires_at_ms, stored.revision),
        None if name == name::DEFAULT => (builtin::DEFAULT_TEXT.to_owned(), 0, 0),
        None => return Ok((None, 0)),
    };

    let policy = Policy::parse(&text)
        .map_err(|_| Error::Corrupt(format!("the policy {name} was written by a newer release")))?;
    let expires_ms = (expires_at_ms > 0).then_some(expires_at_ms);
    Ok((Some(Named { expires_ms, ..with_mounts(view, barrier, name, policy)? }), revision))
}

/// Names a policy, and gives it the mounts of this state if it needs them.
pub(crate) fn with_mounts(
    view: &dyn View,
    barrier: &Barrier,
    name: &str,
    policy: Policy,
) -> Result<Named, Error> {
    let mounts = policy.denying_rules().next().map(|_| MountTable::load_shared(view, barrier)).transpose()?;
    Ok(Named { mounts, ..Named::new(name, policy) })
}

/// Returns the policies that have a rule which denies, each with the time of its last write in Unix milliseconds.
pub(crate) fn denying(ctx: &Context<'_>) -> Result<BTreeMap<String, (Policy, u64)>, Error> {
    let mut found = BTreeMap::new();
    stored::each::<Record>(ctx.view, ctx.barrier, Kind::Policy, ctx.now_ms, |record| {
        // Most policies are generated, and need not be parsed.
        if record.text.contains("deny")
            && let Ok(policy) = Policy::parse(&record.text)
            && policy.denying_rules().next().is_some()
        {
            found.insert(record.name, (policy, record.modified_ms));
        }
        Ok(())
    })?;
    Ok(found)
}

/// Whether any policy denies something, by a rule or by a statement.
pub fn any_denies(ctx: &Context<'_>) -> Result<bool, Error> {
    let texts = texts(ctx.view, ctx.barrier, ctx.now_ms)?;
    let candidates = texts.values().filter(|text| text.contains("deny") || text.contains("Deny"));
    Ok(candidates.filter_map(|text| Policy::parse(text).ok()).any(|policy| policy.has_denials()))
}

/// Returns the texts of all policies that can be written, by name.
pub(crate) fn texts(
    view: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
) -> Result<BTreeMap<String, String>, Error> {
    let mut texts = BTreeMap::from([(name::DEFAULT.to_owned(), builtin::DEFAULT_TEXT.to_owned())]);
    stored::each::<Record>(view, barrier, Kind::Policy, now_ms, |record| {
        texts.insert(record.name, record.text);
        Ok(())
    })?;
    Ok(texts)
}

/// Returns the names of all policies, sorted.
pub fn names(view: &dyn View, barrier: &Barrier, now_ms: u64) -> Result<Vec<String>, Error> {
    let mut names = vec![name::DEFAULT.to_owned(), name::RESPONSE_WRAPPING.to_owned(), name::ROOT.to_owned()];
    stored::each::<Record>(view, barrier, Kind::Policy, now_ms, |record| {
        names.push(record.name);
        Ok(())
    })?;
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// Writes a policy. `name` must be [`name::normalised`].
///
/// # Errors
/// [`Error::Invalid`]: the text is not a valid policy, the name is reserved, the terms are not met,
/// or there are too many policies.
pub fn plan_write(
    ctx: &mut Context<'_>,
    name: &str,
    text: &str,
    terms: &Terms,
) -> Result<(Policy, Txn), Error> {
    plan_write_after(ctx, name, text, terms, 0)
}

/// Like [`plan_write`], but the new version is also greater than `last_version`.
pub(super) fn plan_write_after(
    ctx: &mut Context<'_>,
    name: &str,
    text: &str,
    terms: &Terms,
    last_version: u64,
) -> Result<(Policy, Txn), Error> {
    if name::is_fixed(name) {
        return Err(Error::invalid(format!("cannot update {name:?} policy")));
    }
    // Nearly all tokens depend on the default policy: without it they could not even be renewed.
    if name == name::DEFAULT && terms.expires_at_ms > 0 {
        return Err(Error::invalid("the default policy cannot expire: write it without expiration and ttl"));
    }
    let policy =
        Policy::parse(text).map_err(|error| Error::invalid(format!("failed to parse policy: {error}")))?;

    let mut txn = Txn::default();
    let before = load(ctx.view, ctx.barrier, name, ctx.now_ms)?;
    let (version, cas_required) =
        before.as_ref().map_or((0, false), |before| (before.value.version, before.value.cas_required));
    terms.check(version, cas_required)?;

    let (mut count, epoch_revision) = count(ctx)?;
    if before.is_none() {
        // The stored count includes policies that have expired, so count again before refusing.
        if count >= POLICIES_MAX {
            count = names(ctx.view, ctx.barrier, ctx.now_ms)?.len();
        }
        if count >= POLICIES_MAX {
            return Err(Error::invalid(format!("a cluster has at most {POLICIES_MAX} policies")));
        }
        count += 1;
    }

    let key = key(ctx.barrier, name);
    txn.require(key.clone(), before.map_or(0, |before| before.revision));
    let record = Record {
        name: name.to_owned(),
        text: text.to_owned(),
        version: version.max(last_version) + 1,
        modified_ms: ctx.now_ms,
        cas_required: terms.cas_required,
    };
    stored::put(ctx, &mut txn, &key, name, &record, terms.expires_at_ms)?;
    begin_epoch(ctx, &mut txn, count, epoch_revision)?;
    Ok((policy, txn))
}

/// Deletes a policy; it is no error if there is none.
///
/// # Errors
/// [`Error::Invalid`]: the policy is a built-in one.
pub fn plan_delete(ctx: &mut Context<'_>, name: &str) -> Result<Txn, Error> {
    if name::is_fixed(name) {
        return Err(Error::invalid(format!("cannot delete {name:?} policy")));
    }
    if name::is_undeletable(name) {
        return Err(Error::invalid(format!("cannot delete {name} policy")));
    }

    let mut txn = Txn::default();
    let key = key(ctx.barrier, name);
    if ctx.view.stamp(&key)?.is_some() {
        txn.delete(key);
        let (count, revision) = count(ctx)?;
        begin_epoch(ctx, &mut txn, count.saturating_sub(1), revision)?;
    }
    Ok(txn)
}

/// Returns the number of policies, and the revision of the epoch record.
fn count(ctx: &Context<'_>) -> Result<(usize, u64), Error> {
    let epoch = stored::load::<Epoch>(ctx.view, ctx.barrier, &epoch_key(), 0)?;
    let revision = epoch.as_ref().map_or(0, |epoch| epoch.revision);
    let count = match epoch.and_then(|epoch| epoch.value.count) {
        Some(count) => count,
        None => names(ctx.view, ctx.barrier, ctx.now_ms)?.len(),
    };
    Ok((count, revision))
}

/// Rewrites the epoch record, so that caches check their policies again. `revision` is the record's current revision.
fn begin_epoch(ctx: &mut Context<'_>, txn: &mut Txn, count: usize, revision: u64) -> Result<(), Error> {
    txn.require(epoch_key(), revision);
    stored::put(ctx, txn, &epoch_key(), "policies", &Epoch { count: Some(count) }, 0)
}

fn load(
    view: &dyn View,
    barrier: &Barrier,
    name: &str,
    now_ms: u64,
) -> Result<Option<Stored<Record>>, Error> {
    stored::load(view, barrier, &key(barrier, name), now_ms)
}

pub(crate) fn key(barrier: &Barrier, name: &str) -> Vec<u8> {
    barrier.key(Kind::Policy, [name])
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::testing::seeded;
    use conclave_kernel::testing::{START_MS as NOW_MS, barrier};
    use conclave_kernel::view::testing::MemoryView;

    use super::*;

    const TEXT: &str = r#"path "secret/data/*" { capabilities = ["read"] }"#;

    fn change(state: &mut MemoryView, plan: impl FnOnce(&mut Context<'_>) -> Txn) {
        let (barrier, mut rng) = (barrier(), seeded(1));
        let txn = {
            let mut ctx = Context {
                view: &*state,
                barrier: &barrier,
                now_ms: NOW_MS,
                agreed_ms: NOW_MS,
                rng: &mut rng,
            };
            plan(&mut ctx)
        };
        state.apply(&txn).unwrap();
    }

    #[test]
    fn a_policy_is_read_as_it_was_written_until_it_is_deleted() {
        let (mut state, barrier) = (MemoryView::default(), barrier());
        assert_eq!(text(&state, &barrier, NOW_MS, "app").unwrap(), None);
        change(&mut state, |ctx| plan_write(ctx, "app", TEXT, &Terms::default()).unwrap().1);
        assert_eq!(text(&state, &barrier, NOW_MS, "app").unwrap().as_deref(), Some(TEXT));
        assert_eq!(names(&state, &barrier, NOW_MS).unwrap(), ["app", "default", "response-wrapping", "root"]);
        let epoch = state.stamp(&epoch_key()).unwrap().unwrap().revision;
        change(&mut state, |ctx| plan_delete(ctx, "app").unwrap());
        assert_eq!(text(&state, &barrier, NOW_MS, "app").unwrap(), None);
        assert!(state.stamp(&epoch_key()).unwrap().unwrap().revision > epoch);
    }

    #[test]
    fn the_default_policy_is_there_before_anybody_wrote_it_and_can_be_changed() {
        let (mut state, barrier) = (MemoryView::default(), barrier());
        assert!(text(&state, &barrier, NOW_MS, "default").unwrap().unwrap().contains("lookup-self"));
        change(&mut state, |ctx| plan_write(ctx, "default", TEXT, &Terms::default()).unwrap().1);
        assert_eq!(text(&state, &barrier, NOW_MS, "default").unwrap().as_deref(), Some(TEXT));
        assert_eq!(names(&state, &barrier, NOW_MS).unwrap(), ["default", "response-wrapping", "root"]);
    }

    #[test]
    fn a_policy_that_ends_is_gone_from_then_on_and_counts_until_then() {
        let (mut state, barrier) = (MemoryView::default(), barrier());
        let end_ms = NOW_MS + 1_000;
        let ending = Terms { expires_at_ms: end_ms, ..Terms::default() };
        change(&mut state, |ctx| plan_write(ctx, "app", TEXT, &ending).unwrap().1);
        assert_eq!(named(&state, &barrier, "app").unwrap().unwrap().expires_ms, Some(end_ms));
        for (now_ms, is_there) in [(end_ms - 1, true), (end_ms, false)] {
            assert_eq!(text(&state, &barrier, now_ms, "app").unwrap().is_some(), is_there);
            assert_eq!(names(&state, &barrier, now_ms).unwrap().contains(&"app".to_owned()), is_there);
        }
        let mut rng = seeded(1);
        let mut ctx =
            Context { view: &state, barrier: &barrier, now_ms: NOW_MS, agreed_ms: NOW_MS, rng: &mut rng };
        assert!(matches!(plan_write(&mut ctx, "default", TEXT, &ending), Err(Error::Invalid(_))));
    }

    #[test]
    fn a_policy_that_somebody_else_has_written_meanwhile_is_not_written_over() {
        let mut state = MemoryView::default();
        let first = Terms { cas: Some(-1), cas_required: true, ..Terms::default() };
        change(&mut state, |ctx| plan_write(ctx, "app", TEXT, &first).unwrap().1);
        let (barrier, mut rng) = (barrier(), seeded(1));
        let mut ctx =
            Context { view: &state, barrier: &barrier, now_ms: NOW_MS, agreed_ms: NOW_MS, rng: &mut rng };
        for cas in [None, Some(-1), Some(0), Some(2)] {
            let terms = Terms { cas, ..Terms::default() };
            assert!(matches!(plan_write(&mut ctx, "app", TEXT, &terms), Err(Error::Invalid(_))), "{cas:?}");
        }
        plan_write(&mut ctx, "app", TEXT, &Terms { cas: Some(1), ..Terms::default() }).unwrap();
    }

    #[test]
    fn what_is_no_policy_or_must_stay_is_refused() {
        let (state, barrier, mut rng) = (MemoryView::default(), barrier(), seeded(1));
        let mut ctx =
            Context { view: &state, barrier: &barrier, now_ms: NOW_MS, agreed_ms: NOW_MS, rng: &mut rng };
        assert!(matches!(plan_write(&mut ctx, "app", "path", &Terms::default()), Err(Error::Invalid(_))));
        assert!(matches!(plan_write(&mut ctx, "root", TEXT, &Terms::default()), Err(Error::Invalid(_))));
        for kept in ["root", "default", "response-wrapping"] {
            assert!(matches!(plan_delete(&mut ctx, kept), Err(Error::Invalid(_))), "{kept}");
        }
        assert!(plan_delete(&mut ctx, "unknown").unwrap().is_empty());
    }
}
