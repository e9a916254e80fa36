//! Generates the command reference, and checks it against `docs/reference/commands.md`.

use crate::reference_page::{check, item, paragraph};
use crate::{AlmadiaCli, command_groups};
use clap::{Arg, Command, CommandFactory};

const INTRODUCTION: &str = "This page describes every `almadia` command. `almadia help COMMAND` prints the same information. \
    For an introduction, see [the command line](../guides/command-line.md).";

const SERVER_FLAGS: &str = "The [flag reference](flags.md) describes its flags.";

/// Returns the section of a command, followed by those of its subcommands.
fn section(command: &Command) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let mut text = format!("### `{name}`\n\n");
    let about = command.get_long_about().or(command.get_about()).expect(name);
    text.extend(
        about
            .to_string()
            .split("\n\n")
            .map(|part| paragraph(&sentence(part))),
    );
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    text += &code_block(&usage);
    for alias in command.get_visible_aliases() {
        text += &paragraph(&format!("Alias: `{alias}`."));
    }
    text += &match name {
        "almadia server" => paragraph(SERVER_FLAGS),
        _ => arguments(command, |argument| !is_inherited(argument)),
    };
    text += &notes(command);
    let listed = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set() && inner.get_name() != "help");
    text.extend(listed.map(section));
    text
}

/// Returns whether every command has this flag.
fn is_inherited(argument: &Arg) -> bool {
    let is_builtin =
        matches!(argument.get_long(), Some("help" | "version")) && !argument.get_action().takes_values();
    is_builtin || argument.is_global_set() && argument.get_help_heading() == Some("Client options")
}

fn arguments(command: &Command, is_wanted: fn(&Arg) -> bool) -> String {
    let mut listed: Vec<&Arg> = command
        .get_arguments()
        .filter(|one| !one.is_hide_set() && is_wanted(one))
        .collect();
    listed.sort_by_key(|one| !one.is_positional());
    match listed.is_empty() {
        true => String::new(),
        false => listed.into_iter().map(argument).collect::<String>() + "\n",
    }
}

fn argument(argument: &Arg) -> String {
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let short = short.map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    let (help, default) = help
        .strip_suffix(']')
        .and_then(|help| help.rsplit_once("[default:"))
        .unwrap_or((&help, ""));
    let mut parts = vec![format!("{short}`{argument}`:"), sentence(help)];
    let mut add = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            parts.push(format!("{label}: {}.", values.join(", ")));
        }
    };
    if argument.get_action().takes_values() {
        let values = argument
            .get_possible_values()
            .into_iter()
            .filter(|value| !value.is_hide_set());
        let values = values.map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        });
        add(
            "Values",
            values
                .filter(|_| !argument.is_hide_possible_values_set())
                .collect(),
        );
        let defaults = argument.get_default_values().iter();
        let defaults = defaults.filter(|value| !value.is_empty() && !argument.is_hide_default_value_set());
        add(
            "Default",
            defaults.map(|value| format!("`{}`", value.display())).collect(),
        );
    }
    add(
        "Default",
        Vec::from_iter((!default.is_empty()).then(|| default.to_owned())),
    );
    let aliases = argument.get_visible_aliases().into_iter().flatten();
    add("Alias", aliases.map(|alias| format!("`--{alias}`")).collect());
    let variable = argument.get_env().map(|name| format!("`{}`", name.display()));
    add("Environment variable", Vec::from_iter(variable));
    item(&parts.join(" "))
}

/// Formats the trailing help text as Markdown, with indented lines as code blocks.
fn notes(command: &Command) -> String {
    let notes = command.get_after_long_help().or(command.get_after_help());
    let notes = notes.map(ToString::to_string).unwrap_or_default();
    let lines: Vec<&str> = notes.lines().collect();
    let kind = |line: &str| (line.is_empty(), line.starts_with(' '));
    let blocks = lines.chunk_by(|one, next| kind(one) == kind(next));
    let blocks = blocks.filter(|block| !block[0].is_empty()).map(|block| {
        if block[0].starts_with(' ') {
            code_block(&Vec::from_iter(
                block.iter().map(|line| line.strip_prefix("  ").unwrap_or(line)),
            ))
        } else {
            paragraph(&block.join(" "))
        }
    });
    // A blank line inside an example does not end its block.
    blocks.collect::<String>().replace("```\n\n```text\n", "\n")
}

fn code_block(lines: &[&str]) -> String {
    format!("```text\n{}\n```\n\n", lines.join("\n"))
}

/// Restores the period that clap removes.
fn sentence(text: &str) -> String {
    let text = text.trim();
    let is_complete = text.is_empty() || text.ends_with(['.', '?', ':']);
    format!("{text}{}", if is_complete { "" } else { "." })
}

#[test]
fn command_reference_is_current() {
    let mut program = AlmadiaCli::command();
    program.build();
    let mut page = paragraph(INTRODUCTION);
    for (heading, commands) in command_groups::of(&program) {
        let link = |command: &&Command| format!("[`{0}`](#almadia-{0})", command.get_name());
        page += &item(&format!(
            "{heading}: {}",
            Vec::from_iter(commands.iter().map(link)).join(", ")
        ));
    }
    page += "\n## Global options\n\n";
    page += &paragraph(
        "These options apply to the commands that connect to a cluster. They can precede or follow the command.",
    );
    page += &arguments(&program, |_| true);
    page += &notes(&program);
    for (heading, commands) in command_groups::of(&program) {
        page += &format!("## {heading}\n\n");
        page.extend(commands.into_iter().map(section));
    }
    check("commands.md", "Commands", &page);
}
