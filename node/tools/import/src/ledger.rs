//! Accounts for every key of a stored source: as imported, as needless, or as left behind with a remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Store;
use serde_json::{Value, json};

use crate::progress::Progress;
pub use crate::selection::NOT_SELECTED;
use crate::selection::Selection;
use crate::stored::{Class, Fate, Source};

/// The remedy for keys whose item has a line of its own in the report.
pub const NAMED: &str = "parts of items that are listed as not imported";
const UNKNOWN: &str =
    "unknown to this program: find out there what it belongs to, and set that up here by hand";
pub const NAMESPACE: &str = "this server has no namespaces: import each by -namespace=PATH, preferably into a \
    cluster of its own. Its policies are confined to its mounts";

#[derive(Default)]
pub struct Ledger {
    /// One byte for each key, in the store's order. It is 0 if no fate is noted, and otherwise 1 + an index
    /// into `fates`.
    noted: Vec<u8>,
    fates: Vec<Fate>,
    /// The number of keys whose fate is noted.
    pub noted_count: u64,
    /// The paths of the mounts and single items that are present at the target.
    pub settled: BTreeSet<String>,
}

/// For each fate and mount: the number of keys, and the first key as an example.
pub struct Balance(BTreeMap<(Fate, String), (u64, String)>);

impl Ledger {
    /// Records the fate of a storage key, unless one that comes later in the order of [`Fate`] is recorded
    /// already.
    pub fn note(&mut self, store: &Store, key: &str, fate: Fate) -> Result<(), Failure> {
        let Some(position) = store.position(key)?.map(|position| position as usize) else { return Ok(()) };
        self.noted.resize(store.count() as usize, 0);

        let before = self.fate_at(position);
        if before < Some(fate) {
            let index = self.fates.iter().position(|known| *known == fate).unwrap_or(self.fates.len());
            if index == self.fates.len() {
                self.fates.push(fate);
            }
            self.noted[position] = u8::try_from(index + 1).expect("the program has fewer reasons than this");
            self.noted_count += u64::from(before.is_none());
        }
        Ok(())
    }

    fn fate_at(&self, position: usize) -> Option<Fate> {
        self.fates.get(usize::from(self.noted.get(position)?.checked_sub(1)?)).copied()
    }

    /// Sums up the fates. It goes through all keys once, so that the sums equal the store's count even if the
    /// import has not noted every key.
    pub fn balance(&self, source: &Source, selection: &Selection) -> Result<Balance, Failure> {
        let mut rows = BTreeMap::<(Fate, String), (u64, String)>::new();
        let mut progress = Progress::new();
        for (position, key) in source.store.keys("").enumerate() {
            let key = key?;
            let (mount, below) =
                source.owner(&key).map_or(("", &*key), |owner| (&*owner.path, &key[owner.prefix.len()..]));
            let item_fate = |path: &str| match (self.settled.contains(path), selection.overlaps(path)) {
                (true, _) => Fate::Brought,
                (false, true) => Fate::Left(NAMED),
                (false, false) => Fate::Left(NOT_SELECTED),
            };

            let fate = match self.fate_at(position) {
                Some(fate) => fate,
                None if !mount.is_empty() && !self.settled.contains(mount) => item_fate(mount),
                None => match source.classify(&key) {
                    Class::Item(path) => match path.strip_prefix('/') {
                        Some(absolute) => item_fate(absolute),
                        None => item_fate(&format!("{mount}{path}")),
                    },
                    Class::Needless(why) => Fate::Needless(why),
                    _ if !selection.covers(mount) => Fate::Left(NOT_SELECTED),
                    Class::Left(remedy) => Fate::Left(remedy),
                    Class::Unknown => Fate::Left(UNKNOWN),
                },
            };

            let (count, _example) =
                rows.entry((fate, mount.to_owned())).or_insert_with(|| (0, below.to_owned()));
            *count += 1;
            progress
                .show(|| format!("Accounting for the stored keys: {position} of {}", source.store.count()));
        }

        for other in source.store.other_namespaces() {
            let name = if other.path.is_empty() { "root" } else { &other.path };
            let (count, _example) =
                rows.entry((Fate::Left(NAMESPACE), format!("the namespace {name}"))).or_default();
            *count += other.keys;
        }
        Ok(Balance(rows))
    }
}

/// Returns a fate's name in the report, and its reason or remedy.
fn words(fate: Fate) -> (&'static str, &'static str) {
    match fate {
        Fate::Brought => ("brought", ""),
        Fate::Needless(why) => ("needless", why),
        Fate::Left(remedy) => ("left", remedy),
    }
}

impl Balance {
    fn sum(&self, word: &str) -> u64 {
        self.0.iter().filter(|((fate, _), _)| words(*fate).0 == word).map(|(_, (count, _))| count).sum()
    }

    /// Returns the report's lines for the keys that are left behind, unless the report has named them
    /// already.
    pub fn left(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|((fate, mount), (count, first))| match *fate {
            Fate::Left(remedy) if remedy != NAMED && remedy != NOT_SELECTED => {
                Some(format!("{mount}{first} (stored keys of this kind: {count}): {remedy}"))
            }
            _ => None,
        })
    }

    pub fn text(&self) -> String {
        let [brought, needless, left] = ["brought", "needless", "left"].map(|word| self.sum(word));
        let total = brought + needless + left;
        let mut text =
            format!("\nStored keys ({total}): {brought} brought, {needless} needless, {left} left behind\n");

        let mut by_fate = BTreeMap::<Fate, u64>::new();
        for ((fate, _), (count, _)) in self.0.iter().filter(|((fate, _), _)| *fate != Fate::Brought) {
            *by_fate.entry(*fate).or_default() += count;
        }
        for (fate, count) in by_fate {
            let (word, reason) = words(fate);
            let _written = writeln!(text, "  {count:>7} {word:<8}  {reason}");
        }
        text
    }

    pub fn json(&self) -> Value {
        let [brought, needless, left] = ["brought", "needless", "left"].map(|word| self.sum(word));
        let reasons = self.0.iter().map(|((fate, mount), (count, first))| {
            let (fate, reason) = words(*fate);
            json!({ "fate": fate, "mount": mount, "reason": reason, "count": count, "example": first })
        });
        json!({
            "total": brought + needless + left, "brought": brought, "needless": needless, "left": left,
            "reasons": Vec::from_iter(reasons),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_counts_once_and_what_nobody_knows_is_left_behind() {
        let keys = ["a/twice", "a/shared", "core/lock", "novel"].map(|key| (key, &b"{}"[..]));
        let (source, mut ledger) = (Source::new(Store::from_entries(&keys).unwrap()), Ledger::default());
        for (key, fate) in [
            ("a/twice", Fate::Brought),
            ("a/twice", Fate::Needless("expired")),
            ("a/shared", Fate::Left(NAMED)),
            ("a/shared", Fate::Brought),
            ("absent", Fate::Brought),
        ] {
            ledger.note(&source.store, key, fate).unwrap();
        }
        let balance = ledger.balance(&source, &Selection::new(&[]).unwrap()).unwrap();
        assert!(balance.text().contains("(4): 1 brought, 1 needless, 2 left behind"));
        assert_eq!(
            Vec::from_iter(balance.left()),
            [format!("novel (stored keys of this kind: 1): {UNKNOWN}")]
        );
    }
}
