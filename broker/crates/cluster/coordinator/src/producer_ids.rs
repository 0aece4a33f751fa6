//! Allocates producer ids from blocks that the cluster assigns to this node.

use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_metadata::{Command, Response};
use millrace_model::ProducerId;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The number of ids in a block, as in Kafka.
const BLOCK: u32 = 1000;

/// The unused ids of the current block. They are lost when the node stops.
#[derive(Debug, Default)]
pub struct ProducerIdBlocks {
    rest: Arc<Mutex<(i64, i64)>>,
}

impl ProducerIdBlocks {
    /// Returns an id that was never returned before. The caller may stop waiting: a block that was asked for then
    /// serves later calls.
    ///
    /// # Errors
    /// Fails if the cluster does not assign a new block.
    pub async fn next(&self, cluster: &ClusterHandle) -> Result<ProducerId, ProposeError> {
        let cluster = cluster.clone();
        self.next_or(async move {
            match cluster.propose(Command::AllocateProducerIds { count: BLOCK }).await? {
                Response::ProducerIds(block) => Ok((block.first.get(), block.first.get() + i64::from(block.count))),
                _ => Err(ProposeError::Unknown { reason: "the response has no producer ids".into() }),
            }
        })
        .await
    }

    /// Returns the next id of the current block, or else the first of the block that `allocate` returns.
    async fn next_or(
        &self,
        allocate: impl Future<Output = Result<(i64, i64), ProposeError>> + Send + 'static,
    ) -> Result<ProducerId, ProposeError> {
        let mut rest = Arc::clone(&self.rest).lock_owned().await;
        if rest.0 >= rest.1 {
            // In a task of its own, because otherwise a controller that is slower than all callers are patient would
            // never assign a block.
            let refilled = tokio::spawn(async move {
                *rest = allocate.await?;
                Ok::<_, ProposeError>(rest)
            });
            rest = refilled.await.map_err(|error| ProposeError::Stopped { reason: error.to_string().into() })??;
        }
        let id = rest.0;
        rest.0 += 1;
        Ok(ProducerId::new(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn a_block_that_arrives_after_its_caller_has_given_up_serves_the_next_one() {
        let blocks = ProducerIdBlocks::default();
        let slow = |first: i64| async move {
            sleep(Duration::from_secs(3)).await;
            Ok::<_, ProposeError>((first, first + 1000))
        };
        assert!(timeout(Duration::from_secs(2), blocks.next_or(slow(0))).await.is_err());
        assert_eq!(blocks.next_or(slow(1000)).await.unwrap(), ProducerId::new(0));
        assert_eq!(blocks.next_or(slow(2000)).await.unwrap(), ProducerId::new(1));
    }
}
