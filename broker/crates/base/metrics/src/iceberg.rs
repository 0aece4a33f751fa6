//! Metrics of the Iceberg tables that this node writes.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

const GAUGES: [(&str, &str); 4] = [
    ("millrace_iceberg_data_files", "Data files in the current snapshot of a table"),
    ("millrace_iceberg_delete_files", "Delete files in the current snapshot of a table"),
    ("millrace_iceberg_size_bytes", "Size of the files in the current snapshot of a table"),
    ("millrace_iceberg_snapshot_timestamp_seconds", "Time of the current snapshot of a table"),
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TableLabels {
    connector: String,
    table: String,
}

/// The current snapshot of a table.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotSample {
    /// The number of its data files.
    pub data_files: i64,
    /// The number of its delete files.
    pub delete_files: i64,
    /// The size of all these files.
    pub bytes: i64,
    /// Its time, in milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// The series of all tables, in the order of [`GAUGES`].
#[derive(Clone, Debug, Default)]
pub(crate) struct IcebergFamilies([Family<TableLabels, Gauge>; 4]);

impl IcebergFamilies {
    pub(crate) fn register(&self, registry: &mut Registry) {
        GAUGES.iter().zip(&self.0).for_each(|((name, help), family)| registry.register(*name, *help, family.clone()));
    }

    pub(crate) fn of(&self, connector: String, table: String) -> IcebergMetrics {
        IcebergMetrics { families: self.clone(), labels: TableLabels { connector, table } }
    }
}

/// The series of one table. They are removed when this is dropped.
#[derive(Debug)]
pub struct IcebergMetrics {
    families: IcebergFamilies,
    labels: TableLabels,
}

impl IcebergMetrics {
    /// Sets the series.
    pub fn set(&self, SnapshotSample { data_files, delete_files, bytes, timestamp_ms }: SnapshotSample) {
        for (family, value) in self.families.0.iter().zip([data_files, delete_files, bytes, timestamp_ms / 1000]) {
            family.get_or_create_owned(&self.labels).set(value);
        }
    }
}

impl Drop for IcebergMetrics {
    fn drop(&mut self) {
        for family in &self.families.0 {
            family.remove(&self.labels);
        }
    }
}
