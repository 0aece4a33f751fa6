//! Generates schemas and rows from a seed, and writes, reads and shows whole files.

use crate::*;
use bytes::Bytes;
use serde_json::Value;

pub const PRIMITIVES: &str = "boolean int long float double decimal(9,2) decimal(18,0) decimal(19,19) decimal(38,5) \
                              date time timestamp timestamptz string uuid fixed[3] binary";

/// SplitMix64.
pub struct Generator(pub u64);

impl Generator {
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    pub fn below(&mut self, end: usize) -> usize {
        self.bits() as usize % end
    }

    pub fn schema(&mut self) -> Schema {
        let mut schema = Schema::new(self.fields(3));
        schema.assign_ids(FieldId(0));
        schema
    }

    fn fields(&mut self, depth: usize) -> Vec<Field> {
        let names = (0..=self.below(2 + 2 * depth)).map(|it| format!("c{it}"));
        names.map(|name| Field::new(FieldId::UNASSIGNED, &name, self.of(depth), self.below(3) == 0)).collect()
    }

    fn of(&mut self, depth: usize) -> Type {
        match (depth, self.below(6)) {
            (1.., 0) => Type::Struct(self.fields(depth - 1)),
            (1.., 1) => Type::list(self.of(depth - 1), self.below(2) == 0),
            (1.., 2) => Type::map(Type::Int, self.of(depth - 1), self.below(2) == 0),
            _ => PRIMITIVES.split(' ').cycle().nth(self.below(1000)).unwrap().parse().unwrap(),
        }
    }

    /// Pushes rows whose columns have at most `variety` values.
    pub fn push_rows(&mut self, schema: &Schema, count: usize, variety: usize, rows: &mut Rows) {
        for _ in 0..count {
            let row = self.cells(&schema.fields, variety, rows);
            rows.push(row);
        }
    }

    fn cells(&mut self, fields: &[Field], variety: usize, rows: &mut Rows) -> Span {
        let mut cells = Vec::from_iter(fields.iter().map(|it| self.cell(it, variety, rows)));
        cells.pop_if(|it| *it == Cell::Null);
        rows.add_cells(&cells)
    }

    fn cell(&mut self, field: &Field, variety: usize, rows: &mut Rows) -> Cell {
        let cells: Vec<_> = match &field.of {
            _ if !field.required && self.below(5) == 0 => return Cell::Null,
            Type::Struct(fields) => return Cell::Nested(self.cells(fields, variety, rows)),
            Type::List(element) => (0..self.below(4)).map(|_| self.cell(element, variety, rows)).collect(),
            Type::Map(entry) => (0..self.below(3) as i64)
                .flat_map(|key| [Cell::Integer(key), self.cell(&entry[1], variety, rows)])
                .collect(),
            of => return Self(self.below(variety) as u64).primitive(of, rows),
        };
        Cell::Nested(rows.add_cells(&cells))
    }

    fn primitive(&mut self, of: &Type, rows: &mut Rows) -> Cell {
        let number = self.bits().cast_signed() >> self.below(40);
        let float = *[f64::NAN, -0.0, 0.0, f64::INFINITY].get(self.below(30)).unwrap_or(&(number as f64 / 7.0));
        let length = match *of {
            Type::Boolean => return Cell::Boolean(number < 0),
            Type::Int => return Cell::Integer(number >> 32),
            Type::Long => return Cell::Integer(number),
            Type::Date => return Cell::Integer(number % 100_000),
            Type::Time => return Cell::Integer(number.rem_euclid(86_400_000_000)),
            Type::Timestamp | Type::Timestamptz => return Cell::Integer(number >> 11),
            Type::Float => return Cell::Float((float as f32).into()),
            Type::Double => return Cell::Float(float),
            Type::Decimal { precision, .. } => {
                return rows.add_decimal(i128::from(number) * i128::from(self.bits()) % 10_i128.pow(precision));
            }
            Type::String => {
                let text = (0..self.below(24)).map(|_| ['a', '"', 'é', '\u{d7ff}', char::MAX][self.below(5)]);
                return rows.add_bytes(String::from_iter(text).as_bytes());
            }
            Type::Uuid => 16,
            Type::Fixed(length) => length as usize,
            _ => self.below(80),
        };
        rows.add_bytes(&Vec::from_iter((0..length).map(|_| [0, 0x61, 0x80, 0xff][self.below(4)])))
    }
}

/// Returns each row as JSON. A struct is an object without its nulls, and without the fields whose name is empty.
pub fn show(schema: &Schema, rows: &Rows) -> Vec<Value> {
    let of = Type::Struct(schema.fields.clone());
    rows.roots().iter().map(|row| show_value(&of, rows, Cell::Nested(*row))).collect()
}

fn show_value(of: &Type, rows: &Rows, cell: Cell) -> Value {
    match (cell, of) {
        (Cell::Null, _) => Value::Null,
        (Cell::Boolean(value), _) => value.into(),
        (Cell::Integer(value), _) => value.into(),
        (Cell::Float(value), _) => value.to_string().into(),
        (Cell::Bytes(span), Type::Decimal { .. }) => rows.decimal(span).unwrap().to_string().into(),
        (Cell::Bytes(span), Type::String) => String::from_utf8_lossy(rows.bytes(span)).into(),
        (Cell::Bytes(span), _) => String::from_iter(rows.bytes(span).iter().copied().map(char::from)).into(),
        (Cell::Nested(span), Type::Struct(fields)) => {
            let present = fields.iter().zip(rows.cells(span)).filter(|it| *it.1 != Cell::Null && !it.0.name.is_empty());
            present.map(|(field, cell)| (&field.name, show_value(&field.of, rows, *cell))).collect()
        }
        (Cell::Nested(span), _) => {
            of.fields().iter().cycle().zip(rows.cells(span)).map(|(it, cell)| show_value(&it.of, rows, *cell)).collect()
        }
    }
}

pub fn write(schema: &Schema, rows: &Rows) -> (Bytes, DataFile) {
    let mut writer = ParquetWriter::new(schema).unwrap();
    writer.write(rows, rows.roots()).unwrap();
    writer.finish("s3://lake/data.parquet".into(), 0, Partition::default()).unwrap()
}

pub fn readers(bytes: &[u8], projection: &Schema) -> Result<Vec<RowGroupReader>, FormatError> {
    let fetch = |range: &std::ops::Range<u64>| Bytes::copy_from_slice(&bytes[range.start as usize..range.end as usize]);
    let size = bytes.len() as u64;
    let mut tail = size - 8..size;
    let file = loop {
        match ParquetFile::open(&fetch(&tail), size, projection)? {
            Footer::Complete(file) => break file,
            Footer::Needs(range) => tail = range,
        }
    };
    let groups = file.row_groups().iter().enumerate();
    groups.map(|(index, group)| file.reader(index, &Vec::from_iter(group.ranges.iter().map(fetch)))).collect()
}

pub fn read(bytes: &[u8], projection: &Schema) -> Result<Rows, FormatError> {
    let mut rows = Rows::default();
    for mut reader in readers(bytes, projection)? {
        assert_eq!(reader.position(), rows.len() as u64);
        while reader.read(&mut rows, 700, 50_000)? > 0 {}
    }
    Ok(rows)
}
