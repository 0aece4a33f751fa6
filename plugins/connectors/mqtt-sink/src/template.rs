//! The MQTT topic of a record.

use millrace::Record;
use mqtt_client::check_topic;
use std::fmt::Write as _;

/// A text with the placeholders `${topic}`, `${partition}`, `${key}` and `${header.NAME}`.
#[derive(Debug, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Template(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(String),
    Topic,
    Partition,
    Key,
    Header(String),
}

impl TryFrom<String> for Template {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        check_name(&text).map_err(|why| format!("this is not an MQTT topic: {why}"))?;
        let (mut parts, mut rest) = (Vec::new(), text.as_str());
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}').ok_or("write } at the end of each placeholder")?;
            let part = match (name, name.strip_prefix("header.")) {
                ("topic", _) => Part::Topic,
                ("partition", _) => Part::Partition,
                ("key", _) => Part::Key,
                (_, Some(header)) => Part::Header(header.to_owned()),
                _ => {
                    return Err(
                        "write only the placeholders ${topic}, ${partition}, ${key} and ${header.NAME}".to_owned()
                    );
                }
            };
            parts.extend([Part::Text(before.to_owned()), part]);
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }
}

impl Template {
    /// Replaces `name` with the MQTT topic of a record. Fails with the reason if the record has no valid one.
    pub fn render(&self, (topic, partition): (&str, i32), record: Record<'_>, name: &mut String) -> Result<(), String> {
        name.clear();
        for part in &self.0 {
            match part {
                Part::Text(text) => name.push_str(text),
                Part::Topic => name.push_str(topic),
                Part::Partition => write!(name, "{partition}").map_err(|error| error.to_string())?,
                Part::Key => {
                    name.push_str(text(record.key()).ok_or("`mqtt.topic` needs the key, which is null or not UTF-8")?)
                }
                Part::Header(header) => {
                    let missing =
                        || format!("`mqtt.topic` needs the header {header}, which is missing, null or not UTF-8");
                    name.push_str(text(record.header(header).and_then(|found| found.value)).ok_or_else(missing)?);
                }
            }
        }
        // Servers take commands on topics that begin with $, so the content of a record must not choose one.
        let may_be_reserved = matches!(self.0.first(), Some(Part::Text(text)) if !text.is_empty());
        let checked =
            if name.starts_with('$') && !may_be_reserved { Err("it begins with $") } else { check_name(name) };
        checked
            .map_err(|why| format!("\"{:.100}\" cannot be the MQTT topic: {why}", name.replace(char::is_control, "?")))
    }
}

fn text(bytes: Option<&[u8]>) -> Option<&str> {
    str::from_utf8(bytes?).ok()
}

fn check_name(name: &str) -> Result<(), &'static str> {
    if name.contains(['+', '#']) { Err("it contains the wildcard + or #") } else { check_topic(name) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};

    fn rendered(template: &str, record: TestRecord) -> Result<String, String> {
        let (batch, mut name) = (TestBatch::from_iter([record]), String::new());
        Template::try_from(template.to_owned())?.render(("t", 3), batch.record(0), &mut name).map(|()| name)
    }

    #[test]
    fn placeholders_are_replaced() {
        let record = TestRecord::new().key("a/b").header("site", Some("ulm"));
        assert_eq!(rendered("$x/${topic}-${partition}/${header.site}/${key}", record).as_deref(), Ok("$x/t-3/ulm/a/b"));
    }

    #[test]
    fn a_key_that_would_end_the_connection_is_refused() {
        let (deep, long) = ("/".repeat(200), "x".repeat(65536));
        for key in ["", "a/#", "+", "a\0", "a\n", "\u{ffff}", "$SYS/x", &deep, &long] {
            assert!(rendered("${key}", TestRecord::new().key(key)).is_err(), "{key:.20}");
        }
        assert!(
            rendered("${key}", TestRecord::new().key([0xff])).is_err()
                && rendered("${key}", TestRecord::new()).is_err()
        );
    }

    #[test]
    fn malformed_templates_are_refused() {
        assert!(["", "a/#", "${value}", "${key"].iter().all(|text| Template::try_from((*text).to_owned()).is_err()));
    }
}
