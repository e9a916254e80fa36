//! Generates the flag reference, and checks it against `docs/reference/flags.md` and the real defaults.

use super::config::Settings;
use super::table::{self, RENAMED, SECTIONS, Setting, SettingSupport, ValueKind};
use super::tests::gather;
use crate::reference_page::{check, item, paragraph};

const INTRODUCTION: [&str; 3] = [
    "This page lists the flags of `almadia server`. Each flag can also be set with its environment variable, or as a key in \
     the file that --config-file names. A flag overrides its variable. [Configuration](../configuration.md) explains how to \
     choose the main settings, and the [command reference](commands.md) describes the other commands.",
    "A `DURATION` is written like `250ms`, `10s` or `1h30m`. `BYTES` is a number of bytes, or a number with one of the \
     suffixes `KiB`, `MiB` and `GiB`. A Boolean flag is enabled with `--flag` or `--flag=true`, and disabled with \
     `--flag=false`.",
    "As in etcd, flags can be written with one dash, and the `experimental-` prefix of etcd 3.5 is accepted.",
];

fn supported(setting: &Setting) -> String {
    let mut text = format!("### `--{}`\n\n", setting.name);
    text += &paragraph(&format!("{}.", setting.help));
    text += &item(&match setting.value {
        ValueKind::Switch => "Value: `true` or `false`".to_owned(),
        ValueKind::Text(name) => format!("Value: `{name}`"),
    });
    text += &item(&match setting.default {
        "" => "Default: not set".to_owned(),
        rule if rule.contains(' ') => format!("Default: {rule}"),
        value => format!("Default: `{value}`"),
    });
    text += &item(&format!("Environment variable: `{}`", setting.environment()));
    for (earlier, _) in RENAMED.iter().filter(|(_, name)| *name == setting.name) {
        text += &item(&format!("Earlier name, still accepted: --{earlier}"));
    }
    text + "\n"
}

/// Lists the flags for which `reason_of` returns a reason, grouped by that reason.
fn unsupported(reason_of: fn(SettingSupport) -> Option<&'static str>) -> String {
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for setting in table::settings() {
        let Some(reason) = reason_of(setting.treatment) else {
            continue;
        };
        let flag = format!("--{}", setting.name);
        match groups.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, flags)) => flags.push(flag),
            None => groups.push((reason, vec![flag])),
        }
    }
    let items = groups
        .iter()
        .map(|(reason, flags)| item(&format!("{}: {reason}.", flags.join(", "))));
    items.collect::<String>() + "\n"
}

#[test]
fn flag_reference_is_current() {
    let mut page = INTRODUCTION.map(paragraph).concat();
    for (heading, settings) in SECTIONS {
        page += &format!("## {heading}\n\n");
        page.extend(settings.iter().map(supported));
    }
    page += "## Ignored etcd flags\n\n";
    page += &paragraph(
        "These flags and their environment variables are accepted, so that existing etcd configurations work, but they have \
         no effect. At startup, the member logs one warning that lists those that are set.",
    );
    page += &unsupported(|treatment| match treatment {
        SettingSupport::Ignored(reason) => Some(reason),
        _ => None,
    });
    page += "## Rejected etcd flags\n\n";
    page += &paragraph("The member does not start if one of these flags has a value, and exits with code 2.");
    page += &unsupported(|treatment| match treatment {
        SettingSupport::Refused(reason) => Some(reason),
        _ => None,
    });
    check("flags.md", "Server flags", &page);
}

/// Passing a documented default explicitly must change nothing.
#[test]
fn documented_defaults_match_actual_defaults() {
    let effective = |line: &str| {
        let mut settings = Settings::from_values(&gather(line, &[], b"").unwrap()).unwrap();
        settings.redacted.clear();
        format!("{settings:?}")
    };
    for setting in
        table::settings().filter(|setting| !setting.default.is_empty() && !setting.default.contains(' '))
    {
        let base = match setting.name {
            "peer-port" | "target-size" => "--name a-0 --peer-domain d --cluster-size 3",
            _ => "",
        };
        let line = format!("{base} --{}={}", setting.name, setting.default);
        assert_eq!(effective(&line), effective(base), "{line}");
    }
}
