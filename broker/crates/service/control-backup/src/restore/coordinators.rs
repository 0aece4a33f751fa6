//! Replays the topics of the coordinators in a restore point, as far as they concern one topic.
//!
//! The rules are those of the coordinators, which also skip a record that they cannot decode.

use super::definition::describe_loss;
use millrace_backup::{Backup, Commits, LostRange, RestoreError, StoredTopic};
use millrace_coordinator::group::records::{GroupRecord, OffsetValue};
use millrace_coordinator::share_state::machine::StateRecord;
use millrace_coordinator::share_state::{FROM_BEGINNING, StateKey};
use millrace_coordinator::txn::TxnState;
use millrace_coordinator::txn::records::TxnRecord;
use millrace_metadata::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use millrace_model::control::Marker;
use millrace_model::record::Records;
use millrace_model::rewrite::plain_records;
use millrace_model::{Batch, Message, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId, message};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of a decompressed batch.
const MAX_SECTION_BYTES: usize = 16 << 20;

/// The offset and its metadata in each partition, for each group.
pub(super) type Positions = BTreeMap<Arc<str>, BTreeMap<PartitionId, (Offset, String)>>;

/// The offsets by group and partition, each after the offset of the record that stores it.
type Offsets = BTreeMap<(Arc<str>, i32), (Offset, OffsetValue)>;

/// What the coordinators knew of a topic at a restore point.
#[derive(Debug)]
pub(super) struct CoordinatorStates {
    pub transactions: TransactionReplay,
    pub groups: GroupReplay,
    pub queues: QueueReplay,
    /// The records of the coordinators that are lost, and what follows from that.
    pub warnings: Vec<Message>,
}

impl CoordinatorStates {
    /// Reads them. Groups and queues are read only if `with_readers` is true.
    pub async fn read(backup: &Backup, stored: &StoredTopic, with_readers: bool) -> Result<Self, RestoreError> {
        let StoredTopic { loaded, topic, .. } = stored;
        let mut transactions = TransactionReplay::default();
        let mut groups = GroupReplay::new(&topic.name, topic.id);
        let mut queues = QueueReplay { topic: topic.id, starts: BTreeMap::new() };
        let mut warnings = Vec::new();
        let mut warn = |lost: &[LostRange], consequence: &'static str| {
            warnings.extend(lost.iter().map(|range| {
                message!("{}, so {consequence}", describe_loss(range), consequence = Message::from(consequence))
            }));
        };

        let concerned = loaded.point.topics.iter().filter(|it| it.id == topic.id || it.name == CONSUMER_OFFSETS);
        let has_open_transaction = concerned.flat_map(|it| &it.partitions).any(|it| it.stable < it.end);
        if has_open_transaction {
            let lost = backup.read_topic(loaded, TRANSACTION_STATE, &mut |_, batch| transactions.add(batch)).await?;
            warn(&lost, "a commit that was under way may be undone");
        }
        if with_readers {
            let lost = backup.read_topic(loaded, CONSUMER_OFFSETS, &mut |at, batch| groups.add(at, batch)).await?;
            warn(&lost, "the offsets of groups may be old or missing");
            let lost = backup.read_topic(loaded, SHARE_GROUP_STATE, &mut |_, batch| queues.add(batch)).await?;
            warn(&lost, "the progress of queues may be old or missing");
        }
        Ok(Self { transactions, groups, queues, warnings })
    }
}

/// Calls `visit` with the offset, the key and the value of each record, unless the batch is a marker.
fn for_each_record(batch: &Batch, mut visit: impl FnMut(Offset, &[u8], Option<&[u8]>)) {
    let header = batch.header();
    let Some(section) = plain_records(batch, MAX_SECTION_BYTES).ok().filter(|_| !header.attributes.is_control()) else {
        return;
    };
    for record in Records::new(&section, header.records_count).map_while(Result::ok) {
        let offset = header.base_offset.plus(record.offset_delta().into());
        visit(offset, record.key().unwrap_or_default(), record.value());
    }
}

/// Finds the transactions whose commit is decided, but whose markers may not be written yet.
#[derive(Debug, Default)]
pub(super) struct TransactionReplay {
    /// The producer id and the epoch of their batches, by transactional id.
    committing: BTreeMap<Arc<str>, (ProducerId, ProducerEpoch)>,
}

impl TransactionReplay {
    fn add(&mut self, batch: &Batch) {
        for_each_record(batch, |_, key, value| {
            let Ok(Some(TxnRecord { id, value })) = TxnRecord::decode(key, value) else { return };
            let Some(txn) = value.filter(|txn| txn.state == TxnState::PrepareCommit) else {
                self.committing.remove(&id);
                return;
            };
            // With transaction version 2, the decision already has the epoch of the next transaction.
            let epoch = if txn.version.bumps_epoch() { txn.last_epoch } else { txn.producer_epoch };
            self.committing.insert(id, (txn.producer_id, epoch));
        });
    }

    pub fn commits(&self) -> Commits {
        let mut commits = Commits::new();
        commits.extend(self.committing.values().copied());
        commits
    }
}

/// Finds the offsets of consumer groups.
#[derive(Debug)]
pub(super) struct GroupReplay {
    name: String,
    id: TopicId,
    committed: Offsets,
    /// The offsets in open transactions. Each partition of `__consumer_offsets` gets a marker of its own.
    open: BTreeMap<(PartitionId, ProducerId), (ProducerEpoch, Offsets)>,
}

impl GroupReplay {
    fn new(name: &str, id: TopicId) -> Self {
        Self { name: name.to_owned(), id, committed: Offsets::new(), open: BTreeMap::new() }
    }

    fn add(&mut self, shard: PartitionId, batch: &Batch) {
        let header = batch.header();
        let transaction = (shard, header.producer_id);
        if let Some(marker) = Marker::read(header, &batch.records_section())
            && let Some((_, offsets)) = self.open.remove(&transaction)
            && marker.committed
        {
            commit(&mut self.committed, &offsets);
        }
        for_each_record(batch, |at, key, value| {
            let Ok(GroupRecord::Offset { group, topic, partition, value }) = GroupRecord::decode(key, value) else {
                return;
            };
            if *topic != *self.name {
                return;
            }
            let key = (group, partition);
            let Some(value) = value else {
                self.committed.remove(&key);
                for (_, offsets) in self.open.values_mut() {
                    offsets.remove(&key);
                }
                return;
            };
            let offsets = match header.attributes.is_transactional() {
                true => &mut self.open.entry(transaction).or_insert_with(|| (header.producer_epoch, Offsets::new())).1,
                false => &mut self.committed,
            };
            offsets.insert(key, (at, value));
        });
    }

    /// Returns the offsets, with those of the open transactions that count as committed.
    pub fn positions(&self, commits: &Commits) -> Positions {
        let mut committed = self.committed.clone();
        for ((_, producer), (epoch, offsets)) in &self.open {
            if commits.contains(&(*producer, *epoch)) {
                commit(&mut committed, offsets);
            }
        }
        let mut positions = Positions::new();
        for ((group, partition), (_, value)) in committed {
            // An offset with another id is left over from an earlier topic of this name.
            if value.topic_id == self.id || value.topic_id == TopicId::NIL {
                positions.entry(group).or_default().insert(PartitionId::new(partition), (value.offset, value.metadata));
            }
        }
        positions
    }
}

/// Applies the offsets of a transaction. An offset that was committed after one of them remains.
fn commit(committed: &mut Offsets, offsets: &Offsets) {
    for (key, stored) in offsets {
        if committed.get(key).is_none_or(|before| before.0 < stored.0) {
            committed.insert(key.clone(), stored.clone());
        }
    }
}

/// Finds the offsets before which share groups are done with all records.
#[derive(Debug)]
pub(super) struct QueueReplay {
    topic: TopicId,
    starts: BTreeMap<StateKey, i64>,
}

impl QueueReplay {
    fn add(&mut self, batch: &Batch) {
        for_each_record(batch, |_, key, value| {
            let decoded = StateRecord::decode(key, value).ok();
            let Some((key, record)) = decoded.filter(|(key, _)| key.at.topic == self.topic) else { return };
            match record {
                StateRecord::Snapshot(Some(snapshot)) => {
                    self.starts.insert(key, snapshot.start_offset);
                }
                StateRecord::Snapshot(None) => {
                    self.starts.remove(&key);
                }
                StateRecord::Update(update) => {
                    // The updates that Kafka has written have no sequence number, and can be out of order.
                    let is_ordered = update.progress.sequence > 0;
                    if let Some(start) = self.starts.get_mut(&key).filter(|it| is_ordered || **it < update.start_offset)
                    {
                        *start = update.start_offset;
                    }
                }
            }
        });
    }

    /// Returns the start offsets in the partitions that the groups had begun to read.
    pub fn positions(&self) -> Positions {
        let mut positions = Positions::new();
        for (key, start) in self.starts.iter().filter(|(_, start)| **start >= 0 || **start == FROM_BEGINNING) {
            let start = Offset::new(*start).max(Offset::ZERO);
            positions.entry(Arc::clone(&key.group)).or_default().insert(key.at.partition, (start, String::new()));
        }
        positions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_coordinator::runtime::machine::{Envelope, KeyValue};
    use millrace_coordinator::txn::TxnVersion;
    use millrace_coordinator::txn::records::Txn;
    use millrace_model::batch::ASSIGNED_LEN;
    use millrace_model::{BatchHeader, LeaderEpoch, Timestamp};
    use std::collections::BTreeSet;
    use uuid::Uuid;

    const ORDERS: TopicId = TopicId::new(Uuid::from_u128(1));
    const EPOCH: ProducerEpoch = ProducerEpoch::new(3);

    fn batch(at: i64, envelope: Envelope, records: &[KeyValue]) -> Batch {
        let batch = envelope.seal(Timestamp::new(1), records).unwrap();
        let assigned = BatchHeader::assigned(Offset::new(at), batch.header().batch_length, LeaderEpoch::new(0));
        Batch::split_from(&mut [&assigned[..], &batch.bytes()[ASSIGNED_LEN..]].concat().into()).unwrap()
    }

    fn offset(group: &str, topic_id: TopicId, offset: Option<i64>) -> KeyValue {
        let value = offset.map(|offset| OffsetValue {
            offset: Offset::new(offset),
            leader_epoch: LeaderEpoch::new(9),
            metadata: String::new(),
            committed_at: Timestamp::new(1),
            expires_at: Timestamp::NONE,
            topic_id,
            cut_epoch: LeaderEpoch::NONE,
        });
        GroupRecord::Offset { group: group.into(), topic: "orders".into(), partition: 0, value }.encode().unwrap()
    }

    fn open(producer: i64) -> Envelope {
        Envelope::Transaction { id: ProducerId::new(producer), epoch: EPOCH, guard: None }
    }

    fn end(producer: i64, committed: bool) -> Envelope {
        let producer_id = ProducerId::new(producer);
        let marker = Marker { producer_id, producer_epoch: EPOCH, committed, coordinator_epoch: 0 };
        Envelope::Marker { marker, strict: false }
    }

    #[test]
    fn a_group_has_its_last_offset_that_is_committed_or_whose_commit_is_decided() {
        let log = [
            (Envelope::Plain, offset("aborted", ORDERS, Some(1))),
            (open(1), offset("aborted", ORDERS, Some(2))),
            (end(1, false), KeyValue::default()),
            (open(1), offset("committed", ORDERS, Some(3))),
            (open(1), offset("overtaken", ORDERS, Some(4))),
            (Envelope::Plain, offset("overtaken", TopicId::NIL, Some(5))),
            (end(1, true), KeyValue::default()),
            (open(2), offset("decided", ORDERS, Some(6))),
            (open(3), offset("undecided", ORDERS, Some(7))),
            (Envelope::Plain, offset("deleted", ORDERS, Some(8))),
            (Envelope::Plain, offset("deleted", ORDERS, None)),
            (Envelope::Plain, offset("of-another-topic", TopicId::new(Uuid::from_u128(2)), Some(9))),
        ];
        let mut replay = GroupReplay::new("orders", ORDERS);
        for (at, (envelope, record)) in (0..).zip(log) {
            replay.add(PartitionId::new(0), &batch(at, envelope, &[record]));
        }
        let positions = replay.positions(&Commits::from([(ProducerId::new(2), EPOCH)]));
        let found: Vec<_> = positions.iter().map(|(group, it)| (&**group, it[&PartitionId::new(0)].0.get())).collect();
        assert_eq!(found, [("aborted", 1), ("committed", 3), ("decided", 6), ("overtaken", 5)]);
    }

    #[test]
    fn a_commit_is_under_way_only_between_its_decision_and_its_end() {
        let record = |producer: i64, state, version| {
            let txn = Txn {
                producer_id: ProducerId::new(producer),
                producer_epoch: EPOCH,
                previous_id: ProducerId::NONE,
                next_id: ProducerId::NONE,
                last_epoch: ProducerEpoch::new(2),
                timeout_ms: 1000,
                state,
                partitions: BTreeSet::new(),
                started: Timestamp::new(1),
                updated: Timestamp::new(1),
                version,
            };
            TxnRecord { id: producer.to_string().into(), value: Some(txn) }.encode()
        };
        let log = [
            record(1, TxnState::PrepareCommit, TxnVersion::V0),
            record(2, TxnState::PrepareCommit, TxnVersion::V2),
            record(3, TxnState::PrepareAbort, TxnVersion::V0),
            record(4, TxnState::PrepareCommit, TxnVersion::V0),
            record(4, TxnState::Ongoing, TxnVersion::V0),
        ];
        let mut replay = TransactionReplay::default();
        replay.add(&batch(0, Envelope::Plain, &log));
        let expected = [(ProducerId::new(1), EPOCH), (ProducerId::new(2), ProducerEpoch::new(2))];
        assert_eq!(replay.commits(), Commits::from(expected));
    }
}
