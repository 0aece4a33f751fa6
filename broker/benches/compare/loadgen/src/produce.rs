//! `produce`: as fast as the server acknowledges, or at a fixed rate.

use crate::args::Args;
use crate::batch::{self, Batch};
use crate::report::{Errors, Histogram, Report};
use crate::wire::{self, Conn, Dec, Put, Res, Share};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Barrier;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

const SERVER_TIMEOUT_MS: i32 = 30_000;
/// Different batches that are replayed in turn.
const SAMPLES: u64 = 4;

struct Plan {
    topic: String,
    acks: i16,
    in_flight: usize,
    per_request: usize,
    batches: Vec<Batch>,
    /// Time between two requests of a connection, where a rate is set.
    pace: Option<Duration>,
    seconds: Option<f64>,
    /// Payload bytes still to be sent by all connections together.
    left: AtomicI64,
    start: Barrier,
}

struct Tally {
    began: Instant,
    ended: Instant,
    records: u64,
    payload: u64,
    wire: u64,
    requests: u64,
    latency: Histogram,
    errors: Errors,
}

pub fn run(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let partitions: Option<usize> = args.opt("partitions")?;
    let connections: usize = args.get("connections", 4)?;
    let in_flight: usize = args.get("in-flight", 5)?;
    let batch_bytes = args.size("batch-bytes")?.unwrap_or(64 << 10) as usize;
    let record_size = args.size("record-size")?.unwrap_or(1000) as usize;
    let lz4 = match args.get("compression", "none".to_string())?.as_str() {
        "none" => false,
        "lz4" => true,
        other => return Err(format!("--compression: '{other}' is neither none nor lz4").into()),
    };
    let acks = args.acks()?;
    let total = args.size("total-bytes")?;
    let seconds: Option<f64> = args.opt("seconds")?;
    let per_request: usize = args.get("partitions-per-request", 1)?;
    let rate_mb: Option<f64> = args.opt("rate-mb")?;
    args.done()?;
    if total.is_none() && seconds.is_none() {
        return Err("produce needs --total-bytes or --seconds".into());
    }

    let found = wire::find_topic(&mut Conn::open(&bootstrap)?, &topic)?;
    if partitions.is_some_and(|n| n != found.partitions) {
        return Err(format!("topic {topic} has {} partitions", found.partitions).into());
    }
    let shares = found.shares(connections, true);
    let batches = (1..=SAMPLES)
        .map(|seed| batch::encode_sample(record_size, batch_bytes, lz4, seed * 0x9e37_79b9))
        .collect::<Res<Vec<Batch>>>()?;
    let request_payload = batches[0].payload as f64 * per_request as f64;
    let plan = Plan {
        topic,
        acks,
        in_flight: in_flight.max(1),
        per_request: per_request.max(1),
        pace: rate_mb.map(|mb| Duration::from_secs_f64(request_payload * shares.len() as f64 / (mb.max(1e-3) * 1e6))),
        batches,
        seconds,
        left: AtomicI64::new(total.map_or(i64::MAX, |t| t as i64)),
        start: Barrier::new(shares.len()),
    };

    // Every connection is open before the first thread starts, so that none
    // can fail while others wait for it.
    let open =
        shares.into_iter().map(|share| Ok((Conn::open(&share.0)?, share))).collect::<Res<Vec<(Conn, Share)>>>()?;
    let tallies: Vec<Res<Tally>> = std::thread::scope(|s| {
        let threads: Vec<_> = open.into_iter().map(|(conn, share)| s.spawn(|| worker(&plan, conn, share.1))).collect();
        threads.into_iter().map(|t| t.join().expect("worker panicked")).collect()
    });
    let tallies = tallies.into_iter().collect::<Res<Vec<Tally>>>()?;

    let began = tallies.iter().map(|t| t.began).min().ok_or("no connections")?;
    let ended = tallies.iter().map(|t| t.ended).max().ok_or("no connections")?;
    let elapsed = (ended - began).as_secs_f64();
    let mut latency = Histogram::new();
    let mut errors = Errors::default();
    for t in &tallies {
        latency.merge(&t.latency);
        errors.merge(&t.errors);
    }
    let sum = |field: fn(&Tally) -> u64| tallies.iter().map(field).sum::<u64>();
    let (records, payload) = (sum(|t| t.records), sum(|t| t.payload));
    Ok(Report::new("produce")
        .num("elapsed_s", elapsed)
        .int("records", records)
        .int("payload_bytes", payload)
        .int("wire_bytes", sum(|t| t.wire))
        .int("requests", sum(|t| t.requests))
        .num("records_s", records as f64 / elapsed)
        .num("mb_s", payload as f64 / elapsed / 1e6)
        .latency("", &latency)
        .client_cpu()
        .errors(&errors))
}

fn worker(plan: &Plan, mut conn: Conn, partitions: Vec<i32>) -> Res<Tally> {
    let per_request = plan.per_request.min(partitions.len());
    let mut next_partition = 0;
    let mut next_batch = 0;
    let mut heads = Vec::new(); // everything of a request but the batches
    let mut pending: VecDeque<(i32, Instant, &Batch)> = VecDeque::new();
    let mut more = true;

    plan.start.wait();
    let began = Instant::now();
    let deadline = plan.seconds.map(|s| began + Duration::from_secs_f64(s));
    let mut due = began;
    let mut t = Tally {
        began,
        ended: began,
        records: 0,
        payload: 0,
        wire: 0,
        requests: 0,
        latency: Histogram::new(),
        errors: Errors::default(),
    };
    loop {
        // Fill the window.
        while more && pending.len() < plan.in_flight && Instant::now() >= due {
            let batch = &plan.batches[next_batch % plan.batches.len()];
            next_batch += 1;
            let take = (batch.payload * per_request as u64) as i64;
            more = deadline.is_none_or(|d| Instant::now() < d) && plan.left.fetch_sub(take, Ordering::Relaxed) > 0;
            if !more {
                break;
            }
            let id = conn.next_id();
            heads.clear();
            wire::begin(&mut heads, wire::PRODUCE, id);
            heads.i16(-1); // no transaction
            heads.i16(plan.acks);
            heads.i32(SERVER_TIMEOUT_MS);
            heads.i32(1);
            heads.str(&plan.topic);
            heads.i32(per_request as i32);
            let common = heads.len();
            for _ in 0..per_request {
                heads.i32(partitions[next_partition % partitions.len()]);
                heads.i32(batch.bytes.len() as i32);
                next_partition += 1;
            }
            wire::finish(&mut heads, 0, per_request * batch.bytes.len());
            // The common head goes with the first partition's: 8 bytes each.
            let mut pieces = Vec::with_capacity(2 * per_request);
            pieces.push(IoSlice::new(&heads[..common + 8]));
            pieces.push(IoSlice::new(&batch.bytes));
            for head in heads[common + 8..].chunks(8) {
                pieces.push(IoSlice::new(head));
                pieces.push(IoSlice::new(&batch.bytes));
            }
            let now = Instant::now();
            conn.tx.send_pieces(&mut pieces)?;
            pending.push_back((id, now, batch));
            due += plan.pace.unwrap_or_default();
        }
        // Take one answer, or wait for the next send.
        if let Some((id, sent, batch)) = pending.pop_front() {
            let (got, body) = conn.rx.receive()?;
            if got != id {
                return Err(format!("answer {got} came where {id} was due").into());
            }
            t.latency.add(sent.elapsed());
            t.requests += 1;
            let accepted = count_accepted(body, &mut t.errors)?;
            t.records += batch.records * accepted;
            t.payload += batch.payload * accepted;
            t.wire += batch.bytes.len() as u64 * accepted;
        } else if more {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        } else {
            t.ended = Instant::now();
            return Ok(t);
        }
    }
}

/// How many partitions of a Produce response have no error.
pub fn count_accepted(mut d: Dec, errors: &mut Errors) -> Res<u64> {
    let mut accepted = 0;
    for _ in 0..d.len()? {
        d.str()?;
        for _ in 0..d.len()? {
            d.i32()?; // partition
            match d.i16()? {
                0 => accepted += 1,
                code => errors.add(code),
            }
            d.bytes(24)?; // base offset, append time, log start
        }
    }
    Ok(accepted)
}
