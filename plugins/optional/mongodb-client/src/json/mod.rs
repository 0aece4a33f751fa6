//! Converts between BSON and JSON.
//!
//! The crate `bson` does that too, but through two trees, without the legacy form that Debezium writes, and not with the
//! spaces and escapes of Java's driver. Those count, because a key must keep its bytes to keep its partition.

mod read;
mod text;
mod wrapper;
mod write;

pub use read::{read, read_json};
pub use write::{Dialect, Writer};

use std::fmt;

/// The reason why a value cannot be converted. It names the field, and never has a value.
#[derive(Debug, PartialEq, Eq)]
pub struct ValueError {
    path: String,
    reason: String,
}

impl ValueError {
    pub fn new(reason: impl fmt::Display) -> Self {
        Self { path: String::new(), reason: reason.to_string() }
    }

    /// Adds the field or the index that contains the value.
    #[must_use]
    pub fn within(self, name: impl fmt::Display) -> Self {
        let separator = if self.path.is_empty() { "" } else { "." };
        Self { path: format!("{name}{separator}{}", self.path), ..self }
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field {}: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for ValueError {}

impl From<json_scan::ValueError> for ValueError {
    fn from(error: json_scan::ValueError) -> Self {
        Self::new(error)
    }
}

impl From<bson::error::Error> for ValueError {
    fn from(error: bson::error::Error) -> Self {
        Self::new(format_args!("invalid BSON: {}", error.kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_TYPES: &str = concat!(
        r#"{"i": {"$numberInt": "1"},"l": {"$numberLong": "2"},"d": [{"$numberDouble": "1.0E+10"},{"$numberDouble": "NaN"},"#,
        r#"{"$numberDouble": "-Infinity"},{"$numberDouble": "-0.0"}],"s": "NaN \"é\ud83d\ude00\n","#,
        r#""o": {"$oid": "0123456789abcdef01234567"},"t": {"$date": {"$numberLong": "100"}},"#,
        r#""b": {"$binary": {"base64": "AQI=","subType": "8A"}},"n": {"$numberDecimal": "1.50"},"#,
        r#""r": {"$regularExpression": {"pattern": "a","options": "i"}},"ts": {"$timestamp": {"t": 4294967295,"i": 1}},"#,
        r#""x": [{"$minKey": 1},{"$maxKey": 1},{"$undefined": true},{"$symbol": "s"},{"$code": "c"},null,true,{},[]],"#,
        r#""c": {"$code": "c","$scope": {"a": "b"}},"q": {"$regex": "a"}}"#,
    );

    fn written(dialect: Dialect, json: &str) -> String {
        Writer::new(dialect).text(read(json.as_bytes()).unwrap().as_raw_bson_ref()).unwrap()
    }

    #[test]
    fn all_types_return_from_the_canonical_and_the_legacy_form() {
        assert_eq!(written(Dialect::Canonical, ALL_TYPES), ALL_TYPES);
        assert_eq!(written(Dialect::Canonical, &written(Dialect::Legacy, ALL_TYPES)), ALL_TYPES);
        let pointer = r#"{"$dbPointer": {"$ref": "a.b","$id": {"$oid": "0123456789abcdef01234567"}}}"#;
        assert_eq!(written(Dialect::Canonical, pointer), pointer);
    }

    #[test]
    fn a_number_gets_the_smallest_type_that_keeps_it() {
        let expected =
            r#"[1,{"$numberLong": "3000000000"},{"$numberDecimal": "18446744073709551615"},1.0,0.001,1.0E-4]"#;
        assert_eq!(written(Dialect::Legacy, "[1,3000000000,18446744073709551615,1.0,1e-3,1e-4]"), expected);
    }

    #[test]
    fn an_error_names_the_field() {
        for value in ["1e999", r#"{"$oid":"x"}"#, r#"{"$date":"2020-01-01T00:00:00.0001Z"}"#, r#"{"\u0000":1}"#] {
            let error = read(format!(r#"{{"a":[0,{value}]}}"#).as_bytes()).unwrap_err();
            assert!(error.to_string().starts_with("field a.1: "), "{error}");
        }
    }

    #[test]
    fn a_document_that_would_be_read_as_another_type_is_refused() {
        let document = bson::rawbson!({ "a": { "$numberLong": "1" } });
        let error = Writer::new(Dialect::Legacy).text(document.as_raw_bson_ref()).unwrap_err();
        assert!(error.to_string().starts_with("field a: "), "{error}");
    }
}
