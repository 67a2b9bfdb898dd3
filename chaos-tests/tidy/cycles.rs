//! No two top-level modules of a crate import each other in a circle.
//!
//! A module imports another if it has a path that leads there through `crate`, `super` or `self`. A name that the
//! crate root imports counts for the module that it comes from. The root itself may name everything, and test code
//! does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::assert_clean;
use crate::packages::metadata;

/// Modules that serve tests only, also where a feature exports them to other crates' tests.
const TEST_MODULES: &[&str] = &["tests", "testing", "toy"];

#[test]
fn no_top_level_modules_import_each_other_in_a_circle() {
    let mut findings = Vec::new();
    let mut imports = 0;
    for target in metadata().members().flat_map(|package| &package.targets) {
        if target.kind.iter().any(|kind| kind == "lib" || kind == "bin") {
            let graph = Graph::of(&target.src_path, &|path| std::fs::read_to_string(path).ok());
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
    /// The names that the root imports, each with the first segment of its path.
    root_names: BTreeMap<String, String>,
    /// The first segments of the root's glob imports.
    root_globs: Vec<String>,
    /// The importing module, and the path from the root that it names.
    imports: Vec<(Vec<String>, Vec<String>)>,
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
    fn of(root: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let sources = Sources { folder: root.parent().expect("a file lies in a folder"), read };
        let mut graph = Self::default();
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
        match body {
            TokenTree::Group(inline) => self.visit(inline.stream(), module, sources),
            _ => self.visit(sources.module(module), module, sources),
        }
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
        for (module, path) in &self.imports {
            let Some(first) = path.first() else { continue };
            if first == "*" {
                findings.push(format!("{} imports `*` from the root: name the items", module.join("::")));
            }
            let to = self.top_level.get(first).or_else(|| self.top_level.get(self.root_names.get(first)?));
            if let Some(to) = to.filter(|to| **to != module[0]) {
                let example = || format!("{} names crate::{}", module.join("::"), path.join("::"));
                edges.entry((module[0].as_str(), to.as_str())).or_insert_with(example);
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
    Graph::of("lib.rs".as_ref(), &read).findings()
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
