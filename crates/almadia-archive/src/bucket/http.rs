//! Connects the S3 library with Almadia's own certificate verifier.

use std::error::Error;
use std::io;

use almadia_client::error::CommandError;
use almadia_client::parse;
use almadia_net::internal::{ClientConfig, WebTrust, certificate_failure, web_client_config};
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey as Setting, ClientOptions};
use reqwest::{ClientBuilder, NoProxy, Proxy};

const USER_AGENT: &str = concat!("almadia/", env!("CARGO_PKG_VERSION"));

/// Builds the HTTP clients for the store and for its credentials. The library's own cannot take a verifier.
#[derive(Debug)]
pub(super) struct S3Connector(ClientConfig);

/// Reports a rejected certificate as an error that the library does not retry.
#[derive(Debug)]
struct S3Service(reqwest::Client);

impl S3Connector {
    /// Reads the CA files.
    pub(super) fn new(settings: &AmazonS3Builder) -> Result<Self, CommandError> {
        let is_on = |setting| is_true(settings.get_config_value(&AmazonS3ConfigKey::Client(setting)));
        let trust = match (
            is_on(Setting::AllowInvalidCertificates),
            is_on(Setting::NoSystemCertificates),
        ) {
            (true, _) => WebTrust::Anybody,
            (_, true) => WebTrust::BuiltIn,
            _ => WebTrust::System,
        };
        // Our image and some hosts have no CA bundle.
        web_client_config(trust, webpki_root_certs::TLS_SERVER_ROOT_CERTS)
            .map(Self)
            .map_err(CommandError::usage)
    }

    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
        let value = |setting| options.get_config_value(&setting);
        let mut client = ClientBuilder::new()
            .tls_backend_preconfigured(self.0.clone())
            .https_only(!is_true(value(Setting::AllowHttp)))
            .http1_only()
            .user_agent(value(Setting::UserAgent).as_deref().unwrap_or(USER_AGENT));
        if let Some(url) = value(Setting::ProxyUrl) {
            let excluded = value(Setting::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            client = client.proxy(Proxy::all(url)?.no_proxy(excluded));
        }
        if let Some(count) = value(Setting::PoolMaxIdlePerHost) {
            client = client.pool_max_idle_per_host(count.parse()?);
        }
        for (setting, set) in [
            (Setting::Timeout, ClientBuilder::timeout as fn(_, _) -> _),
            (Setting::ConnectTimeout, ClientBuilder::connect_timeout),
            (Setting::ReadTimeout, ClientBuilder::read_timeout),
            (Setting::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
        ] {
            if let Some(text) = value(setting) {
                let invalid = |why| format!("AWS_{}: {why}", setting.as_ref().to_ascii_uppercase());
                client = set(client, parse::duration(&text.replace(' ', "")).map_err(invalid)?);
            }
        }
        Ok(client.build()?)
    }
}

impl HttpConnector for S3Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self
            .client(options)
            .map_err(|source| object_store::Error::Generic { store: "S3", source })?;
        Ok(HttpClient::new(S3Service(client)))
    }
}

impl HttpService for S3Service {
    fn call<'a: 'call, 'call>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        Self: 'call,
    {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let explain = move |error| match certificate_failure(&error, &host) {
            Some(reason) => {
                let reason = format!("{reason} (for S3, SSL_CERT_FILE names the CA file)");
                HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason))
            }
            None => error,
        };
        Box::pin(async { self.0.call(request).await.map_err(explain) })
    }
}

fn is_true(value: Option<String>) -> bool {
    value.is_some_and(|value| parse::boolean(&value) == Ok(true))
}
