//! Rewrites a command line from the forms that etcdctl accepts into those that clap accepts.
//!
//! etcdctl takes a command's flags before the command, `--switch=true` and `--switch=false`, and abbreviated commands.
//! This module never changes a value or an operand, and leaves unrecognized arguments for clap to report.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::{Arg, ArgAction, Command};

pub use crate::dialect::Dialect;
use crate::parse;

/// Flags that etcdctl lacks. If they follow the child command of `lock`, they are passed to that command.
const ALMADIA_FLAGS: [&str; 4] = ["-o", "--output", "--timeout", "--wait"];

/// Almadia-only commands that cannot be abbreviated, because they would conflict with etcdctl's `t` for `txn` and `u`
/// for `user`, or with the workload in `bench kube`.
const UNABBREVIATED: [&str; 3] = ["top", "undo", "kubernetes"];

/// A command line normalized for clap.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Normalized {
    /// The name of the top-level command.
    pub command: String,
    /// The arguments after the program name.
    pub words: Vec<OsString>,
}

/// Configures `program` to accept repeated flags and, in etcd's dialect, values that start with a dash.
pub fn lenient(program: Command, dialect: Dialect) -> Command {
    let program = program.args_override_self(true);
    match dialect {
        Dialect::Almadia => program,
        // `put KEY --version` must not succeed without a write.
        Dialect::Etcd => with_any_values(program.propagate_version(false)),
    }
}

fn with_any_values(command: Command) -> Command {
    let command = command.mut_args(|flag| {
        let takes_any = !flag.is_positional() && needs_value(&flag) && flag.get_num_args().is_none();
        if takes_any {
            flag.allow_hyphen_values(true)
        } else {
            flag
        }
    });
    command.mut_subcommands(with_any_values)
}

/// Normalizes the arguments after the program name. Returns `None` unless they match exactly one command.
pub fn normalize(program: &Command, words: &[OsString], dialect: Dialect) -> Option<Normalized> {
    // Whether a flag takes the next word depends on the command, so each command reads the line by its own flags.
    let paths = paths(program);
    let mut readings = paths
        .iter()
        .filter_map(|path| CommandLineView::of(path, words, dialect));
    let reading = readings.next()?;
    if readings.next().is_some() {
        return None;
    }
    Some(Normalized {
        command: reading.path.get(1)?.get_name().to_owned(),
        words: reading.into_words(),
    })
}

/// Returns every path from `command` to a leaf subcommand.
fn paths(command: &Command) -> Vec<Vec<&Command>> {
    if !command.has_subcommands() {
        return vec![vec![command]];
    }
    let below = command.get_subcommands().flat_map(paths);
    below.map(|path| [vec![command], path].concat()).collect()
}

/// The command line as parsed for one candidate subcommand.
struct CommandLineView<'a> {
    /// The chain of commands from the program to the subcommand.
    path: &'a [&'a Command],
    /// For each command of the path, the items that follow its name.
    items: Vec<Vec<ParsedArgument<'a>>>,
    /// The trailing arguments, which are not scanned for flags.
    rest: &'a [OsString],
    /// Whether `--` precedes `rest` in the result.
    has_separator: bool,
}

/// An operand, or a flag with its value.
struct ParsedArgument<'a> {
    flag: Option<&'a Arg>,
    words: Vec<OsString>,
}

impl<'a> CommandLineView<'a> {
    fn of(path: &'a [&'a Command], words: &'a [OsString], dialect: Dialect) -> Option<Self> {
        let mut reading = Self {
            path,
            items: path.iter().map(|_| Vec::new()).collect(),
            rest: words,
            has_separator: false,
        };
        for depth in 0..path.len() - 1 {
            while let Some((level, flag)) = find_flag(path, reading.rest.first()?) {
                // etcdctl joins the values of --endpoints before and after the command; almadia takes the later ones.
                let stays = dialect == Dialect::Almadia && level <= depth;
                reading.take_flag(flag, if stays { depth } else { path.len() - 1 })?;
            }
            let (name, rest) = reading.rest.split_first()?;
            if find_command(path[depth], name.to_str()?, dialect)?.get_name() != path[depth + 1].get_name() {
                return None;
            }
            reading.rest = rest;
        }
        reading.read_arguments(dialect)?;
        Some(reading)
    }

    /// Parses the arguments after the command name.
    fn read_arguments(&mut self, dialect: Dialect) -> Option<()> {
        let depth = self.path.len() - 1;
        // The operands before those of another program: the name of a lock.
        let own_max = self.path[depth]
            .get_positionals()
            .position(Arg::is_trailing_var_arg_set);
        let mut operands = 0;
        while let Some((word, rest)) = self.rest.split_first() {
            let is_foreign = own_max.is_some_and(|max| operands > max);
            if is_foreign && dialect == Dialect::Almadia {
                break;
            }
            let is_own = !is_foreign
                || !ALMADIA_FLAGS
                    .iter()
                    .any(|flag| word.as_bytes().starts_with(flag.as_bytes()));
            let is_dashed = word.len() > 1 && word.as_bytes().starts_with(b"-");
            if word == "--" {
                (self.rest, self.has_separator) = (rest, true);
                break;
            } else if let Some((_, flag)) = find_flag(self.path, word).filter(|_| is_own) {
                self.take_flag(flag, depth)?;
            } else if is_dashed && is_foreign {
                break;
            } else {
                operands += usize::from(!is_dashed);
                self.rest = rest;
                let words = vec![word.clone()];
                self.items[depth].push(ParsedArgument { flag: None, words });
            }
        }
        if own_max.is_some_and(|max| operands > max) {
            // From the other program's name on, clap passes every word on, a `--` too.
            self.items[depth].sort_by_key(|item| item.flag.is_none());
            self.has_separator = false;
        }
        Some(())
    }

    /// Moves the first flag in `rest` and its value after the command at `depth`. `None` means a missing value.
    fn take_flag(&mut self, flag: &'a Arg, depth: usize) -> Option<()> {
        let (name, value) = split_flag(&self.rest[0])?;
        let count = if value.is_none() && needs_value(flag) {
            2
        } else {
            1
        };
        let (words, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        // A switch with a variable needs its `false`, to override the variable.
        let is_switch = matches!(flag.get_action(), ArgAction::SetTrue) && flag.get_env().is_none();
        let truth = value.and_then(|value| parse::boolean(value.to_str()?.strip_prefix('=')?).ok());
        let words = match truth.filter(|_| is_switch) {
            None => words.to_vec(),
            Some(true) => vec![name.into()],
            Some(false) => {
                // Left out, so that it conflicts with no other flag.
                let is_other = |item: &ParsedArgument<'_>| item.flag.map(Arg::get_id) != Some(flag.get_id());
                self.items.iter_mut().for_each(|items| items.retain(is_other));
                return Some(());
            }
        };
        let flag = Some(flag);
        self.items[depth].push(ParsedArgument { flag, words });
        Some(())
    }

    fn into_words(self) -> Vec<OsString> {
        let mut words = Vec::new();
        for (depth, items) in self.items.into_iter().enumerate() {
            words.extend((depth > 0).then(|| self.path[depth].get_name().into()));
            words.extend(items.into_iter().flat_map(|item| item.words));
        }
        words.extend(self.has_separator.then(|| "--".into()));
        words.extend_from_slice(self.rest);
        words
    }
}

fn needs_value(flag: &Arg) -> bool {
    flag.get_action().takes_values() && flag.get_num_args().is_none_or(|count| count.min_values() > 0)
}

/// Splits `--name=value` or `-nvalue` into name and value.
fn split_flag(word: &OsStr) -> Option<(&str, Option<&OsStr>)> {
    let bytes = word.as_bytes();
    let len = match bytes {
        [b'-', b'-', _, ..] => bytes.iter().position(|byte| *byte == b'=').unwrap_or(bytes.len()),
        [b'-', letter, ..] if letter.is_ascii_alphabetic() => 2,
        _ => return None,
    };
    let (name, value) = bytes.split_at(len);
    Some((
        str::from_utf8(name).ok()?,
        (!value.is_empty()).then(|| OsStr::from_bytes(value)),
    ))
}

/// Looks up a flag, and returns it with the depth of the command that declares it.
fn find_flag<'a>(path: &[&'a Command], word: &OsStr) -> Option<(usize, &'a Arg)> {
    let (name, _) = split_flag(word)?;
    let is_named = |flag: &&Arg| match name.strip_prefix("--") {
        Some(long) => {
            flag.get_long() == Some(long) || flag.get_all_aliases().is_some_and(|all| all.contains(&long))
        }
        None => flag.get_short() == name.chars().nth(1),
    };
    let declared =
        |(depth, command): (usize, &&'a Command)| Some((depth, command.get_arguments().find(is_named)?));
    path.iter().enumerate().find_map(declared)
}

/// Finds a subcommand by name. etcd's dialect also accepts a unique prefix.
fn find_command<'a>(parent: &'a Command, name: &str, dialect: Dialect) -> Option<&'a Command> {
    let exact = parent.find_subcommand(name);
    if exact.is_some() || dialect == Dialect::Almadia || name.is_empty() {
        return exact;
    }
    let candidates = || {
        parent
            .get_subcommands()
            .filter(|command| command.get_name().starts_with(name))
            .filter(|command| !UNABBREVIATED.contains(&command.get_name()))
    };
    // `mem` means `member`: etcdctl has no `members`.
    candidates().find(|first| candidates().all(|other| other.get_name().starts_with(first.get_name())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn program() -> Command {
        let value = |name: &'static str| Arg::new(name).long(name).action(ArgAction::Set);
        let switch = |name: &'static str| value(name).action(ArgAction::SetTrue);
        let list = Command::new("list").arg(switch("all").short('a'));
        Command::new("program")
            .args([
                value("endpoints").global(true),
                value("output").short('o').global(true),
            ])
            .subcommand(Command::new("get").args([switch("prefix"), value("rev"), Arg::new("key")]))
            .subcommand(Command::new("mirror").arg(value("prefix")))
            .subcommand(Command::new("member").subcommand(list))
            .subcommand(Command::new("members"))
            .subcommand(Command::new("lock").args([
                value("ttl"),
                Arg::new("name"),
                Arg::new("command").num_args(0..).trailing_var_arg(true),
            ]))
    }

    fn normalized(line: &str, dialect: Dialect) -> Option<String> {
        let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let words = normalize(&program(), &words, dialect)?.words;
        Some(words.join(OsStr::new(" ")).into_string().unwrap())
    }

    #[test]
    fn normalize_moves_flags_after_command_and_strips_switch_values() {
        for (line, expected) in [
            ("--rev 5 get a", Some("get --rev 5 a")),
            ("--rev get get a", Some("get --rev get a")),
            ("--prefix get a", Some("get --prefix a")),
            ("--prefix=true get a", Some("get --prefix a")),
            ("--prefix=true mirror", Some("mirror --prefix=true")),
            ("member -a=T list", Some("member list -a")),
            ("--prefix get a --prefix=false", Some("get a")),
            ("get a --prefix=maybe", Some("get a --prefix=maybe")),
            (
                "get --rev --prefix=false -- --prefix=false",
                Some("get --rev --prefix=false -- --prefix=false"),
            ),
            ("lock a -- run --ttl 3", Some("lock a -- run --ttl 3")),
            ("lock a run -x --ttl 3", Some("lock a run -x --ttl 3")),
            ("lock a run -o file", Some("lock a run -o file")),
            // Either `get --prefix mirror` or `mirror --prefix get`.
            ("--prefix get mirror", None),
            ("--ttl 3 get a", None),
            ("get a --rev", None),
            ("member", None),
        ] {
            for dialect in [Dialect::Almadia, Dialect::Etcd] {
                assert_eq!(normalized(line, dialect).as_deref(), expected, "{line}");
            }
        }
    }

    #[test]
    fn normalize_depends_on_dialect() {
        for (line, almadia, etcd) in [
            ("lock a run --ttl 3", true, "lock --ttl 3 a run"),
            ("lock a run -- --ttl 3", true, "lock a run --ttl 3"),
            (
                "--endpoints a get --endpoints b",
                true,
                "get --endpoints a --endpoints b",
            ),
            ("mem l", false, "member list"),
        ] {
            assert_eq!(
                normalized(line, Dialect::Almadia).as_deref(),
                almadia.then_some(line)
            );
            assert_eq!(normalized(line, Dialect::Etcd).as_deref(), Some(etcd));
        }
        assert_eq!(normalized("m l", Dialect::Etcd), None);
    }

    proptest! {
        #[test]
        fn normalize_never_panics_or_drops_last_operand(line in "((get|lock|member|list|a|-|-é|-o|--rev|--prefix|--prefix=0|--ttl) ){0,6}-- --prefix=0 é") {
            let words = normalized(&line, Dialect::Etcd);
            prop_assert!(words.is_none_or(|words| words.ends_with('é')));
        }
    }
}
