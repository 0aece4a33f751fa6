//! The entries of a state in which windows are stored. Changelogs have them, so they must not change.
//!
//! | key | value |
//! |---|---|
//! | `window/END/START/KEY` | the value of a window |
//! | `sessions/KEY` | start and end of the key's open sessions and of its last closed one, as JSON |
//! | `times/LENGTH/KEY/TIME` | for sliding windows, the value of the key's records with this timestamp |
//!
//! A guest can also write these keys itself, so each time that is read from them is checked.

use super::rejection::Rejection;

/// The largest timestamp, which is also more than any period.
pub const LARGEST: i64 = i64::MAX / 8;
/// The keys of all windows are from the first of these on, and before the second.
pub const WINDOWS: [&[u8]; 2] = [b"window/", b"window0"];
/// The digits of a time in a key.
const DIGITS: usize = 19;

/// The start and the end of a window.
pub type Bounds = (i64, i64);

/// Returns what precedes the key of its records in the name of a window.
pub fn window_prefix((start, end): Bounds) -> Vec<u8> {
    [WINDOWS[0], &digits(end), b"/", &digits(start), b"/"].concat()
}

pub fn window(key: &[u8], bounds: Bounds) -> Vec<u8> {
    [&window_prefix(bounds), key].concat()
}

/// Returns a key that is after those of the windows that end up to this time, and before all others.
pub fn after_windows(end: i64) -> Vec<u8> {
    [WINDOWS[0], &digits(end.saturating_add(1).max(0))].concat()
}

pub fn sessions(key: &[u8]) -> Vec<u8> {
    [b"sessions/", key].concat()
}

pub fn time(key: &[u8], time: i64) -> Vec<u8> {
    [format!("times/{}/", key.len()).as_bytes(), key, b"/", &digits(time)].concat()
}

/// Returns the key and the bounds in a result of [`window`].
pub fn read_window(name: &[u8]) -> Result<(&[u8], Bounds), Rejection> {
    let mut parts = name.splitn(4, |byte| *byte == b'/').skip(1);
    let end = read_digits(parts.next())?;
    let start = read_digits(parts.next())?;
    Ok((parts.next().unwrap_or_default(), (start, end)))
}

/// Returns the time in a result of [`time`].
pub fn read_time(name: &[u8]) -> Result<i64, Rejection> {
    read_digits(name.rsplit(|byte| *byte == b'/').next())
}

pub fn read_sessions(list: &[u8]) -> Result<Vec<Bounds>, Rejection> {
    let is_valid = |list: &Vec<Bounds>| list.iter().all(|(start, end)| is_time(start) && is_time(end));
    serde_json::from_slice(list).ok().filter(is_valid).ok_or(Rejection::ForeignEntry)
}

pub fn write_sessions(sessions: &[Bounds]) -> Vec<u8> {
    let pairs: Vec<_> = sessions.iter().map(|(start, end)| format!("[{start},{end}]")).collect();
    format!("[{}]", pairs.join(",")).into_bytes()
}

fn read_digits(digits: Option<&[u8]>) -> Result<i64, Rejection> {
    digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()).filter(is_time).ok_or(Rejection::ForeignEntry)
}

/// Returns true if a window can begin or end at this time. Adding a few periods to it does not overflow.
fn is_time(time: &i64) -> bool {
    (0..=2 * LARGEST).contains(time)
}

/// Returns a time that is not negative as it stands in a key. `format!` would take longer than all else for a record.
fn digits(time: i64) -> [u8; DIGITS] {
    let mut rest = time.unsigned_abs();
    let mut digits = [b'0'; DIGITS];
    for digit in digits.iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    digits
}
