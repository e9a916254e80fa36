//! Lists the top-level commands under headings in `--help`, which clap cannot do itself.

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

/// Returns the commands of `program` by heading.
pub fn of(program: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    GROUPS.iter().map(|(heading, names)| {
        let commands = names.iter().filter_map(|name| program.find_subcommand(name));
        (*heading, commands.collect())
    })
}

/// Replaces the flat list of commands in the help of `program`.
pub fn with_grouped_help(program: Command) -> Command {
    let (header, literal) = (
        *program.get_styles().get_header(),
        *program.get_styles().get_literal(),
    );
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, commands) in of(&program) {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in commands {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template += &format!("  {literal}{:<11}{literal:#}  {about}", command.get_name());
            template.extend(
                command
                    .get_visible_aliases()
                    .map(|alias| format!(" [alias: {alias}]")),
            );
            template.push('\n');
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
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
}
