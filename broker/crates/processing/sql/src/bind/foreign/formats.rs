//! Translates the formats, paths and units that Flink and ksqlDB take to those of PostgreSQL.

use crate::bind::Typed;
use sql_expr::time::{HOUR, JAVA_PREFIX, MINUTE, SECOND};
use sql_expr::{Interval, Type, Value};

type Translator = fn(&str) -> Result<Typed, String>;

/// The fields of Java's formats of times, and those of `to_char`.
const FIELDS: [(&str, &str); 28] = [
    ("yyyy", "YYYY"),
    ("uuuu", "YYYY"),
    ("yy", "YY"),
    ("MMMM", "FMMonth"),
    ("MMM", "Mon"),
    ("MM", "MM"),
    ("M", "FMMM"),
    ("dd", "DD"),
    ("d", "FMDD"),
    ("DDD", "DDD"),
    ("EEEE", "FMDay"),
    ("EEE", "Dy"),
    ("E", "Dy"),
    ("HH", "HH24"),
    ("H", "FMHH24"),
    ("hh", "HH12"),
    ("h", "FMHH12"),
    ("a", "J{A}"),
    ("mm", "MI"),
    ("m", "FMMI"),
    ("ss", "SS"),
    ("s", "FMSS"),
    ("SSS", "MS"),
    ("SSSSSS", "US"),
    ("Z", "J{Z}"),
    ("XX", "J{XX}"),
    ("XXX", "J{XXX}"),
    ("z", "J{z}"),
];

/// What a format is for, with the further fields that it can have.
struct Purpose {
    fields: &'static [(&'static str, &'static str)],
    /// What to do about any other field.
    advice: &'static str,
}

const PRINTING: Purpose = Purpose {
    fields: &[("YYYY", "J{YYYY}"), ("YY", "J{YY}"), ("ww", "J{ww}"), ("w", "FMJ{ww}"), ("S", "FF1"), ("SS", "FF2")],
    advice: "in a format; use to_char",
};
const PARSING: Purpose = Purpose {
    fields: &[("X", "J{XX}"), ("S", "MS"), ("SS", "MS")],
    advice: "for reading a time; the year is yyyy, and to_timestamp also takes the formats of PostgreSQL",
};

/// Returns the function with this name in the meaning of a foreign one.
pub(super) fn translator(name: &str) -> Option<Translator> {
    Some(match name {
        "java_format" => |format| Ok(Typed::text(&java_format(format, &PRINTING)?)),
        "lenient_format" => |format| Ok(Typed::text(&java_format(format, &PARSING)?)),
        "strict_format" => |format| Ok(Typed::text(&format!("{JAVA_PREFIX}{}", java_format(format, &PARSING)?))),
        "json_path" => json_path,
        "unit" => |name| unit(name).map(interval),
        "fixed_unit" => |name| match unit(name)? {
            Interval { months: 1.., .. } => Err("months differ in length".to_owned()),
            fixed => Ok(interval(fixed)),
        },
        "months" => |name| match unit(name)? {
            Interval { months: months @ 1.., .. } => Ok(Typed::integer(months)),
            _ => Err("the unit is shorter than a month".to_owned()),
        },
        _ => return None,
    })
}

/// Returns true if `mm` stands for minutes in a format, where PostgreSQL would take it for the month.
pub(super) fn is_java_format(format: &str) -> bool {
    let has = |parts: &[&str]| parts.iter().any(|part| format.contains(part));
    let has_minutes = has(&["HH:mm", "hh:mm"]) || (has(&["HHmm", "HH.mm", "HH-mm"]) && has(&["MM"]));
    has_minutes && !has(&["MI", "mi"])
}

fn java_format(format: &str, purpose: &Purpose) -> Result<String, String> {
    let mut translated = String::new();
    let mut is_quoted = false;
    let characters = Vec::from_iter(format.chars());
    for run in characters.chunk_by(|a, b| a == b) {
        let text = String::from_iter(run);
        let plain = match run.first() {
            // Two apostrophes stand for one.
            Some('\'') => {
                is_quoted ^= run.len() % 2 == 1;
                "'".repeat(run.len() / 2)
            }
            Some(letter) if letter.is_ascii_alphabetic() && !is_quoted => {
                let field = FIELDS.iter().chain(purpose.fields).find(|(java, _)| *java == text);
                // Empty quotes keep two fields from becoming another one, as `DD` and `Dy` would.
                if translated.ends_with(char::is_alphanumeric) {
                    translated += "\"\"";
                }
                translated += field.ok_or(format!("`{text}` is not supported {}", purpose.advice))?.1;
                continue;
            }
            Some('[' | ']') if !is_quoted => {
                return Err("an optional section is not supported in a format; choose a format with CASE, or write \
                            a plain bracket in apostrophes"
                    .to_owned());
            }
            _ => text,
        };
        if plain.chars().all(|it| " -:./,".contains(it)) {
            translated += &plain;
        } else {
            translated += &format!("\"{}\"", plain.replace('\\', "\\\\").replace('"', "\\\""));
        }
    }
    Ok(translated)
}

/// Returns the steps of a path as `#>` takes them, which does not tell names from positions.
fn json_path(path: &str) -> Result<Typed, String> {
    let steps = json_steps(path)?.into_iter().map(|step| match step {
        JsonStep::Name(name) => Value::text(&name),
        JsonStep::Position(position) => Value::text(&position.to_string()),
    });
    Ok(Typed::constant(Value::array(steps.collect()), Type::array(Type::Text)))
}

pub(super) enum JsonStep {
    Name(String),
    Position(i32),
}

/// Returns the steps of a path such as `$.items[0].name`.
pub(super) fn json_steps(path: &str) -> Result<Vec<JsonStep>, String> {
    let wrong =
        || format!("the path '{path}' is not supported; it can have names and positions, as in '$.items[0].name'");
    let rest = path.trim_start_matches("lax ").trim_start_matches("strict ").strip_prefix('$').ok_or_else(wrong)?;
    let rest = rest.replace(".[", "[");
    let mut steps = Vec::new();
    for step in rest.split_inclusive(['.', '[']).skip(1).map(|step| step.trim_end_matches(['.', '['])) {
        let name = match step.strip_suffix(']') {
            Some(digits) if let Ok(position @ 0..) = digits.parse::<i32>() => {
                steps.push(JsonStep::Position(position));
                continue;
            }
            Some(quoted) => quoted.strip_prefix('\'').and_then(|name| name.strip_suffix('\'')),
            None => Some(step).filter(|name| name.chars().all(|it| it.is_alphanumeric() || "_-@".contains(it))),
        };
        steps.push(JsonStep::Name(name.filter(|name| !name.is_empty()).ok_or_else(wrong)?.to_owned()));
    }
    if !rest.is_empty() && (steps.is_empty() || !rest.starts_with(['.', '[']) || rest.ends_with(['.', '['])) {
        return Err(wrong());
    }
    Ok(steps)
}

fn unit(name: &str) -> Result<Interval, String> {
    let (months, days, micros) = match name.to_ascii_lowercase().trim_end_matches('s') {
        "year" => (12, 0, 0),
        "quarter" => (3, 0, 0),
        "month" => (1, 0, 0),
        "week" => (0, 7, 0),
        "day" => (0, 1, 0),
        "hour" => (0, 0, HOUR),
        "minute" => (0, 0, MINUTE),
        "second" => (0, 0, SECOND),
        "millisecond" => (0, 0, 1000),
        _ => return Err(format!("the unit `{name}` is unknown; write one such as DAY or SECOND")),
    };
    Ok(Interval { months, days, micros })
}

fn interval(length: Interval) -> Typed {
    Typed::constant(Value::Interval(length), Type::Interval)
}
