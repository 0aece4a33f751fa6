//! The plugin `join`: pairs the records of two topics that have the same key and are close in time. `README.md` is its reference.
//!
//! Invariants:
//! - A record that is not late finds all its partners that came before it, however far it is ahead of the stream time. An entry expires more
//!   than `within` after its record, so the broker hides it only from records that are too far away. An inner join without `grace` holds it
//!   for the last time of a partner instead, and a record is late only behind the floor.
//! - A record is written as unmatched only when all its possible partners would be late.
//!
//! The state has these entries. Numbers are big-endian, and `NUMBER` counts the records of a side with the same key and time.
//!
//! | key | value |
//! |---|---|
//! | `SIDE LENGTH KEY TIME NUMBER` | the value of a record, while it can get partners |
//! | `h` | without `grace`, a [`holding::Holding`] |
//! | `n SIDE LENGTH KEY TIME` | the last `NUMBER`, if that is not 0 |
//! | `t` | the types of the results, if an input is typed |
//! | `u TIME SIDE NUMBER KEY` | the value of a record that is a result unless it gets a partner. It does not expire |

mod holding;
#[cfg(test)]
mod tests;

use millrace::describe::{Description, Help, Property};
use millrace::window::Period;
use millrace::{NewRecord, Record, State, inputs};
use serde::Deserialize;
use std::time::Duration;
use toolkit::joins::{
    FOREIGN, JoinKind, Side, Sides, check_size, length_of, split_time, take_step, value_of, with_types,
};

/// The largest timestamp. Sums with periods do not overflow.
const LARGEST: i64 = i64::MAX / 4;
/// The bytes of `TIME` and `NUMBER` at the end of the key of a record's entry.
const SUFFIX: usize = 12;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(default)]
    kind: JoinKind,
    within: Option<Period>,
    grace: Option<Period>,
    left: Option<String>,
    right: Option<String>,
}

#[derive(Deserialize)]
#[serde(try_from = "Written")]
struct Config {
    kind: JoinKind,
    within: i64,
    grace: i64,
    /// Whether only a full state frees records, which is so for an inner join without `grace`.
    has_floor: bool,
    sides: Sides,
}

impl TryFrom<Written> for Config {
    type Error = String;

    fn try_from(Written { kind, within, grace, left, right }: Written) -> Result<Self, String> {
        if !inputs::broadcast().is_empty() {
            return Err("a join of streams pairs records by their keys, so each partition needs only its own; \
                        name the topic in `inputs` instead of `broadcast`, or use join-tables with `foreign-key`"
                .to_owned());
        }
        let sides = Sides::new(left.as_deref(), right.as_deref())?;
        let within = within.ok_or(
            "a join of streams needs an interval, or it would keep every record for ever; \
             set one such as within = \"1m\", or use join-tables for the latest value of each key",
        )?;
        let has_floor = kind == JoinKind::Inner && grace.is_none();
        let [within, grace] = [within, grace.unwrap_or_default()].map(Duration::from);
        inputs::declare_any_order();
        inputs::declare_delay(if kind == JoinKind::Inner { grace } else { within + grace });
        Ok(Self { kind, within: within.as_millis() as i64, grace: grace.as_millis() as i64, has_floor, sides })
    }
}

impl Config {
    /// Returns the first stream time at which all partners of a record with this timestamp are late.
    const fn closes_at(&self, time: i64) -> i64 {
        time + self.within + self.grace + 1
    }

    /// Stores an entry that only the partners of a record with this timestamp need.
    fn keep(&self, state: &mut State, name: &[u8], value: &[u8], time: i64) {
        if self.has_floor {
            state.hold(name, value, time + self.within);
        } else {
            state.keep_until(name, value, self.closes_at(time));
        }
    }
}

fn describe(config: &Config) -> Description {
    // An unmatched record cannot be taken back, so the grace period of such a join has no default.
    let grace = (config.kind == JoinKind::Inner).then_some("0s");
    let settings = [("kind", Some("inner")), ("within", None), ("grace", grace)];
    let consequence = "has stored its records for the old `kind`, `within` and `grace`, so it may miss their pairs, or be wrong \
                       about which of them are unmatched";
    Description::new(&[Property::IgnoresOrder]).with_state_rule(&settings, consequence)
}

fn help() -> Help {
    let example =
        concat!(r#"inputs = ["payments"]"#, "\n", r#"state = "64MiB""#, "\n", r#"config = { within = "1m" }"#);
    Help::new("Pairs the records of two topics by key and time.", include_str!("../config.schema.json"), example)
}

#[millrace::aggregate(wake = wake, describe = describe(config), help = help())]
fn join(record: &Record, state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    let (side, time) = (config.sides.of(record)?, record.timestamp());
    let Some(value) = value_of(record)?.map(|value| value.text) else { return Ok(Vec::new()) };
    if !(0..=LARGEST).contains(&time) {
        return Err(format!("the timestamp {time} is in no interval"));
    }
    let earliest = if config.has_floor { holding::earliest_time(state)? } else { state.time() - config.grace };
    if time < earliest {
        state.report_late();
        return Ok(Vec::new());
    }
    config.sides.note_types(side, record, state);
    let Some(key) = record.key() else {
        let alone = config.kind.keeps(side).then(|| config.sides.result(side, Some(value), None, time));
        return Ok(with_types(Vec::from_iter(alone), state));
    };
    check_size(&[key, value])?;
    let other = side.other();
    let mut name = entry_name(other, key, (time - config.within).max(0));
    let end = entry_name(other, key, time + config.within + 1);
    let (mut results, mut matched) = (Vec::new(), Vec::new());
    for (name, partner) in state.scan(&name, Some(&end)) {
        let (partner_time, number) = split_time(name.last_chunk::<SUFFIX>().ok_or(FOREIGN)?)?;
        results.push(config.sides.result(side, Some(value), Some(&partner), time.max(partner_time)));
        matched.extend(config.kind.keeps(other).then(|| unmatched_name(partner_time, other, number, key)));
    }
    matched.into_iter().for_each(|name| state.delete(name));

    name[0] = side as u8;
    name.truncate(name.len() - SUFFIX);
    name.extend_from_slice(&time.to_be_bytes());
    let number = append_number(state, &mut name, time, config)?;
    config.keep(state, &name, value, time);
    if results.is_empty() && config.kind.keeps(side) {
        state.put(unmatched_name(time, side, &number, key), value);
        state.wake_at(config.closes_at(time));
    }
    Ok(with_types(results, state))
}

/// Returns the key of the entry of the first record with this key and time.
fn entry_name(side: Side, key: &[u8], time: i64) -> Vec<u8> {
    [&[side as u8][..], &length_of(key), key, &time.to_be_bytes(), &[0; 4]].concat()
}

fn unmatched_name(time: i64, side: Side, number: &[u8], key: &[u8]) -> Vec<u8> {
    [&b"u"[..], &time.to_be_bytes(), &[side as u8], number, key].concat()
}

/// Completes the key of a new entry with the next free `NUMBER`, and returns that.
fn append_number(state: &mut State, name: &mut Vec<u8>, time: i64, config: &Config) -> Result<[u8; 4], String> {
    let without_number = name.len();
    name.extend_from_slice(&[0; 4]);
    if state.get(&name).is_none() {
        return Ok([0; 4]);
    }
    name.truncate(without_number);
    let counter = [b"n", name.as_slice()].concat();
    let last = state.get(&counter).map_or(Ok([0; 4]), <[u8; 4]>::try_from).map_err(|_| FOREIGN)?;
    let number = (u32::from_be_bytes(last) + 1).to_be_bytes();
    config.keep(state, &counter, &number, time);
    name.extend_from_slice(&number);
    Ok(number)
}

fn wake(state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    holding::adopt_entries(state, config)?;
    write_unmatched(state, config)
}

/// Returns the results of the records that can no longer get a partner, and asks for a call when the next one cannot.
fn write_unmatched(state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    let first_open = [&b"u"[..], &(state.time() - config.within - config.grace).max(0).to_be_bytes()].concat();
    let (closed, rest) = take_step(state.scan(b"u", Some(&first_open)), 0);
    if let Some(next) = rest.or_else(|| state.first_key(&first_open, b"v")) {
        state.wake_at(config.closes_at(split_time(&next[1..])?.0));
    }
    let write = |(name, value): (Vec<u8>, Vec<u8>)| {
        state.delete(&name);
        let (time, [side, _, _, _, _, key @ ..]) = split_time(&name[1..])? else { return Err(FOREIGN.to_owned()) };
        let side = if *side == Side::Left as u8 { Side::Left } else { Side::Right };
        Ok(config.sides.result(side, Some(&value), None, time).key(Some(key.to_vec())))
    };
    let results = closed.into_iter().map(write).collect::<Result<_, String>>()?;
    Ok(with_types(results, state))
}
