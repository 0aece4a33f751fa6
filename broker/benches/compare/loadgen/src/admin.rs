//! `admin create`, `admin delete` and `wait`.

use crate::args::Args;
use crate::report::Report;
use crate::wire::{self, Conn, Dec, LATEST, Put, Res};
use std::time::{Duration, Instant, UNIX_EPOCH};

const SERVER_TIMEOUT_MS: i32 = 30_000;
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(2);

/// Creates a topic and waits until every partition can be used.
pub fn create(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let partitions: i32 = args.get("partitions", 1)?;
    let replicas: i16 = args.get("replicas", 1)?;
    let config: String = args.get("config", String::new())?;
    args.done()?;
    let config: Vec<(&str, &str)> = config.split(',').filter_map(|pair| pair.split_once('=')).collect();

    let began = Instant::now();
    let mut conn = Conn::open(&bootstrap)?;
    let answer = conn.call(wire::CREATE_TOPICS, |b| {
        b.i32(1);
        b.str(&topic);
        b.i32(partitions);
        b.i16(replicas);
        b.i32(0); // no assignment of our own
        b.i32(config.len() as i32);
        for (name, value) in &config {
            b.str(name);
            b.str(value);
        }
        b.i32(SERVER_TIMEOUT_MS);
        b.i8(0); // not a dry run
    })?;
    check(answer, "create", true)?;
    until(READY_TIMEOUT, RETRY, || end_offsets(&bootstrap, &topic))?;
    Ok(Report::new("create").num("elapsed_s", began.elapsed().as_secs_f64()))
}

pub fn delete(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    args.done()?;
    let began = Instant::now();
    let mut conn = Conn::open(&bootstrap)?;
    let answer = conn.call(wire::DELETE_TOPICS, |b| {
        b.i32(1);
        b.str(&topic);
        b.i32(SERVER_TIMEOUT_MS);
    })?;
    check(answer, "delete", false)?;
    Ok(Report::new("delete").num("elapsed_s", began.elapsed().as_secs_f64()))
}

/// The answer to CreateTopics or DeleteTopics for our one topic.
fn check(mut d: Dec, what: &str, has_message: bool) -> Res<()> {
    d.i32()?; // throttle time
    for _ in 0..d.len()? {
        let name = d.str()?;
        let error = d.i16()?;
        let message = if has_message { d.str()? } else { "" };
        if error != 0 {
            return Err(format!("{what} topic {name}: error {error} {message}").into());
        }
    }
    Ok(())
}

/// Tries again and again until the server answers Metadata and, given a topic,
/// until every partition has a leader that can tell the partition's end.
/// The moment of success is printed as Unix time, for the caller to compare
/// with the time at which it started the server.
pub fn wait(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: Option<String> = args.opt("topic")?;
    let timeout: f64 = args.get("timeout", 60.0)?;
    let brokers: usize = args.get("brokers", 1)?;
    let least: u64 = args.get("records", 0)?;
    let pause = args.opt("every-ms")?.map_or(RETRY, Duration::from_millis);
    args.done()?;
    let records = until(Duration::from_secs_f64(timeout), pause, || match &topic {
        Some(topic) => match end_offsets(&bootstrap, topic)? {
            sum if sum < least => Err(format!("{topic} has {sum} of {least} records").into()),
            sum => Ok(sum),
        },
        None => has_brokers(&bootstrap, brokers).map(|()| 0),
    })?;
    Ok(Report::new("wait").int("ready_unix_ns", UNIX_EPOCH.elapsed()?.as_nanos() as u64).int("end_offsets", records))
}

/// Fails unless Metadata names at least this many brokers.
pub fn has_brokers(bootstrap: &str, least: usize) -> Res<()> {
    match wire::broker_count(&mut Conn::open(bootstrap)?)? {
        count if count < least => Err(format!("{count} of {least} brokers are there").into()),
        _ => Ok(()),
    }
}

/// The sum of all partitions' end offsets.
fn end_offsets(bootstrap: &str, topic: &str) -> Res<u64> {
    let found = wire::find_topic(&mut Conn::open(bootstrap)?, topic)?;
    let mut sum = 0;
    for (addr, partitions) in &found.leaders {
        let ends = wire::offsets(&mut Conn::open(addr)?, topic, partitions, LATEST)?;
        sum += ends.iter().map(|(_, end)| *end as u64).sum::<u64>();
    }
    Ok(sum)
}

/// Repeats an attempt, with a pause after each failure, until it succeeds or the time is over.
pub fn until<T>(timeout: Duration, pause: Duration, mut attempt: impl FnMut() -> Res<T>) -> Res<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(e) if Instant::now() >= deadline => return Err(format!("gave up: {e}").into()),
            Err(_) => std::thread::sleep(pause),
        }
    }
}
