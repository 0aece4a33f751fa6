//! The read-only catalog of the Iceberg tables whose connectors have no REST catalog.
//!
//! Invariants:
//! - A caller gets a table only with READ on all topics whose records are in it, or will be.
//! - The table of a view that depends on its reader has what the connector's owner sees. Others need READ on the source.
//! - The rows from a view can be those of its earlier plugins. So their counts, sizes and offsets need READ on the source.
//! - A caller gets metadata only: no file, no credential and no setting of a connector.

use millrace_access::{Caller, Denied, Operation, RecordHolder, Right, rights};
use millrace_api::ErrorKind;
use millrace_config::client::get;
use millrace_connect::{Connectors, IcebergTable, LoadedTable, TableName, iceberg_topics};
use millrace_control::{ClusterMetadata, ControlError, ControlOptions, Guard, NodeHandles, required};
use millrace_metadata::{Connector, Image, Relation};
use millrace_model::{Clock, join_all, message};
use millrace_plugins::Plugins;
use millrace_topic_io::TopicIo;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time for which a list waits for the stores.
const LIST_TIME: Duration = Duration::from_secs(5);
/// The most tables that a list loads at a time.
const LOADS: usize = 8;

/// The current version of a table.
#[derive(Clone, Debug)]
pub struct CatalogEntry {
    /// The URI of its metadata file.
    pub metadata_location: String,
    /// Its metadata, as JSON.
    pub metadata: Vec<u8>,
}

impl CatalogEntry {
    /// Moves the times of the commits back by the lead of a sandbox's clock, because DuckDB ignores commits in its future.
    fn new(LoadedTable { metadata, metadata_location, .. }: LoadedTable, lead_ms: i64, has_counts: bool) -> Self {
        let mut metadata = Arc::unwrap_or_clone(metadata);
        if !has_counts {
            metadata.properties.retain(|key, _| !key.starts_with("millrace."));
            metadata.snapshots.iter_mut().for_each(|it| it.summary.retain(|key, _| key == "operation"));
        }
        let move_back = |time: &mut i64| *time = time.saturating_sub(lead_ms);
        move_back(&mut metadata.last_updated_ms);
        metadata.snapshots.iter_mut().for_each(|it| move_back(&mut it.timestamp_ms));
        metadata.snapshot_log.iter_mut().for_each(|it| move_back(&mut it.timestamp_ms));
        metadata.metadata_log.iter_mut().for_each(|it| move_back(&mut it.timestamp_ms));
        Self { metadata_location, metadata: metadata.to_json() }
    }
}

/// Lists and loads tables. In each method, `only` narrows the catalog to the connector of that name.
#[derive(Debug)]
pub struct CatalogService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    connectors: Option<Connectors>,
    plugins: Option<Plugins>,
    io: Option<Arc<TopicIo>>,
    clients_clock: Option<Arc<dyn Clock>>,
}

impl CatalogService {
    /// Returns the service of a node.
    pub fn new(options: &ControlOptions, node: Option<&NodeHandles>, guard: Arc<Guard>) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            connectors: node.map(|node| node.connectors.clone()),
            plugins: node.map(|node| node.plugins.clone()),
            io: node.map(|node| Arc::clone(&node.io)),
            clients_clock: node.and_then(|node| node.clients_clock.clone()),
        }
    }

    /// Returns the namespaces of the tables whose topics a caller may describe, and those above them.
    pub fn namespaces(&self, caller: &Caller, only: Option<&str>) -> BTreeSet<Vec<String>> {
        let mut all = BTreeSet::new();
        for (_, table) in self.known(&self.metadata.image(), caller, only) {
            let levels = table.name.namespace();
            all.extend((1..=levels.len()).filter_map(|len| levels.get(..len)).map(<[String]>::to_vec));
        }
        all
    }

    /// Returns the tables of a namespace that exist, and that a caller may read. A table whose store fails stays in the
    /// list, so that it does not seem to be dropped.
    pub async fn tables(&self, caller: &Caller, only: Option<&str>, namespace: &[String]) -> BTreeSet<TableName> {
        let (image, deadline) = (self.metadata.image(), Instant::now() + LIST_TIME);
        let mut known = self.known(&image, caller, only);
        known.retain(|(_, table)| table.name.namespace() == namespace && self.may(caller, Operation::Read, table));
        let mut names = BTreeSet::new();
        for some in known.chunks(LOADS) {
            let mut loads = Vec::new();
            for (connector, table) in some {
                loads.push(timeout_at(deadline, self.open(&image, caller, connector, table, false)));
            }
            for (loaded, (_, table)) in join_all(loads).await.into_iter().zip(some) {
                names.extend(match loaded {
                    Ok(Ok(loaded)) => loaded.map(|it| it.name),
                    _ => Some(table.new_name.clone()),
                });
            }
        }
        names
    }

    /// Loads a table. Returns `None` if it does not exist yet, or if the caller may not know its topics.
    ///
    /// # Errors
    /// Fails without the rights, if the store fails, or if several warehouses have a table of this name.
    pub async fn load(
        &self,
        caller: &Caller,
        only: Option<&str>,
        (namespace, name): (&[String], &str),
    ) -> Result<Option<CatalogEntry>, ControlError> {
        let image = self.metadata.image();
        let mut known = self.known(&image, caller, only);
        known.retain(|(_, table)| {
            table.name.namespace() == namespace && [table.name.name(), table.new_name.name()].contains(&name)
        });
        // Stored connectors can have two tables whose names differ only in case.
        if known.iter().any(|(_, table)| table.name.name() == name) {
            known.retain(|(_, table)| table.name.name() == name);
        }
        let mut found = Vec::new();
        for (connector, table) in &known {
            found.extend(self.open(&image, caller, connector, table, true).await?);
        }
        let Some(table) = found.pop() else { return Ok(None) };
        if found.iter().any(|other| other.metadata.table_uuid != table.metadata.table_uuid) {
            let reason =
                message!("several connectors write a table {}; use the name of one as the warehouse", table.name);
            return Err(ControlError::Other { kind: ErrorKind::InvalidRequest, reason });
        }
        let has_counts = iceberg_topics(&table)?
            .into_iter()
            .flat_map(|(_, topic)| image.linked(&Relation::SourceOf(topic)))
            .all(|source| self.guard.may_topic(caller, Operation::Read, &source));
        let io = required(&self.io)?;
        let lead_ms = self.clients_clock.as_ref().map(|clock| clock.now()).map_or(0, |now| io.clock.now().since(now));
        // Whole seconds do not vary with the time between the two readings.
        let entry = io.compute(move || CatalogEntry::new(table, lead_ms / 1000 * 1000, has_counts)).await;
        entry.map(Some).map_err(|_| ControlError::NoServices)
    }

    fn may(&self, caller: &Caller, operation: Operation, table: &IcebergTable) -> bool {
        table.topics.iter().all(|topic| self.guard.may_topic(caller, operation, topic))
    }

    /// Returns the tables that the configs describe, as far as the caller may describe their topics.
    fn known<'a>(&self, image: &'a Image, caller: &Caller, only: Option<&str>) -> Vec<(&'a Connector, IcebergTable)> {
        let mut known = Vec::new();
        let Some(runtime) = &self.connectors else { return known };
        for connector in image.connectors() {
            let connector: &Connector = connector;
            let has_catalog = get(&connector.spec.settings, "catalog.uri").is_some();
            if !has_catalog && only.is_none_or(|name| name == connector.name) {
                known.extend(runtime.iceberg_tables(image, connector).into_iter().map(|table| (connector, table)));
            }
        }
        known.retain(|(_, table)| !table.topics.is_empty() && self.may(caller, Operation::Describe, table));
        known
    }

    /// Loads a table if the caller may read it. Unless the caller has asked for this table, a refusal only leaves it out.
    async fn open(
        &self,
        image: &Image,
        caller: &Caller,
        connector: &Connector,
        table: &IcebergTable,
        is_asked: bool,
    ) -> Result<Option<LoadedTable>, ControlError> {
        if !self.admits(caller, &self.rights(image, caller, connector, &table.topics).await, is_asked)? {
            return Ok(None);
        }
        let loaded = required(&self.connectors)?.load_iceberg_table(connector, table).await;
        if loaded.is_err() && !self.guard.may_see_errors(caller, connector) {
            let reason = message!(
                "this node cannot load the table {}; a user with READ on its connector is told the cause",
                table.name
            );
            return Err(ControlError::Other { kind: ErrorKind::Unavailable, reason });
        }
        let Some(loaded) = loaded? else { return Ok(None) };
        let mut former = Vec::from_iter(iceberg_topics(&loaded)?.into_iter().map(|(_, name)| name));
        // No ACL says who may see the rows of another program.
        if former.is_empty() && loaded.metadata.current_snapshot_id.is_some() {
            return Ok(None);
        }
        former.retain(|topic| !table.topics.contains(topic));
        let rights = self.rights(image, caller, connector, &former).await;
        Ok(self.admits(caller, &rights, is_asked)?.then_some(loaded))
    }

    /// A refusal names a topic only to those who may know it.
    fn admits(&self, caller: &Caller, rights: &[Right], is_asked: bool) -> Result<bool, ControlError> {
        if !is_asked {
            return Ok(self.guard.has(caller, rights));
        }
        for right in rights {
            self.guard.require(caller, std::slice::from_ref(right)).map_err(|error| {
                let unnamed = format!("READ on another topic (for {})", right.purpose.unwrap_or_default());
                let is_known = self.guard.may(caller, Operation::Describe, right.resource());
                if is_known { error } else { Denied::new(caller, unnamed).into() }
            })?;
        }
        Ok(true)
    }

    /// Returns the rights to see what a connector has read from these topics.
    async fn rights(&self, image: &Image, caller: &Caller, connector: &Connector, topics: &[String]) -> Vec<Right> {
        let owners = image.linked(&Relation::OwnerOfConnector(connector.name.clone()));
        let is_only_owner = connector.spec.owner.is_some()
            && caller.client().is_some_and(|client| owners.iter().all(|owner| *owner == client.principal));
        let mut rights = Vec::new();
        for topic in topics {
            rights.extend(rights::to_read(image, RecordHolder::Topic(topic), "records in the table"));
            let mut on_sources = Vec::new();
            for source in image.linked(&Relation::SourceOf(topic.clone())) {
                let purpose = "what a view has shown to the owner of the table's connector";
                on_sources.push(Right::topic(Operation::Read, &source).needed_for(purpose));
            }
            if !is_only_owner && !self.guard.has(caller, &on_sources) && !self.is_same_for_all(image, topic).await {
                rights.append(&mut on_sources);
            }
        }
        rights
    }

    /// Returns true if it is certain that a view shows all its readers the same records.
    async fn is_same_for_all(&self, image: &Image, name: &str) -> bool {
        let view = image.topic(name).filter(|topic| topic.view_of.is_some());
        let (Some(view), Some(io), Some(plugins)) = (view, &self.io, &self.plugins) else { return false };
        // Only a plugin that has started can tell, and nobody may have read the view on this node.
        let running = io.partitions.topic(view.id).and_then(|topic| topic.view());
        if let Some(running) = running.filter(|it| it.stage.uses_caller() == it.stage.may_use_caller()) {
            return !running.stage.uses_caller();
        }
        for attachment in &view.attachments {
            if plugins.uses_caller(name, attachment).await.unwrap_or(true) {
                return false;
            }
        }
        true
    }
}
