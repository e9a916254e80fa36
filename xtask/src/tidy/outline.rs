//! Lists the names that Rust files declare, import and mention, and resolves paths.
//!
//! It knows modules but no types, and treats an import inside a function as one of the enclosing module.

use super::text::{is_word, without_comments_and_literals};
use std::collections::{BTreeMap, BTreeSet};

/// A longer chain of imports is taken for a cycle, and stays unresolved.
const IMPORT_DEPTH_MAX: usize = 6;

const DECLARING: &[&str] = &["const", "enum", "fn", "static", "struct", "trait", "type"];

/// The names of all added files, without the items under `#[cfg(test)]`. Paths begin with the name of a crate.
#[derive(Default)]
pub struct Outline {
    modules: BTreeSet<String>,
    items: BTreeSet<String>,
    /// The target of each import, relative to its module. Globs have the name `*`.
    imports: BTreeMap<String, Vec<String>>,
    /// The imports that a glob finds only from within their module.
    private_imports: BTreeSet<String>,
    pub test_modules: Vec<String>,
    pub mentions: Vec<Mention>,
}

/// One occurrence of a path, as it is written.
pub struct Mention {
    pub file: String,
    pub line: usize,
    pub module: String,
    pub path: String,
    pub kind: MentionKind,
    /// The type of a declaration's inherent `impl`, or the name of a call's receiver. In lower case without underscores.
    pub owner: Option<String>,
}

/// What the code does with a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MentionKind {
    /// A private import, or a use in an expression or a type.
    Path,
    MethodCall,
    MethodDeclaration,
    /// A `pub use` that gives an item a hidden or a second name.
    Alias,
}

impl Outline {
    /// Adds the file that defines `module`.
    pub fn add(&mut self, file: &str, module: &str, text: &str) {
        let code = without_comments_and_literals(text);
        let (lines, tokens): (Vec<_>, Vec<_>) = tokenize(&code).into_iter().unzip();
        self.modules.insert(module.to_owned());
        // For each open brace: the enclosing module, and whether the brace is that module's own.
        let mut scopes = vec![(module.to_owned(), true)];
        let mut at = 0;
        while at < tokens.len()
            && let Some((module, is_top)) = scopes.last().cloned()
        {
            let (before, rest) = tokens.split_at(at);
            let mut found = Vec::new();
            match rest {
                ["#", "[", "cfg", "(", "test", ")", "]", ..] => {
                    let item = &rest[..item_len(rest)];
                    if let [.., "mod", name, ";"] = item {
                        self.test_modules.push(format!("{module}::{name}"));
                    }
                    at += item.len() - 1;
                }
                ["mod", name, "{", ..] => {
                    self.modules.insert(format!("{module}::{name}"));
                    scopes.push((format!("{module}::{name}"), true));
                    at += 2;
                }
                ["{", ..] => scopes.push((module.clone(), false)),
                ["}", ..] => drop(scopes.pop()),
                ["use", tree @ ..] if !tree.starts_with(&["<"]) => {
                    let len = tree.iter().take_while(|token| **token != ";").count();
                    found = self.add_use(&module, before, &tree[..len]);
                    at += len;
                }
                [name, ..]
                    if is_top
                        && before.last().is_some_and(|keyword| DECLARING.contains(keyword))
                        && !before.ends_with(&["'", "static"]) =>
                {
                    self.items.insert(format!("{module}::{name}"));
                }
                _ => found.extend(mention(before, rest)),
            }
            self.mentions
                .extend(found.into_iter().map(|(kind, path)| Mention {
                    file: file.to_owned(),
                    line: lines[before.len()],
                    module: module.clone(),
                    path,
                    kind,
                    owner: owner(kind, before),
                }));
            at += 1;
        }
    }

    fn add_use(&mut self, module: &str, before: &[&str], tree: &[&str]) -> Vec<(MentionKind, String)> {
        let is_hidden = before.ends_with(&["hidden", ")", "]", "pub"]);
        let is_root = !module.contains("::");
        let mut found = Vec::new();
        for (path, rename) in use_leaves(tree) {
            let name = rename.or(path.rsplit("::").next()).unwrap_or_default();
            let target = path.trim_end_matches("::*").to_owned();
            if !before.ends_with(&["pub"]) {
                found.push((MentionKind::Path, target.clone()));
            } else if rename.is_some() && (is_hidden || is_root && matches!(tree[0], "self" | "crate")) {
                found.push((MentionKind::Alias, name.to_owned()));
            }
            if !matches!(before, [.., "pub" | ")"]) {
                self.private_imports.insert(format!("{module}::{name}"));
            }
            self.imports
                .entry(format!("{module}::{name}"))
                .or_default()
                .push(target);
        }
        found
    }

    /// Returns the absolute paths through which a mention resolves, as far as they are in the added files.
    pub fn route(&self, mention: &Mention) -> Vec<String> {
        let mut route = Vec::new();
        self.resolve(&mention.module, &mention.path, 0, &mut route);
        route
    }

    fn resolve(&self, module: &str, path: &str, depth: usize, route: &mut Vec<String>) -> Option<String> {
        let mut current = module.to_owned();
        let mut names = path.split("::").enumerate().peekable();
        while let Some((at, name)) = names.next() {
            let child = format!("{current}::{name}");
            current = match name {
                "self" => current,
                "crate" => current.split("::").next()?.to_owned(),
                "super" => current.rsplit_once("::")?.0.to_owned(),
                // A module and an imported function may have the same name.
                _ if names.peek().is_some() && self.modules.contains(&child) => child,
                _ if at == 0 && self.modules.contains(name) => name.to_owned(),
                _ => self.look_up(&current, name, depth, route)?,
            };
        }
        Some(current)
    }

    fn look_up(&self, module: &str, name: &str, depth: usize, route: &mut Vec<String>) -> Option<String> {
        let path = format!("{module}::{name}");
        if depth > IMPORT_DEPTH_MAX {
            return None;
        }
        if let Some(targets) = self.imports.get(&path) {
            route.push(path.clone());
            return self.resolve(module, &targets[0], depth + 1, route).or(Some(path));
        }
        if self.items.contains(&path) || self.modules.contains(&path) {
            route.push(path.clone());
            return Some(path);
        }
        self.imports
            .get(&format!("{module}::*"))?
            .iter()
            .find_map(|glob| {
                let source = self.resolve(module, glob, depth + 1, &mut Vec::new())?;
                let is_private = self.private_imports.contains(&format!("{source}::{name}"));
                if is_private && !module.starts_with(&format!("{source}::")) {
                    return None;
                }
                self.look_up(&source, name, depth + 1, route)
            })
    }
}

/// Splits code into words, `::`, `..` and single characters, each with its line.
fn tokenize(code: &str) -> Vec<(usize, &str)> {
    let mut tokens = Vec::new();
    for (number, line) in code.lines().enumerate() {
        let mut rest = line.trim_start();
        while let Some(first) = rest.chars().next() {
            let len = match rest.bytes().take_while(|byte| is_word(*byte)).count() {
                0 if rest.starts_with("::") || rest.starts_with("..") => 2,
                0 => first.len_utf8(),
                len => len,
            };
            tokens.push((number + 1, &rest[..len]));
            rest = rest[len..].trim_start();
        }
    }
    tokens
}

/// Returns the number of tokens in the item or statement with which `tokens` begins.
fn item_len(tokens: &[&str]) -> usize {
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate() {
        match (*token, depth) {
            (";", 0) | ("}", 1) => return at + 1,
            ("}" | ")" | "]", 0) => return at,
            ("}" | ")" | "]", _) => depth -= 1,
            ("{" | "(" | "[", _) => depth += 1,
            _ => {}
        }
    }
    tokens.len()
}

/// Returns the path or method with which `rest` begins. A lowercase name that is not called is taken for a variable.
fn mention(before: &[&str], rest: &[&str]) -> Option<(MentionKind, String)> {
    let is_name = |token: &str| token.bytes().all(is_word);
    let segments = rest[1..]
        .chunks(2)
        .take_while(|pair| matches!(pair, ["::", name] if is_name(name)))
        .count();
    let (path, after) = rest.split_at(1 + 2 * segments);
    let is_called = matches!(after, ["(" | "::", ..]);
    let kind = match before {
        _ if !is_name(path[0]) => return None,
        [.., "fn"] => MentionKind::MethodDeclaration,
        [.., "."] if is_called => MentionKind::MethodCall,
        [.., "." | "::"] => return None,
        _ if is_called || segments > 0 || path[0].starts_with(char::is_uppercase) => MentionKind::Path,
        _ => return None,
    };
    Some((kind, path.concat()))
}

fn owner(kind: MentionKind, before: &[&str]) -> Option<String> {
    let name = match (kind, before) {
        (MentionKind::MethodDeclaration, _) | (MentionKind::MethodCall, [.., "self", "."]) => {
            let is_block = |pair: &[&str]| matches!(pair, ["}" | ";" | "]", "impl"] | [_, "trait"]);
            match before[before.windows(2).rposition(is_block)? + 1..] {
                ["impl", name, "{", ..] => name,
                _ => return None,
            }
        }
        (MentionKind::MethodCall, [.., name, "(", ")", "."] | [.., name, "."]) => name,
        _ => return None,
    };
    Some(name.replace('_', "").to_lowercase())
}

/// Expands a `use` tree into its paths, each with the name after `as`.
fn use_leaves<'a>(tree: &[&'a str]) -> Vec<(String, Option<&'a str>)> {
    let (mut leaves, mut prefixes) = (Vec::new(), Vec::<String>::new());
    for part in tree.split_inclusive(|token| matches!(*token, "{" | "," | "}")) {
        let mut add = |path: &[&str], rename| {
            let path = prefixes.concat() + path.concat().as_str();
            leaves.push((path.trim_end_matches("::self").to_owned(), rename));
        };
        match part {
            [prefix @ .., "{"] => prefixes.push(prefix.concat()),
            ["," | "}"] => {}
            [path @ .., "as", name] | [path @ .., "as", name, _] => add(path, Some(*name)),
            [path @ .., "," | "}"] | path => add(path, None),
        }
        if part.ends_with(&["}"]) {
            prefixes.pop();
        }
    }
    leaves
}
