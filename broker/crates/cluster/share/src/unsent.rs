//! The records that a fetch has acquired and not sent yet.
//!
//! A slow disk, view or share coordinator is no failure of the member. So the locks do not expire while the fetch waits
//! for them, and the deliveries do not count if the client gives up the request.

use crate::deliveries::Acquired;
use crate::queue::Queue;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// The time between two renewals. The shortest lock lasts a second.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the records to their queues when it is dropped, unless the fetch has finished with them.
pub(crate) struct UnsentRecords {
    pub member: Arc<str>,
    pub records: Vec<(Arc<Queue>, Vec<Acquired>)>,
}

impl UnsentRecords {
    /// Renews the locks until `delivery` has sent or returned each of the records.
    pub async fn keep_during<T>(mut self, delivery: impl Future<Output = T>) -> T {
        let result = tokio::select! {
            biased;
            result = delivery => result,
            never = self.renew() => match never {},
        };
        self.records.clear();
        result
    }

    async fn renew(&self) -> Infallible {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            for (queue, acquired) in &self.records {
                queue.update(|it, now| acquired.iter().for_each(|one| it.renew(&self.member, &one.offsets, now)));
            }
        }
    }
}

impl Drop for UnsentRecords {
    fn drop(&mut self) {
        for (queue, acquired) in &self.records {
            queue.update(|it, _| acquired.iter().for_each(|one| it.withdraw(&self.member, &one.offsets, true)));
        }
    }
}
