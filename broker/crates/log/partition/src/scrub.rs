//! Reads all logs in the background, so that damage is found while the other copies are still intact.
//!
//! It reads at most `log.scrub.bytes.per.second`. After a pass it rests ten times as long as the pass took, so a node
//! with little data stays nearly idle. It also writes the summaries of segments that have none, such as Kafka's.

use super::error::AppendError;
use super::handle::PartitionHandle;
use super::log_config::log_config;
use super::partitions::Partitions;
use millrace_model::Offset;
use millrace_storage::io::bulk;
use millrace_storage::{Examination, StorageError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of bytes that one job reads.
const STEP: u64 = 2 << 20;
/// To open the files of a segment costs about as much as to check this many bytes.
const BYTES_PER_SEGMENT: u64 = 128 << 10;
const SHORTEST_REST: Duration = Duration::from_secs(10);
const LONGEST_REST: Duration = Duration::from_hours(24);

impl Partitions {
    /// Checks all logs again and again. Never returns.
    pub async fn keep_scrubbing(self) {
        let mut rest = SHORTEST_REST;
        loop {
            sleep(rest).await;
            let began = Instant::now();
            let mut partitions = self.select(|partition| partition.log_size() > 0);
            // A node that is restarted before a pass has ended must not check the same logs each time.
            let now = usize::try_from(self.options().clock.now().get()).unwrap_or(0);
            let first = now.checked_rem(partitions.len()).unwrap_or(0);
            partitions.rotate_left(first);
            for partition in partitions {
                match self.scrub(&partition).await {
                    Ok(()) | Err(AppendError::NotLeader) => {}
                    Err(error) => {
                        tracing::warn!(partition = %partition.inner().name, %error, "a log could not be checked")
                    }
                }
            }
            rest = (10 * began.elapsed()).clamp(SHORTEST_REST, LONGEST_REST);
        }
    }

    /// Checks the segments of one log.
    pub(super) async fn scrub(&self, partition: &PartitionHandle) -> Result<(), AppendError> {
        let end = partition.log_end();
        let mut from = Offset::ZERO;
        while from < end && !partition.is_failed() && !partition.is_closed() && self.keys().scrub_rate().is_some() {
            let Some(examination) = partition.reader().examine(from, &log_config(&partition.settings())) else { break };
            from = examination.offsets().end;
            let (examination, is_sound) = self.read_slowly(partition, examination).await?;
            if is_sound || !examination.is_current() {
                continue;
            }
            // Otherwise all segments of an upgraded node would be read twice.
            if !examination.lacks_only_summary() {
                examination.suspect();
            } else if let Some(mending) = partition.try_mending() {
                mending.mend(examination).await?;
            }
        }
        Ok(())
    }

    /// Reads a segment at the permitted rate. Also returns true if it is sound.
    async fn read_slowly(
        &self,
        partition: &PartitionHandle,
        mut examination: Examination,
    ) -> Result<(Examination, bool), AppendError> {
        let mut owed = BYTES_PER_SEGMENT;
        loop {
            let before = examination.position();
            let step = move || {
                let verdict = if examination.advance(STEP)? { Some(examination.is_sound()?) } else { None };
                Ok::<_, StorageError>((examination, verdict))
            };
            let stepped = partition.inner().lanes().reads.call(|| bulk::giving_way(step)).await;
            let (back, verdict) = stepped.ok_or(AppendError::NotLeader)??;
            examination = back;
            owed += examination.position() - before;
            let rate = self.keys().scrub_rate().unwrap_or(u64::MAX);
            sleep(Duration::from_micros(std::mem::take(&mut owed).saturating_mul(1_000_000) / rate)).await;
            if let Some(is_sound) = verdict {
                return Ok((examination, is_sound));
            }
        }
    }
}
