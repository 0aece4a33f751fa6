//! Time zones that live as long as the program, so that the types which have one can be `Copy`.

use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The zones by the addresses of their rules. Each is parsed and leaked only once, however many configs and records name it.
static ZONES: Mutex<BTreeMap<usize, &'static TimeZone>> = Mutex::new(BTreeMap::new());

/// Returns the zone for rules in the format TZif (RFC 8536), or `None` if they are malformed.
pub fn parse(rules: &'static [u8]) -> Option<&'static TimeZone> {
    let address = rules.as_ptr().addr();
    let mut zones = ZONES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(zone) = zones.get(&address).copied() {
        return Some(zone);
    }
    let zone: &'static TimeZone = Box::leak(Box::new(TimeZone::tzif("", rules).ok()?));
    zones.insert(address, zone);
    Some(zone)
}
