//! Reads keys: `almadia get`.

use almadia_proto::etcdserverpb::RangeResponse;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::error::CommandError;
use super::etcdctl::{EtcdctlFormat, Kind, PrintableResponse};
pub use super::get_request::{Consistency, GetArguments, Order, SortBy, ask, range};
use super::get_stream;
use super::global::Output;
use super::output::{Report, escaped, pair_json, pair_line};

/// Runs the command.
pub async fn run(
    arguments: &GetArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let message = arguments.to_request()?;
    let is_single = message.range_end.is_empty();
    // A single key needs no stream.
    let is_etcdctl = matches!(output, Output::Etcdctl(_));
    if arguments.stream && !is_single && !is_etcdctl {
        return get_stream::run(arguments, output, cluster).await;
    }
    let answer = range(&message, cluster).await?;
    if is_single && !arguments.count && answer.kvs.is_empty() && !is_etcdctl {
        let key = escaped(&message.key);
        return Err(CommandError::NotFound(format!(
            "key '{key}' not found; to list all keys, run: almadia get --prefix \"\" --keys-only"
        )));
    }
    let report = render(&answer, arguments, is_single);
    let is_for_people = matches!(
        output,
        Output::Etcdctl(EtcdctlFormat {
            kind: Kind::Simple,
            ..
        })
    );
    Ok(match (arguments.count, arguments.print_value_only) {
        (true, _) if is_for_people => report,
        (_, true) => report.answering(PrintableResponse::Values(answer)),
        _ => report.answering(PrintableResponse::Get(answer)),
    })
}

fn render(answer: &RangeResponse, arguments: &GetArguments, is_single: bool) -> Report {
    if arguments.count {
        return Report::new(format!("{}\n", answer.count), json(answer, false));
    }
    let with_value = !arguments.keys_only;
    let text = if with_value && (is_single || arguments.print_value_only) {
        let values = answer.kvs.iter();
        values
            .flat_map(|pair| [&pair.value[..], b"\n"].concat())
            .collect()
    } else {
        lines(answer, with_value).into_bytes()
    };
    Report::new(text, json(answer, with_value))
}

/// Formats the key-value pairs, one per line.
pub fn lines(answer: &RangeResponse, with_value: bool) -> String {
    answer
        .kvs
        .iter()
        .map(|pair| pair_line(pair, with_value))
        .collect()
}

/// Formats the response as JSON.
pub fn json(answer: &RangeResponse, with_value: bool) -> Value {
    let pairs: Vec<Value> = answer
        .kvs
        .iter()
        .map(|pair| pair_json(pair, with_value))
        .collect();
    json!({
        "revision": answer.header.as_ref().map_or(0, |header| header.revision),
        "count": answer.count,
        "more": answer.more,
        "kvs": pairs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
    use almadia_proto::mvccpb::KeyValue;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        get: GetArguments,
    }

    fn parse(line: &str) -> GetArguments {
        Line::try_parse_from(line.split(' '))
            .unwrap_or_else(|error| panic!("{error}"))
            .get
    }

    #[test]
    fn builds_request_from_flags() {
        let request = parse("get app/ --prefix --sort modified --reverse --limit 3 --rev 9 --keys-only")
            .to_request()
            .expect("valid");
        assert_eq!(
            (&request.key[..], &request.range_end[..]),
            (&b"app/"[..], &b"app0"[..])
        );
        assert_eq!((request.limit, request.revision, request.keys_only), (3, 9, true));
        assert_eq!(request.sort_order, i32::from(SortOrder::Descend));
        assert_eq!(request.sort_target, i32::from(SortTarget::Mod));
        let plain = parse("get a").to_request().expect("valid");
        assert_eq!(
            (plain.sort_order, plain.serializable, plain.count_only),
            (0, false, false)
        );
        assert!(Line::try_parse_from(["get", "a", "b", "--prefix"]).is_err());
        let nothing = parse("get a --rev -1 --limit -1").to_request().expect("valid");
        assert_eq!((nothing.revision, nothing.limit), (0, 0));
    }

    #[test]
    fn accepts_etcdctl_flags() {
        let line =
            "get a --sort-by MODIFY --order DESCEND --count-only --consistency s --limit 0 --min-mod-rev 3";
        let request = parse(line).to_request().expect("valid");
        assert_eq!(request.sort_order, i32::from(SortOrder::Descend));
        assert_eq!(request.sort_target, i32::from(SortTarget::Mod));
        assert_eq!(
            (request.count_only, request.serializable, request.min_mod_revision),
            (true, true, 3)
        );
    }

    #[test]
    fn formats_range_response() {
        let pair = |key: &'static str, value: &'static str| KeyValue {
            key: key.into(),
            value: value.into(),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: 0,
        };
        let answer = RangeResponse {
            kvs: vec![pair("a", "1\n"), pair("b", "2")],
            count: 2,
            ..Default::default()
        };
        assert_eq!(render(&answer, &parse("get a c"), false).text, b"a\t1\\n\nb\t2\n");
        assert_eq!(
            render(&answer, &parse("get a c --print-value-only"), false).text,
            b"1\n\n2\n"
        );
        let one = RangeResponse {
            kvs: vec![pair("a", "1\n")],
            ..Default::default()
        };
        assert_eq!(render(&one, &parse("get a"), true).text, b"1\n\n");
        assert_eq!(
            render(&answer, &parse("get a c --keys-only"), false).text,
            b"a\nb\n"
        );
        let count = render(&answer, &parse("get a c --count"), false);
        assert_eq!((&count.text[..], &count.json["count"]), (&b"2\n"[..], &json!(2)));
        let json = json(&answer, true);
        let expected =
            json!({"key": "b", "value": "2", "create_revision": 2, "mod_revision": 3, "version": 2});
        assert_eq!(json["kvs"][1], expected);
    }
}
