//! Transforms and partition specs.

use super::schema_of;
use crate::Literal::{Bytes, Decimal, Integer};
use crate::*;

fn apply(transform: &str, of: &str, value: Literal) -> Literal {
    let (mut rows, mut result) = (Rows::default(), Literal::Null);
    let cell = match value {
        Integer(value) => Cell::Integer(value),
        Decimal(value) => rows.add_decimal(value),
        Bytes(bytes) => rows.add_bytes(&bytes),
        _ => Cell::Null,
    };
    Transform::from(transform.to_owned()).apply(&rows, cell, &of.parse().unwrap(), &mut result);
    result
}

#[test]
fn buckets_have_the_hashes_of_the_specification() {
    for (of, value, hash) in [
        ("int", Integer(34), 2_017_239_379),
        ("long", Integer(34), 2_017_239_379),
        ("decimal(9,2)", Decimal(1420), -500_754_589),
        ("date", Integer(17_486), -653_330_422),
        ("time", Integer(81_068_000_000), -662_762_989),
        ("timestamp", Integer(1_510_871_468_000_000), -2_047_944_441),
        ("timestamptz", Integer(1_510_871_468_000_001), -1_207_196_810),
        ("string", Bytes("iceberg".into()), 1_210_000_089),
        ("uuid", Bytes(0xf79c_3e09_677c_4bbd_a479_3f34_9cb7_85e7_u128.to_be_bytes().into()), 1_488_055_340),
        ("fixed[4]", Bytes(vec![0, 1, 2, 3]), -188_683_207),
        ("binary", Bytes(vec![0, 1, 2, 3]), -188_683_207),
    ] {
        assert_eq!(apply("bucket[2147483647]", of, value), Integer((hash & i32::MAX).into()), "{of}");
    }
}

#[test]
fn transforms_round_down() {
    for (transform, of, value, expected) in [
        ("truncate[10]", "int", Integer(1), Integer(0)),
        ("truncate[10]", "long", Integer(-1), Integer(-10)),
        ("truncate[50]", "decimal(9,2)", Decimal(1065), Decimal(1050)),
        ("truncate[3]", "string", Bytes("iceberg".into()), Bytes("ice".into())),
        ("truncate[3]", "binary", Bytes(vec![1, 2, 3, 4, 5]), Bytes(vec![1, 2, 3])),
        ("year", "timestamp", Integer(-1), Integer(-1)),
        ("hour", "timestamp", Integer(-3_600_000_001), Integer(-2)),
        ("hour", "timestamp", Integer(i64::MAX), Integer(i32::MAX.into())),
        ("void", "int", Integer(1), Literal::Null),
        ("bucket[2]", "int", Literal::Null, Literal::Null),
    ] {
        assert_eq!(apply(transform, of, value), expected, "{transform} {of}");
    }
}

#[test]
fn months_follow_the_calendar_for_800_years() {
    let mut day = -146_097;
    for year in 1570..2370 {
        let february = 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0));
        for (month, days) in (0..).zip([31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]) {
            for day in [day, day + days - 1] {
                assert_eq!(apply("month", "date", Integer(day)), Integer((year - 1970) * 12 + month));
            }
            day += days;
        }
    }
}

#[test]
fn terms_become_a_spec_or_an_error_with_the_cause() {
    let schema = schema_of(&[("id", "long"), ("ts", "timestamp"), ("ts_day", "string"), ("md5", "fixed[16]")]);
    let spec = |text| PartitionSpec::new(&PartitionTerm::parse_list(text)?, &schema);
    let valid = spec("Days( ts ), bucket(16, id),truncate(id, 4), ts_day").unwrap();
    let terms = Vec::from_iter(valid.terms(&schema).iter().map(ToString::to_string));
    assert_eq!(terms, ["day(ts)", "bucket(16, id)", "truncate(4, id)", "ts_day"]);
    assert_eq!((valid.fields[0].name.as_str(), valid.fields[3].field_id), ("ts_day_", FieldId(1003)));
    for (text, cause) in [
        ("bucket(0, id)", "at least 1"),
        ("md5", "fixed type"),
        ("week(ts)", "not a partition field"),
        ("day(ts", "not a partition field"),
        ("day(id)", "does not apply to the type long"),
        ("day(when)", "no such column"),
        ("day(ts), hour(ts)", "redundant"),
    ] {
        assert!(spec(text).unwrap_err().to_string().contains(cause), "{text}");
    }
}
