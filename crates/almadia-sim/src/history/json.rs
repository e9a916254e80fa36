//! Converts history records to and from readable JSON.
//!
//! Each message lists its fields once for both directions. The field names are stable, so that old histories remain
//! readable.

use super::call::target_of;
use super::compare::{CompareResult, TargetUnion};
use super::lines::{Record, WatchResponseLine};
use super::text::{of_shown, shown};
use super::*;
use serde_json::{Value, json};

/// A decoding error message.
type JsonError = String;

/// A type that converts to and from JSON.
pub(super) trait Json: Sized {
    fn to_json(&self) -> Value;
    fn from_json(value: &Value) -> Result<Self, JsonError>;
}

/// Copies fields between a JSON object and a message, in either direction.
pub(super) struct FieldMapper {
    json: Value,
    is_read: bool,
}

impl FieldMapper {
    /// Maps a required field. A path such as `outer/inner` refers to a nested object.
    fn field<T: Json>(&mut self, path: &str, field: &mut T) -> Result<(), JsonError> {
        if !self.is_read {
            let place = path
                .split('/')
                .fold(&mut self.json, |place, name| &mut place[name]);
            *place = field.to_json();
            return Ok(());
        }
        let value = self.json.pointer(&format!("/{path}"));
        let value = value.ok_or_else(|| format!("missing field `{path}`"))?;
        *field = T::from_json(value).map_err(|wrong| format!("{path}: {wrong}"))?;
        Ok(())
    }

    /// Maps a field that is omitted when it has its default value.
    fn optional<T: Json + Default + PartialEq>(
        &mut self,
        path: &str,
        field: &mut T,
    ) -> Result<(), JsonError> {
        let is_there = match self.is_read {
            true => self.json.pointer(&format!("/{path}")).is_some(),
            false => *field != T::default(),
        };
        if is_there { self.field(path, field) } else { Ok(()) }
    }
}

/// A message that can enumerate its fields.
pub(super) trait ListFields: Clone + Default {
    fn list(&mut self, fields: &mut FieldMapper) -> Result<(), JsonError>;
}

impl<T: ListFields> Json for T {
    fn to_json(&self) -> Value {
        let mut fields = FieldMapper {
            json: json!({}),
            is_read: false,
        };
        let listed = self.clone().list(&mut fields);
        listed.expect("nothing is wrong with a message that is there");
        fields.json
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        let mut message = T::default();
        message.list(&mut FieldMapper {
            json: value.clone(),
            is_read: true,
        })?;
        Ok(message)
    }
}

/// Implements `Json` for types that serde already supports.
macro_rules! plain {
    ($($type:ty)*) => { $(impl Json for $type {
        fn to_json(&self) -> Value {
            json!(self)
        }

        fn from_json(value: &Value) -> Result<Self, JsonError> {
            serde_json::from_value(value.clone()).map_err(|error| error.to_string())
        }
    })* };
}

plain! { bool i32 i64 u64 String Value Refusal }

impl Json for Bytes {
    fn to_json(&self) -> Value {
        shown(self).into()
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        let bytes = value.as_str().and_then(of_shown);
        let bytes = bytes.ok_or_else(|| format!("{value} is no text, or has a broken %-sequence"))?;
        Ok(bytes.into())
    }
}

impl<T: Json> Json for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        if value.is_null() {
            Ok(None)
        } else {
            T::from_json(value).map(Some)
        }
    }
}

impl<T: Json> Json for Vec<T> {
    fn to_json(&self) -> Value {
        self.iter().map(T::to_json).collect()
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        let list = value.as_array().ok_or_else(|| format!("{value} is no list"))?;
        list.iter().map(T::from_json).collect()
    }
}

/// Declares the fields of messages, each with its kind, JSON name and Rust name.
macro_rules! listed {
    ($($message:ident { $($how:ident $name:literal $field:ident),* })*) => { $(impl ListFields for $message {
        fn list(&mut self, fields: &mut FieldMapper) -> Result<(), JsonError> {
            $(fields.$how($name, &mut self.$field)?;)*
            Ok(())
        }
    })* };
}

listed! {
    KeyValue {
        field "key" key, field "value" value, field "create_revision" create_revision,
        field "mod_revision" mod_revision, field "version" version, optional "lease" lease
    }
    PutRequest {
        field "key" key, field "value" value, optional "lease" lease, optional "prev_kv" prev_kv,
        optional "ignore_value" ignore_value, optional "ignore_lease" ignore_lease
    }
    RangeRequest {
        field "span/key" key, optional "span/range_end" range_end, optional "revision" revision,
        optional "limit" limit, optional "serializable" serializable, optional "keys_only" keys_only,
        optional "count_only" count_only, optional "sort_order" sort_order, optional "sort_target" sort_target,
        optional "min_mod_revision" min_mod_revision, optional "max_mod_revision" max_mod_revision,
        optional "min_create_revision" min_create_revision, optional "max_create_revision" max_create_revision
    }
    DeleteRangeRequest {
        field "span/key" key, optional "span/range_end" range_end, optional "prev_kv" prev_kv
    }
    TxnRequest { field "compares" compare, field "success" success, field "failure" failure }
    CompactionRequest { field "revision" revision, optional "physical" physical }
    LeaseGrantRequest { field "lease" id, field "ttl_s" ttl }
    LeaseRevokeRequest { field "lease" id }
    LeaseKeepAliveRequest { field "lease" id }
    LeaseTimeToLiveRequest { field "lease" id }
    LockRequest { field "name" name, field "lease" lease }
    UnlockRequest { field "key" key }
    PutResponse { optional "prev" prev_kv }
    RangeResponse { field "kvs" kvs, field "count" count, optional "more" more }
    DeleteRangeResponse { field "deleted" deleted, optional "prevs" prev_kvs }
    TxnResponse { field "succeeded" succeeded, field "bodies" responses }
    LeaseGrantResponse { field "ttl_s" ttl }
    LeaseKeepAliveResponse { field "ttl_s" ttl }
    LeaseTimeToLiveResponse { field "left_s" ttl, field "granted_s" granted_ttl }
    LockResponse { field "key" key }
    Watch {
        field "id" id, optional "member" member, field "invoked_us" invoked_us, field "request" request,
        optional "responses" responses
    }
    WatchMessage { field "at_us" at_us, field "revision" revision, field "report" response }
    WatchResponseLine { field "watch" watch, field "response" response }
    Change { field "member" member, field "revision" revision, field "events" events }
    Disturbance { field "from_us" from_us, field "until_us" until_us, field "what" what }
}

impl ListFields for Compare {
    fn list(&mut self, fields: &mut FieldMapper) -> Result<(), JsonError> {
        fields.field("span/key", &mut self.key)?;
        fields.optional("span/range_end", &mut self.range_end)?;
        let mut result = self.result().as_str_name().to_lowercase();
        fields.field("verdict", &mut result)?;
        let known = CompareResult::from_str_name(&result.to_uppercase());
        self.set_result(known.ok_or_else(|| format!("unknown verdict `{result}`"))?);
        fields.field("operand", &mut self.target_union)?;
        if let Some(operand) = &self.target_union {
            self.target = target_of(operand).into();
        }
        Ok(())
    }
}

impl ListFields for WatchCreateRequest {
    fn list(&mut self, fields: &mut FieldMapper) -> Result<(), JsonError> {
        fields.field("span/key", &mut self.key)?;
        fields.optional("span/range_end", &mut self.range_end)?;
        fields.optional("start_revision", &mut self.start_revision)?;
        fields.optional("prev_kv", &mut self.prev_kv)?;
        fields.optional("fragment", &mut self.fragment)?;
        let mut filters = Vec::new();
        for (name, filter) in [("no_put", FilterType::Noput), ("no_delete", FilterType::Nodelete)] {
            let mut is_set = self.filters.contains(&filter.into());
            fields.optional(name, &mut is_set)?;
            filters.extend(is_set.then_some(i32::from(filter)));
        }
        self.filters = filters;
        Ok(())
    }
}

/// Splits a single-field object into its tag and value. A string is a tag without a value.
fn untagged(value: &Value) -> Result<(&str, &Value), JsonError> {
    if let Some(name) = value.as_str() {
        return Ok((name, &Value::Null));
    }
    let mut fields = value.as_object().into_iter().flatten();
    match (fields.next(), fields.next()) {
        (Some((name, value)), None) => Ok((name, value)),
        _ => Err(format!("{value} is no object with one field")),
    }
}

/// Implements `Json` for externally tagged enums.
macro_rules! tagged {
    ($($kind:ty { $($tag:literal $variant:ident),* })*) => { $(impl Json for $kind {
        fn to_json(&self) -> Value {
            match self {
                $(Self::$variant(content) => json!({ $tag: content.to_json() }),)*
            }
        }

        fn from_json(value: &Value) -> Result<Self, JsonError> {
            match untagged(value)? {
                $(($tag, content) => Json::from_json(content).map(Self::$variant),)*
                (tag, _) => Err(format!("unknown `{tag}`")),
            }
        }
    })* };
}

tagged! {
    Record { "call" Call, "watch" Watch, "sent" Sent, "change" Change, "disturbance" Disturbance }
    Request {
        "put" Put, "range" Range, "delete" DeleteRange, "txn" Txn, "compact" Compact, "lease_grant" LeaseGrant,
        "lease_revoke" LeaseRevoke, "lease_keep_alive" LeaseKeepAlive, "lease_time_to_live" LeaseTimeToLive,
        "lock" Lock, "unlock" Unlock
    }
    request_op::Request {
        "put" RequestPut, "range" RequestRange, "delete" RequestDeleteRange, "txn" RequestTxn
    }
    response_op::Response {
        "put" ResponsePut, "range" ResponseRange, "delete" ResponseDeleteRange, "txn" ResponseTxn
    }
    TargetUnion {
        "value" Value, "create_revision" CreateRevision, "mod_revision" ModRevision, "version" Version,
        "lease" Lease
    }
}

impl Json for RequestOp {
    fn to_json(&self) -> Value {
        self.request.to_json()
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        Json::from_json(value).map(|request| Self { request })
    }
}

impl Json for ResponseOp {
    fn to_json(&self) -> Value {
        self.response.to_json()
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        Json::from_json(value).map(|response| Self { response })
    }
}

impl ListFields for Event {
    fn list(&mut self, fields: &mut FieldMapper) -> Result<(), JsonError> {
        let is_put = match fields.is_read {
            true => fields.json.get("put").is_some(),
            false => self.is_put(),
        };
        let kv = self.kv.get_or_insert_default();
        if is_put {
            fields.field("put/kv", kv)?;
            return fields.optional("put/prev", &mut self.prev_kv);
        }
        fields.field("delete/key", &mut kv.key)?;
        fields.field("delete/mod_revision", &mut kv.mod_revision)?;
        fields.optional("delete/prev", &mut self.prev_kv)?;
        self.set_type(EventType::Delete);
        Ok(())
    }
}

impl Json for WatchResponse {
    fn to_json(&self) -> Value {
        if self.canceled {
            let (revision, reason) = (self.compact_revision, &self.cancel_reason);
            json!({ "cancelled": { "compact_revision": revision, "reason": reason } })
        } else if self.created {
            "created".into()
        } else if self.events.is_empty() {
            "progress".into()
        } else {
            json!({ "events": { "events": self.events.to_json(), "fragment": self.fragment } })
        }
    }

    fn from_json(value: &Value) -> Result<Self, JsonError> {
        let (report, content) = untagged(value)?;
        let mut fields = FieldMapper {
            json: content.clone(),
            is_read: true,
        };
        let mut response = Self::default();
        match report {
            "created" => response.created = true,
            "progress" => {}
            "events" => {
                fields.field("events", &mut response.events)?;
                fields.optional("fragment", &mut response.fragment)?;
            }
            "cancelled" => {
                response.canceled = true;
                fields.optional("compact_revision", &mut response.compact_revision)?;
                fields.optional("reason", &mut response.cancel_reason)?;
            }
            _ => return Err(format!("unknown `{report}`")),
        }
        Ok(response)
    }
}

impl ListFields for Call {
    fn list(&mut self, fields: &mut FieldMapper) -> Result<(), JsonError> {
        fields.field("client", &mut self.client)?;
        fields.optional("member", &mut self.member)?;
        fields.field("invoked_us", &mut self.invoked_us)?;
        fields.field("returned_us", &mut self.returned_us)?;
        fields.field("request", &mut self.request)?;
        let mut outcome = match &self.outcome {
            Outcome::Done(NormalizedResponse { revision, response }) => {
                json!({ "done": { "revision": revision, "body": body_to_json(response) } })
            }
            Outcome::Refused(refusal) => json!({ "refused": refusal }),
            Outcome::Unknown => "unknown".into(),
        };
        fields.field("outcome", &mut outcome)?;
        self.outcome = match untagged(&outcome)? {
            ("done", answer) => Outcome::Done(NormalizedResponse {
                revision: Json::from_json(&answer["revision"])?,
                response: body_from_json(&answer["body"], &self.request)?,
            }),
            ("refused", refusal) => Outcome::Refused(Json::from_json(refusal)?),
            ("unknown", _) => Outcome::Unknown,
            (tag, _) => return Err(format!("unknown `{tag}`")),
        };
        Ok(())
    }
}

/// Declares the tags of responses. The request disambiguates responses that share a tag.
macro_rules! bodies {
    ($($tag:literal $variant:ident),*) => {
        fn body_to_json(response: &Response) -> Value {
            match response {
                $(Response::$variant(content) => json!({ $tag: content.to_json() }),)*
                _ => "nothing".into(),
            }
        }

        fn body_from_json(value: &Value, request: &Request) -> Result<Response, JsonError> {
            match (request, untagged(value)?) {
                $((Request::$variant(_), ($tag, content)) => Json::from_json(content).map(Response::$variant),)*
                (_, ("nothing", _)) => Ok(request.empty_response()),
                (_, (tag, _)) => Err(format!("`{tag}` is no answer to {request:?}")),
            }
        }
    };
}

bodies! {
    "put" Put, "range" Range, "delete" DeleteRange, "txn" Txn, "lease" LeaseGrant, "lease" LeaseKeepAlive,
    "time_to_live" LeaseTimeToLive, "lock" Lock
}
