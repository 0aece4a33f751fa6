//! Chooses values, and writes them as the JSON that the broker takes from a source.

use crate::pattern::Pattern;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fastrand::Rng;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// Nested arrays multiply their lengths, so their limits alone do not bound a record.
const MOST_BYTES: usize = 1_000_000;
/// How often a map tries to find another key before it stays smaller than chosen.
const TRIES_FOR_A_KEY: usize = 10;

/// The name of a field, and its values.
pub type Member = (String, Rc<Generator>);

/// The values of a type.
pub enum Generator {
    OneOf(Vec<Value>),
    /// A boolean with the probability of `true`.
    Odds(f64),
    /// These values in turn.
    Cycle(Vec<Value>),
    Integer(Range<i64>),
    Float(Range<f64>),
    /// A number that follows the number of the record.
    Iteration(Iteration),
    /// A decimal by its digits without the point, and its scale.
    Decimal(Range<i64>, usize),
    /// The present time, in this unit.
    Now(Duration),
    /// A text between a prefix and a suffix.
    Text(String, Box<Self>, String),
    Matching(Pattern),
    Bytes(Range<usize>),
    Array(Range<usize>, Rc<Self>),
    /// An object with generators for its keys and its values.
    Map(Range<usize>, Rc<Self>, Rc<Self>),
    Record(Vec<Member>),
    /// Null in half of the cases.
    Optional(Rc<Self>),
}

/// Numbers from `start` on that begin again before they reach `start + span`. Floats are counted in millionths.
pub struct Iteration {
    pub start: i128,
    pub initial: i128,
    pub step: i128,
    pub span: i128,
    pub is_float: bool,
}

impl Iteration {
    /// The factor between a float and its count.
    pub const MILLION: f64 = 1e6;

    fn at(&self, number: u64) -> Value {
        let moved = self.initial - self.start + self.step.wrapping_mul(number.into()) % self.span;
        let count = self.start + moved % self.span;
        if self.is_float { json!(count as f64 / Self::MILLION) } else { json!(count as i64) }
    }
}

/// The making of one record.
pub struct Turn {
    pub json: String,
    random: Rng,
    number: u64,
    now: Duration,
}

impl Turn {
    /// Begins the record with this seed, task and number.
    pub fn new(parts @ [_, _, number]: [u64; 3], now: Duration) -> Self {
        let seed = parts.into_iter().fold(0, |mixed, part| Rng::with_seed(mixed ^ part).u64(..));
        Self { json: String::new(), random: Rng::with_seed(seed), number, now }
    }

    /// Writes an object, and returns where the values of its fields are. An error names the field.
    pub fn write_record(&mut self, fields: &[Member]) -> Result<Vec<Range<usize>>, String> {
        let mut places = Vec::new();
        self.json.push('{');
        for (name, generator) in fields {
            self.separate();
            self.json.push_str(&format!("{}:", json!(name)));
            let start = self.json.len();
            self.write(generator).map_err(|reason| format!("{name}: {reason}"))?;
            places.push(start..self.json.len());
        }
        self.json.push('}');
        Ok(places)
    }

    /// Writes a comma, unless the next item is the first of its array or object.
    fn separate(&mut self) {
        if !self.json.ends_with(['[', '{']) {
            self.json.push(',');
        }
    }

    fn write(&mut self, generator: &Generator) -> Result<(), String> {
        if self.json.len() > MOST_BYTES {
            return Err(format!("the record exceeds {MOST_BYTES} bytes; choose a smaller length"));
        }
        match generator {
            Generator::Record(fields) => drop(self.write_record(fields)?),
            Generator::Optional(present) => match self.random.bool() {
                true => self.write(present)?,
                false => self.json.push_str("null"),
            },
            Generator::Array(length, items) => {
                self.json.push('[');
                for _ in 0..self.random.usize(length.clone()) {
                    self.separate();
                    self.write(items)?;
                }
                self.json.push(']');
            }
            Generator::Map(length, keys, values) => {
                let length = self.random.usize(length.clone());
                self.write_map(length, keys, values)?;
            }
            scalar => {
                let value = self.choose(scalar)?;
                self.json.push_str(&value.to_string());
            }
        }
        Ok(())
    }

    fn write_map(&mut self, length: usize, keys: &Generator, values: &Generator) -> Result<(), String> {
        let mut taken = BTreeSet::new();
        self.json.push('{');
        for _ in 0..length * TRIES_FOR_A_KEY {
            let key = self.choose(keys)?.to_string();
            if taken.len() < length && taken.insert(key.clone()) {
                self.separate();
                self.json.push_str(&format!("{key}:"));
                self.write(values)?;
            }
        }
        self.json.push('}');
        Ok(())
    }

    fn choose(&mut self, generator: &Generator) -> Result<Value, String> {
        let random = &mut self.random;
        Ok(match generator {
            Generator::OneOf(options) => options[random.usize(..options.len())].clone(),
            Generator::Odds(odds) => json!(random.f64() < *odds),
            Generator::Cycle(values) => values[(self.number % values.len() as u64) as usize].clone(),
            Generator::Integer(range) => json!(random.i64(range.clone())),
            Generator::Float(range) => {
                let share = random.f64();
                json!(range.start * (1.0 - share) + range.end * share)
            }
            Generator::Iteration(iteration) => iteration.at(self.number),
            Generator::Decimal(range, scale) => json!(decimal(random.i64(range.clone()), *scale)),
            Generator::Now(unit) => json!((self.now.as_nanos() / unit.as_nanos()) as i64),
            Generator::Matching(pattern) => json!(pattern.sample(random)?),
            Generator::Bytes(length) => {
                let mut bytes = vec![0; random.usize(length.clone())];
                random.fill(&mut bytes);
                json!(STANDARD.encode(bytes))
            }
            Generator::Text(prefix, middle, suffix) => match self.choose(middle)? {
                Value::String(text) => json!(format!("{prefix}{text}{suffix}")),
                number => json!(format!("{prefix}{number}{suffix}")),
            },
            Generator::Array(..) | Generator::Map(..) | Generator::Record(_) | Generator::Optional(_) => {
                unreachable!("`write` takes the types that have parts")
            }
        })
    }
}

fn decimal(unscaled: i64, scale: usize) -> String {
    let digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let sign = if unscaled < 0 { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    format!("{sign}{whole}{point}{fraction}")
}
