//! Parses a transaction's script in etcdctl's syntax.
//!
//! A script has three sections, separated by blank lines: compares, success operations and failure operations.
//!
//! Operations use the syntax and flags of the `put`, `get` and `del` commands. This module sends no requests.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use almadia_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use almadia_proto::etcdserverpb::request_op::Request;
use almadia_proto::etcdserverpb::{Compare, RequestOp, TxnRequest};
use clap::{CommandFactory, FromArgMatches, Parser};

use super::command_line;
use super::del::DelArguments;
use super::dialect::Dialect;
use super::error::CommandError;
use super::get::GetArguments;
use super::put::{PutArguments, lease_id};
use super::words::{etcdctl_words, word, words};

/// One operation of a script.
#[derive(Clone, Debug, Parser)]
#[command(
    no_binary_name = true,
    disable_help_flag = true,
    disable_help_subcommand = true
)]
enum ScriptOperation {
    Put(PutArguments),
    Get(GetArguments),
    Del(DelArguments),
}

/// Parses a whole script.
pub fn parse(script: &str) -> Result<TxnRequest, CommandError> {
    let mut sections: Vec<Vec<(usize, &str)>> = vec![Vec::new()];
    for (at, line) in script.lines().enumerate() {
        let line = line.trim();
        if !line.is_empty() {
            sections
                .last_mut()
                .expect("there is always one")
                .push((at + 1, line));
        } else {
            sections.push(Vec::new());
        }
    }
    // Blank lines after the third part are ignored.
    while sections.len() > 3 && sections.last().is_some_and(Vec::is_empty) {
        sections.pop();
    }
    if sections.len() > 3 {
        let line = sections[3..].iter().flatten().next().map_or(0, |line| line.0);
        return Err(at_line(
            line,
            "too many parts: a transaction has three parts separated by blank lines (compares, success \
             requests, failure requests)",
        ));
    }
    let section = |at: usize| sections.get(at).map(Vec::as_slice).unwrap_or_default();
    Ok(TxnRequest {
        compare: each(section(0), compare)?,
        success: each(section(1), operation)?,
        failure: each(section(2), operation)?,
    })
}

fn each<T>(
    lines: &[(usize, &str)],
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, CommandError> {
    lines
        .iter()
        .map(|(at, line)| read(line).map_err(|why| at_line(*at, &why)))
        .collect()
}

fn at_line(line: usize, why: &str) -> CommandError {
    CommandError::usage(format!("line {line} of the transaction: {why}"))
}

/// Parses a compare such as `mod("key") > "7"`. Quotes are optional if the text is unambiguous.
fn compare(line: &str) -> Result<Compare, String> {
    let wrong = || {
        format!(
            "invalid comparison '{line}': expected TARGET(\"KEY\") OP \"VALUE\", for example mod(\"color\") = \
             \"7\""
        )
    };
    let (target, rest) = line.split_once('(').ok_or_else(wrong)?;
    let (key, rest) = word(rest, Some(')'))?;
    let rest = rest
        .trim_start()
        .strip_prefix(')')
        .ok_or_else(wrong)?
        .trim_start();
    let (result, rest) = [
        ("!=", CompareResult::NotEqual),
        ("==", CompareResult::Equal),
        ("=", CompareResult::Equal),
        ("<", CompareResult::Less),
        (">", CompareResult::Greater),
    ]
    .into_iter()
    .find_map(|(sign, result)| Some((result, rest.strip_prefix(sign)?)))
    .filter(|(_, rest)| !rest.starts_with('='))
    .ok_or_else(|| format!("invalid operator in '{line}': expected =, !=, < or >"))?;
    let [value] = &words(rest)?[..] else {
        return Err(wrong());
    };
    let (target, union) = target_of(target.trim(), value)?;
    if key.is_empty() {
        return Err("the key of a comparison must not be empty".to_owned());
    }
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        range_end: bytes::Bytes::new(),
        target_union: Some(union),
    })
}

fn target_of(name: &str, value: &[u8]) -> Result<(CompareTarget, TargetUnion), String> {
    let text = String::from_utf8_lossy(value);
    let number = || {
        text.parse::<i64>()
            .map_err(|_| format!("{name}() must be compared with a number, not '{text}'"))
    };
    Ok(match name {
        "value" | "val" => (CompareTarget::Value, TargetUnion::Value(value.to_vec().into())),
        "version" | "ver" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "create" | "c" => (CompareTarget::Create, TargetUnion::CreateRevision(number()?)),
        "mod" | "m" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(lease_id(&text)?)),
        other => {
            return Err(format!(
                "unknown comparison target '{other}': expected value, version, create, mod or lease"
            ));
        }
    })
}

fn operation(line: &str) -> Result<RequestOp, String> {
    let dialect = Dialect::of_program();
    let words = match dialect {
        Dialect::Almadia => words(line)?,
        Dialect::Etcd => etcdctl_words(line)?,
    };
    let words: Vec<OsString> = words.into_iter().map(OsString::from_vec).collect();
    let parser = command_line::lenient(ScriptOperation::command(), dialect);
    let words = command_line::normalize(&parser, &words, dialect).map_or(words, |line| line.words);
    let operation = parser
        .try_get_matches_from(words)
        .and_then(|matches| ScriptOperation::from_arg_matches(&matches))
        .map_err(|error| first_line(&error))?;
    let request = match &operation {
        ScriptOperation::Put(put) if put.reads_input() => {
            return Err(
                "the value is missing: it cannot be read from standard input inside a transaction".to_owned(),
            );
        }
        ScriptOperation::Get(get) if get.stream => {
            return Err("--stream is not supported inside a transaction".to_owned());
        }
        ScriptOperation::Put(put) => put.to_request().map(Request::RequestPut),
        ScriptOperation::Get(get) => get.to_request().map(Request::RequestRange),
        ScriptOperation::Del(del) => del.to_request().map(Request::RequestDeleteRange),
    };
    Ok(RequestOp {
        request: Some(request.map_err(|error| error.to_string())?),
    })
}

/// Returns the first line of a clap error. Together with the script's line number, it identifies the problem.
fn first_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    format!(
        "{}; expected put, get or del with the same arguments as on the command line",
        line.strip_prefix("error: ").unwrap_or(line)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn error(script: &str) -> String {
        parse(script).expect_err("wrong").to_string()
    }

    #[test]
    fn parses_complete_script() {
        let script = "mod(\"color\") > \"0\"\nvalue(color) = 'red'\nlease(\"k\") != \"5b\"\n\n\
                      put color \"dark blue\" --lease 5b\nget color\n\ndel color\nput log \"say \\\"hi\\\"\"\n";
        let txn = parse(script).expect("valid");
        assert_eq!(txn.compare.len(), 3);
        assert_eq!(txn.compare[0].target_union, Some(TargetUnion::ModRevision(0)));
        assert_eq!(txn.compare[0].result, i32::from(CompareResult::Greater));
        assert_eq!(&txn.compare[1].key[..], b"color");
        assert_eq!(
            txn.compare[1].target_union,
            Some(TargetUnion::Value("red".into()))
        );
        assert_eq!(txn.compare[2].target_union, Some(TargetUnion::Lease(0x5b)));
        let Some(Request::RequestPut(put)) = &txn.success[0].request else {
            panic!("a put")
        };
        assert_eq!((&put.value[..], put.lease), (&b"dark blue"[..], 0x5b));
        let Some(Request::RequestPut(put)) = &txn.failure[1].request else {
            panic!("a put")
        };
        assert_eq!(&put.value[..], b"say \"hi\"");
    }

    /// The quoting style does not affect the parsed compare.
    #[test]
    fn quotes_are_stripped_from_compares() {
        let plain = parse("value(\"color\") = \"red\"").expect("valid");
        for script in [
            "value('color') = 'red'",
            "value(`color`) = `red`",
            "value(“color”) = “red”",
            "value(‘color’)=‘red’",
            "value(color) == red",
            "val( 'color' ) = \"\\x72ed\"",
        ] {
            assert_eq!(parse(script).expect(script), plain, "{script}");
        }
        let bytes = parse("value(\"\\xff\") = \"\\xfe\"\n\nput \"\\xff\" \"\\xfe\"").expect("valid");
        assert_eq!(&bytes.compare[0].key[..], b"\xff");
        let Some(Request::RequestPut(put)) = &bytes.success[0].request else {
            panic!("a put")
        };
        assert_eq!((&put.key[..], &put.value[..]), (&b"\xff"[..], &b"\xfe"[..]));
    }

    #[test]
    fn operations_accept_command_line_flag_syntax() {
        let plain = parse("\ndel a --prefix\nget a b --limit 2\n").expect("valid");
        let other = parse("\n--prefix=true del a\nget a b --prefix=false --limit 1 --limit=2\n");
        assert_eq!(other.expect("valid"), plain);
    }

    #[test]
    fn script_sections_may_be_empty() {
        let txn = parse("\nput a 1\n").expect("valid");
        assert_eq!(
            (txn.compare.len(), txn.success.len(), txn.failure.len()),
            (0, 1, 0)
        );
        let txn = parse("version(\"a\") = \"0\"\n\n\nget a --prefix\n\n\n").expect("valid");
        assert_eq!(
            (txn.compare.len(), txn.success.len(), txn.failure.len()),
            (1, 0, 1)
        );
        assert_eq!(parse("").expect("valid"), TxnRequest::default());
    }

    #[test]
    fn errors_include_line_number() {
        assert!(error("mod(\"a\") ~ \"1\"").contains("line 1"));
        assert!(error("mod(\"a\") >= \"1\"").contains("invalid operator"));
        assert!(error("value('it's') = 1").contains("'s' after the closing quote"));
        assert!(error("size(\"a\") = \"1\"").contains("unknown comparison target 'size'"));
        assert!(error("mod(\"a\") = \"x\"").contains("compared with a number"));
        assert!(error("\nput a \"1").contains("line 2 of the transaction: unclosed quote"));
        assert!(error("\nput a\n").contains("line 2"));
        assert!(error("\n\nput a -\n").contains("standard input"));
        assert!(error("\n\nget a --prefix --stream\n").contains("--stream is not supported"));
        assert!(error("\n\nwatch a\n").contains("put, get or del"));
        assert!(error("\n\ndel --prefix\n").contains("--all"));
        assert!(error("\n\nget a\n\nget b\n").contains("line 5"));
        assert!(error("mod(\"\") = \"1\"").contains("must not be empty"));
    }

    proptest! {
        #[test]
        fn parse_does_not_panic_on_arbitrary_input(script in "[a-z()\"'\\\\=<>! \n-]{0,80}") {
            let _ = parse(&script);
        }
    }
}
