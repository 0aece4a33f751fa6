//! Rows, keys and Parquet files.

use super::generate::{Generator, read, readers, show, write};
use super::schema_of;
use crate::*;
use std::collections::BTreeSet;

fn widen(fields: &mut [Field]) {
    for field in fields {
        match &mut field.of {
            of @ Type::Int => *of = Type::Long,
            of @ Type::Float => *of = Type::Double,
            Type::Decimal { precision, .. } => *precision = 38,
            Type::Struct(inner) => inner.push(Field::new(FieldId::UNASSIGNED, "new", Type::String, false)),
            _ => {}
        }
        widen(field.of.fields_mut());
    }
}

/// Returns a field without some of its inner fields and with the others reversed.
/// In `field`, the dropped ones lose their names.
fn project(field: &mut Field, random: &mut Generator) -> Field {
    let mut result = field.clone();
    let inner = Vec::from_iter(field.of.fields_mut().iter_mut().map(|it| project(it, random)));
    result.of.fields_mut().clone_from_slice(&inner);
    if let Type::Struct(kept) = &mut result.of {
        for position in (0..kept.len()).rev().filter(|_| random.below(3) == 0) {
            kept.remove(position);
            field.of.fields_mut()[position].name.clear();
        }
        kept.reverse();
    }
    result
}

fn keys(schema: &Schema, ids: &[FieldId], rows: &Rows) -> Vec<Vec<u8>> {
    let (columns, mut keys) = (KeyColumns::new(schema, ids).unwrap(), vec![Vec::new(); rows.len()]);
    rows.roots().iter().zip(&mut keys).for_each(|(row, key)| columns.write(rows, *row, key));
    keys
}

fn check_metrics(schema: &Schema, rows: &Rows, metrics: &Metrics) {
    for (_, field) in schema.all_fields() {
        let Some(path) = schema.path(field.id).filter(|_| field.of.is_primitive()) else { continue };
        let [lower, upper] = metrics.bounds(field.id).map(|it| Literal::from_bytes(it?, &field.of));
        let (mut nulls, mut nans, mut value) = (0, 0, Literal::Null);
        for row in rows.roots() {
            Transform::Identity.apply(rows, rows.at(*row, &path), &field.of, &mut value);
            match value {
                Literal::Null => nulls += 1,
                _ if value.is_nan() => nans += 1,
                _ if lower.is_none() => {}
                _ => assert!((lower.as_ref().unwrap()..=upper.as_ref().unwrap()).contains(&&value), "{value:?}"),
            }
        }
        assert!(field.of == Type::Uuid || upper.is_none() == (nans > 0 || nulls == rows.len() as u64));
        assert!(metrics.value_counts.contains(&(field.id, rows.len() as u64)));
        assert!(metrics.null_value_counts.contains(&(field.id, nulls)));
        assert_eq!(
            metrics.nan_value_counts.contains(&(field.id, nans)),
            matches!(field.of, Type::Float | Type::Double)
        );
    }
}

#[test]
fn generated_rows_are_read_back_also_after_an_evolution() {
    for seed in 0..120 {
        println!("seed {seed}");
        let (mut random, mut rows, mut copy) = (Generator(seed), Rows::default(), Rows::default());
        let (schema, count, variety) = (random.schema(), random.below(70), 1 << random.below(9));
        assert_eq!(serde_json::from_value::<Schema>(schema.to_value()).unwrap(), schema);
        random.push_rows(&schema, count, variety, &mut rows);
        rows.roots().iter().for_each(|row| _ = copy.copy_row(&rows, *row));
        let ((bytes, file), expected) = (write(&schema, &copy), show(&schema, &rows));
        assert_eq!(show(&schema, &read(&bytes, &schema).unwrap()), expected);

        let mut wider = schema.clone();
        widen(&mut wider.fields);
        wider.assign_ids(schema.highest_field_id());
        let (wider_bytes, wider_file) = write(&wider, &rows);
        assert_eq!(show(&wider, &read(&wider_bytes, &wider).unwrap()), expected);
        check_metrics(&schema, &rows, &file.metrics);
        check_metrics(&wider, &rows, &wider_file.metrics);

        let ids = Vec::from_iter(schema.fields.iter().rev().step_by(2).map(|it| it.id));
        let selected = wider.select(&ids);
        assert_eq!(keys(&selected, &ids, &read(&bytes, &selected).unwrap()), keys(&schema, &ids, &rows));

        let mut root = Field::new(FieldId(0), "root", Type::Struct(wider.fields), true);
        let projection = Schema::new(project(&mut root, &mut random).of.fields().into());
        assert_eq!(
            show(&projection, &read(&bytes, &projection).unwrap()),
            show(&Schema::new(root.of.fields().into()), &rows)
        );
    }
}

#[test]
fn keys_differ_unless_their_values_are_equal() {
    let (schema, mut rows) = (schema_of(&[("a", "string"), ("b", "string"), ("c", "double")]), Rows::default());
    let texts = [Cell::Null, rows.add_bytes(b""), rows.add_bytes(b"\x01"), rows.add_bytes(b"\x01\x01")];
    for (a, b) in texts.iter().flat_map(|a| texts.map(|b| (*a, b))) {
        for c in [0.0, -0.0, f64::NAN, -f64::NAN, 1.0] {
            let row = rows.add_cells(&[a, b, Cell::Float(c)]);
            rows.push(row);
        }
    }
    assert_eq!(BTreeSet::from_iter(keys(&schema, &[1, 2, 3].map(FieldId), &rows)).len(), 4 * 4 * 3);
}

#[test]
fn a_column_outgrows_its_dictionary_and_rows_can_be_skipped() {
    let (mut schema, mut rows) = (schema_of(&[("a", "long"), ("b", "boolean")]), Rows::default());
    schema.fields.push(Field::new(FieldId::UNASSIGNED, "c", Type::list(Type::Int, false), false));
    schema.assign_ids(FieldId(2));
    for variety in [3, 700, usize::MAX] {
        Generator(1).push_rows(&schema, 22_000, variety, &mut rows);
    }
    let ((bytes, file), ids) = (write(&schema, &rows), [1, 2, 3].map(FieldId));
    let expected = keys(&schema, &ids, &rows);
    assert!(keys(&schema, &ids, &read(&bytes, &schema).unwrap()) == expected);
    check_metrics(&schema, &rows, &file.metrics);

    let (mut reader, mut found) = (readers(&bytes, &schema).unwrap().remove(0), Rows::default());
    let positions = [0, 1, 9, 1024, 5000, 5003, 65_999];
    for position in positions {
        reader.skip_to(position as u64).unwrap();
        reader.read(&mut found, 1, usize::MAX).unwrap();
    }
    assert_eq!(keys(&schema, &ids, &found), positions.map(|it| expected[it].clone()));
    assert!(reader.skip_to(5).is_err());
}

#[test]
fn large_values_are_written_and_read_in_bounded_parts() {
    let (schema, mut rows) = (schema_of(&[("id", "long"), ("blob", "binary")]), Rows::default());
    let (blob, mut writer) = (rows.add_bytes(&vec![0xff; 1 << 20]), ParquetWriter::new(&schema).unwrap());
    for id in 0..40 {
        let row = rows.add_cells(&[Cell::Integer(id), blob]);
        writer.write(&rows, &[row]).unwrap();
        assert!((1 << 20..6 << 20).contains(&writer.buffered_size()));
    }
    let (bytes, file) = writer.finish(String::new(), 0, Partition::default()).unwrap();
    assert_eq!((file.split_offsets.len(), file.split_offsets[0]), (2, 4));
    assert_eq!(file.metrics.bounds(FieldId(2)), [Some(&[0xff; 16][..]), None]);
    let ids = schema.select(&[FieldId(1)]);
    check_metrics(&ids, &read(&bytes, &ids).unwrap(), &file.metrics);
    let mut second = readers(&bytes, &schema).unwrap().remove(1);
    assert_eq!(second.read(&mut rows, 100, 3 << 20), Ok(3));
    assert_eq!(rows.get(rows.roots()[0], 0), Cell::Integer(32));
}

#[test]
fn a_row_that_does_not_fit_fails_the_file() {
    let mut rows = Rows::default();
    let (hundred, large) = (rows.add_decimal(-100), Cell::Integer(1 << 31));
    for (of, cell) in
        [("int", large), ("string", large), ("decimal(2,0)", hundred), ("fixed[2]", hundred), ("int", Cell::Null)]
    {
        let mut schema = schema_of(&[("a", of)]);
        schema.fields[0].required = true;
        let (mut writer, row) = (ParquetWriter::new(&schema).unwrap(), rows.add_cells(&[cell]));
        assert!(writer.write(&rows, &[row]).unwrap_err().to_string().contains("`a`"));
        assert!(writer.finish(String::new(), 0, Partition::default()).is_err());
    }
    let wider = rows.add_cells(&[large, large]);
    assert!(ParquetWriter::new(&schema_of(&[("a", "long")])).unwrap().write(&rows, &[wider]).is_err());
}

#[test]
fn position_deletes_are_sorted_and_have_whole_paths_as_bounds() {
    let [a, b, c] = ["a", "b", "c"].map(|name| format!("s3://{}{name}", "folder/".repeat(20)));
    let mut writer = PositionDeleteWriter::new().unwrap();
    writer.write(&b, [3, 9]).unwrap();
    assert!(writer.write(&b, [9]).is_err() && writer.write(&a, [10]).is_err());
    writer.write(&c, [0]).unwrap();
    let (bytes, file) = writer.finish(String::new(), 0, Partition::default()).unwrap();
    let rows = read(&bytes, &position_delete_schema()).unwrap();
    let deletes = Vec::from_iter(rows.roots().iter().map(|row| position_delete(&rows, *row).unwrap()));
    assert_eq!(deletes, [(&*b, 3), (&*b, 9), (&*c, 0)]);
    assert_eq!(file.metrics.bounds(crate::data::deletes::FILE_PATH), [Some(b.as_bytes()), Some(c.as_bytes())]);
    assert_eq!(file.content, crate::Content::PositionDeletes);
    assert_eq!(file.referenced_data_file, None);
}

#[test]
fn a_page_cannot_claim_any_size() {
    let (schema, mut rows) = (schema_of(&[("a", "long")]), Rows::default());
    Generator(1).push_rows(&schema, 10, usize::MAX, &mut rows);
    let mut bytes = write(&schema, &rows).0.to_vec();
    bytes[7..12].copy_from_slice(&[0xfe, 0xff, 0xff, 0xff, 0x0f]);
    assert!(read(&bytes, &schema).err().unwrap().to_string().contains("claims more than 256 MiB"));
}
