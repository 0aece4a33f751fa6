//! What Millrace adds to Kafka's messages and records for its queues: tagged fields that Kafka and its clients skip, and a request
//! between nodes.
#![expect(missing_docs, reason = "the macro that declares the fields takes only plain comments")]

use crate::codec::{self, since};
use crate::declare::{api, structs};
use crate::{ApiKey as Key, StrBytes, shape};
use kafka_protocol::protocol;
use uuid::Uuid;

structs! {
    // Kafka's struct for records that have the same state.
    StateBatch {
        first_offset, with_first_offset: i64 = 0, since(0);
        last_offset, with_last_offset: i64 = 0, since(0);
        delivery_state, with_delivery_state: i8 = 0, since(0);
        delivery_count, with_delivery_count: i16 = 0, since(0);
        // The time before which they are not delivered.
        #10000 due, with_due: i64 = 0, since(0);
        // True if a worker has chosen that time, so that a shorter backoff does not change it.
        #10010 is_delay, with_is_delay: bool = false, since(0);
        // True if a redrive has opened them, so that they do not expire.
        #10011 is_redriven, with_is_redriven: bool = false, since(0);
        // True if they were given up for their delivery time, so that they are not among `deferred`.
        #10012 is_refused, with_is_refused: bool = false, since(0);
    }
    // The part of the state of a share-partition that Kafka does not have.
    Progress {
        // Orders the writes of a state. It is 0 in those of Kafka.
        sequence, with_sequence: i64 = 0, since(0);
        // The end of the offsets that the state describes, or -1 if only its batches tell.
        end, with_end: i64 = -1, since(0);
        // The number of records that were given up.
        dead, with_dead: i64 = 0, since(0);
        // The number of records that wait for the time in their header. Their batches call them acknowledged.
        deferred, with_deferred: i64 = 0, since(0);
        // No such record has a lower offset.
        deferred_from, with_deferred_from: i64 = 0, since(0);
        // Time and offset of the last record that has stopped waiting. They do so in this order.
        released_time, with_released_time: i64 = 0, since(0);
        released_offset, with_released_offset: i64 = 0, since(0);
        // No record from this offset on is among `deferred`, or -1. Later ones have batches of their own.
        #10200 deferred_until, with_deferred_until: i64 = -1, since(0);
        // The number of lost records that the metadata did not have at this write.
        #10300 unstored_loss, with_unstored_loss: i64 = 0, since(0);
    }
    // The records of a share-partition, by what happens to them.
    QueueCounts {
        // The first offset that is not done with. It is -1 if the counts are unknown.
        start_offset, with_start_offset: i64 = -1, since(0);
        available, with_available: i64 = 0, since(0);
        in_flight, with_in_flight: i64 = 0, since(0);
        // They wait for their time, for the end of a backoff, or for their dead letter.
        waiting, with_waiting: i64 = 0, since(0);
        dead, with_dead: i64 = 0, since(0);
        // The age of the first record that is available or in flight, or -1.
        oldest_ms, with_oldest_ms: i64 = -1, since(0);
        // No record before this offset is available or in flight. It is -1 if that is not known.
        #10100 oldest_offset, with_oldest_offset: i64 = -1, since(0);
        // The offsets that an open transaction hides from the group. No other count has them.
        #10101 unstable, with_unstable: i64 = 0, since(0);
        #10102 reads_committed, with_reads_committed: bool = false, since(0);
        // No further records are delivered before others are done with.
        #10103 is_full, with_is_full: bool = false, since(0);
        // The available records that only wait for the delivery time of an earlier record with their key.
        #10110 behind_scheduled, with_behind_scheduled: i64 = 0, since(0);
        // The records that consumers have finished since the queue started on its leader. It is -1 if that is not known.
        #10400 finished, with_finished: i64 = -1, since(0);
    }
    // Asks the leader of a partition for the counts of a share group, after it has made the records at `reopen` available again.
    QueueRequest {
        group_id, with_group_id: StrBytes = <_>::default(), since(0);
        topic_id, with_topic_id: Uuid = <_>::default(), since(0);
        partition, with_partition: i32 = 0, since(0);
        reopen, with_reopen: Vec<i64> = <_>::default(), since(0);
        // With an offset, the leader only cancels the record there.
        #10200 cancel, with_cancel: i64 = -1, since(0);
        // If true, the leader only ends a queue whose state was replaced.
        #10201 is_check, with_is_check: bool = false, since(0);
        // True if the count must not keep an idle queue running.
        #10300 is_passive, with_is_passive: bool = false, since(0);
    }
    QueueResponse {
        // Why the leader could not do it.
        error, with_error: Option<StrBytes> = None, since(0).nullable(0);
        counts, with_counts: QueueCounts = <_>::default(), since(0);
        // True if the record cannot be cancelled, so that nothing has changed.
        #10200 is_refused, with_is_refused: bool = false, since(0);
    }
}

api!(Queue, QueueRequest, QueueResponse);

impl QueueCounts {
    /// Returns the number of records that are not done with. All offsets behind an open transaction count.
    pub const fn lag(&self) -> i64 {
        self.available.saturating_add(self.in_flight).saturating_add(self.waiting).saturating_add(self.unstable)
    }
}
