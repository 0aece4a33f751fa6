//! The names of types, and the JSON of schemas (appendix C of the specification).

use crate::{Field, FieldId, FormatError, Schema, Type};
use itertools::Itertools as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Value, json};
use std::fmt;

static NAMES: [(&str, Type); 12] = [
    ("boolean", Type::Boolean),
    ("int", Type::Int),
    ("long", Type::Long),
    ("float", Type::Float),
    ("double", Type::Double),
    ("date", Type::Date),
    ("time", Type::Time),
    ("timestamp", Type::Timestamp),
    ("timestamptz", Type::Timestamptz),
    ("string", Type::String),
    ("uuid", Type::Uuid),
    ("binary", Type::Binary),
];

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(f, "decimal({precision}, {scale})"),
            Self::Fixed(length) => write!(f, "fixed[{length}]"),
            Self::List(element) => write!(f, "list<{}>", element.of),
            Self::Map(entry) => {
                let [key, value] = &**entry;
                write!(f, "map<{}, {}>", key.of, value.of)
            }
            Self::Struct(fields) => {
                let fields = fields.iter().map(|it| format!("{}: {}", it.name, it.of)).join(", ");
                write!(f, "struct<{fields}>")
            }
            _ => f.write_str(NAMES.iter().find(|it| it.1 == *self).map_or("", |it| it.0)),
        }
    }
}

impl std::str::FromStr for Type {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        let name = text.trim().to_ascii_lowercase();
        let fixed = || Some(Self::Fixed(name.strip_prefix("fixed[")?.strip_suffix(']')?.trim().parse().ok()?));
        let decimal = || {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
            Some(Self::Decimal { precision: precision.trim().parse().ok()?, scale: scale.trim().parse().ok()? })
        };
        let Some(of) = NAMES.iter().find(|it| it.0 == name).map(|it| it.1.clone()).or_else(fixed).or_else(decimal)
        else {
            let names = NAMES.iter().map(|it| it.0).join(", ");
            return Err(FormatError::Invalid(format!(
                "`{text}` is not a type; use {names}, decimal(P, S) or fixed[N]"
            )));
        };
        of.defect().map_or(Ok(of), |defect| Err(FormatError::Invalid(format!("`{text}` is not valid: {defect}"))))
    }
}

fn type_to_json(of: &Type) -> Value {
    match of {
        Type::Struct(fields) => json!({"type": "struct", "fields": fields_to_json(fields)}),
        Type::List(it) => {
            let element = type_to_json(&it.of);
            json!({"type": "list", "element-id": it.id, "element": element, "element-required": it.required})
        }
        Type::Map(entry) => {
            let [key, value] = &**entry;
            json!({
                "type": "map", "key-id": key.id, "key": type_to_json(&key.of),
                "value-id": value.id, "value": type_to_json(&value.of), "value-required": value.required,
            })
        }
        primitive => primitive.to_string().into(),
    }
}

fn fields_to_json(fields: &[Field]) -> Value {
    Value::from_iter(fields.iter().map(|it| {
        let mut json = json!({"id": it.id, "name": it.name, "required": it.required, "type": type_to_json(&it.of)});
        if let (Some(doc), Some(members)) = (&it.doc, json.as_object_mut()) {
            members.insert("doc".into(), doc.as_str().into());
        }
        json
    }))
}

fn member<'a>(json: &'a Value, name: &str) -> &'a Value {
    json.get(name).unwrap_or(&Value::Null)
}

fn parse_member<'a, T: Deserialize<'a>>(json: &'a Value, name: &str) -> Result<T, String> {
    T::deserialize(member(json, name)).map_err(|error| format!("`{name}` of a schema: {error}"))
}

fn type_from_json(json: &Value) -> Result<Type, String> {
    if let Some(name) = json.as_str() {
        return name.parse().map_err(|error: FormatError| error.to_string());
    }
    let part = |name: &str| -> Result<Field, String> {
        let required = name == "key" || parse_member(json, &format!("{name}-required"))?;
        Ok(Field::new(parse_member(json, &format!("{name}-id"))?, name, type_from_json(member(json, name))?, required))
    };
    match parse_member(json, "type")? {
        "struct" => fields_from_json(json).map(Type::Struct),
        "list" => Ok(Type::List(Box::new(part("element")?))),
        "map" => Ok(Type::Map(Box::new([part("key")?, part("value")?]))),
        other => Err(format!("`{other}` is not a nested type")),
    }
}

fn fields_from_json(json: &Value) -> Result<Vec<Field>, String> {
    let field = |json: &Value| {
        let name: String = parse_member(json, "name")?;
        if ["initial-default", "write-default"].iter().any(|it| !member(json, it).is_null()) {
            return Err(format!("the column `{name}` has a default value, which format version 2 does not allow"));
        }
        let (id, required, doc) =
            (parse_member(json, "id")?, parse_member(json, "required")?, parse_member(json, "doc")?);
        Ok(Field { id, name, of: type_from_json(member(json, "type"))?, required, doc })
    };
    member(json, "fields").as_array().ok_or("a struct has no `fields`")?.iter().map(field).collect()
}

impl Schema {
    /// Returns its JSON.
    pub fn to_value(&self) -> Value {
        json!({
            "type": "struct", "schema-id": self.schema_id,
            "identifier-field-ids": self.identifier_field_ids, "fields": fields_to_json(&self.fields),
        })
    }

    fn from_value(json: &Value) -> Result<Self, String> {
        Ok(Self {
            schema_id: parse_member::<Option<i32>>(json, "schema-id")?.unwrap_or(0),
            identifier_field_ids: parse_member::<Option<Vec<FieldId>>>(json, "identifier-field-ids")?
                .unwrap_or_default(),
            fields: fields_from_json(json)?,
        })
    }
}

impl Serialize for Schema {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_value().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Schema {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_value(&Value::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}
