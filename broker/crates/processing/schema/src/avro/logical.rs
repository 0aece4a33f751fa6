//! Logical types. One that is unknown or invalid is ignored, as the specification demands.

use super::model::Shape;
use crate::json_tree::{Tree, member};
use crate::{TimeUnit, Type};

/// Java ignores the logical type of a type that also has one of these.
const JAVA_CLASSES: [&str; 4] = ["avro.java.string", "java-class", "java-key-class", "java-element-class"];

/// Returns the logical type that properties give a shape.
pub(super) fn of(shape: &Shape, properties: &[(String, Tree)]) -> Option<Type> {
    let text = |name| member(properties, name).and_then(Tree::as_str);
    let name = text("logicalType").filter(|_| JAVA_CLASSES.iter().all(|class| text(class).is_none()))?;
    Some(match (name, shape) {
        ("decimal", Shape::Bytes) => decimal(properties, f64::INFINITY)?,
        ("decimal", Shape::Fixed(size)) => decimal(properties, std::f64::consts::LOG10_2 * (8.0 * *size as f64 - 1.0))?,
        ("big-decimal", Shape::Bytes) => Type::Decimal { precision: None, scale: None },
        ("uuid", Shape::String | Shape::Fixed(16)) => Type::Uuid,
        ("date", Shape::Int) => Type::Date,
        ("time-millis", Shape::Int) => Type::Time(TimeUnit::Millis),
        ("time-micros", Shape::Long) => Type::Time(TimeUnit::Micros),
        ("duration", Shape::Fixed(12)) => Type::Bytes,
        (_, Shape::Long) => {
            let unit = match name.strip_prefix("local-").unwrap_or(name) {
                "timestamp-millis" => TimeUnit::Millis,
                "timestamp-micros" => TimeUnit::Micros,
                "timestamp-nanos" => TimeUnit::Nanos,
                _ => return None,
            };
            Type::Timestamp { unit, is_local: name.starts_with("local-") }
        }
        _ => return None,
    })
}

fn decimal(properties: &[(String, Tree)], most_digits: f64) -> Option<Type> {
    let natural = |tree: &Tree| u32::try_from(tree.as_integer::<i32>()?).ok();
    let precision = natural(member(properties, "precision")?)?;
    let scale = member(properties, "scale").map_or(Some(0), natural)?;
    let is_valid = precision >= scale.max(1) && f64::from(precision) <= most_digits;
    is_valid.then_some(Type::Decimal { precision: Some(precision), scale: Some(scale) })
}
