//! `fill`: an exact number of records that all differ. Unlike `produce`, it encodes every batch anew.

use crate::args::Args;
use crate::batch::{self, Batch};
use crate::produce;
use crate::report::{Errors, Report};
use crate::wire::{self, Conn, Put, Res};

/// The most requests without an answer.
const IN_FLIGHT: usize = 16;

pub fn run(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let records: u64 = args.need("records")?;
    let batch_records = args.get("batch-records", 1u64)?.max(1);
    let record_size = args.size("record-size")?.unwrap_or(100) as usize;
    args.done()?;

    let found = wire::find_topic(&mut Conn::open(&bootstrap)?, &topic)?;
    let [(leader, partitions)] = &found.leaders[..] else {
        return Err(format!("fill needs a topic with one leader, and {topic} has several").into());
    };
    let mut conn = Conn::open(leader)?;
    let mut firsts = (0..records).step_by(batch_records as usize).peekable();
    let (mut pending, mut errors) = (0, Errors::default());
    while firsts.peek().is_some() || pending > 0 {
        if firsts.peek().is_none() || pending == IN_FLIGHT {
            produce::count_accepted(conn.rx.receive()?.1, &mut errors)?;
            pending -= 1;
            continue;
        }
        let batches = partitions.iter().zip(&mut firsts).map(|(partition, first)| {
            Ok((*partition, batch::encode_numbered(first..records.min(first + batch_records), record_size)?))
        });
        let mut request = Vec::new();
        wire::begin(&mut request, wire::PRODUCE, conn.next_id());
        put_produce(&mut request, &topic, &batches.collect::<Res<Vec<_>>>()?);
        wire::finish(&mut request, 0, 0);
        conn.tx.send(&request)?;
        pending += 1;
    }
    Ok(Report::new("fill").int("records", records).client_cpu().errors(&errors))
}

/// Appends the body of a Produce request with `acks=all` and a batch for each of these partitions.
pub fn put_produce(out: &mut Vec<u8>, topic: &str, batches: &[(i32, Batch)]) {
    out.i16(-1); // no transaction
    out.i16(-1); // acks
    out.i32(30_000); // timeout in milliseconds
    out.i32(1);
    out.str(topic);
    out.i32(batches.len() as i32);
    for (partition, batch) in batches {
        out.i32(*partition);
        out.i32(batch.bytes.len() as i32);
        out.extend_from_slice(&batch.bytes);
    }
}
