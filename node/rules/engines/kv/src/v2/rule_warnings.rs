//! Warns about probable mistakes in policy rules for this engine's mounts.

use conclave_access::policy::KV_FOLDERS;
use conclave_kernel::backend::PathRule;

/// Implements [`conclave_kernel::backend::Engine::rule_warnings`] for KV v2.
pub fn check(mount: &str, below: &str, rule: &PathRule<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    let (stem, is_glob) = below.strip_suffix('*').map_or((below, false), |stem| (stem, true));
    let (first, rest) = stem.split_once('/').map_or((stem, None), |(first, rest)| (first, Some(rest)));

    // The first segment must be a folder of KV v2, or a wildcard that can match one.
    let has_matching_wildcard = first == "+"
        || (is_glob && rest.is_none() && KV_FOLDERS.iter().any(|folder| folder.starts_with(first)));
    if !has_matching_wildcard && !KV_FOLDERS.contains(&first) && !below.is_empty() {
        warnings.push(format!(
            "{mount} is a KV v2 mount: its secrets are at {mount}data/..., and listed at {mount}metadata/..."
        ));
    }

    if first != "data" {
        return warnings;
    }
    if rule.only_lists {
        warnings
            .push(format!("the secrets of a KV v2 mount are listed at {mount}metadata/..., not at data/"));
    }
    if rule.parameters.iter().any(|name| !matches!(*name, "*" | "data" | "options")) {
        warnings.push(
            "a write to a KV v2 secret has the parameters data and options: rules cannot check the fields \
             within them"
                .to_owned(),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_without_the_folder_of_secrets_is_warned_of() {
        for (below, only_lists, parameters, part) in [
            ("app", false, &[][..], "secret/ is a KV v2 mount"),
            ("app/*", false, &[], "secret/data/..."),
            ("x*", false, &[], "secret/metadata/..."),
            ("data/app/*", true, &[], "listed at secret/metadata/"),
            ("data/a", false, &["key"], "data and options"),
            ("data/a", false, &["*", "data"], ""),
            ("data/{{identity.entity.id}}/*", false, &[], ""),
            ("metadata/app/", true, &[], ""),
            ("*", false, &[], ""),
            ("", false, &[], ""),
            ("+/app", false, &[], ""),
            ("meta*", false, &[], ""),
        ] {
            let rule = PathRule { path: "", only_lists, parameters: parameters.to_vec() };
            let warnings = check("secret/", below, &rule);
            assert_eq!(warnings.is_empty(), part.is_empty(), "{below}: {warnings:?}");
            assert!(warnings.iter().all(|warning| warning.contains(part)), "{below}: {warnings:?}");
        }
    }
}
