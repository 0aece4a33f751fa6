//! The floor under any broker on this machine: servers that do nothing but the unavoidable.
//!
//! * produce: read a length-prefixed frame, checksum it (CRC-32C), append it to a file with write(2), and answer with a
//!   small frame.
//! * fetch: read a small request, and answer by sendfile(2) with a part of a file that is in the page cache.
//! * replicate: produce, but forward each frame to two servers that do the same, and answer when both have.
//! * relay: append small records, and send each to a consumer.
//! * stall: the latency of a server that only answers, beside a process that only writes.
//! * append: the latency of `produce` for small frames at a fixed rate.

mod crc;
mod log;
mod relay;
mod server;
mod stall;
mod transfer;

use log::Policy;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const USAGE: &str = "\
usage: limit [--only produce|fetch|replicate] [--frames 16k,64k,1m] [--bytes 2g] [--connections 4] [--in-flight 5]
             [--rate-mb R] [--sync true] [--segment-bytes X] [--retention-bytes X] [--scratch DIR]
       limit --only relay|stall|append [--seconds 10] [--scratch DIR]
";

type Res<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    let outcome = match words[..] {
        ["serve", kind, dir, sync, segment, retention, ..] => {
            policy(sync, segment, retention).and_then(|policy| server::serve(kind, Path::new(dir), policy, &args[6..]))
        }
        ["write", dir, seconds] => seconds.parse().map_err(Into::into).and_then(|s| stall::write(Path::new(dir), s)),
        _ => Options::parse(&args).and_then(|o| measure_all(&o)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("limit: {e}");
            ExitCode::from(2)
        }
    }
}

fn policy(sync: &str, segment: &str, retention: &str) -> Res<Policy> {
    Ok(Policy { sync: sync.parse()?, segment_bytes: segment.parse()?, retention_bytes: retention.parse()? })
}

struct Options {
    frames: Vec<u64>,
    bytes: u64,
    connections: usize,
    in_flight: usize,
    scratch: PathBuf,
    only: Option<String>,
    seconds: f64,
    rate_mb: f64,
    policy: Policy,
}

impl Options {
    fn parse(args: &[String]) -> Res<Options> {
        let mut o = Options {
            frames: vec![16 << 10, 64 << 10, 1 << 20],
            bytes: 2 << 30,
            connections: 4,
            in_flight: 5,
            scratch: std::env::temp_dir(),
            only: None,
            seconds: 10.0,
            rate_mb: f64::INFINITY,
            policy: Policy::PLAIN,
        };
        for pair in args.chunks(2) {
            let [name, value] = pair else {
                return Err(USAGE.into());
            };
            match name.as_str() {
                "--frames" => o.frames = value.split(',').map(size).collect::<Res<_>>()?,
                "--bytes" => o.bytes = size(value)?,
                "--connections" => o.connections = value.parse()?,
                "--in-flight" => o.in_flight = value.parse()?,
                "--scratch" => o.scratch = value.into(),
                "--only" => o.only = Some(value.clone()),
                "--seconds" => o.seconds = value.parse()?,
                "--rate-mb" => o.rate_mb = value.parse::<f64>()?.max(1e-3),
                "--sync" => o.policy.sync = value.parse()?,
                "--segment-bytes" => o.policy.segment_bytes = size(value)?.max(1),
                "--retention-bytes" => o.policy.retention_bytes = size(value)?,
                _ => return Err(USAGE.into()),
            }
        }
        Ok(o)
    }
}

fn size(text: &str) -> Res<u64> {
    let shift = match text.chars().last() {
        Some('k') => 10,
        Some('m') => 20,
        Some('g') => 30,
        _ => return Ok(text.parse()?),
    };
    Ok(text[..text.len() - 1].parse::<u64>()? << shift)
}

fn measure_all(o: &Options) -> Res<()> {
    let dir = o.scratch.join(format!("limit-{}", std::process::id()));
    std::fs::create_dir_all(&dir)?;
    let transfers = |kind| o.frames.iter().try_for_each(|frame| transfer::measure(o, &dir, kind, *frame));
    let outcome = match o.only.as_deref() {
        None => transfers("produce").and_then(|()| transfers("fetch")),
        Some(kind @ ("produce" | "fetch" | "replicate")) => transfers(kind),
        Some("relay") => relay::measure(&dir, o.seconds),
        Some("stall") => stall::measure(&dir, o.seconds),
        Some("append") => stall::measure_appends(&dir, o.seconds),
        Some(_) => Err(USAGE.into()),
    };
    std::fs::remove_dir_all(&dir)?;
    outcome
}
