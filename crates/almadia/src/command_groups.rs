//! Lists the everyday commands in `--help`, and all commands under headings in `help`.

use clap::Command;

/// Each heading with the names of its commands.
const GROUPS: &[(&str, &[&str])] = &[
    ("Server commands", &["server", "demo"]),
    ("Key-value commands", &["put", "get", "del", "txn", "watch"]),
    ("History commands", &["history", "undo", "kube", "retention"]),
    ("Coordination commands", &["lease", "lock", "elect"]),
    (
        "Status commands",
        &["doctor", "status", "health", "endpoint", "hashkv", "log"],
    ),
    ("Usage and quota commands", &["du", "top", "quota"]),
    (
        "Membership commands",
        &["members", "member", "move-leader", "witness"],
    ),
    (
        "Maintenance commands",
        &["compact", "defrag", "alarm", "downgrade"],
    ),
    (
        "Backup and migration commands",
        &["snapshot", "backup", "migrate", "make-mirror"],
    ),
    ("Security commands", &["auth", "user", "role", "cert"]),
    ("Testing commands", &["check", "verify", "bench", "fault"]),
    ("Other commands", &["version", "completions"]),
];

/// The commands of the overview, with one for each everyday task.
const EVERYDAY: &[&str] = &[
    "demo", "server", "doctor", "status", "put", "get", "del", "txn", "watch", "lease", "lock", "history",
    "undo", "kube", "du", "top", "member", "backup", "migrate",
];

/// The options of the overview.
const COMMON_OPTIONS: &[(&str, &str)] = &[
    (
        "--endpoints <URL,…>",
        "Client URLs of the members [default: http://127.0.0.1:2379]",
    ),
    (
        "--cacert <FILE>",
        "CA bundle that verifies the members' certificates",
    ),
    ("--cert <FILE>", "Client certificate"),
    ("--key <FILE>", "Private key of --cert"),
    ("--user <NAME>", "User name; the command prompts for the password"),
    ("--timeout <TIME>", "Timeout for the command [default: 5s]"),
    ("--output json", "Print JSON instead of text"),
    ("--version", "Print the version"),
];

const OVERVIEW_END: &str = "
Examples:
  almadia demo
  almadia put color red && almadia get color
  almadia doctor --endpoints almadia-0.almadia-peers:2379

Run 'almadia help' for all commands, options and exit codes, and 'almadia COMMAND --help' for one command.";

const HELP_START: &str = "{about-with-newline}\n{usage-heading} {usage}\n";

/// Returns the commands of `program` by heading.
pub fn of(program: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    GROUPS.iter().map(|(heading, names)| {
        let commands = names.iter().filter_map(|name| program.find_subcommand(name));
        (*heading, commands.collect())
    })
}

/// Shortens the help of `program` to one screen.
pub fn with_overview(program: Command) -> Command {
    let styles = program.get_styles();
    let (header, literal) = (*styles.get_header(), *styles.get_literal());
    let commands = EVERYDAY.iter().filter_map(|name| program.find_subcommand(name));
    let mut template = HELP_START.to_owned() + &section(&program, "Commands", commands);
    template += &format!("\n{header}Options:{header:#}\n");
    for (option, about) in COMMON_OPTIONS {
        template += &format!("  {literal}{option:<19}{literal:#}  {about}\n");
    }
    program.help_template(template + OVERVIEW_END)
}

/// Replaces the flat list of commands in the help of `program`, because clap has no headings for them.
pub fn with_grouped_help(program: Command) -> Command {
    let header = *program.get_styles().get_header();
    let mut template = HELP_START.to_owned();
    template.extend(of(&program).map(|(heading, commands)| section(&program, heading, commands)));
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

fn section<'a>(program: &Command, heading: &str, commands: impl IntoIterator<Item = &'a Command>) -> String {
    let styles = program.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = format!("\n{header}{heading}:{header:#}\n");
    for command in commands {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        text += &format!("  {literal}{:<11}{literal:#}  {about}", command.get_name());
        text.extend(
            command
                .get_visible_aliases()
                .map(|alias| format!(" [alias: {alias}]")),
        );
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_command_is_listed_once() {
        let program = crate::AlmadiaCli::command();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);

        let help = with_grouped_help(program).render_help().to_string();
        assert!(help.contains("\n\nKey-value commands:\n  put  "), "{help}");
        assert!(
            help.contains("--endpoints") && help.contains("Exit codes"),
            "{help}"
        );
    }

    #[test]
    fn overview_fits_one_screen_and_names_only_what_exists() {
        let mut program = crate::AlmadiaCli::command();
        program.build();
        for (option, about) in COMMON_OPTIONS {
            let name = option.trim_start_matches('-').split(' ').next();
            let argument = program
                .get_arguments()
                .find(|argument| argument.get_long() == name);
            let argument = argument.expect(option);
            if let Some(start) = about.find("[default: ") {
                let defaults = argument.get_default_values().iter();
                let defaults = defaults.map(|value| format!("[default: {}]", value.display()));
                let full = argument.get_help().unwrap().to_string() + &String::from_iter(defaults);
                assert!(full.contains(&about[start..]), "{option}: {full}");
            }
        }
        let help = with_overview(program).render_long_help().to_string();
        assert!(help.lines().count() <= 50, "{help}");
        for name in EVERYDAY {
            assert!(help.contains(&format!("\n  {name} ")), "{name}");
        }
    }
}
