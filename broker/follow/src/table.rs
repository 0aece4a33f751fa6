//! A copy in memory of the compacted topic in which a plugin looks up keys. It has all partitions, and the tasks of an attachment share it.

use crate::FollowError;
use millrace_client::OffsetSpec;
use millrace_config::kafka_keys::TopicSettings;
use millrace_metadata::{LookupTable, Topic};
use millrace_model::{Offset, PartitionId, TopicId};
use millrace_plugins::{KeyedStore, StoredValue};
use millrace_writers::TopicIo;
use std::collections::BTreeMap;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The table of an attachment. It is read when a task first needs it.
#[derive(Debug)]
pub(crate) struct Table {
    options: LookupTable,
    copy: Mutex<Option<TableCopy>>,
}

#[derive(Debug)]
struct TableCopy {
    topic: TopicId,
    entries: KeyedStore,
    /// The next offset of each partition.
    positions: BTreeMap<PartitionId, Offset>,
    /// The copy has the records that were committed before this time.
    complete_at: Instant,
}

impl Table {
    pub fn new(options: LookupTable) -> Self {
        Self { options, copy: Mutex::default() }
    }

    /// Returns the entries, with all records that were committed before this call. After an error the whole topic is read again.
    pub async fn current(&self, io: &TopicIo) -> Result<KeyedStore, FollowError> {
        let (asked, name) = (Instant::now(), &self.options.topic);
        let mut known = self.copy.lock().await;
        if let Some(copy) = known.as_ref().filter(|copy| copy.complete_at > asked) {
            return Ok(copy.entries.clone());
        }
        let (began, image) = (Instant::now(), io.cluster.image());
        let topic = image.topic(name).filter(|topic| topic.view_of.is_none());
        let topic = topic.ok_or_else(|| FollowError::NoTable(name.clone()))?;

        let ends = io.offsets(topic, OffsetSpec::LastStable).await?;
        let usable = known.take().filter(|copy| copy.topic == topic.id && copy.can_reach(&ends, io, topic));
        let mut copy = usable.unwrap_or_else(|| TableCopy {
            topic: topic.id,
            entries: KeyedStore::new(self.options.memory_bytes),
            positions: BTreeMap::new(),
            complete_at: began,
        });
        for (partition, end) in ends {
            copy.read(io, topic, partition, end, self.options.memory_bytes).await?;
        }
        copy.complete_at = began;
        Ok(known.insert(copy).entries.clone())
    }
}

impl TableCopy {
    /// Returns false if a log was truncated, or if compaction may have removed tombstones that the copy lacks.
    fn can_reach(&self, ends: &BTreeMap<PartitionId, Offset>, io: &TopicIo, topic: &Topic) -> bool {
        if self.positions == *ends {
            return true;
        }
        let settings = TopicSettings::resolve(&topic.config, &io.broker_keys(&io.cluster.image()));
        settings.is_ok_and(|settings| self.complete_at.elapsed() < settings.delete_retention)
            && self.positions.iter().all(|(partition, position)| Some(position) <= ends.get(partition))
    }

    async fn read(
        &mut self,
        io: &TopicIo,
        topic: &Topic,
        partition: PartitionId,
        end: Offset,
        limit: u64,
    ) -> Result<(), FollowError> {
        let mut next = match self.positions.get(&partition) {
            Some(position) => *position,
            None => io.client.offset(topic, partition, OffsetSpec::LogStart).await?,
        };
        while next < end {
            let chunk = io.read(topic, partition, next..end).await?;
            chunk.for_each(|record| {
                if let Some(key) = record.key() {
                    let value = record.value().map(|value| StoredValue { bytes: value.into(), expires: None });
                    self.entries.restore((key.into(), value));
                }
            })?;
            if self.entries.bytes() > limit {
                return Err(FollowError::TableTooLarge { table: topic.name.clone(), limit });
            }
            next = chunk.next;
        }
        self.positions.insert(partition, next);
        Ok(())
    }
}
