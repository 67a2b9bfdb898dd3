//! Finds the other spellings of what a rule denies, so that a denial follows its secret.
//!
//! Requests are decided at a secret's present API path. A denial may name the secret without the `data/` of KV v2,
//! as it was called before its mount kept versions, or in a folder that has been renamed since.

use conclave_kernel::{Mount, MountTable};

use super::pattern::{Pattern, Segment};

/// The first segments of the API paths in a KV v2 mount.
pub const KV_FOLDERS: [&str; 15] = [
    "config",
    "confirm-rotation",
    "consumers",
    "data",
    "delete",
    "destroy",
    "detailed-metadata",
    "import",
    "metadata",
    "rotate",
    "rotation",
    "rotators",
    "subkeys",
    "undelete",
    "use",
];

const PROJECTS: &str = "sys/projects/";

/// Returns patterns for the present API paths of the secrets and projects that `denial` names in another way.
pub(crate) fn present_spellings(denial: &Pattern, mounts: &MountTable) -> Vec<Pattern> {
    let mut all = vec![denial.clone()];
    for mount in mounts.iter().filter(|mount| mount.is_versioned()) {
        for secrets in denial.relative_to(mount.path()).iter().filter(|rest| may_lack_folder(rest)) {
            // `data/` is spelled out too, so that an allow of the same secrets is equal to the denial, and not inside it.
            let spellings = ["data", "+"].map(|folder| secrets.inside(folder).inside(mount.path()));
            all.extend(spellings.into_iter().filter(|spelling| !denial.covers(spelling)));
        }
    }

    for mount in mounts.iter() {
        // A rename uses the present names of the folders above it, so those are followed first.
        let mut renames = Vec::from_iter(&mount.record.moved_folders);
        renames.sort_by_key(|(former, _)| former.matches('/').count());
        for (former, present) in renames {
            let follow =
                |known| [follow_rename, follow_in_routes].map(|follow| follow(known, mount, former, present));
            let followed = Vec::from_iter(all.iter().flat_map(follow).flatten());
            all.extend(followed);
        }
    }
    all.split_off(1)
}

/// Whether a pattern, which is relative to a KV v2 mount, begins with a name that is none of the [`KV_FOLDERS`]. A `+`
/// may stand for either.
fn may_lack_folder(rest: &Pattern) -> bool {
    match rest.segments() {
        [Segment::Any, ..] => true,
        [Segment::Literal(start)] if rest.is_glob() => {
            !KV_FOLDERS.iter().any(|folder| folder.starts_with(&**start))
        }
        [Segment::Literal(name), ..] => !name.is_empty() && !KV_FOLDERS.contains(&&**name),
        _ => false,
    }
}

/// Returns patterns for what `denial` matches in the folder `former`, under the folder's `present` name.
fn follow_rename(denial: &Pattern, mount: &Mount, former: &str, present: &str) -> Vec<Pattern> {
    let mut top = mount.path().to_owned();
    if mount.is_versioned() {
        // The denial's own folder of KV v2 is kept, which may be a wildcard.
        match denial.segments().get(top.matches('/').count()) {
            Some(Segment::Literal(folder)) => top.extend([folder, "/"]),
            Some(Segment::Any) => top.push_str("+/"),
            None => return Vec::new(),
        }
    }
    follow_below(denial, &top, former, present)
}

/// Like [`follow_rename`], for the routes below `sys/` that name a secret, a project or an environment.
fn follow_in_routes(denial: &Pattern, mount: &Mount, former: &str, present: &str) -> Vec<Pattern> {
    let head = denial.head();
    if !head.starts_with(PROJECTS) {
        let mount_at = head.find(&format!("/{}", mount.path())).filter(|_| head.starts_with("sys/"));
        return mount_at
            .map_or_default(|at| follow_below(denial, &head[..=at + mount.path().len()], former, present));
    }

    // A folder at the top of its mount is a project. In its routes, a word stands between it and an environment.
    let word = match denial.segments().get(PROJECTS.matches('/').count() + 1) {
        Some(Segment::Literal(word)) => format!("/{word}/"),
        _ => "/+/".to_owned(),
    };
    follow_below(denial, PROJECTS, &former.replacen('/', &word, 1), &present.replacen('/', &word, 1))
}

fn follow_below(denial: &Pattern, top: &str, former: &str, present: &str) -> Vec<Pattern> {
    let followed = denial.relative_to(&format!("{top}{former}")).into_iter();
    // A needless narrower denial would outrank the exceptions that are written inside the wider one.
    followed.map(|rest| rest.inside(present).inside(top)).filter(|moved| !denial.covers(moved)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::kv_mounts;
    use super::*;

    #[test]
    fn a_denial_gets_the_present_spellings_of_its_secrets() {
        let mounts = kv_mounts(&[("shop", "store"), ("store/production", "store/prod")]);
        for (denial, expected) in [
            ("secret/hr/*", &["secret/data/hr/*", "secret/+/hr/*"][..]),
            ("sys/projects/shop/members/*", &["sys/projects/store/members/*"]),
            ("sys/projects/shop", &["sys/projects/store"]),
            ("sys/projects/*", &[]),
            ("sys/projects/store/environments/production", &["sys/projects/store/environments/prod"]),
            ("sys/secrets/references/secret/shop/*", &["sys/secrets/references/secret/store/*"]),
            ("secret/admin", &["secret/data/admin", "secret/+/admin"]),
            ("secret/data/shop/dev/app", &["secret/data/store/dev/app"]),
            (
                "secret/data/shop/production/*",
                &["secret/data/store/production/*", "secret/data/store/prod/*"],
            ),
            ("secret/data/+/production/*", &["secret/data/store/prod/*"]),
            ("secret/+/hr/*", &["secret/data/+/hr/*", "secret/+/+/hr/*"]),
            ("+/admin", &["secret/data/admin", "secret/+/admin"]),
            ("secret/data/sh*", &["secret/data/store", "secret/data/store/*"]),
            ("secret/data/store/*", &[]),
            ("secret/data/s*", &[]),
            ("secret/*", &[]),
            ("secret/de*", &[]),
            ("secret/config", &[]),
            ("secret/+/*", &[]),
            ("*", &[]),
            ("old/hr/*", &[]),
        ] {
            let found = present_spellings(&Pattern::from_plain_text(denial), &mounts);
            assert_eq!(Vec::from_iter(found.iter().map(Pattern::to_string)), expected, "{denial}");
        }
    }
}
