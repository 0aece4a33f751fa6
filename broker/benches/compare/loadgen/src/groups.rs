//! `groups`: many groups without members. Each commits an offset for every partition of a topic, and reads them back.

use crate::admin::until;
use crate::args::Args;
use crate::report::{Errors, Report};
use crate::wire::{self, Conn, Put, Res};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// The first request makes the server create its topic of offsets, and fails until that is loaded.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(10);

pub fn run(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let count: u32 = args.need("count")?;
    args.done()?;

    let mut conn = Conn::open(&bootstrap)?;
    let partitions = wire::find_topic(&mut conn, &topic)?.partitions as i32;
    let mut coordinators = BTreeMap::new();
    for number in 0..count {
        let (group, offset) = (format!("group-{number}"), i64::from(number));
        until(COORDINATOR_TIMEOUT, RETRY, || {
            let coordinator = match coordinators.entry(find_coordinator(&mut conn, &group)?) {
                Entry::Occupied(open) => open.into_mut(),
                Entry::Vacant(new) => {
                    let conn = Conn::open(new.key())?;
                    new.insert(conn)
                }
            };
            commit(coordinator, &group, &topic, partitions, offset)?;
            match committed(coordinator, &group, &topic, partitions)? {
                offsets if offsets == vec![offset; partitions as usize] => Ok(()),
                offsets => Err(format!("{group} has committed {offset}, and reads {offsets:?}").into()),
            }
        })?;
    }
    Ok(Report::new("groups").int("count", count.into()).client_cpu())
}

fn find_coordinator(conn: &mut Conn, group: &str) -> Res<String> {
    let mut d = conn.call(wire::FIND_COORDINATOR, |b| {
        b.str(group);
        b.i8(0); // of a group
    })?;
    d.i32()?; // throttle time
    let (error, message, _node) = (d.i16()?, d.str()?, d.i32()?);
    if error != 0 {
        return Err(format!("FindCoordinator answered with error {error} {message}").into());
    }
    Ok(format!("{}:{}", d.str()?, d.i32()?))
}

fn commit(conn: &mut Conn, group: &str, topic: &str, partitions: i32, offset: i64) -> Res<()> {
    let mut d = conn.call(wire::OFFSET_COMMIT, |b| {
        b.str(group);
        b.i32(-1); // no generation
        b.str(""); // no member
        b.i32(1);
        b.str(topic);
        b.i32(partitions);
        for partition in 0..partitions {
            b.i32(partition);
            b.i64(offset);
            b.str(""); // metadata
        }
    })?;
    d.i32()?; // throttle time
    let mut errors = Errors::default();
    for _ in 0..d.len()? {
        d.str()?;
        for _ in 0..d.len()? {
            d.i32()?; // partition
            match d.i16()? {
                0 => (),
                code => errors.add(code),
            }
        }
    }
    errors.check("OffsetCommit")
}

/// Returns the committed offsets of the partitions. One that has none, or an error, has -1.
fn committed(conn: &mut Conn, group: &str, topic: &str, partitions: i32) -> Res<Vec<i64>> {
    let mut d = conn.call(wire::OFFSET_FETCH, |b| {
        b.str(group);
        b.i32(1);
        b.str(topic);
        b.i32(partitions);
        (0..partitions).for_each(|partition| b.i32(partition));
    })?;
    d.i32()?; // throttle time
    let mut offsets = Vec::new();
    for _ in 0..d.len()? {
        d.str()?;
        for _ in 0..d.len()? {
            let (_partition, offset, _metadata, _error) = (d.i32()?, d.i64()?, d.str()?, d.i16()?);
            offsets.push(offset);
        }
    }
    Ok(offsets)
}
