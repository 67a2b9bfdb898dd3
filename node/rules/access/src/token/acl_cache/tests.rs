//! Tests what the cache of ACLs shares, what it keeps after a change, and how much memory it takes.

use std::fmt::Write as _;

use conclave_kernel::Operation;
use conclave_kernel::crypto::testing::seeded;
use conclave_kernel::testing::{START_MS as NOW_MS, barrier};
use conclave_kernel::view::testing::{CountedView, MemoryView};
use conclave_kernel::view::{Cursor, Record, ViewError};

use super::*;
use crate::identity::Entity;
use crate::policy::terms::Terms;
use crate::policy::testing::policy;
use crate::policy::{Named, Right};

const MIB: usize = 1024 * 1024;

/// Returns a policy that reads `count` folders below `top`.
fn reading(top: &str, count: usize) -> String {
    let mut text = String::new();
    for number in 0..count {
        writeln!(text, r#"path "{top}/{number}/*" {{ capabilities = ["read"] }}"#).unwrap();
    }
    text
}

/// Writes a policy, or deletes it.
fn write(state: &mut MemoryView, name: &str, text: Option<&str>) {
    let (barrier, mut rng) = (barrier(), seeded(1));
    let mut ctx =
        Context { view: &*state, barrier: &barrier, now_ms: NOW_MS, agreed_ms: NOW_MS, rng: &mut rng };
    let txn = match text {
        Some(text) => policies::plan_write(&mut ctx, name, text, &Terms::default()).unwrap().1,
        None => policies::plan_delete(&mut ctx, name).unwrap(),
    };
    state.apply(&txn).unwrap();
}

fn person(id: &str) -> Arc<ResolvedEntity> {
    let entity = Entity::new(id.to_owned(), id.to_owned(), 0);
    Arc::new(ResolvedEntity::after_login(&MemoryView::default(), &barrier(), entity).unwrap())
}

fn acl(cache: &AclCache, view: &dyn View, own: &[&str], who: Option<&Arc<ResolvedEntity>>) -> Arc<Acl> {
    let own: Vec<_> = own.iter().map(|name| (*name).to_owned()).collect();
    cache.acl(view, &barrier(), NOW_MS, (&own, &Limits::default()), who).unwrap().0
}

fn reads(acl: &Acl, path: &str) -> bool {
    acl.holds(&Right::new(Operation::Read, path))
}

#[test]
fn callers_with_the_same_policies_share_their_rules_but_not_their_templates() {
    let (mut state, cache) = (MemoryView::default(), AclCache::new(MIB));
    let own = r#"path "home/{{identity.entity.name}}/*" { capabilities = ["read"] }"#;
    let denial = r#"path "home/bo/*" { capabilities = ["deny"] }"#;
    write(&mut state, "a", Some(&[own, denial, &reading("a", 3)].join("\n")));

    let [ann, bo] = ["ann", "bo"].map(|id| acl(&cache, &state, &["a"], Some(&person(id))));
    assert!(Arc::ptr_eq(&ann.index, &bo.index));
    assert!(reads(&ann, "a/1/x") && reads(&bo, "a/1/x"));
    assert!(reads(&ann, "home/ann/x") && !reads(&bo, "home/ann/x"));
    assert!(!reads(&bo, "home/bo/x"), "the shared denial is united with the caller's own rule");
}

#[test]
fn a_change_holds_at_once_and_recompiles_only_its_policy() {
    let (mut state, cache) = (MemoryView::default(), AclCache::new(MIB));
    for name in ["a", "b", "c"] {
        write(&mut state, name, Some(&reading(name, 2)));
    }
    let holder = acl(&cache, &state, &["a", "b", "new"], None);
    let other = acl(&cache, &state, &["a", "c"], None);
    assert!(reads(&holder, "b/1/x"));

    write(&mut state, "b", Some(&reading("b", 1)));
    let changed = acl(&cache, &state, &["a", "b", "new"], None);
    assert!(reads(&changed, "b/0/x") && !reads(&changed, "b/1/x"));
    assert!(Arc::ptr_eq(&other.index, &acl(&cache, &state, &["a", "c"], None).index));
    let lasting_bytes = cache.shared.bytes();

    write(&mut state, "new", Some(&reading("new", 1)));
    assert!(reads(&acl(&cache, &state, &["a", "b", "new"], None), "new/0/x"));
    write(&mut state, "new", None);
    assert!(!reads(&acl(&cache, &state, &["a", "b", "new"], None), "new/0/x"));
    drop((holder, changed));
    assert!(cache.shared.bytes() < lasting_bytes, "no earlier revision is kept");

    let counted = CountedView::new(&state);
    acl(&cache, &counted, &["a", "b", "new"], None);
    assert_eq!(counted.gets.get(), 1, "only the epoch is checked");
}

/// Shows the epoch of `later` with the policies of `earlier`, as a view may while a write is applied.
struct Torn<'a> {
    earlier: &'a MemoryView,
    later: &'a MemoryView,
}

impl View for Torn<'_> {
    fn wrapped(&self) -> Option<&dyn View> {
        Some(self.earlier)
    }

    fn is_consistent(&self) -> bool {
        false
    }

    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        if key == policies::epoch_key() { self.later.get(key) } else { self.earlier.get(key) }
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        self.earlier.cursor()
    }
}

#[test]
fn a_read_during_a_revocation_does_not_keep_the_right() {
    let (mut earlier, cache) = (MemoryView::default(), AclCache::new(MIB));
    write(&mut earlier, "a", Some(&reading("a", 1)));
    let mut later = earlier.clone();
    write(&mut later, "a", None);

    assert!(reads(&acl(&cache, &Torn { earlier: &earlier, later: &later }, &["a"], None), "a/0/x"));
    assert!(!reads(&acl(&cache, &later, &["a"], None), "a/0/x"));
}

#[test]
fn the_memory_stays_below_the_limit_however_many_combinations_are_used() {
    let (mut state, cache) = (MemoryView::default(), AclCache::new(MIB));
    write(&mut state, "large", Some(&reading("large", 200)));
    let mut most = 0;
    for number in 0..40 {
        let own = acl(&cache, &state, &["large", &format!("own-{number}")], None);
        assert_eq!(own.grants().count(), 200);
        most = most.max(cache.shared.bytes());
    }
    assert!((MIB / 2..MIB).contains(&most), "{most}");
}

#[test]
fn a_caller_who_exceeds_the_limit_alone_is_still_compiled_only_once() {
    let (mut state, cache) = (MemoryView::default(), AclCache::new(32 * 1024));
    write(&mut state, "large", Some(&reading("large", 1_000)));
    let first = acl(&cache, &state, &["large"], None);
    assert!(reads(&first, "large/7/x"));
    assert!(Arc::ptr_eq(&first.index, &acl(&cache, &state, &["large"], None).index));
}

#[test]
fn the_rules_of_projects_lock_nobody_out() {
    let rules = Arc::new(policy(&reading("a", 1_000)));
    let compiled = |prefix: &str| {
        let named = |number: usize| Named::new(&format!("{prefix}.{number}.viewer"), Arc::clone(&rules));
        let all: Vec<_> = (0..=CALLER_RULES_MAX / 1_000).map(named).collect();
        Acl::compile(&all, &Subject::default(), 0)
    };
    assert!(reads(&compiled("project").unwrap(), "a/999/x"));
    assert!(compiled("other").is_err());
}
