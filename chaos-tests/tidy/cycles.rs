//! No two top-level modules of a crate import each other in a circle.
//!
//! A module imports another if it has a path that leads there through `crate`, `super` or `self`. A name that the
//! crate root imports counts for the module that it comes from. The root itself may name everything, and test code
//! does not count.
//!
//! The server has layers that cut across its subjects: `seal::routes` counts as part of the module `routes`, and not
//! of `seal`. A path that leads into such a part counts however it begins.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::assert_clean;
use crate::packages::metadata;

/// Modules that serve tests only, also where a feature exports them to other crates' tests.
const TEST_MODULES: &[&str] = &["tests", "testing", "toy"];

/// The server's top-level modules of which each subject may have a part.
const SERVER_LAYERS: &[&str] = &["command", "config", "routes", "task"];

#[test]
fn no_top_level_modules_import_each_other_in_a_circle() {
    let mut findings = Vec::new();
    let mut imports = 0;
    for target in metadata().members().flat_map(|package| &package.targets) {
        if target.kind.iter().any(|kind| kind == "lib" || kind == "bin") {
            let layers = if target.name == "conclave_server" { SERVER_LAYERS } else { &[] };
            let graph = Graph::of(&target.src_path, layers, &|path| std::fs::read_to_string(path).ok());
            imports += graph.imports.len();
            findings.extend(graph.findings().iter().map(|finding| format!("{}: {finding}", target.name)));
        }
    }
    assert!(imports > 100, "the rule saw only {imports} imports: it no longer reads the sources");
    assert_clean(&findings);
}

/// The imports within one crate.
#[derive(Default)]
struct Graph {
    top_level: BTreeSet<String>,
    layers: &'static [&'static str],
    /// The modules `SUBJECT::LAYER`.
    layer_parts: BTreeSet<Vec<String>>,
    /// The names that the root imports, each with the first segment of its path.
    root_names: BTreeMap<String, String>,
    /// The first segments of the root's glob imports.
    root_globs: Vec<String>,
    /// The importing module, and the path from the root that it names.
    imports: Vec<(Vec<String>, Vec<String>)>,
    /// As `imports`, for the paths that begin with a name and may lead into a layer's part.
    possible_imports: Vec<(Vec<String>, Vec<String>)>,
}

/// The files of one crate: the folder of its root, and how a file is read.
struct Sources<'a> {
    folder: &'a Path,
    read: &'a dyn Fn(&Path) -> Option<String>,
}

impl Sources<'_> {
    fn module(&self, module: &[String]) -> TokenStream {
        let base = self.folder.join(module.join("/"));
        let text = (self.read)(&base.with_extension("rs")).or_else(|| (self.read)(&base.join("mod.rs")));
        tokenize(&base, text)
    }
}

fn tokenize(path: &Path, text: Option<String>) -> TokenStream {
    let text = text.unwrap_or_else(|| panic!("{}: no such module", path.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

impl Graph {
    fn of(root: &Path, layers: &'static [&'static str], read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let sources = Sources { folder: root.parent().expect("a file lies in a folder"), read };
        let mut graph = Self { layers, ..Self::default() };
        graph.visit(tokenize(root, read(root)), &[], &sources);
        graph
    }

    /// Tokens, not syntax: so paths in the arguments of macros count, and those in comments and strings do not.
    fn visit(&mut self, stream: TokenStream, module: &[String], sources: &Sources) {
        let tokens: Vec<TokenTree> = stream.into_iter().collect();
        let mut rest = &tokens[..];
        while let [first, tail @ ..] = rest {
            rest = match (first, tail) {
                (TokenTree::Punct(hash), [TokenTree::Group(attribute), item @ ..])
                    if hash.as_char() == '#' && is_test_only(&attribute.stream()) =>
                {
                    skip_item(item)
                }
                (TokenTree::Ident(word), [TokenTree::Ident(name), body, tail @ ..]) if word == "mod" => {
                    self.visit_module(&[module, &[name.to_string()]].concat(), body, sources);
                    tail
                }
                (TokenTree::Ident(word), _) if word == "use" && module.is_empty() => {
                    self.visit_root_use(tail)
                }
                (TokenTree::Ident(word), _) if word == "crate" || word == "super" || word == "self" => {
                    let mut paths = Vec::new();
                    let tail = parse_paths(rest, Vec::new(), &mut paths);
                    let paths = paths.iter().map(|(path, _)| (module.to_vec(), resolve(module, path)));
                    // A keyword alone is no path: `self`, `pub(crate)`.
                    if tail.len() + 1 < rest.len() && !module.is_empty() {
                        self.imports.extend(paths);
                    }
                    tail
                }
                (TokenTree::Ident(_), [TokenTree::Punct(first), TokenTree::Punct(second), ..])
                    if first.as_char() == ':' && second.as_char() == ':' && !module.is_empty() =>
                {
                    self.visit_named_path(rest, module)
                }
                (TokenTree::Group(group), _) => {
                    // A `use` in a function of the root gives other modules no name.
                    if !module.is_empty() {
                        self.visit(group.stream(), module, sources);
                    }
                    tail
                }
                _ => tail,
            };
        }
    }

    fn visit_module(&mut self, module: &[String], body: &TokenTree, sources: &Sources) {
        if module.iter().any(|name| TEST_MODULES.contains(&name.as_str())) {
            return;
        }
        self.top_level.insert(module[0].clone());
        if module.len() == 2 && self.layers.contains(&module[1].as_str()) {
            self.layer_parts.insert(module.to_vec());
        }
        match body {
            TokenTree::Group(inline) => self.visit(inline.stream(), module, sources),
            _ => self.visit(sources.module(module), module, sources),
        }
    }

    /// Notes a path that begins with a name: `routes::f` within a subject, or `seal::routes::f` anywhere.
    fn visit_named_path<'a>(&mut self, tokens: &'a [TokenTree], module: &[String]) -> &'a [TokenTree] {
        let mut paths = Vec::new();
        let tail = parse_paths(tokens, Vec::new(), &mut paths);
        for (path, _) in paths {
            self.possible_imports.push((module.to_vec(), [&module[..1], &path[..]].concat()));
            self.possible_imports.push((module.to_vec(), path));
        }
        tail
    }

    /// Returns the layer, if `path` leads into a subject's part of one.
    fn layer<'a>(&self, path: &'a [String]) -> Option<&'a String> {
        path.get(..2).filter(|part| self.layer_parts.contains(*part)).map(|part| &part[1])
    }

    fn visit_root_use<'a>(&mut self, tokens: &'a [TokenTree]) -> &'a [TokenTree] {
        let mut paths = Vec::new();
        let tail = parse_paths(tokens, Vec::new(), &mut paths);
        for (path, alias) in paths {
            let path = resolve(&[], &path);
            let (Some(first), Some(last)) = (path.first(), path.last()) else { continue };
            if last == "*" {
                self.root_globs.push(first.clone());
            } else {
                self.root_names.insert(alias.unwrap_or_else(|| last.clone()), first.clone());
            }
        }
        tail
    }

    fn findings(&self) -> Vec<String> {
        let own_globs = self.root_globs.iter().filter(|module| self.top_level.contains(*module));
        let mut findings: Vec<String> =
            own_globs.map(|module| format!("the root imports `*` from {module}: name the items")).collect();
        // One example for each pair of modules.
        let mut edges: BTreeMap<(&str, &str), String> = BTreeMap::new();
        let into_layers = self.possible_imports.iter().filter(|(_, path)| self.layer(path).is_some());
        for (module, path) in self.imports.iter().chain(into_layers) {
            let Some(first) = path.first() else { continue };
            if first == "*" {
                findings.push(format!("{} imports `*` from the root: name the items", module.join("::")));
            }
            let to = self.top_level.get(first).or_else(|| self.top_level.get(self.root_names.get(first)?));
            let from = self.layer(module).unwrap_or(&module[0]);
            if let Some(to) = self.layer(path).or(to).filter(|to| *to != from) {
                let example = || format!("{} names crate::{}", module.join("::"), path.join("::"));
                edges.entry((from.as_str(), to.as_str())).or_insert_with(example);
            }
        }
        for ((from, to), example) in edges.iter().filter(|((from, to), _)| reaches(&edges, to, from)) {
            findings
                .push(format!("{from} -> {to} is in a circle ({example}): move what they share below both"));
        }
        findings
    }
}

fn reaches(edges: &BTreeMap<(&str, &str), String>, start: &str, goal: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![start];
    while let Some(module) = open.pop() {
        open.extend(edges.keys().filter(|(from, to)| *from == module && seen.insert(*to)).map(|(_, to)| *to));
    }
    seen.contains(goal)
}

fn is_test_only(attribute: &TokenStream) -> bool {
    let text = attribute.to_string().replace(' ', "");
    ["cfg(test)", "cfg(any(test,", "cfg(all(test,"].iter().any(|start| text.starts_with(start))
}

/// Returns what follows the item, field or element at the start of `tokens`.
fn skip_item(tokens: &[TokenTree]) -> &[TokenTree] {
    // Commas also stand between the generic parameters of these.
    let mut is_generic = false;
    let end = tokens.iter().position(|token| match token {
        TokenTree::Ident(word) => {
            is_generic |= word == "fn" || word == "impl" || word == "struct" || word == "enum";
            false
        }
        TokenTree::Punct(sign) => sign.as_char() == ';' || (sign.as_char() == ',' && !is_generic),
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Literal(_) => false,
    });
    end.map_or(&[], |end| &tokens[end + 1..])
}

/// Adds the paths of a tree such as `a::{b, c::d as e, f::*}` to `paths`, each with its alias. Returns what follows it.
fn parse_paths<'a>(
    mut tokens: &'a [TokenTree],
    mut path: Vec<String>,
    paths: &mut Vec<(Vec<String>, Option<String>)>,
) -> &'a [TokenTree] {
    let is =
        |token: &TokenTree, text: &str| !matches!(token, TokenTree::Group(_)) && token.to_string() == text;
    loop {
        match tokens {
            [TokenTree::Group(list), tail @ ..] if list.delimiter() == Delimiter::Brace => {
                let list: Vec<TokenTree> = list.stream().into_iter().collect();
                for branch in list.split(|token| is(token, ",")).filter(|branch| !branch.is_empty()) {
                    parse_paths(branch, path.clone(), paths);
                }
                return tail;
            }
            [TokenTree::Ident(name), first, second, tail @ ..] if is(first, ":") && is(second, ":") => {
                path.push(name.to_string());
                tokens = tail;
            }
            [last, tail @ ..] if matches!(last, TokenTree::Ident(_)) || is(last, "*") => {
                path.push(last.to_string());
                let alias = match tail {
                    [word, alias, ..] if is(word, "as") => Some(alias.to_string()),
                    _ => None,
                };
                paths.push((path, alias));
                return tail;
            }
            // Generic arguments: `a::b::<T>`.
            _ => {
                paths.push((path, None));
                return tokens;
            }
        }
    }
}

/// The path from the crate root that `path` means in `module`.
fn resolve(module: &[String], path: &[String]) -> Vec<String> {
    let mut resolved = module.to_vec();
    for segment in path {
        match segment.as_str() {
            "crate" => resolved.clear(),
            "super" => drop(resolved.pop()),
            "self" => {}
            _ => resolved.push(segment.clone()),
        }
    }
    resolved
}

/// The findings in a crate whose module `b` imports `a`.
fn findings_with(root: &str, a: &str, a_inner: &str) -> Vec<String> {
    let root = format!("mod a; pub mod b; mod c {{ use crate::b::B; }} {root}");
    let files = [("lib.rs", &*root), ("a/mod.rs", a), ("a/inner.rs", a_inner), ("b.rs", "use crate::a::A;")];
    let read = |path: &Path| {
        files.iter().find(|(name, _)| path == Path::new(name)).map(|(_, text)| (*text).to_owned())
    };
    Graph::of("lib.rs".as_ref(), &[], &read).findings()
}

#[test]
fn a_circle_is_found_however_it_is_spelled() {
    for (root, a, a_inner, count) in [
        ("", "use crate::b::B;", "", 2),
        ("", "use crate::{a::A, b::{self, B}};", "", 2),
        ("", "use super::b as other;", "", 2),
        ("", "fn f() { format!(\"{}\", crate::b::f::<u8>()) }", "", 2),
        ("", "mod inner;", "use super::super::b::B;", 2),
        ("", "use crate::c::C;", "", 3),
        ("pub use b::{B, Other};", "use crate::B;", "", 2),
        ("use self::b::B as Renamed;", "fn f(_: super::Renamed) {}", "", 2),
        ("", "#[cfg(test)] mod unit {} use crate::b::B;", "", 2),
        ("", "#[cfg(not(test))] use crate::b::B;", "", 2),
        ("pub use b::*;", "use crate::B;", "", 1),
        ("", "use super::*;", "", 1),
    ] {
        let findings = findings_with(root, a, a_inner);
        assert_eq!(findings.len(), count, "{root} {a} {a_inner}: {findings:?}");
    }
}

#[test]
fn tests_comments_and_the_root_make_no_circle() {
    for (root, a, a_inner) in [
        ("fn run() { a::f(); crate::b::f() }", "use crate::run;", ""),
        ("pub use other_crate::{B, more::*};", "use crate::B;", ""),
        ("", "/// [`crate::b::B`]\npub(crate) const A: &str = \"crate::b\";", ""),
        ("", "#[cfg(test)] mod unit { use crate::b::B; }", ""),
        ("", "#[cfg(test)] mod inner;", "use crate::b::B;"),
        ("", "#[cfg(test)] fn f<T, U>(_: crate::b::B) {}", ""),
        ("", "pub mod testing { use crate::b::B; }", ""),
        ("", "mod b {} mod inner;", "use super::b::B; use super::*;"),
    ] {
        assert_eq!(findings_with(root, a, a_inner), Vec::<String>::new(), "{root} {a} {a_inner}");
    }
}

/// The number of findings in a crate whose `routes` use the `pipeline`, which uses the subject `seal`.
fn findings_in_layers(
    layers: &'static [&'static str],
    pipeline: &str,
    seal: &str,
    seal_routes: &str,
) -> usize {
    let root = format!(
        "mod routes {{ use crate::pipeline::P; }} mod pipeline {{ use crate::seal; {pipeline} }} \
         mod seal {{ mod routes {{ {seal_routes} }} {seal} }} mod task {{ use crate::routes::R; }}"
    );
    Graph::of("lib.rs".as_ref(), layers, &|_| Some(root.clone())).findings().len()
}

#[test]
fn a_subjects_part_of_a_layer_counts_as_that_layer() {
    let handler = "use crate::pipeline::P; use super::S;";
    assert_eq!(findings_in_layers(SERVER_LAYERS, "", "use tokio::task::spawn;", handler), 0);
    assert_eq!(findings_in_layers(&[], "", "", handler), 2, "other crates have no layers");

    for (pipeline, seal, seal_routes, count) in [
        ("use crate::seal::routes::R;", "", "", 2),
        ("fn f() { seal::routes::f() }", "", "", 2),
        ("", "use crate::pipeline::P;", "", 2),
        ("", "pub use self::routes::R;", "", 3),
        ("", "pub use routes::R;", "", 3),
        ("", "mod state { use super::routes::R; }", "", 3),
        ("", "mod task {}", "use super::task::T;", 2),
    ] {
        let found = findings_in_layers(SERVER_LAYERS, pipeline, seal, seal_routes);
        assert_eq!(found, count, "{pipeline} {seal} {seal_routes}");
    }
}
