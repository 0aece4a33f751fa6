//! Runs the requests to a store on threads of their own. One write to a socket can copy and encrypt megabytes, and the clients
//! of a serving thread would wait for that.

use crate::{Condition, Listed, Object, SetupError, Store, StoreError, Version};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::lock;
use millrace_storage::io::bulk;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

/// The stores get one thread for this many processors.
const PROCESSORS: usize = 4;

/// The threads of all stores of the process. They end with their last user.
#[derive(Debug)]
pub(crate) struct Threads {
    handle: Handle,
    /// `None` only while this is dropped.
    runtime: Option<Runtime>,
}

impl Threads {
    pub(crate) fn shared() -> Result<Arc<Self>, SetupError> {
        static SHARED: Mutex<Weak<Threads>> = Mutex::new(Weak::new());
        let mut shared = lock(&SHARED);
        if let Some(threads) = shared.upgrade() {
            return Ok(threads);
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(std::thread::available_parallelism().map_or(1, usize::from).div_ceil(PROCESSORS))
            .enable_all()
            .thread_name("millrace-bucket")
            .on_thread_start(bulk::give_way)
            .build()
            .map_err(SetupError::Threads)?;
        let threads = Arc::new(Self { handle: runtime.handle().clone(), runtime: Some(runtime) });
        *shared = Arc::downgrade(&threads);
        Ok(threads)
    }

    /// Runs a request. It ends when its caller stops waiting.
    pub(super) async fn run<T: Send + 'static>(&self, request: BoxFuture<'static, T>) -> Result<T, String> {
        let mut task = JoinSet::new();
        task.spawn_on(request, &self.handle);
        task.join_next().await.and_then(Result::ok).ok_or_else(|| "the thread of the request has ended".to_owned())
    }
}

/// A store with its threads.
#[derive(Debug)]
pub(crate) struct OnThreads {
    pub store: Arc<dyn Store>,
    pub threads: Arc<Threads>,
}

impl OnThreads {
    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, StoreError>> {
        let answer = self.threads.run(Box::pin(request));
        Box::pin(async move { answer.await.map_err(StoreError::Unavailable)? })
    }
}

impl Store for OnThreads {
    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        condition: Condition,
    ) -> BoxFuture<'a, Result<Version, StoreError>> {
        let (store, key) = (Arc::clone(&self.store), key.to_owned());
        self.run(async move { store.put(&key, pieces, condition).await })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Object, StoreError>> {
        let (store, key) = (Arc::clone(&self.store), key.to_owned());
        self.run(async move { store.get(&key, range).await })
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Listed>, StoreError>> {
        let (store, folder, after) = (Arc::clone(&self.store), folder.to_owned(), after.map(str::to_owned));
        self.run(async move { store.list(&folder, after.as_deref()).await })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        let (store, key) = (Arc::clone(&self.store), key.to_owned());
        self.run(async move { store.delete(&key).await })
    }
}

/// A task may drop the store, and must not wait for the threads.
impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
