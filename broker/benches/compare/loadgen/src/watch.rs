//! `watch`: counts the changes of leaders and the shrinks of in-sync sets that Metadata shows.

use crate::args::Args;
use crate::report::Report;
use crate::wire::{self, Conn, Dec, Put, Res};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(50);

struct Partition {
    leader: i32,
    in_sync: Vec<i32>,
}

pub fn run(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let seconds: f64 = args.need("seconds")?;
    args.done()?;

    let mut conn = Conn::open(&bootstrap)?;
    let deadline = Instant::now() + Duration::from_secs_f64(seconds);
    let mut known = partitions(&mut conn, &topic)?;
    let (mut leader_changes, mut shrinks) = (0, 0);
    while Instant::now() < deadline {
        std::thread::sleep(INTERVAL);
        for (index, now) in partitions(&mut conn, &topic)? {
            if let Some(before) = known.get(&index) {
                leader_changes += u64::from(before.leader != now.leader);
                shrinks += u64::from(before.in_sync.iter().any(|replica| !now.in_sync.contains(replica)));
            }
            known.insert(index, now);
        }
    }
    Ok(Report::new("watch").int("leader_changes", leader_changes).int("shrinks", shrinks))
}

/// Unlike `wire::find_topic`, this accepts partitions without a leader.
fn partitions(conn: &mut Conn, topic: &str) -> Res<BTreeMap<i32, Partition>> {
    let mut d = conn.call(wire::METADATA, |b| {
        b.i32(1);
        b.str(topic);
        b.i8(0); // do not create it
    })?;
    d.i32()?; // throttle time
    for _ in 0..d.len()? {
        let (_id, _host, _port, _rack) = (d.i32()?, d.str()?, d.i32()?, d.str()?);
    }
    let (_cluster, _controller, _topics) = (d.str()?, d.i32()?, d.len()?);
    let (error, _name, _internal) = (d.i16()?, d.str()?, d.i8()?);
    if error != 0 {
        return Err(format!("topic {topic}: error {error}").into());
    }
    let mut found = BTreeMap::new();
    for _ in 0..d.len()? {
        let (_error, index, leader, _replicas) = (d.i16()?, d.i32()?, d.i32()?, node_ids(&mut d)?);
        found.insert(index, Partition { leader, in_sync: node_ids(&mut d)? });
    }
    Ok(found)
}

fn node_ids(d: &mut Dec) -> Res<Vec<i32>> {
    (0..d.len()?).map(|_| d.i32()).collect()
}
