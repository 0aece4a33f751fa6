//! How the rows of a table are divided into partitions.
//!
//! ```text
//! "day(ts)" ─parse─▶ PartitionTerm ─with a schema─▶ PartitionSpec ─▶ Partitioner ─for a row─▶ Partition
//! ```

use crate::error::{FormatError, Result};
use crate::{FieldId, Literal, Rows, Schema, Span, Transform, Type};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The ids of partition fields begin after this one.
pub(crate) const NO_PARTITION_FIELD: FieldId = FieldId(999);

/// A partition field as users write it: `region`, `day(ts)`, `bucket(16, id)` or `truncate(4, address.zip)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionTerm {
    /// The transform.
    pub transform: Transform,
    /// The full name of the column.
    pub column: String,
}

impl std::str::FromStr for PartitionTerm {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        let (name, arguments) = text.strip_suffix(')').and_then(|it| it.split_once('(')).unwrap_or(("identity", text));
        // Spark also writes `days(ts)`, and Trino writes `bucket(id, 16)`.
        let name = name.trim().trim_end_matches(['s', 'S']);
        let (transform, column) = match arguments.split_once(',').map(|(a, b)| (a.trim(), b.trim())) {
            Some((number, column)) if number.parse::<i64>().is_ok() => (format!("{name}[{number}]"), column),
            Some((column, number)) => (format!("{name}[{number}]"), column),
            None => (name.to_owned(), arguments.trim()),
        };
        let transform = Transform::from(transform);
        if matches!(transform, Transform::Unknown(_)) || column.is_empty() || column.contains(['(', ')', ',']) {
            return Err(FormatError::Invalid(format!(
                "`{text}` is not a partition field; write COLUMN, year(COLUMN), month(COLUMN), day(COLUMN), \
                 hour(COLUMN), bucket(N, COLUMN) or truncate(N, COLUMN), with an N of at least 1"
            )));
        }
        Ok(Self { transform, column: column.to_owned() })
    }
}

impl fmt::Display for PartitionTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, column) = (self.transform.name(), &self.column);
        match self.transform {
            Transform::Identity => f.write_str(column),
            Transform::Bucket(number) | Transform::Truncate(number) => write!(f, "{name}({number}, {column})"),
            _ => write!(f, "{name}({column})"),
        }
    }
}

impl PartitionTerm {
    /// Parses terms that are separated by commas.
    ///
    /// # Errors
    /// Fails if one of them is not valid.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        let mut is_in_call = false;
        let terms = text.split(|character| {
            is_in_call = character == '(' || is_in_call && character != ')';
            character == ',' && !is_in_call
        });
        terms.filter(|it| !it.trim().is_empty()).map(str::parse).collect()
    }

    fn refused(&self, reason: &str) -> FormatError {
        FormatError::Invalid(format!("the table cannot be partitioned by `{self}`: {reason}"))
    }

    /// Returns a name that no other column or partition field has.
    fn field_name(&self, schema: &Schema, taken: &[PartitionField]) -> String {
        let mut name = match self.transform {
            Transform::Identity => self.column.clone(),
            Transform::Bucket(count) => format!("{}_bucket_{count}", self.column),
            Transform::Truncate(width) => format!("{}_trunc_{width}", self.column),
            _ => format!("{}_{}", self.column, self.transform),
        };
        while name != self.column && schema.field_named(&name).is_some() || taken.iter().any(|it| it.name == name) {
            name.push('_');
        }
        name
    }
}

/// A field of a [`PartitionSpec`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionField {
    /// The column that it is derived from.
    pub source_id: FieldId,
    /// Its id, which is the same in all specs of the table.
    pub field_id: FieldId,
    /// Its name.
    pub name: String,
    /// Its transform.
    pub transform: Transform,
}

/// One version of the partitioning of a table. The default has no fields, so that all rows are in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionSpec {
    /// Its id among the specs of the table, which the catalog assigns.
    #[serde(default)]
    pub spec_id: i32,
    /// Its fields.
    pub fields: Vec<PartitionField>,
}

impl PartitionSpec {
    /// Returns the spec of a new table. For another table, see [`crate::TableMetadata::spec_for`].
    ///
    /// # Errors
    /// Fails if a column is missing, a transform does not apply to its column, or a term is redundant.
    pub fn new(terms: &[PartitionTerm], schema: &Schema) -> Result<Self> {
        Self::after(&[], NO_PARTITION_FIELD, terms, schema)
    }

    pub(crate) fn after(earlier: &[Self], mut last: FieldId, terms: &[PartitionTerm], schema: &Schema) -> Result<Self> {
        let mut known = Vec::from_iter(earlier.iter().rev().flat_map(|it| it.fields.iter().cloned()));
        let mut fields = Vec::<PartitionField>::new();
        for term in terms {
            let source = schema.field_named(&term.column).ok_or_else(|| term.refused("it has no such column"))?;
            let (source_id, transform) = (source.id, term.transform.clone());
            // Iceberg 1.12 for Java reads such a value of a manifest as if it had a length prefix.
            if matches!((&transform, &source.of), (Transform::Identity, Type::Fixed(_))) {
                return Err(term.refused("Java's readers fail on partitions of a fixed type; use bucket(N, COLUMN)"));
            }
            let mut others = fields.iter().filter(|it| it.source_id == source_id).map(|it| &it.transform);
            if others.any(|other| *other == transform || other.is_of_time() && transform.is_of_time()) {
                return Err(term.refused("another partition field makes it redundant; keep only the finer one"));
            }
            let same = known.iter().find(|it| it.source_id == source_id && it.transform == transform);
            let field = same.cloned().unwrap_or_else(|| {
                last.0 = last.0.saturating_add(1);
                PartitionField { source_id, field_id: last, name: term.field_name(schema, &known), transform }
            });
            known.push(field.clone());
            fields.push(field);
        }
        let spec = Self { spec_id: Self::id_among(earlier, &fields), fields };
        Partitioner::new(&spec, schema).map(|_| spec)
    }

    /// Returns the id of the spec with these fields, or else the next id.
    pub(crate) fn id_among(specs: &[Self], fields: &[PartitionField]) -> i32 {
        let next = specs.iter().map(|it| it.spec_id.saturating_add(1)).max().unwrap_or(0);
        specs.iter().find(|it| it.fields == fields).map_or(next, |it| it.spec_id)
    }

    /// Returns its fields as users write them.
    pub fn terms(&self, schema: &Schema) -> Vec<PartitionTerm> {
        self.fields.iter().map(|field| field.term(schema)).collect()
    }
}

impl PartitionField {
    fn term(&self, schema: &Schema) -> PartitionTerm {
        let column = schema.name_of(self.source_id).unwrap_or_else(|| self.name.clone());
        PartitionTerm { transform: self.transform.clone(), column }
    }
}

/// The values of the fields of a spec. The default is the one partition of a spec without fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition(pub Vec<Literal>);

/// Computes the partitions of the rows of one schema.
#[derive(Clone, Debug)]
pub struct Partitioner(Vec<(Transform, Vec<usize>, Type)>);

impl Partitioner {
    /// Creates it.
    ///
    /// # Errors
    /// Fails if a column is missing, or a transform does not apply to its column.
    pub fn new(spec: &PartitionSpec, schema: &Schema) -> Result<Self> {
        let fields = spec.fields.iter().map(|field| {
            let refused = |reason: &str| Err(field.term(schema).refused(reason));
            match (schema.field(field.source_id), schema.path(field.source_id)) {
                (None, _) if field.transform == Transform::Void => Ok((Transform::Void, Vec::new(), Type::Int)),
                (None, _) => refused("it has no such column"),
                (_, None) => refused("the column is within a list or a map"),
                (Some(source), _) if field.transform.result_type(&source.of).is_none() => {
                    refused(&format!("the transform does not apply to the type {}", source.of))
                }
                (Some(source), Some(path)) => Ok((field.transform.clone(), path, source.of.clone())),
            }
        });
        fields.collect::<Result<_>>().map(Self)
    }

    /// Sets `partition` to that of a row, and reuses its memory.
    pub fn partition(&self, rows: &Rows, row: Span, partition: &mut Partition) {
        partition.0.resize(self.0.len(), Literal::Null);
        for ((transform, path, source), value) in self.0.iter().zip(&mut partition.0) {
            transform.apply(rows, rows.at(row, path), source, value);
        }
    }

    /// Groups a selection of rows by partition, and keeps their order.
    pub fn split(&self, rows: &Rows, selection: &[Span]) -> BTreeMap<Partition, Vec<Span>> {
        let (mut groups, mut partition) = (BTreeMap::<_, Vec<_>>::new(), Partition::default());
        for &row in selection {
            self.partition(rows, row, &mut partition);
            match groups.get_mut(&partition) {
                Some(group) => group.push(row),
                None => drop(groups.insert(partition.clone(), vec![row])),
            }
        }
        groups
    }
}
