//! Policies and requests for tests.

use conclave_kernel::Operation;

use super::access::{Access, Reason};
use super::acl::{Acl, Named};
use super::parse::Policy;
use super::scope::NO_SECRET;
use super::template::Subject;
use super::verdict;

/// Spellings that were taken for `root` somewhere, or could be: CVE-2025-5999 and CVE-2025-64761.
pub const SPELLINGS_OF_ROOT: [&str; 13] = [
    "root",
    "Root",
    "rooT",
    "ROOT ",
    " root",
    "root\t",
    "root\0",
    "\u{a0}root",
    "ro\u{200b}ot",
    "r\u{f3}ot",
    "\u{ff52}oot",
    "root,",
    "a, Root",
];

/// A request without parameters, for a route that needs no `sudo`.
pub fn access(operation: Operation, path: &str) -> Access<'_> {
    Access::new(operation, path)
}

impl Acl {
    /// The verdict at a path that is no secret: the page size, or why the request is refused.
    pub fn decide<'a>(&'a self, access: &Access<'a>) -> Result<Option<u64>, Reason<'a>> {
        let verdict = verdict::decide(self, None, access, &NO_SECRET);
        let result = verdict.rule.and(verdict.conditions);
        assert_eq!(result.is_ok(), verdict.is_allowed());
        result
    }
}

#[track_caller]
pub fn policy(text: &str) -> Policy {
    Policy::parse(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Policies named p0, p1 and so on.
#[track_caller]
pub fn named(texts: &[&str]) -> Vec<Named> {
    let name = |(number, text): (usize, &&str)| Named::new(&format!("p{number}"), policy(text));
    texts.iter().enumerate().map(name).collect()
}

/// The rights that they grant together to a caller without an entity.
#[track_caller]
pub fn acl(texts: &[&str]) -> Acl {
    Acl::compile(&named(texts), &Subject::default(), 0).expect("they are within bounds")
}

/// A permit for a request.
pub fn permit(operation: Operation) -> super::Permit {
    super::authorize(&super::Identity::root(), &access(operation, "x")).unwrap()
}

/// A table with the KV v1 mount `old/`, and the KV v2 mount `secret/` in which these folders were renamed.
#[cfg(test)]
pub fn kv_mounts(renames: &[(&str, &str)]) -> conclave_kernel::MountTable {
    use conclave_kernel::mount::record::MountRecord;

    let nothing = conclave_kernel::view::testing::MemoryView::default();
    let mut table =
        conclave_kernel::MountTable::load(&nothing, &conclave_kernel::testing::barrier()).unwrap();
    let old =
        MountRecord { path: "old/".into(), uuid: "1".into(), engine_type: "kv".into(), ..Default::default() };
    let versioned = MountRecord {
        path: "secret/".into(),
        uuid: "2".into(),
        options: [("version".into(), "2".into())].into(),
        moved_folders: renames.iter().map(|&(former, present)| (former.into(), present.into())).collect(),
        ..old.clone()
    };
    for record in [old, versioned] {
        table.mounts.insert(record.path.clone(), table.mount_of(record));
    }
    table
}
