//! The control for a small load beside a large one: one process only answers, and another only writes to a file.
//!
//! The two share nothing but the machine. So late answers are the fault of the kernel or of the host of a virtual
//! machine, and the longest write shows how long a thread that writes can be blocked.

use crate::log::Policy;
use crate::server::{self, ACK, ASK, Server};
use crate::{Res, transfer};
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The time between two requests: 5,000 a second.
const REQUEST_INTERVAL: Duration = Duration::from_micros(200);
/// The requests of the first seconds do not count, as in `loadgen latency`.
const WARMUP_SECONDS: f64 = 2.0;
const BLOCK: usize = 64 << 10;
const BYTES_PER_SECOND: f64 = 50e6;

/// Prints a line of JSON with the quantiles of the latency, and with the longest write.
pub fn measure(dir: &Path, seconds: f64) -> Res<()> {
    let server = Server::start("answer", dir, Policy::PLAIN, &[])?;
    let mut writer = Command::new(std::env::current_exe()?);
    writer.arg("write").arg(dir).arg((seconds + WARMUP_SECONDS).to_string());
    let writer = writer.stdout(Stdio::piped()).spawn()?;
    let latencies = latencies(&server, seconds, vec![0; ASK], ACK);
    let written = writer.wait_with_output()?;
    if !written.status.success() {
        return Err("the process that writes has failed".into());
    }
    let write_ms = String::from_utf8(written.stdout)?;
    println!(r#"{{"floor":"stall",{},"write_ms":{}}}"#, quantiles(latencies?)?, write_ms.trim());
    Ok(())
}

/// Prints a line of JSON with the latency and the CPU time of a server that appends each request before it answers.
pub fn measure_appends(dir: &Path, seconds: f64) -> Res<()> {
    let server = Server::start("produce", dir, Policy::PLAIN, &[])?;
    let latencies = latencies(&server, seconds, transfer::request(ASK, 0), 4 + ACK)?;
    let (user, system) = server.cpu_seconds()?;
    println!(r#"{{"floor":"append",{},"cpu_s":{:.2}}}"#, quantiles(latencies)?, user + system);
    Ok(())
}

/// Returns the quantiles as fields of a JSON object.
fn quantiles(mut latencies: Vec<Duration>) -> Res<String> {
    latencies.sort();
    let last = latencies.len().checked_sub(1).ok_or("--seconds leaves no time for a request")?;
    let quantile_ms = |q: f64| latencies[(q * last as f64).ceil() as usize].as_secs_f64() * 1e3;
    Ok(format!(
        r#""p50_ms":{:.3},"p99_ms":{:.3},"p999_ms":{:.3}"#,
        quantile_ms(0.5),
        quantile_ms(0.99),
        quantile_ms(0.999),
    ))
}

/// Returns for each request the time from when it was due until its answer came.
fn latencies(server: &Server, seconds: f64, request: Vec<u8>, answer_bytes: usize) -> Res<Vec<Duration>> {
    // Sleep as exactly as `loadgen latency` does, where that is allowed.
    let _ = std::fs::write("/proc/self/timerslack_ns", "1");
    let requests = |seconds: f64| (seconds / REQUEST_INTERVAL.as_secs_f64()) as u32;
    let (warmup, total) = (requests(WARMUP_SECONDS), requests(WARMUP_SECONDS + seconds));
    let mut answers = server::connect(&server.address)?;
    let mut questions = answers.try_clone()?;
    let start = Instant::now();
    let due = move |n: u32| start + REQUEST_INTERVAL * n;
    let sender = std::thread::spawn(move || {
        (0..total).try_for_each(|n| {
            std::thread::sleep(due(n).saturating_duration_since(Instant::now()));
            questions.write_all(&request)
        })
    });
    let mut latencies = Vec::with_capacity(total as usize);
    let mut answer = vec![0; answer_bytes];
    for n in 0..total {
        answers.read_exact(&mut answer)?;
        if n >= warmup {
            latencies.push(due(n).elapsed());
        }
    }
    sender.join().expect("the sender panicked")?;
    Ok(latencies)
}

/// Appends 50 MB a second to a file, and then prints the milliseconds of the longest write.
pub fn write(dir: &Path, seconds: f64) -> Res<()> {
    let mut file = File::create(dir.join("written"))?;
    let block = vec![b'.'; BLOCK];
    let interval = Duration::from_secs_f64(BLOCK as f64 / BYTES_PER_SECOND);
    let (start, mut longest) = (Instant::now(), Duration::ZERO);
    for n in 0..(seconds / interval.as_secs_f64()) as u32 {
        std::thread::sleep((start + interval * n).saturating_duration_since(Instant::now()));
        let began = Instant::now();
        file.write_all(&block)?;
        longest = longest.max(began.elapsed());
    }
    println!("{:.3}", longest.as_secs_f64() * 1e3);
    Ok(())
}
