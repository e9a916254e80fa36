//! Parses `--leader-priority`: a single number, or a per-member list for shared configurations.

use super::ConfigError;
use super::values::RawSettings;
use almadia_client::parse;
use std::collections::BTreeMap;

const ALLOWED: &str = "must be an integer from 0 to 4294967295, or a list such as m0=10,m1=5";

/// Returns the priority of the member with this name; 0 if it has none.
pub(super) fn read(values: &RawSettings, own_name: &str) -> Result<u32, ConfigError> {
    let priority = values.parsed("leader-priority", |text| parse(text, own_name))?;
    Ok(priority.unwrap_or(0))
}

fn parse(text: &str, own_name: &str) -> Result<u32, String> {
    if !text.contains('=') {
        return number(text);
    }
    let mut priorities = BTreeMap::new();
    for entry in parse::list(text) {
        let (name, priority) = entry.split_once('=').ok_or(ALLOWED)?;
        let (name, priority) = (name.trim(), number(priority)?);
        if name.is_empty() {
            return Err(ALLOWED.to_owned());
        }
        if *priorities.entry(name.to_owned()).or_insert(priority) != priority {
            return Err(format!("{name} has two different priorities"));
        }
    }
    Ok(priorities.get(own_name).copied().unwrap_or(0))
}

fn number(text: &str) -> Result<u32, String> {
    let number = parse::whole(text.trim())
        .ok()
        .and_then(|number| u32::try_from(number).ok());
    number.ok_or_else(|| ALLOWED.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_single_priority_or_per_member_list() {
        for (text, expected) in [
            ("7", 7),
            ("4294967295", u32::MAX),
            ("m0=10,m1=5", 5),
            (" m0 = 10 , m1 = 5 ,", 5),
            ("m1=5,m1=5", 5),
            ("m0=10,m10=3", 0),
        ] {
            assert_eq!(parse(text, "m1"), Ok(expected), "{text}");
        }
        for text in ["-1", "4294967296", "10,5", "m0=10,5", "=5", "m0=high", "m0="] {
            assert_eq!(parse(text, "m1"), Err(ALLOWED.to_owned()), "{text}");
        }
        let twice = parse("m0=1,m0=2", "m1");
        assert_eq!(twice, Err("m0 has two different priorities".to_owned()));
    }
}
