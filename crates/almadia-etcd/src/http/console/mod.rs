//! Serves the web console at `/`, and its data.
//!
//! The console is read-only. Its files are public, and its data requires the role root if auth is enabled. Other sites
//! cannot read any of it, regardless of `--cors`.

pub(crate) mod broadcaster;
mod changes;
mod files;
mod findings;
mod frame;
mod history;
pub(crate) mod last_hour;
mod latency;
mod objects;
mod origins;
pub(crate) mod process_stats;
mod reports;
mod scan;
mod selector;
mod stream;
mod usage;

use super::{access, errors, json_response, only_get};
use crate::backend::ApiBackend;
use crate::context::{Caller, ServiceContext};
use almadia_member::access::Freshness;
use almadia_store::RequiredPermission;
use files::StaticFile;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request::Parts};

/// The content security policy, which forbids external resources, framing and markup injection.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// A console resource: a static file or a data endpoint.
pub(super) enum ConsoleResource {
    File(&'static StaticFile),
    Stream,
    User,
    Findings,
    LastHour,
    Changes,
    Watchers,
    Slow,
    History,
    Sizes,
    Activity,
    Quotas,
}

impl ConsoleResource {
    /// Returns the console resource for a path.
    pub(super) fn of(path: &str) -> Option<Self> {
        match path {
            "/console/stream" => Some(Self::Stream),
            "/console/user" => Some(Self::User),
            "/console/findings" => Some(Self::Findings),
            "/console/hour" => Some(Self::LastHour),
            "/console/changes" => Some(Self::Changes),
            "/console/watchers" => Some(Self::Watchers),
            "/console/slow" => Some(Self::Slow),
            "/console/history" => Some(Self::History),
            "/console/usage/du" => Some(Self::Sizes),
            "/console/usage/top" => Some(Self::Activity),
            "/console/usage/quotas" => Some(Self::Quotas),
            "/" => files::find("index.html").map(Self::File),
            other => files::find(other.strip_prefix("/console/")?).map(Self::File),
        }
    }

    pub(super) async fn serve<B: ApiBackend>(
        self,
        shared: &Arc<ServiceContext<B>>,
        parts: &Parts,
    ) -> Response<Body> {
        let members = origins::of_members(&shared.backend.client_urls());
        let origin = origins::allowed(&parts.headers, &members);
        let mut response = match parts.method {
            Method::GET => self
                .show(shared, parts)
                .await
                .unwrap_or_else(|status| errors::respond(&status)),
            // Also HAProxy's default health check. Only the headers below permit a browser anything.
            Method::OPTIONS => Response::new(Body::empty()),
            _ => only_get(),
        };
        guard(response.headers_mut(), &members);
        if let Some(origin) = origin {
            access::allow(response.headers_mut(), origin);
        }
        response
    }

    async fn show<B: ApiBackend>(
        self,
        shared: &Arc<ServiceContext<B>>,
        parts: &Parts,
    ) -> Result<Response<Body>, Status> {
        let caller = Caller::of(&parts.headers, &parts.extensions);
        let root = || shared.root_permit(&caller, Freshness::CurrentAuth);
        let query = parts.uri.query().unwrap_or_default();
        let json = match self {
            Self::File(file) => return Ok(file.respond(&parts.headers)),
            Self::Stream => return Ok(stream::respond(shared, parts, &root().await?, caller.clone())),
            Self::User => user(shared, &caller).await?,
            Self::Findings => Box::pin(findings::json(shared, caller)).await?,
            Self::LastHour => last_hour::json(shared, &root().await?).await,
            Self::Changes => changes::json(shared, &caller, query).await?,
            Self::History => history::json(shared, &caller, query).await?,
            Self::Sizes => usage::sizes(shared, caller, query).await?,
            Self::Activity => usage::activity(shared, &root().await?).await,
            Self::Quotas => usage::quotas(shared, caller).await?,
            Self::Slow => reports::slow(shared.slow_log(&root().await?)),
            Self::Watchers => reports::watchers(&shared.backend.watches(&root().await?)),
        };
        Ok(json_response(StatusCode::OK, json))
    }
}

/// Names the caller. A page cannot see its client certificate, and needs the name to look up the readable ranges.
async fn user<B: ApiBackend>(shared: &ServiceContext<B>, caller: &Caller) -> Result<String, Status> {
    let permit = shared
        .permit(caller, Freshness::CurrentAuth, RequiredPermission::User)
        .await?;
    Ok(serde_json::json!({ "name": permit.actor().map(|actor| &actor.user) }).to_string())
}

/// Returns the raw, undecoded value of a query parameter.
fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.find(|(given, _)| *given == name).map(|(_, value)| value)
}

fn guard(headers: &mut HeaderMap, members: &[String]) {
    let policy = format!("{POLICY}; connect-src 'self' {}", members.join(" "));
    let mut set = |name, value| headers.insert(name, value);
    set(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_str(policy.trim_end()).expect("origins are plain ASCII"),
    );
    set(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    set(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    set(
        header::HeaderName::from_static("cross-origin-opener-policy"),
        HeaderValue::from_static("same-origin"),
    );
    set(
        header::HeaderName::from_static("cross-origin-resource-policy"),
        HeaderValue::from_static("same-origin"),
    );
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
}
