//! Finds the grants in which two ACLs may differ, without looking at the policies that both have alike.

use std::collections::BTreeSet;

use super::acl::Acl;
use super::compiled::CompiledPolicy;
use super::grant::Grant;

pub(crate) struct Difference<'a> {
    acls: [&'a Acl; 2],
    /// The policies without an expiry that only one ACL has, or whose text differs between the two.
    policies: Vec<&'a CompiledPolicy>,
}

impl<'a> Difference<'a> {
    /// Compares two ACLs. `is_changed` says whether the policy of a name has another text in each.
    pub fn new(before: &'a Acl, after: &'a Acl, is_changed: impl Fn(&str) -> bool) -> Self {
        let mut policies = Vec::new();
        for (one, other) in [(before, after), (after, before)] {
            let names: BTreeSet<&str> = other.index.lasting_policies().map(|policy| &*policy.name).collect();
            let own = one.index.lasting_policies();
            policies.extend(own.filter(|policy| !names.contains(&*policy.name) || is_changed(&policy.name)));
        }
        Self { acls: [before, after], policies }
    }

    /// Returns the grants of the first ACL and of the second, for each head at which they may differ.
    pub fn grants(&self) -> Vec<[Vec<&'a Grant>; 2]> {
        let fixed = self.policies.iter().flat_map(|policy| &policy.fixed).map(|grant| grant.key);
        let own = self.acls.iter().flat_map(|acl| acl.own.keys().copied());
        let keys: BTreeSet<u32> = fixed.chain(own).collect();
        keys.into_iter().map(|key| self.grants_at(key)).collect()
    }

    fn grants_at(&self, key: u32) -> [Vec<&'a Grant>; 2] {
        self.acls.map(|acl| acl.grants_at(key).iter().map(|one| &one.grant).collect())
    }

    /// Returns a text that is equal for all callers whose rules differ in the same way. Returns `None` if the
    /// caller's own grants, such as those from templates, have a part in the difference.
    pub fn fingerprint(&self) -> Option<String> {
        for (key, own) in self.acls.iter().flat_map(|acl| &acl.own) {
            let [before, after] = self.grants_at(*key);
            let is_same =
                before.len() == after.len() && before.iter().zip(&after).all(|(old, new)| old.is_like(new));
            let is_near =
                |head: &str| own.iter().any(|one| one.head.starts_with(head) || head.starts_with(&*one.head));
            let mut changed_grants = self.policies.iter().flat_map(|policy| &policy.fixed);
            if !is_same || changed_grants.any(|grant| is_near(grant.head())) {
                return None;
            }
        }

        let mut fingerprint = String::new();
        for acl in self.acls {
            fingerprint.extend(acl.index.lasting_policies().flat_map(|policy| [&*policy.name, ","]));
            fingerprint.push('\n');
        }
        Some(fingerprint)
    }
}
