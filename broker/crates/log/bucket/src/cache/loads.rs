//! Downloads that concurrent readers share, and that continue when no reader waits any more.

use crate::{BucketError, Operation, StoreError};
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Shared};
use millrace_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// For this long, readers get the error of a download instead of another one. Clients repeat a failed fetch at once.
pub(crate) const FAILURE_KEPT: Duration = Duration::from_millis(500);

type Load<V> = Shared<oneshot::Receiver<Result<V, BucketError>>>;

/// The downloads that are under way or have just failed.
#[derive(Debug)]
pub(crate) struct Loads<K, V>(Arc<Mutex<BTreeMap<K, Load<V>>>>);

impl<K, V> Default for Loads<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord + Copy + Send + 'static, V: Clone + Send + Sync + 'static> Loads<K, V> {
    /// Runs a download in a task, unless one has this key already. Returns the result of either. The download must put
    /// its value into a cache itself.
    pub(crate) fn join(
        &self,
        key: K,
        download: BoxFuture<'static, Result<V, BucketError>>,
    ) -> BoxFuture<'static, Result<V, BucketError>> {
        let (sender, receiver) = oneshot::channel();
        let mut loads = lock(&self.0);
        let is_new = !loads.contains_key(&key);
        let load = loads.entry(key).or_insert_with(|| receiver.shared()).clone();
        drop(loads);
        if is_new {
            let loads = Arc::clone(&self.0);
            let task = async move {
                let result = download.await;
                if result.is_ok() {
                    // A reader that cannot use the value must get a new download.
                    lock(&loads).remove(&key);
                    drop(sender.send(result));
                } else {
                    drop(sender.send(result));
                    tokio::time::sleep(FAILURE_KEPT).await;
                    lock(&loads).remove(&key);
                }
            };
            tokio::spawn(task);
        }
        load.map(|result| result.unwrap_or_else(|_| Err(stopped()))).boxed()
    }
}

/// Returns the error of a read that this node could not complete.
pub(crate) fn unavailable(reason: String) -> BucketError {
    let object = "the bucket".to_owned();
    BucketError::Store { operation: Operation::Get, object, source: StoreError::Unavailable(reason) }
}

/// Returns the error of a read whose task or thread has ended.
pub(crate) fn stopped() -> BucketError {
    unavailable("the node stops".to_owned())
}
