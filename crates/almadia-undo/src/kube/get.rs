//! Prints one version of an object: `almadia kube get`.

use almadia_archive::point::{self, RequestedPoint, format_point};
use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::global::Output;
use almadia_client::output::{print_on, tell_line};
use almadia_kube::{DecodeError, Export, decode, to_yaml};
use almadia_proto::mvccpb::KeyValue;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde_json::Value;

use super::object::ObjectArguments;
use crate::history::diff::printable;
use crate::history::parse_time;
use crate::source::{HistorySource, SourceArguments};

#[derive(Debug, clap::Args)]
pub(super) struct GetArguments {
    #[command(flatten)]
    object: ObjectArguments,
    /// Print the object as it was at this time [default: the newest state].
    #[arg(long, alias = "to-time", value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Print the object as it was right after this revision.
    #[arg(long, aliases = ["rev", "to-revision"], conflicts_with = "at", value_parser = point::revision)]
    revision: Option<i64>,
    /// Print all fields: also the status, the metadata that the API server sets, and unknown fields by number.
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    source: SourceArguments,
    /// Read this timeline of the archive, as shown by `backup list`. Needed only if several have the point.
    #[arg(long, value_name = "NUMBER")]
    timeline: Option<u32>,
    // It replaces the global flag to accept kubectl's `-o yaml`. clap passes the value on to the global flag.
    /// Output format; text is YAML.
    #[arg(short, long, value_parser = PossibleValuesParser::new(["yaml", "text", "json"]).map(output_format))]
    output: Option<Output>,
}

pub(super) async fn run(
    arguments: &GetArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    let target =
        parse_time("--at", arguments.at.as_deref())?.or(arguments.revision.map(RequestedPoint::Revision));
    let source = HistorySource::open(&arguments.source, cluster, arguments.timeline).await?;
    let layout = arguments.object.installation.open(&[&source]).await?;
    let range = arguments.object.range(&source, &layout).await?;
    let point = match target {
        Some(target) => source.resolve(target, None).await?,
        None => source.latest().await?,
    };
    let (key, when) = (printable(&range.key), format_point(point.revision, point.time_ms));
    if source
        .excluded(point)
        .await?
        .iter()
        .any(|prefix| range.key.starts_with(prefix))
    {
        return Err(CommandError::failed(format!(
            "the {} excludes {key}",
            source.name()
        )));
    }
    let mut last = KeyValue::default();
    let mut visit = |pair: &KeyValue| {
        last = layout.decrypt_pair(pair).into_owned();
        Ok(())
    };
    source.state(point, &range, None, &mut visit).await?;
    if last.version == 0 {
        return Err(CommandError::failed(format!(
            "{key} does not exist at {when}; check the namespace and --kubernetes-prefix, or select a version from \
             'almadia kube history' with --at or --revision. The {}",
            source.reach(&range).await
        )));
    }
    let object = if arguments.full {
        whole(&last)
    } else {
        manifest(&last)
    };
    let object = object.map_err(|error| {
        CommandError::failed(format!("cannot read {key} at {when}: {error}{}", advice(&error)))
    })?;
    print_on(output, &to_yaml(&object), &object).map(|_| EXIT_OK)
}

fn advice(error: &DecodeError) -> &'static str {
    match error {
        DecodeError::Encrypted { provider } if !provider.starts_with("kms:") => {
            "; --encryption-provider-config must name a file with that key and its secret of that time"
        }
        _ => "",
    }
}

fn output_format(name: String) -> Output {
    if name == "json" {
        Output::Json
    } else {
        Output::Text
    }
}

fn whole(pair: &KeyValue) -> Result<Value, DecodeError> {
    let mut object = decode(&pair.value)?;
    object["metadata"]["resourceVersion"] = pair.mod_revision.to_string().into();
    Ok(object)
}

/// Exports a manifest, warning about anything that `kubectl apply` would not restore.
fn manifest(pair: &KeyValue) -> Result<Value, DecodeError> {
    let export = Export::new(&pair.value)?;
    for field in &export.omitted {
        tell_line(&format!(
            "almadia: the manifest omits {field}, which is of another Kubernetes version; --full shows it"
        ));
    }
    if export.manifest["metadata"]["ownerReferences"][0].is_object() {
        tell_line(
            "almadia: if the owners in ownerReferences no longer exist, Kubernetes deletes the applied object",
        );
    }
    Ok(export.manifest)
}
