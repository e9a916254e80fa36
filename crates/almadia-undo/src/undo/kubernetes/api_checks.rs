//! Lets the API server judge a plan: dry-runs reverts, and reads writes back.
//!
//! An object fails or is rolled back only on the API server's verdict. Without one, the command fails instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_kube::{Export, Metadata, NAMESPACES, decode};
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::content::{self, items, text};
use super::inventory::{Entry, Inventory};
use super::kubectl::{ApiFailure, ApiResult, Kubectl};
use super::planner::{Planner, WritePurpose};
use super::readable::is_decrypted;
use super::round::RestoreRound;
use super::{ObjectPlan, catch_up};
use crate::source::pager::RangePager;
use crate::undo::report::Reporter;
use crate::undo::request::describe;
use crate::undo::step::{UndoAction, UndoStep};
use crate::undo::{apply, current_header, single};

/// Maximum number of kubectl processes. Further requests wait.
const REQUESTS_MAX: usize = 8;
/// Maximum number of attempts at a request. The last response counts.
const ATTEMPTS_MAX: usize = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);
/// The name of an object whose absence shows that the API server reaches its store.
const ABSENT_NAME: &str = "almadia-undo-probe";

impl ObjectPlan {
    /// Checks that the API server uses this store and lets the user read, and then dry-runs the reverts.
    pub async fn consult(&mut self, cluster: &Cluster) -> Result<(), CommandError> {
        let Some(api) = &self.api else {
            self.note_unchecked();
            return Ok(());
        };
        let mut collections = BTreeMap::new();
        for entry in self
            .round
            .purposes
            .keys()
            .filter_map(|key| self.planner.earlier.get(key))
        {
            collections.extend(served_collection(&self.planner, entry)?.map(|path| (path, entry)));
        }
        let mut outcome = uses_store(
            api,
            cluster,
            &self.planner.current,
            "/api/v1/namespaces",
            NAMESPACES,
        )
        .await?;
        // The user may be confined to a namespace, or the namespaces may be in another store.
        if outcome.is_err()
            && let Some((path, entry)) = collections.first_key_value()
        {
            outcome = uses_store(api, cluster, &self.planner.current, path, &entry.resource)
                .await?
                .or(outcome);
        }
        outcome.map_err(|cause| no_verdict(&cause))?;
        for (path, entry) in collections {
            if let Err((ApiFailure::NoVerdict, cause)) = api.get(&object_path(&path, &entry.name)).await {
                return Err(no_verdict(&cause));
            }
        }
        self.dry_run().await
    }

    fn note_unchecked(&mut self) {
        let mut written = self
            .round
            .purposes
            .keys()
            .filter_map(|key| self.planner.earlier.get(key));
        let encrypted = match written.any(Entry::is_encrypted) {
            true => {
                " An encrypted object hides its immutable fields, and a key that was replaced under the same name."
            }
            false => "",
        };
        self.notes.extend(self.round.has_writes.then(|| {
            format!(
                "Not checked without --kubeconfig: the API server's validation and admission rules, and that it can \
                 read the objects.{encrypted}"
            )
        }));
    }

    /// Bars the reverts that the API server rejects, and plans again without them.
    pub(super) async fn dry_run(&mut self) -> Result<(), CommandError> {
        let Some(api) = &self.api else { return Ok(()) };
        let barred_count = self.planner.barred.len();
        let (round, earlier) = (&mut self.round, &self.planner.earlier);
        let check = async |step: Result<UndoStep, CommandError>| {
            let mut step = step?;
            let is_revert = step.is_write() && round.purposes.get(&step.key) == Some(&WritePurpose::Revert);
            let Some(entry) = earlier.get(&step.key).filter(|_| is_revert) else {
                return Ok::<_, CommandError>(None);
            };
            step.value = earlier.scope.layout.decrypt(&step.key, &step.value);
            Ok(Some((entry, submit(api, entry, &step).await, step)))
        };
        let steps = std::iter::from_fn(|| round.steps.read().transpose());
        let mut responses = stream::iter(steps).map(check).buffer_unordered(REQUESTS_MAX);
        while let Some(checked) = responses.next().await {
            let Some((entry, response, step)) = checked? else {
                continue;
            };
            // The API server would take a field that the schema lacks for a removed one.
            let is_whole = Export::new(&step.value).is_ok_and(|export| export.omitted.is_empty());
            match response {
                Ok(_) => {}
                Err((ApiFailure::Rejected, cause)) if is_whole || !cause.contains("\" is invalid") => {
                    let reason = format!("the API server rejects it: {}", shown(entry, &cause));
                    self.planner.barred.insert(
                        entry.key.clone(),
                        UndoStep::new(&entry.key, UndoAction::Fail, &reason),
                    );
                }
                Err((ApiFailure::Rejected | ApiFailure::NotFound | ApiFailure::Conflict, _)) => {
                    self.notes.insert(format!(
                        "Not checked: the revert of {} that are encrypted, have unknown fields, keep changing, or are not served.",
                        entry.resource
                    ));
                }
                Err((_, cause)) => return Err(no_verdict(&cause)),
            }
        }
        drop(responses);
        if self.planner.barred.len() > barred_count {
            self.round = RestoreRound::plan(&mut self.planner, self.revision)?;
        }
        self.round.steps.seek(0)
    }

    /// Reads back the objects that were undone since `before`, and rolls the unreadable ones back to that state.
    /// Returns whether there were any. A version in it after `exact_until` has replaced one that is compacted.
    pub(super) async fn read_back(
        &mut self,
        cluster: &Cluster,
        before: fn(&Planner) -> &Inventory,
        exact_until: i64,
        reporter: &mut Reporter,
    ) -> Result<bool, CommandError> {
        let Some(api) = &self.api else { return Ok(false) };
        let before = before(&self.planner).clone();
        let (mut now, mut revision, mut written) = (self.planner.current.clone(), self.revision, Vec::new());
        catch_up(cluster, &mut now, &mut revision).await?;
        let keys = BTreeSet::from_iter(self.planner.selected.iter().chain(self.round.purposes.keys()));
        for entry in keys.into_iter().filter_map(|key| now.get(key)) {
            if before
                .get(&entry.key)
                .is_none_or(|old| old.mod_revision != entry.mod_revision || old.mod_revision > exact_until)
                && (reporter.revisions.contains(&entry.mod_revision)
                    || has_earlier_content(&self.planner, entry)?)
            {
                written.push((entry, served_collection(&self.planner, entry)?));
            }
        }
        let mut has_unreadable = false;
        let read = async |(entry, path)| (entry, read(api, entry, path).await);
        let mut responses = stream::iter(written).map(read).buffer_unordered(REQUESTS_MAX);
        while let Some((entry, response)) = responses.next().await {
            let (old, name) = (before.get(&entry.key), describe(&now.scope.layout, &entry.key));
            match response {
                Ok(_) => {}
                Err((ApiFailure::NotFound, _)) => {
                    self.notes.insert(format!(
                        "Not checked: {} that the API server did not find.",
                        entry.resource
                    ));
                }
                Err((ApiFailure::Internal, cause))
                    if old.is_some_and(|old| old.mod_revision > exact_until) =>
                {
                    self.unread = Some(not_rolled_back(&name, shown(entry, &cause)));
                }
                Err((ApiFailure::Internal, cause)) => {
                    let result = roll_back(cluster, entry, old, reporter).await?;
                    let reason = format!(
                        "{result}; the API server cannot read it: {}",
                        shown(entry, &cause)
                    );
                    has_unreadable = true;
                    self.planner.written.remove(&entry.key);
                    self.planner.barred.insert(
                        entry.key.clone(),
                        UndoStep::new(&entry.key, UndoAction::Fail, &reason),
                    );
                }
                Err((_, cause)) => {
                    self.unread = Some(no_verdict(&format!(
                        "{name} is written, but was not read back: {cause}"
                    )));
                    // Each of the other objects would wait for its timeouts.
                    if api.get("/version").await.is_err() {
                        break;
                    }
                }
            }
        }
        Ok(has_unreadable)
    }
}

/// Compares a list with the store: its resource version is the store's revision, and its first item is stored there.
async fn uses_store(
    api: &Kubectl,
    cluster: &Cluster,
    state: &Inventory,
    path: &str,
    resource: &str,
) -> Result<Result<(), String>, CommandError> {
    let (scope, probe) = (&state.scope, single(&state.scope.range.key));
    let first = current_header(cluster, &probe).await?.revision;
    let list = match api.get(&format!("{path}?limit=1")).await {
        Ok(list) => list,
        Err((_, cause)) => return Ok(Err(cause)),
    };
    let revision = text(&list["metadata"]["resourceVersion"]).parse().unwrap_or(0);
    let mut is_same = (first..=current_header(cluster, &probe).await?.revision).contains(&revision);
    let item = &list["items"][0]["metadata"];
    if is_same && item.is_object() && scope.is_unrestricted() {
        let key = scope.key(resource, item["namespace"].as_str(), text(&item["name"]));
        let stored = RangePager::new(cluster, &single(&key), revision, false)
            .next_or_newer()
            .await?;
        is_same = stored.is_some_and(|pair| match Metadata::parse(&pair.value) {
            Ok(metadata) => item["uid"] == metadata.uid,
            Err(_) => text(&item["resourceVersion"]).parse() == Ok(pair.mod_revision),
        });
    }
    Ok(is_same
        .then_some(())
        .ok_or_else(|| "it uses another store or another prefix".to_owned()))
}

/// Dry-runs a step, in the API version of its value.
async fn submit(api: &Kubectl, entry: &Entry, step: &UndoStep) -> ApiResult {
    let mut object = decode(&step.value).map_err(|error| (ApiFailure::NotFound, error.to_string()))?;
    let path = object_path(&collection(entry, text(&object["apiVersion"])), &entry.name);
    // Most built-in kinds need no resource version, which each new status would outdate.
    if entry.built_in_kind().is_some() {
        object["metadata"]["resourceVersion"] = "".into();
        match api.dry_run(&path, &object).await {
            Err((ApiFailure::Rejected, cause)) if cause.contains("metadata.resourceVersion") => {}
            response => return response,
        }
    }
    object["metadata"]["resourceVersion"] = step.guard.to_string().into();
    for _ in 1..ATTEMPTS_MAX {
        match api.dry_run(&path, &object).await {
            Err((ApiFailure::Conflict, _)) => {
                object["metadata"]["resourceVersion"] =
                    api.get(&path).await?["metadata"]["resourceVersion"].clone();
            }
            response => return response,
        }
    }
    api.dry_run(&path, &object).await
}

/// Reads an object. An internal error stands only if it repeats while the API server can look up another name.
async fn read(api: &Kubectl, entry: &Entry, collection: Option<String>) -> ApiResult {
    let collection = collection.ok_or((ApiFailure::NotFound, String::new()))?;
    let (path, mut internal_count) = (object_path(&collection, &entry.name), 0);
    for _ in 1..ATTEMPTS_MAX {
        match api.get(&path).await {
            Ok(object) => return Ok(object),
            Err((failure, _)) => internal_count += usize::from(failure == ApiFailure::Internal),
        }
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
    let control = api.get(&object_path(&collection, ABSENT_NAME)).await;
    let is_certain = internal_count > 0 && matches!(control, Ok(_) | Err((ApiFailure::NotFound, _)));
    match api.get(&path).await {
        Err((ApiFailure::Internal, cause)) if !is_certain => Err((ApiFailure::NoVerdict, cause)),
        response => response,
    }
}

async fn roll_back(
    cluster: &Cluster,
    written: &Entry,
    before: Option<&Entry>,
    reporter: &mut Reporter,
) -> Result<&'static str, CommandError> {
    let action = before.map_or(UndoAction::Delete, |_| UndoAction::Revert);
    let step = UndoStep {
        guard: written.mod_revision,
        value: before.map_or(Ok(Bytes::new()), Entry::stored)?,
        ..UndoStep::new(&written.key, action, "")
    };
    let mut results = Vec::new();
    apply::transact(cluster, &[step], &mut results).await?;
    reporter
        .revisions
        .extend(results.iter().filter_map(|(_, revision)| *revision));
    Ok(
        match results
            .iter()
            .any(|(step, _)| step.action() == UndoAction::Conflict)
        {
            true => "another client has written it since",
            false => "rolled back",
        },
    )
}

/// Recognizes a write whose revision was not recorded, because its response was lost or its run was killed.
fn has_earlier_content(planner: &Planner, entry: &Entry) -> Result<bool, CommandError> {
    let earlier = planner.earlier.get(&entry.key);
    earlier.map_or(Ok(false), |earlier| {
        Ok(content::is_same(&earlier.value()?, &entry.value()?))
    })
}

/// The path of the object's collection in a version that is served, which the stored one need not be.
fn served_collection(planner: &Planner, entry: &Entry) -> Result<Option<String>, CommandError> {
    let stored = entry
        .metadata
        .as_ref()
        .ok()
        .map(|metadata| metadata.api_version.clone());
    let mut served = Vec::new();
    if let Some(kind) = entry.built_in_kind() {
        let stable = kind
            .versions
            .iter()
            .filter(|name| !name.contains("alpha") && !name.contains("beta"));
        served.extend(stable.map(|name| {
            format!("{}/{name}", kind.group)
                .trim_start_matches('/')
                .to_owned()
        }));
    } else if let Some(key) = entry.containers.last()
        && let Some(definition) = planner.current.get(key).or(planner.earlier.get(key))
    {
        let spec = &definition.object()?["spec"];
        let versions = items(&spec["versions"])
            .iter()
            .filter(|version| version["served"] == true);
        served.extend(versions.map(|version| format!("{}/{}", text(&spec["group"]), text(&version["name"]))));
    }
    let version = stored.filter(|stored| served.is_empty() || served.contains(stored));
    Ok(version
        .or(served.pop())
        .map(|version| collection(entry, &version)))
}

fn collection(entry: &Entry, api_version: &str) -> String {
    let custom = entry.resource.rsplit('/').next().unwrap_or_default();
    let plural = entry.built_in_kind().map_or(custom, |kind| &kind.plural);
    let namespace = entry.namespace.iter().flat_map(|name| ["namespaces", name]);
    let root = if api_version.contains('/') {
        "/apis"
    } else {
        "/api"
    };
    let segments = api_version.split('/').chain(namespace).chain([plural]);
    segments.fold(root.to_owned(), |path, segment| object_path(&path, segment))
}

/// Escapes the name. That of a role may contain `?` or `#`, which would turn a dry run into an update.
fn object_path(collection: &str, name: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-.".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    format!("{collection}/{}", String::from_iter(name.bytes().map(escape)))
}

/// A webhook or a decoder may quote the object.
fn shown<'a>(entry: &Entry, message: &'a str) -> &'a str {
    match entry.resource == "secrets" {
        true => "the message is hidden, because it may quote the Secret",
        false if is_decrypted(entry).unwrap_or(true) => {
            "the message is hidden, because it may quote the encrypted object"
        }
        false => message,
    }
}

fn not_rolled_back(name: &str, cause: &str) -> CommandError {
    CommandError::failed(format!(
        "the API server cannot read {name}: {cause}. It is not rolled back, because its previous version is \
         compacted; undo it to a point at which it was readable, or delete its key"
    ))
}

fn no_verdict(cause: &str) -> CommandError {
    CommandError::failed(format!(
        "the API server of --kubeconfig cannot check this undo: {cause}. Correct that, or omit --kubeconfig to undo \
         without its checks"
    ))
}
