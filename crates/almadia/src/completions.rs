//! Prints a shell's completion script: `almadia completions`.
//!
//! `clap_complete` generates the script from the definition of the command line. It completes commands, flags, fixed
//! values and file names, and never calls a cluster.

use almadia_client::error::CommandError;
use almadia_client::output::print;
use clap::builder::Resettable::Reset;
use clap::{Arg, Command};

/// The shell to complete for.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  source <(almadia completions bash)
  source <(almadia completions zsh)    # after compinit
  almadia completions fish > ~/.config/fish/completions/almadia.fish")]
pub struct CompletionsArguments {
    /// The shell to generate the script for.
    #[arg(value_enum)]
    pub shell: Shell,
}

/// The supported shells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Shell {
    /// GNU bash.
    Bash,
    /// Z shell.
    Zsh,
    /// fish shell.
    Fish,
}

/// Prints the script for `program`.
pub fn run(arguments: &CompletionsArguments, program: &mut Command) -> Result<(), CommandError> {
    print(&script(arguments.shell, program))
}

fn script(shell: Shell, program: &mut Command) -> Vec<u8> {
    let generator = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    program.build();
    let mut script = Vec::new();
    clap_complete::generate(generator, &mut visible_part(program), "almadia", &mut script);
    script
}

/// Copies a built command without its hidden flags and subcommands, which `clap_complete` would offer.
fn visible_part(command: &Command) -> Command {
    // clap takes only static names. The process ends after it has printed the script.
    let leak = |name: &str| &*name.to_owned().leak();
    // A relation may name a hidden flag, and the build has already copied global flags to the subcommands.
    let unrelated = |argument: &Arg| {
        argument
            .clone()
            .requires(Reset)
            .conflicts_with(Reset)
            .global(false)
    };
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
    let subcommands = command.get_subcommands().filter(|inner| !inner.is_hide_set());
    Command::new(leak(command.get_name()))
        .visible_aliases(command.get_visible_aliases().map(leak))
        .about(command.get_about().cloned().unwrap_or_default())
        .version(env!("CARGO_PKG_VERSION"))
        .disable_help_flag(true)
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .args(arguments.map(unrelated))
        .subcommands(subcommands.map(visible_part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_cli::internal::ClientCommand;
    use almadia_client::global::GlobalOptions;
    use clap::Parser;

    #[derive(Parser)]
    #[command(name = "almadia")]
    struct TestCli {
        #[command(flatten)]
        _global: GlobalOptions,
        #[command(subcommand)]
        _command: ClientCommand,
    }

    fn script_for(shell: Shell) -> String {
        let hidden = Command::new("internal-task").hide(true);
        let mut program = <TestCli as clap::CommandFactory>::command().subcommand(hidden);
        String::from_utf8(script(shell, &mut program)).unwrap()
    }

    #[test]
    fn hidden_commands_and_flags_are_not_offered() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = script_for(shell);
            assert!(
                script.contains("grant-role") && script.contains("skip-hash-check"),
                "{shell:?}"
            );
            assert!(
                !script.contains("internal-task") && !script.contains("keepalive-time"),
                "{shell:?}"
            );
        }
    }

    #[test]
    fn bash_completes_words_at_cursor() {
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, script_for(Shell::Bash)).unwrap();
        for (line, expected) in [
            ("almadia mem", "member members"),
            ("almadia get --so", "--sort --sort-by"),
            ("almadia --timeout 1s get --serial", "--serializable"),
            ("almadia check --lang e", "en es"),
            ("almadia put --sort", ""),
            ("almadia wat", "watch"),
            ("almadia user gr", "grant-role"),
            ("almadia --timeout 1s member add --learn", "--learner"),
            ("almadia lease keep-alive --on", "--once"),
            ("almadia role add --no-pass", ""),
            ("almadia role grant reader rea", "read readwrite"),
            ("almadia user list -o j", "json"),
        ] {
            let ask = format!(
                r#"source "$0"; COMP_WORDS=({line}); COMP_CWORD={}
                _almadia almadia "${{COMP_WORDS[COMP_CWORD]}}" "${{COMP_WORDS[COMP_CWORD - 1]}}"; echo "${{COMPREPLY[*]}}""#,
                line.matches(' ').count()
            );
            let output = std::process::Command::new("bash")
                .args(["-c", &ask])
                .arg(script.path())
                .output()
                .expect("bash is there");
            let offered = String::from_utf8_lossy(&output.stdout);
            let mut offered: Vec<&str> = offered.split_whitespace().collect();
            offered.sort_unstable();
            assert_eq!(offered.join(" "), expected, "{line}");
        }
    }
}
