//! Extracts the Kubernetes schema from the source of the crate `k8s-pb`.
//!
//! It writes two text tables: `fields.txt` for `src/schema.rs` and `kinds.txt` for `src/kind.rs`. The source is the
//! output of prost-build at a pinned version, so its format is predictable. An unexpected format fails the build.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use serde_json::Value;

/// The rules from `json-rules.txt`, keyed by message name.
type JsonRules = BTreeMap<String, Vec<&'static str>>;

fn main() {
    // The workspace's manifest pins the version of k8s-pb.
    println!("cargo::rerun-if-changed=../../Cargo.toml");
    let (root, rules) = (source_directory(), json_rules());
    let (mut fields, mut kinds) = (String::new(), String::new());
    for module in modules(&root) {
        let source = fs::read_to_string(module.join("mod.rs")).expect("every directory is a module");
        let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
        let code: String = code.flat_map(str::split_whitespace).collect();
        // The other modules describe kinds that are stored as JSON, or not at all.
        if module.starts_with(root.join("api")) || module.starts_with(root.join("apimachinery")) {
            let messages = code.split("pubstruct").skip(1);
            fields.extend(messages.map(|message| message_lines(&module, message, &rules)));
        }
        kinds.extend(code.split("implcrate::Resourcefor").skip(1).map(kind_line));
    }
    assert!(
        fields.contains("core.v1.pod\n") && !kinds.is_empty(),
        "the source of k8s-pb has changed its form"
    );
    for (name, table) in [("fields.txt", fields), ("kinds.txt", kinds)] {
        fs::write(Path::new(&variable("OUT_DIR")).join(name), table).expect("OUT_DIR is writable");
    }
}

fn variable(name: &str) -> String {
    env::var(name).expect("cargo sets the variable")
}

/// Locates the crate's source via cargo, which downloads and verifies it (`Cargo.lock`) unless cached or vendored.
fn source_directory() -> PathBuf {
    let metadata = |mode| {
        let mut cargo = Command::new(variable("CARGO"));
        cargo.args(["metadata", "--format-version=1", "--features=k8s-pb", mode]);
        cargo.args(["--filter-platform", &variable("TARGET")]);
        cargo.output().expect("cargo can be started")
    };
    let offline = Some(metadata("--frozen")).filter(|output| output.status.success());
    let output = offline.unwrap_or_else(|| metadata("--locked"));
    assert!(
        output.status.success(),
        "failed to get the source of k8s-pb; run `cargo fetch` before an offline build:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == "k8s-pb");
    let manifest = package.and_then(|package| package["manifest_path"].as_str());
    Path::new(manifest.expect("k8s-pb is a dependency")).with_file_name("src")
}

/// Returns all directories below `parent`, sorted so that the build is reproducible.
fn modules(parent: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).expect("the source is readable").flatten();
    let children = entries.map(|entry| entry.path()).filter(|path| path.is_dir());
    let mut all = Vec::from_iter(children.flat_map(|child| [modules(&child), vec![child]].concat()));
    all.sort();
    all
}

fn json_rules() -> JsonRules {
    let mut rules = JsonRules::new();
    for line in include_str!("json-rules.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let words = Vec::from_iter(line.split(' '));
        for version in words[1].split(',') {
            rules.insert(
                [words[0], version, words[2]].join(".").to_lowercase(),
                words[3..].to_vec(),
            );
        }
    }
    rules
}

/// Formats a message as a line with its name, followed by one line per field.
fn message_lines(module: &Path, code: &str, rules: &JsonRules) -> String {
    let name = qualified(module, between(code, "", "{"));
    let rules = rules.get(&name).map_or(&[][..], Vec::as_slice);
    let fields = between(code, "{", "}").split("#[prost(").skip(1);
    format!("{name}\n") + &String::from_iter(fields.map(|field| field_line(module, field, rules)))
}

/// Converts code such as `string,optional,tag="1")]pubname:Option<String>,` to `NUMBER JSON-NAME SHAPE TYPE PRESENCE`.
fn field_line(module: &Path, code: &str, rules: &[&str]) -> String {
    let number = between(code, "tag=\"", "\"");
    let rule = |mark| {
        rules
            .iter()
            .find_map(|rule| rule.strip_prefix(number)?.strip_prefix(mark))
    };
    let name = rule('=').map_or_else(|| camel_case(between(code, ")]pub", ":")), str::to_owned);
    let (shape, content) = match code.split([',', '=']).next().unwrap_or_default() {
        "btree_map" => ("map", between(code, ",", "\"")),
        content => (between(code, ",", ","), content),
    };
    let innermost = code.trim_end_matches([',', '>']).rsplit([',', '<']).next();
    let content = match content {
        "message" => qualified(module, innermost.unwrap_or_default()),
        scalar => scalar.to_owned(),
    };
    format!(
        "{number} {name} {shape} {content} {}\n",
        rule(':').unwrap_or("default")
    )
}

/// Formats a kind as `GROUP VERSION KIND PLURAL SCOPE`.
fn kind_line(code: &str) -> String {
    let constant = |name| between(code, &format!("const{name}:&'staticstr=\""), "\"");
    let constants = ["GROUP", "VERSION", "KIND", "URL_PATH_SEGMENT"].map(constant);
    format!(
        "{} {}\n",
        constants.join(" "),
        between(code, "Scope=crate::", "ResourceScope")
    )
}

/// Returns the last three segments of a type's absolute path, such as `apps.v1.deployment`.
fn qualified(module: &Path, relative: &str) -> String {
    let mut parts = Vec::from_iter(module.iter().filter_map(|part| part.to_str()));
    for part in relative.split("::") {
        match part {
            "super" => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    // prost-build changes the case of acronyms, as in `CsiDriver`, so names are compared in lower case.
    parts[parts.len() - 3..].join(".").to_lowercase()
}

fn camel_case(snake_case: &str) -> String {
    let mut words = snake_case.trim_start_matches("r#").split_terminator('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| name + &word[..1].to_uppercase() + &word[1..])
}

fn between<'a>(code: &'a str, start: &str, end: &str) -> &'a str {
    let found = code.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found
        .unwrap_or_else(|| panic!("expected {start}…{end} in k8s-pb: {code}"))
        .0
}
