//! Reads the keys of the open records from the log, for a queue that keeps the order of each key.

use crate::QueueError;
use crate::deliveries::{Deliveries, FULL_RUNS, KeyHash, Run};
use crate::read::LogChunk;
use crate::scan::{BYTES, recover};
use crate::task::Task;
use millrace_model::record::Records;
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Offset, rewrite};
use millrace_problems::{Code, Slot};
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

/// Reads keys whenever the queue needs some.
pub(crate) async fn read_keys(task: &Task) -> Infallible {
    let (queue, unreadable, mut pause) = (&task.queue, task.slot(Code::QueueStalled), Duration::ZERO);
    loop {
        let Some(from) = queue.look(Deliveries::unknown_keys).flatten() else {
            queue.signals.keys.notified().await;
            continue;
        };
        match read(task, from).await {
            Ok(keys) => {
                queue.update(|deliveries, _| deliveries.learn_keys(&keys));
                if !std::mem::take(&mut pause).is_zero() {
                    unreadable.clear();
                }
                tokio::task::yield_now().await;
            }
            Err(error) => recover(task, &error, &unreadable, &mut pause).await,
        }
    }
}

/// Returns the keys of some consecutive offsets from this one on.
async fn read(task: &Task, from: Offset) -> Result<Vec<Run>, QueueError> {
    let queue = &task.queue;
    let (log_start, upto) = (queue.source.log_start(), queue.source.high_watermark());
    if from < log_start {
        return Ok(vec![(from..log_start, None)]);
    } else if from >= upto {
        return Err(QueueError::Unreadable("they are not committed yet".to_owned()));
    }
    let chunk = LogChunk::read(queue, from..upto, BYTES, false).await?;
    let is_compressed = chunk.batches.iter().any(|(batch, _)| batch.header().attributes.codec() != 0);
    task.queues.context().read_records(is_compressed, move || runs_of(&chunk, from)).await
}

/// Returns the runs of a chunk from an offset on. An offset without a readable record counts as one without a key.
fn runs_of(chunk: &LogChunk, from: Offset) -> Vec<Run> {
    let mut runs = Runs { all: Vec::new(), end: from };
    for (batch, _) in chunk.batches.iter().filter(|(_, is_visible)| *is_visible) {
        let header = batch.header();
        let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).unwrap_or_default();
        for record in Records::new(&plain, header.records_count).map_while(Result::ok) {
            let offset = header.base_offset.plus(record.offset_delta().into());
            if runs.all.len() + 2 > FULL_RUNS {
                return runs.all;
            } else if (runs.end..header.next_offset()).contains(&offset) {
                runs.extend_to(offset, None);
                runs.extend_to(offset.next(), record.key().map(hash));
            }
        }
    }
    runs.extend_to(chunk.end, None);
    runs.all
}

struct Runs {
    all: Vec<Run>,
    end: Offset,
}

impl Runs {
    fn extend_to(&mut self, end: Offset, key: Option<KeyHash>) {
        if end <= self.end {
            return;
        }
        match self.all.last_mut() {
            Some((last, other)) if *other == key => last.end = end,
            _ => self.all.push((self.end..end, key)),
        }
        self.end = end;
    }
}

fn hash(key: &[u8]) -> KeyHash {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

/// Lists an ordered queue that has no room for further records. It names an offset, because a key can be secret.
pub(crate) fn report_full(task: &Task, problem: &Slot) {
    let busiest = task.queue.look(Deliveries::busiest_key).flatten();
    let hint = busiest
        .map(|offset| format!("; the key with the longest backlog is that of the job at offset {offset}"))
        .unwrap_or_default();
    problem.report(
        format!(
            "the share group keeps the order of each key, and later jobs of this partition cannot start, because too \
             many jobs wait for an earlier job of their key, for their time or for a dead letter{hint}"
        ),
        "find out why the jobs of that key are slow or fail, spread the jobs over more keys or partitions, or remove \
         `order` from the queue's [[queue]] table",
    );
}
