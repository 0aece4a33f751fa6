//! Reads the gauges and the sums of OpenTelemetry's `MetricsData`, which are all that Kafka's clients send.
//!
//! Source: `opentelemetry/proto/metrics/v1/metrics.proto`. Few of its fields are needed, so they are read by their numbers.

use super::Series;

/// The most labels of a point, and the most characters of a name or a label.
const MOST_LABELS: usize = 8;
const LONGEST: usize = 250;
/// The temporality of a sum that counts only what is new since the last push.
const DELTA: u64 = 1;

/// A value of a metric.
#[derive(Debug)]
pub struct Point {
    /// The name and the labels, as Prometheus allows them.
    pub series: Series,
    /// The value.
    pub value: f64,
    /// True if it adds to the value of the last push.
    pub is_delta: bool,
}

#[derive(Clone, Copy)]
enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)? + 1;
    Some(bytes.split_off(..length)?.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

/// Calls `each` with the number and the value of each field of a message. Returns `None` if it is malformed.
fn fields<'a>(mut bytes: &'a [u8], mut each: impl FnMut(u64, Field<'a>) -> Option<()>) -> Option<()> {
    while !bytes.is_empty() {
        let key = varint(&mut bytes)?;
        let value = match key & 7 {
            0 => Field::Number(varint(&mut bytes)?),
            1 => Field::Number(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?)),
            2 => {
                let length = usize::try_from(varint(&mut bytes)?).ok()?;
                Field::Bytes(bytes.split_off(..length)?)
            }
            5 => Field::Bytes(bytes.split_off(..4)?),
            _ => return None,
        };
        each(key >> 3, value)?;
    }
    Some(())
}

/// Calls `each` with the values of a field that is a message or a text.
fn nested<'a>(bytes: &'a [u8], wanted: u64, mut each: impl FnMut(&'a [u8]) -> Option<()>) -> Option<()> {
    fields(bytes, |number, field| match field {
        Field::Bytes(bytes) if number == wanted => each(bytes),
        _ => Some(()),
    })
}

/// Returns the last value of such a field, or no bytes.
fn last(bytes: &[u8], wanted: u64) -> Option<&[u8]> {
    let mut found: &[u8] = &[];
    nested(bytes, wanted, |bytes| {
        found = bytes;
        Some(())
    })?;
    Some(found)
}

/// Returns the last value of a field that is a number.
fn number(bytes: &[u8], wanted: u64) -> Option<u64> {
    let mut found = None;
    fields(bytes, |number, field| {
        if let (true, Field::Number(value)) = (number == wanted, field) {
            found = Some(value);
        }
        Some(())
    })?;
    found
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().take(LONGEST).collect()
}

/// Returns a text as a part of a name in Prometheus.
fn identifier(text: &str) -> String {
    text.chars().take(LONGEST).map(|it| if it.is_ascii_alphanumeric() { it } else { '_' }).collect()
}

/// Returns the first points of the wanted metrics and the number of the others, or `None` if the message is malformed.
pub fn points(data: &[u8], is_wanted: impl Fn(&str) -> bool, most: usize) -> Option<(Vec<Point>, usize)> {
    let (mut points, mut unread) = (Vec::new(), 0);
    let mut metric = |metric: &[u8]| {
        let (name, sum) = (str::from_utf8(last(metric, 1)?).ok()?, last(metric, 7)?);
        let is_delta = number(sum, 2) == Some(DELTA);
        // The prefix keeps clients from posing as the broker.
        let shown = format!("kafka_client_{}", identifier(name.strip_prefix("org.apache.kafka.").unwrap_or(name)));
        [last(metric, 5)?, sum].into_iter().filter(|_| is_wanted(name)).try_for_each(|kind| {
            nested(kind, 1, |point| match points.len() < most {
                true => read_point(point)
                    .map(|(labels, value)| points.push(Point { series: (shown.clone(), labels), value, is_delta })),
                false => {
                    unread += 1;
                    Some(())
                }
            })
        })
    };
    nested(data, 1, |resource| nested(resource, 2, |scope| nested(scope, 2, &mut metric)))?;
    Some((points, unread))
}

/// Returns the labels and the value of a `NumberDataPoint`.
fn read_point(point: &[u8]) -> Option<(Vec<(String, String)>, f64)> {
    let (mut labels, mut value) = (Vec::<(String, String)>::new(), 0.0);
    fields(point, |number, field| {
        match (number, field) {
            (4, Field::Number(bits)) => value = f64::from_bits(bits),
            (6, Field::Number(bits)) => value = bits.cast_signed() as f64,
            (7, Field::Bytes(pair)) => {
                let (key, any) = (identifier(&String::from_utf8_lossy(last(pair, 1)?)), last(pair, 2)?);
                let text = shortened(&String::from_utf8_lossy(last(any, 1)?));
                let text = self::number(any, 3).map_or(text, |it| it.cast_signed().to_string());
                let is_free = !["client_id", "client_instance_id"].contains(&key.as_str())
                    && labels.iter().all(|(other, _)| *other != key);
                if is_free && key.starts_with(|first: char| first.is_ascii_alphabetic()) && labels.len() < MOST_LABELS {
                    labels.push((key, text));
                }
            }
            _ => {}
        }
        Some(())
    })?;
    labels.sort();
    Some((labels, value))
}
