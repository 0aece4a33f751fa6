//! The columns for the key, the headers, the timestamp and the place of a record.

use crate::mapping::OpenedRecord;
use crate::plan::Plan;
use crate::read::{Reader, Result};
use crate::shape::{Member, Shape};
use crate::source::Body;
use crate::{RecordColumn, evolve, key};
use millrace_iceberg_format::{Cell, Field, Rows, Type};
use millrace_model::Timestamp;
use millrace_model::record::encode::HeaderSource;
use millrace_schema::ValueError;

/// A record column that the table has.
#[derive(Debug)]
pub(crate) struct RecordColumnPlan {
    pub column: RecordColumn,
    pub position: usize,
    plan: Plan,
}

impl RecordColumn {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// Adds or widens its column. `identifies` is true if that is in the key of the table.
    pub(crate) fn add_to(
        self,
        columns: &mut Vec<Field>,
        record: &OpenedRecord<'_>,
        declared: &Shape,
        identifies: bool,
    ) -> Result<()> {
        let present = self.position(columns).and_then(|at| columns.get(at)).map(|it| &it.of);
        let shape = match (self, record.key_shape(), present) {
            (Self::Key, _, Some(Type::String)) | (Self::Key, Shape::Unknown, Some(_)) | (Self::Value, _, Some(_)) => {
                return Ok(());
            }
            (Self::Key, ..) if record.key.is_some_and(|key| is_binary(key.body)) => Shape::plain(Type::Binary),
            // In a topic with schemas, the first key decides the type.
            (Self::Key, ..) if !identifies && record.key.is_none() && *record.row_shape() != Shape::Unknown => {
                return Ok(());
            }
            (Self::Key, shape @ Shape::Scalar(of, _), _) if key::can_identify(of) => shape.clone(),
            (Self::Key, shape, _) if !identifies && *shape != Shape::Unknown => shape.clone(),
            _ => self.shape(),
        };
        if let Some(needed) = present.and_then(|of| self.other_type_than(of)) {
            let reason = format!(
                "its column must have the type {needed}; remove it from record.columns, or write to a new table"
            );
            return Err(ValueError::new(reason).in_field(self.name()));
        }
        evolve::fields(columns, &[Member::new(self.name(), shape)], declared)
    }

    /// Returns its shape, unless a key or a declaration gives it another.
    pub(crate) fn shape(self) -> Shape {
        match self {
            Self::Key | Self::Value | Self::Topic => Shape::plain(Type::String),
            Self::Headers => {
                let parts = [("key", Type::String), ("value", Type::Binary)];
                Shape::List(Shape::Struct(parts.map(|(name, of)| Member::new(name, Shape::plain(of))).into()).into())
            }
            Self::Timestamp => Shape::plain(Type::Timestamptz),
            Self::Partition => Shape::plain(Type::Int),
            Self::Offset => Shape::plain(Type::Long),
        }
    }

    /// Returns the type that it needs, unless it can be written to a column of this one.
    fn other_type_than(self, of: &Type) -> Option<&'static str> {
        let is_header = |of: &Type| {
            matches!(of, Type::Struct(fields) if matches!(&fields[..],
                [Field { of: Type::String, .. }, Field { of: Type::Binary, required: false, .. }]))
        };
        match (self, of) {
            (Self::Key | Self::Value, _)
            | (Self::Topic, Type::String)
            | (Self::Timestamp, Type::Timestamptz)
            | (Self::Partition, Type::Int | Type::Long)
            | (Self::Offset, Type::Long) => None,
            (Self::Headers, Type::List(element)) if is_header(&element.of) => None,
            (Self::Headers, _) => Some("list<struct<key: string, value: optional binary>>"),
            (Self::Topic, _) => Some("string"),
            (Self::Timestamp, _) => Some("timestamptz"),
            (Self::Partition, _) => Some("int"),
            (Self::Offset, _) => Some("long"),
        }
    }

    fn position(self, columns: &[Field]) -> Option<usize> {
        columns.iter().position(|it| it.name.eq_ignore_ascii_case(self.name()))
    }

    /// Returns its plan, if the table has its column.
    pub(crate) fn plan(
        self,
        columns: &[Field],
        record: &OpenedRecord<'_>,
        declared: &Shape,
    ) -> Option<RecordColumnPlan> {
        let position = self.position(columns)?;
        let shape = if self == Self::Key { record.key_shape() } else { &Shape::Unknown };
        let plan = Plan::new(&columns.get(position)?.of, shape, declared.member(self.name()));
        Some(RecordColumnPlan { column: self, position, plan })
    }
}

impl RecordColumnPlan {
    #[inline]
    pub fn read(
        &self,
        reader: &mut Reader<'_>,
        OpenedRecord { record, key, value, .. }: &OpenedRecord<'_>,
    ) -> Result<Cell> {
        let cell = match self.column {
            RecordColumn::Key => key.map_or(Ok(Cell::Null), |it| reader.whole(it.body, &self.plan)),
            RecordColumn::Value => value.map_or(Ok(Cell::Null), |it| reader.whole(it.body, &self.plan)),
            RecordColumn::Headers => headers(record.headers, reader.rows),
            RecordColumn::Timestamp if record.timestamp == Timestamp::NONE => Ok(Cell::Null),
            RecordColumn::Timestamp => (record.timestamp.get().checked_mul(1000).map(Cell::Integer))
                .ok_or_else(|| ValueError::new("it is outside of the range of a timestamptz")),
            RecordColumn::Topic => Ok(reader.rows.add_bytes(record.topic.as_bytes())),
            RecordColumn::Partition => Ok(Cell::Integer(record.partition.get().into())),
            RecordColumn::Offset => Ok(Cell::Integer(record.offset.get())),
        };
        cell.map_err(|error| error.in_field(self.column.name()))
    }
}

/// Returns true for bytes that are no text. Small numbers of Kafka's serializers are valid UTF-8, but have zeros.
fn is_binary(key: Body<'_>) -> bool {
    matches!(key, Body::Plain(bytes) if bytes.contains(&0) || str::from_utf8(bytes).is_err())
}

fn headers(headers: HeaderSource<'_>, rows: &mut Rows) -> Result<Cell> {
    let pairs = headers.to_pairs();
    let list = rows.reserve(pairs.len());
    for (index, (name, value)) in pairs.into_iter().enumerate() {
        str::from_utf8(name).map_err(|_| ValueError::new("its name is not valid UTF-8").in_element(index))?;
        let parts = [rows.add_bytes(name), value.map_or(Cell::Null, |it| rows.add_bytes(it))];
        let header = Cell::Nested(rows.add_cells(&parts));
        rows.set(list, index, header);
    }
    Ok(Cell::Nested(list))
}
