//! A copy in memory of the compacted topic in which a plugin looks up keys. It has all partitions, and the tasks of an attachment share it.

use crate::FollowError;
use millrace_client::OffsetSpec;
use millrace_config::kafka_keys::{RecordFormat, TopicSchemas, TopicSettings};
use millrace_metadata::{LookupTable, Topic};
use millrace_model::record::{RecordView, Records};
use millrace_model::{Batch, Offset, PartitionId, TopicId};
use millrace_plugins::{KeyedStore, Plugins, StoredValue};
use millrace_schema::{Lookups, Part, ReadError};
use millrace_topic_io::TopicIo;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;

type Report<'a> = &'a (dyn Fn(String) + Sync);

/// The table of an attachment. It is read when a task first needs it.
#[derive(Debug)]
pub(crate) struct Table {
    options: LookupTable,
    copy: Mutex<Option<TableCopy>>,
}

#[derive(Debug)]
struct TableCopy {
    topic: TopicId,
    /// What the topic has said about its schemas. Typed keys and values are JSON in the copy.
    schemas: TopicSchemas,
    entries: KeyedStore,
    /// The next offset of each partition.
    next_offsets: BTreeMap<PartitionId, Offset>,
    /// The copy has the records that were committed before this time.
    complete_at: Instant,
}

impl Table {
    pub fn new(options: LookupTable) -> Self {
        Self { options, copy: Mutex::default() }
    }

    /// Returns the entries, with all records that were committed before this call. After an error the whole topic is read again.
    /// `report` gets the reason for each record that cannot be decoded.
    pub async fn current(
        &self,
        io: &TopicIo,
        plugins: &Plugins,
        report: Report<'_>,
    ) -> Result<KeyedStore, FollowError> {
        let (asked, name) = (Instant::now(), &self.options.topic);
        let mut known = self.copy.lock().await;
        if let Some(copy) = known.as_ref().filter(|copy| copy.complete_at > asked) {
            return Ok(copy.entries.clone());
        }
        let (began, image) = (Instant::now(), io.cluster.image());
        let topic = image.topic(name).filter(|topic| topic.view_of.is_none());
        let topic = topic.ok_or_else(|| FollowError::NoTable(name.clone()))?;

        let ends = io.offsets(topic, OffsetSpec::LastStable).await?;
        let schemas = TopicSchemas::of(name, &topic.config);
        let mut lookups = match plugins.catalogs().filter(|_| schemas.is_typed()) {
            Some(catalogs) => {
                let catalog =
                    catalogs.catalog(schemas.registry.as_deref()).map_err(|error| unreadable(topic, &error))?;
                Some(Lookups::new(catalog, Arc::clone(&schemas.context)))
            }
            None => None,
        };
        let is_usable = |copy: &TableCopy| (copy.topic, &copy.schemas) == (topic.id, &schemas);
        let usable = known.take().filter(|copy| is_usable(copy) && copy.can_reach(&ends, io, topic));
        let mut copy = usable.unwrap_or_else(|| TableCopy {
            topic: topic.id,
            schemas,
            entries: KeyedStore::new(self.options.memory_bytes),
            next_offsets: BTreeMap::new(),
            complete_at: began,
        });
        for (partition, end) in ends {
            copy.read(io, topic, (partition, end), (lookups.as_mut(), report), self.options.memory_bytes).await?;
        }
        copy.complete_at = began;
        Ok(known.insert(copy).entries.clone())
    }
}

impl TableCopy {
    /// Returns false if a log was truncated, or if compaction may have removed tombstones that the copy lacks.
    fn can_reach(&self, ends: &BTreeMap<PartitionId, Offset>, io: &TopicIo, topic: &Topic) -> bool {
        if self.next_offsets == *ends {
            return true;
        }
        let settings = TopicSettings::of(topic, &io.broker_keys(&io.cluster.image()));
        settings.is_ok_and(|settings| self.complete_at.elapsed() < settings.delete_retention)
            && self.next_offsets.iter().all(|(partition, offset)| Some(offset) <= ends.get(partition))
    }

    async fn read(
        &mut self,
        io: &TopicIo,
        topic: &Topic,
        (partition, end): (PartitionId, Offset),
        (mut lookups, report): (Option<&mut Lookups>, Report<'_>),
        limit: u64,
    ) -> Result<(), FollowError> {
        let mut next = match self.next_offsets.get(&partition) {
            Some(offset) => *offset,
            None => io.client.offset(topic, partition, OffsetSpec::LogStart).await?,
        };
        while next < end {
            let chunk = io.read(topic, partition, next..end).await?;
            let section = chunk.records.as_ref().map(Batch::records_section).unwrap_or_default();
            for (record, offset) in
                Records::new(&section, i32::try_from(chunk.offsets.len()).unwrap_or(0)).zip(&chunk.offsets)
            {
                let inserted = self.insert(&record?, lookups.as_deref_mut()).await;
                match inserted.map_err(|error| (format!("its record at {partition}:{offset}: {error}"), error)) {
                    Ok(()) => {}
                    Err((reason, ReadError::Catalog(_) | ReadError::UnknownId(_))) => {
                        return Err(unreadable(topic, &reason));
                    }
                    Err((reason, _)) => report(format!(
                        "{}; the key has no value until it gets another one",
                        unreadable(topic, &reason)
                    )),
                }
            }
            if self.entries.bytes() > limit {
                return Err(FollowError::TableTooLarge { table: topic.name.clone(), limit });
            }
            next = chunk.next;
        }
        self.next_offsets.insert(partition, next);
        Ok(())
    }

    async fn insert(&self, record: &RecordView<'_>, mut lookups: Option<&mut Lookups>) -> Result<(), ReadError> {
        let (mut parts, mut outcome) = ([record.key(), record.value()].map(|bytes| bytes.map(Cow::Borrowed)), Ok(()));
        for (part, bytes) in Part::BOTH.into_iter().zip(&mut parts) {
            let is_typed = part.of(&self.schemas.key, &self.schemas.value).format == RecordFormat::Registry;
            if let (Some(typed), Some(lookups), true) = (&bytes, &mut lookups, is_typed) {
                let header = record.headers().last(part.header()).and_then(|header| header.value);
                let json = lookups.json_of(part, typed, header).await;
                *bytes = json.map_err(|error| outcome = Err(error)).ok().map(Cow::Owned);
            }
        }
        if let [Some(key), value] = parts {
            self.entries.restore(((*key).into(), value.map(|it| StoredValue { bytes: (*it).into(), expires: None })));
        }
        outcome
    }
}

fn unreadable(table: &Topic, reason: &dyn Display) -> FollowError {
    FollowError::TableUnreadable { table: table.name.clone(), reason: reason.to_string() }
}
