//! Builds the range request of `almadia get` from its flags, and sends it.

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use almadia_proto::etcdserverpb::{RangeRequest, RangeResponse};

use super::cluster::{Cluster, RetryPolicy, Service, patient_request, request};
use super::error::CommandError;
use super::key_range::KeyArguments;

/// The arguments of `almadia get`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
For a single key, the command prints the value, or exits with code 4 if the key does not exist. For a range, it
prints one line per key: the key, a tab and the value, with unprintable bytes escaped.

Examples:
  almadia get color
  almadia get --prefix app/                   all keys that begin with app/
  almadia get a c                             keys from a up to, but not including, c
  almadia get --prefix \"\" --count             count all keys
  almadia get color --rev 7                   the value at revision 7
  almadia get --prefix app/ --sort modified --reverse --limit 10
  almadia get --prefix app/ --stream          print keys as they arrive
  almadia get color --serializable            read from one member; may be stale")]
pub struct GetArguments {
    /// The keys.
    #[command(flatten)]
    pub keys: KeyArguments,
    /// Read at this revision [default: the latest].
    #[arg(long, value_name = "REVISION", allow_negative_numbers = true)]
    pub rev: Option<i64>,
    /// Maximum number of keys to return [default: no limit].
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    pub limit: Option<i64>,
    /// Print only the keys.
    #[arg(long)]
    pub keys_only: bool,
    /// Print only the values.
    #[arg(long, conflicts_with_all = ["keys_only", "count"])]
    pub print_value_only: bool,
    /// Print only the number of keys.
    #[arg(long, visible_alias = "count-only", conflicts_with = "keys_only")]
    pub count: bool,
    /// Field to sort the results by.
    #[arg(
        long,
        visible_alias = "sort-by",
        value_enum,
        ignore_case = true,
        value_name = "BY"
    )]
    pub sort: Option<SortBy>,
    /// Sort in descending order.
    #[arg(long, conflicts_with = "order")]
    pub reverse: bool,
    /// Sort order.
    #[arg(long, value_enum, ignore_case = true, value_name = "ORDER")]
    pub order: Option<Order>,
    /// Use a serializable read, which works without a leader but may return stale data.
    #[arg(long)]
    pub serializable: bool,
    /// Read consistency: linearizable (l) or serializable (s).
    #[arg(long, value_enum, default_value = "l", hide = true)]
    pub consistency: Consistency,
    /// Return only keys last modified at or after this revision.
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    pub min_mod_rev: i64,
    /// Return only keys last modified at or before this revision.
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    pub max_mod_rev: i64,
    /// Return only keys created at or after this revision.
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    pub min_create_rev: i64,
    /// Return only keys created at or before this revision.
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    pub max_create_rev: i64,
    /// Print keys as they arrive, for results of any size. With -o json, each key is one JSON object.
    #[arg(long, conflicts_with = "count")]
    pub stream: bool,
}

/// The order of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum SortBy {
    /// The key.
    Key,
    /// The number of writes since the key was created.
    Version,
    /// The revision at which the key was created.
    #[value(alias = "create")]
    Created,
    /// The revision at which the key was last modified.
    #[value(alias = "modify")]
    Modified,
    /// The value.
    Value,
}

/// The direction of the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Order {
    /// Ascending order.
    Ascend,
    /// Descending order.
    Descend,
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Consistency {
    /// Linearizable: the latest data, confirmed by a quorum.
    L,
    /// Serializable: the local data of one member, which may be stale.
    S,
}

impl GetArguments {
    /// Builds the range request.
    pub fn to_request(&self) -> Result<RangeRequest, CommandError> {
        let range = self.keys.range()?;
        let sort_target = match self.sort.unwrap_or(SortBy::Key) {
            SortBy::Key => SortTarget::Key,
            SortBy::Version => SortTarget::Version,
            SortBy::Created => SortTarget::Create,
            SortBy::Modified => SortTarget::Mod,
            SortBy::Value => SortTarget::Value,
        };
        let sort_order = match (self.sort, self.order) {
            _ if self.reverse => SortOrder::Descend,
            (_, Some(Order::Descend)) => SortOrder::Descend,
            (Some(_), None) | (_, Some(Order::Ascend)) => SortOrder::Ascend,
            (None, None) => SortOrder::None,
        };
        Ok(RangeRequest {
            key: range.key,
            range_end: range.end,
            // As with etcdctl, zero and negative numbers mean no limit.
            limit: self.limit.unwrap_or_default().max(0),
            revision: self.rev.unwrap_or_default().max(0),
            sort_order: sort_order.into(),
            sort_target: sort_target.into(),
            serializable: self.serializable || self.consistency == Consistency::S,
            keys_only: self.keys_only,
            count_only: self.count,
            min_mod_revision: self.min_mod_rev,
            max_mod_revision: self.max_mod_rev,
            min_create_revision: self.min_create_rev,
            max_create_revision: self.max_create_rev,
        })
    }
}

/// Sends the range request.
pub async fn range(message: &RangeRequest, cluster: &Cluster) -> Result<RangeResponse, CommandError> {
    let call = |channel| async move { KvClient::on(channel).range(ask(message)).await };
    Ok(cluster.call(RetryPolicy::Freely, call).await?.into_inner())
}

/// Adds the request metadata. A serializable read does not require a leader.
pub fn ask(message: &RangeRequest) -> tonic::Request<RangeRequest> {
    if message.serializable {
        patient_request(message.clone())
    } else {
        request(message.clone())
    }
}
