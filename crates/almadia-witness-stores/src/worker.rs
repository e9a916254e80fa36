//! Runs the requests to a store on their own thread, away from Raft.

use almadia_witness::{StoreFuture, StoredValue, WitnessStore};
use bytes::Bytes;
use std::sync::Arc;
use std::{fmt, io, thread};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The methods of [`WitnessStore`], which here may block on files or compute.
pub(crate) trait Backend: Send + Sync + 'static {
    fn location(&self) -> &str;
    fn read(&self, key: &str) -> impl Future<Output = Result<Option<StoredValue>, String>> + Send;
    fn write(
        &self,
        key: &str,
        value: Bytes,
        expected: Option<String>,
    ) -> impl Future<Output = Result<bool, String>> + Send;
    fn delete(&self, key: &str) -> impl Future<Output = Result<(), String>> + Send;
}

struct StoreWorker<B> {
    backend: Arc<B>,
    runtime: Handle,
    /// Dropping it ends the thread.
    _running: oneshot::Sender<()>,
}

pub(crate) fn start(backend: impl Backend) -> Result<Arc<dyn WitnessStore>, String> {
    let failed = |error: io::Error| format!("cannot start a thread: {error}");
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failed)?;
    let (tx, rx) = oneshot::channel();
    let worker = StoreWorker {
        backend: Arc::new(backend),
        runtime: runtime.handle().clone(),
        _running: tx,
    };
    thread::Builder::new()
        .name("witness".to_owned())
        .spawn(move || runtime.block_on(rx))
        .map_err(failed)?;
    Ok(Arc::new(worker))
}

impl<B> StoreWorker<B> {
    /// Dropping the result cancels the request, so requests to a frozen store do not accumulate.
    fn run<T: Send + 'static>(&self, request: StoreFuture<T>) -> StoreFuture<T> {
        let mut task = JoinSet::new();
        task.spawn_on(request, &self.runtime);
        Box::pin(async move {
            let response = task.join_next().await.and_then(Result::ok);
            response.ok_or("the request was cancelled")?
        })
    }
}

impl<B: Backend> WitnessStore for StoreWorker<B> {
    fn location(&self) -> &str {
        self.backend.location()
    }

    fn read(&self, key: &str) -> StoreFuture<Option<StoredValue>> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.run(Box::pin(async move { backend.read(&key).await }))
    }

    fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> StoreFuture<bool> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.run(Box::pin(
            async move { backend.write(&key, value, expected).await },
        ))
    }

    fn delete(&self, key: &str) -> StoreFuture<()> {
        let (backend, key) = (self.backend.clone(), key.to_owned());
        self.run(Box::pin(async move { backend.delete(&key).await }))
    }
}

impl<B: Backend> fmt::Debug for StoreWorker<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.location())
    }
}
