//! Allowed dependencies between our crates (design: "Rooms"), libraries with restricted use, and
//! allowed licences.
//!
//! A crate that is not in the table fails: a new room is decided, not slipped in.

use std::collections::BTreeSet;

use crate::packages::{Metadata, metadata};
use crate::{assert_clean, read, root};

// Groups of crates, with spaces between the names.
const BASE: &str = "conclave-proto conclave-faults";
/// The lower floors of the rules.
const FLOORS: &str = "conclave-schema conclave-api conclave-kernel conclave-keys conclave-access";
/// The declarations of requests and responses.
const API: &str = "conclave-schema conclave-api";
const LEAVES: &str = "conclave-logins conclave-kv conclave-transit conclave-totp conclave-database \
                      conclave-rabbitmq conclave-aws conclave-kubernetes conclave-pki conclave-ssh";
/// What an engine may depend on: no other engine.
const ENGINE: &[&str] = &[BASE, FLOORS, "conclave-credentials"];

/// Our crates, and which of our crates each may depend on, for its program and for its tests.
const EDGES: &[(&str, &[&str], &[&str])] = &[
    ("conclave-proto", &[], &[]),
    ("conclave-schema-derive", &[], &[]),
    ("conclave-schema", &["conclave-proto conclave-schema-derive"], &[]),
    ("conclave-api", &["conclave-proto conclave-schema"], &[]),
    ("conclave-client", &["conclave-proto"], &[]),
    ("conclave-ports", &[], &[]),
    ("conclave-tls", &["conclave-proto"], &["conclave-ports"]),
    ("conclave-faults", &[], &[]),
    ("conclave-hcl", &["conclave-proto"], &[]),
    ("conclave-storage", &["conclave-proto", "conclave-faults", "conclave-runtime"], &[]),
    ("conclave-kernel", &[BASE, "conclave-schema"], &[]),
    ("conclave-keys", &["conclave-kernel conclave-proto conclave-schema"], &[]),
    ("conclave-access", &[API, BASE, "conclave-hcl", "conclave-kernel", "conclave-keys"], &[]),
    // It knows no engine and no login method. Their tests use its cluster in memory.
    ("conclave-system", &[BASE, FLOORS], &[LEAVES]),
    ("conclave-logins", &[BASE, FLOORS, "conclave-tls"], &["conclave-system"]),
    ("conclave-teams", &[BASE, FLOORS, "conclave-system conclave-kv conclave-logins"], &[]),
    ("conclave-credentials", &[BASE, FLOORS], &[]),
    ("conclave-kv", ENGINE, &["conclave-system"]),
    ("conclave-transit", ENGINE, &["conclave-system"]),
    ("conclave-totp", ENGINE, &["conclave-system"]),
    ("conclave-database", ENGINE, &["conclave-system", "conclave-kv"]),
    ("conclave-rabbitmq", ENGINE, &["conclave-system"]),
    ("conclave-aws", ENGINE, &["conclave-system"]),
    ("conclave-kubernetes", ENGINE, &["conclave-system"]),
    ("conclave-pki", ENGINE, &["conclave-system"]),
    ("conclave-ssh", ENGINE, &["conclave-system"]),
    ("conclave-cloud", &["conclave-proto conclave-runtime"], &[]),
    ("conclave-kms", &["conclave-cloud", "conclave-proto"], &[]),
    ("conclave-scan", &["conclave-proto"], &[]),
    ("conclave-vault-storage", &[], &[]),
    (
        "conclave-toolkit",
        &[API, "conclave-client conclave-cloud conclave-proto conclave-scan conclave-vault-storage"],
        &[],
    ),
    (
        "conclave-agent",
        &[
            API,
            "conclave-scan conclave-toolkit",
            "conclave-client",
            "conclave-proto",
            "conclave-hcl conclave-cloud conclave-runtime",
        ],
        &[],
    ),
    (
        "conclave-cli",
        &[
            API,
            "conclave-agent conclave-import",
            "conclave-scan conclave-toolkit",
            "conclave-client conclave-cloud conclave-hcl conclave-vault-storage",
            "conclave-ports conclave-proto",
        ],
        &[],
    ),
    (
        "conclave-import",
        &[API, "conclave-client conclave-cloud conclave-proto conclave-toolkit conclave-vault-storage"],
        &[],
    ),
    ("conclave-console", &[], &[]),
    ("conclave-runtime", &["conclave-faults"], &[]),
    ("conclave-drivers", &[BASE, "conclave-kernel", "conclave-cloud", "conclave-runtime"], &[]),
    ("conclave-relay", &[BASE, "conclave-kernel conclave-cloud conclave-drivers conclave-scan"], &[]),
    ("conclave-node-audit", &[BASE, FLOORS, "conclave-system conclave-cloud conclave-runtime"], &[]),
    ("conclave-node-certificates", &[BASE, "conclave-kernel conclave-runtime"], &[]),
    ("conclave-consensus", &[BASE], &[]),
    (
        "conclave-node-raft",
        &[BASE, "conclave-consensus conclave-node-certificates conclave-runtime conclave-storage"],
        &[],
    ),
    // Only the program joins the server and the command line.
    (
        "conclave-node",
        &["conclave-access conclave-cli conclave-faults conclave-server conclave-storage"],
        &["conclave-client conclave-cloud conclave-kernel conclave-ports conclave-proto conclave-system"],
    ),
    // Editing a command, the agent or the importer does not compile the server again.
    (
        "conclave-server",
        &[
            FLOORS,
            LEAVES,
            "conclave-system conclave-teams",
            "conclave-storage",
            "conclave-proto",
            "conclave-faults",
            "conclave-scan conclave-toolkit",
            "conclave-hcl",
            "conclave-cloud",
            "conclave-kms conclave-vault-storage",
            "conclave-console",
            "conclave-node-audit conclave-node-certificates conclave-node-raft",
            "conclave-drivers conclave-relay",
            "conclave-runtime",
        ],
        &["conclave-ports"],
    ),
    (
        "conclave-bench",
        &["conclave-proto conclave-client conclave-storage conclave-keys conclave-ports conclave-stress"],
        &[],
    ),
    ("conclave-stress", &[], &[]),
    ("conclave-oracle", &["conclave-faults"], &[]),
    ("conclave-drills", &["conclave-oracle", "conclave-faults"], &[]),
    // Judges from outside: nothing that it believes comes from the server.
    (
        "conclave-chaos",
        &["conclave-oracle conclave-drills conclave-faults conclave-ports conclave-stress"],
        &[],
    ),
    // The server itself in other surroundings, judged as from outside.
    (
        "conclave-sim",
        &[
            "conclave-oracle",
            "conclave-drills",
            BASE,
            "conclave-storage",
            FLOORS,
            "conclave-system",
            "conclave-drivers",
            "conclave-server",
        ],
        &[],
    ),
    ("conclave-model", &[BASE, "conclave-consensus"], &[]),
    ("conclave-tidy", &[], &[]),
    ("conclave-mutants", &["conclave-faults"], &[]),
    (
        "conclave-fuzz",
        &[
            "conclave-proto",
            "conclave-storage",
            FLOORS,
            LEAVES,
            "conclave-system conclave-drivers conclave-tls conclave-vault-storage",
            "conclave-scan conclave-toolkit",
            "conclave-server",
        ],
        &[],
    ),
];

/// Libraries with restricted use: only the crates listed may name them.
const DOORS: &[(&str, &[&str])] = &[
    ("rocksdb", &["conclave-storage"]),
    ("cryptoki", &["conclave-kms"]),
    ("mongodb", &["conclave-drivers"]),
    ("mysql_async", &["conclave-drivers"]),
    ("redis", &["conclave-drivers"]),
    ("openraft", &["conclave-storage", "conclave-node-raft", "conclave-bench"]),
];

/// Libraries that no crate may use, and what to use instead.
const BANNED: &[(&str, &str)] = &[
    ("sharks", "blahaj: sharks has biased coefficients (RUSTSEC-2024-0398)"),
    ("axum", "hyper, which the server's door is built on"),
    ("openssl", "rustls"),
    ("native-tls", "rustls"),
    ("bincode", "protobuf, our one format on disk and wire"),
    ("rustls-pemfile", "rustls-pki-types"),
    ("serde_yaml", "toml or serde_json"),
    ("lazy_static", "std::sync::LazyLock"),
    ("once_cell", "std::sync::OnceLock"),
    ("chrono", "jiff"),
];

/// Each asks for a notice at most. The same list stands in `.deny.toml`.
const LICENCES: &[&str] = &[
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "ISC",
    "MIT",
    "NCSA",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
    "0BSD",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
];

#[test]
fn our_crates_depend_only_on_whom_they_may() {
    let mut findings = Vec::new();
    for package in metadata().members() {
        let Some((_, program, tests)) = EDGES.iter().find(|(name, ..)| *name == package.name) else {
            findings.push(format!("{}: not in the table of rooms: decide where it stands", package.name));
            continue;
        };
        let ours = package.dependencies.iter().filter(|dependency| dependency.name.starts_with("conclave-"));
        for dependency in ours {
            let name = dependency.name.as_str();
            let is_in = |groups: &[&str]| groups.iter().any(|group| group.split(' ').any(|one| one == name));
            let for_tests = dependency.kind.as_deref() == Some("dev") && is_in(tests);
            // It stands in the place of rustls's own provider, for all who speak TLS.
            let speaks_tls =
                package.dependencies.iter().any(|other| ["rustls", "reqwest"].contains(&other.name.as_str()));
            if !(is_in(program) || for_tests || name == "conclave-tls" && speaks_tls) {
                findings.push(format!("{} must not depend on {name}", package.name));
            }
        }
    }
    assert_clean(&findings);
}

#[test]
fn the_table_of_rooms_names_no_crate_that_is_gone() {
    let members: BTreeSet<&str> = metadata().members().map(|package| package.name.as_str()).collect();
    for (name, ..) in EDGES {
        assert!(members.contains(name), "{name} is in the table but not in the workspace");
    }
}

#[test]
fn nothing_else_depends_on_the_chaos_tests() {
    let chaos: Vec<&str> = metadata()
        .members()
        .filter(|package| package.manifest_path.contains("/chaos-tests/"))
        .map(|package| package.name.as_str())
        .collect();
    // Among themselves they may: the table above says which.
    for package in metadata().members().filter(|package| !chaos.contains(&package.name.as_str())) {
        for dependency in &package.dependencies {
            assert!(!chaos.contains(&dependency.name.as_str()), "{} -> {}", package.name, dependency.name);
        }
    }
}

#[test]
fn libraries_are_named_only_where_they_may_be() {
    let mut findings = Vec::new();
    for package in metadata().members() {
        for dependency in &package.dependencies {
            let name = dependency.name.as_str();
            let door = DOORS.iter().find(|(library, _)| *library == name);
            if door.is_some_and(|(_, crates)| !crates.contains(&package.name.as_str())) {
                findings.push(format!("{} must not name {name}", package.name));
            }
            if let Some((_, instead)) = BANNED.iter().find(|(library, _)| *library == name) {
                findings.push(format!("{}: instead of {name} use {instead}", package.name));
            }
        }
    }
    assert_clean(&findings);
}

#[test]
fn every_crate_inherits_the_workspace() {
    let mut findings = Vec::new();
    for package in metadata().members() {
        let path =
            std::path::Path::new(&package.manifest_path).strip_prefix(root()).expect("a member lies here");
        findings.extend(
            manifest_findings(&read(path)).into_iter().map(|finding| format!("{}: {finding}", package.name)),
        );
    }
    assert_clean(&findings);
}

/// Lints, edition, licence and every version are set once, in the root manifest.
fn manifest_findings(text: &str) -> Vec<String> {
    let manifest: toml::Table = match text.parse() {
        Ok(manifest) => manifest,
        Err(error) => return vec![format!("not TOML: {error}")],
    };
    let inherits = |value: Option<&toml::Value>| {
        value.and_then(|value| value.get("workspace")).and_then(toml::Value::as_bool) == Some(true)
    };
    let mut findings = Vec::new();
    if !inherits(manifest.get("lints")) {
        findings.push("needs `[lints] workspace = true`".to_owned());
    }
    for key in ["version", "edition", "license", "rust-version", "publish"] {
        if !inherits(manifest.get("package").and_then(|package| package.get(key))) {
            findings.push(format!("needs `{key}.workspace = true`"));
        }
    }
    for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
        let Some(dependencies) = manifest.get(table).and_then(toml::Value::as_table) else { continue };
        for (name, value) in dependencies.iter().filter(|(_, value)| !inherits(Some(value))) {
            findings
                .push(format!("`{name} = {value}`: versions stand in the root: `{name}.workspace = true`"));
        }
    }
    findings
}

#[test]
fn a_manifest_that_goes_its_own_way_is_found() {
    let good = "[package]\nname='x'\nversion.workspace=true\nedition.workspace=true\nlicense.workspace=true\n\
                rust-version.workspace=true\npublish.workspace=true\n[lints]\nworkspace=true\n";
    assert_eq!(manifest_findings(good), Vec::<String>::new());
    assert_eq!(manifest_findings(&format!("{good}[dependencies]\nserde='1'\n")).len(), 1);
    assert_eq!(manifest_findings(&good.replace("[lints]\nworkspace=true", "")).len(), 1);
    assert_eq!(manifest_findings(&good.replace("edition.workspace=true", "edition='2024'")).len(), 1);
}

#[test]
fn every_dependency_has_a_licence_that_asks_for_a_notice_at_most() {
    assert_clean(&licence_findings(metadata()));
}

fn licence_findings(metadata: &Metadata) -> Vec<String> {
    let mut findings = Vec::new();
    for package in &metadata.packages {
        match &package.license {
            Some(expression) if licence_allowed(expression) => {}
            Some(expression) => findings.push(format!("{} {}: {expression}", package.name, package.version)),
            None => findings.push(format!("{} {}: no licence named", package.name, package.version)),
        }
    }
    findings
}

fn licence_allowed(expression: &str) -> bool {
    // Old manifests write `MIT/Apache-2.0` where the standard says `MIT OR Apache-2.0`.
    let Ok(expression) = spdx::Expression::parse_mode(expression, spdx::ParseMode::LAX) else { return false };
    expression.evaluate(|requirement| LICENCES.contains(&requirement.to_string().as_str()))
}

#[test]
fn licences_are_read_as_expressions() {
    for good in ["MIT", "MIT/Apache-2.0", "GPL-3.0-only OR MIT", "(MIT OR Apache-2.0) AND Unicode-3.0"] {
        assert!(licence_allowed(good), "{good}");
    }
    for bad in ["GPL-3.0-only", "MIT AND GPL-2.0-only", "MPL-2.0", "proprietary"] {
        assert!(!licence_allowed(bad), "{bad}");
    }
}

#[test]
fn dependencies_come_from_the_registry_or_from_here() {
    const REGISTRY: &str = "registry+https://github.com/rust-lang/crates.io-index";
    let elsewhere = metadata().packages.iter().filter(|p| p.source.as_deref().is_some_and(|s| s != REGISTRY));
    assert_clean(&elsewhere.map(|p| format!("{} comes from {:?}", p.name, p.source)).collect::<Vec<_>>());
}
