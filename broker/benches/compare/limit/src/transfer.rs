//! Loads the servers over loopback, and prints a line of JSON with their CPU seconds per GB (10^9 bytes).

use crate::log::Policy;
use crate::server::{self, ACK, ASK, Server};
use crate::{Options, Res};
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

/// The file that is fetched from; it stays in the page cache.
const FETCH_FILE: u64 = 512 << 20;

/// Measures `produce`, `fetch` or `replicate` with frames of this size.
pub fn measure(o: &Options, dir: &Path, kind: &str, frame: u64) -> Res<()> {
    let servers = start(kind, dir, o.policy)?;
    let leader = servers.last().ok_or("no server")?;
    let streams = (0..o.connections).map(|_| server::connect(&leader.address)).collect::<Res<Vec<_>>>()?;
    let frames = AtomicI64::new((o.bytes / frame) as i64);
    let total = frames.load(Ordering::Relaxed) as f64 * frame as f64;
    let pace = Duration::from_secs_f64(frame as f64 * o.connections as f64 / (o.rate_mb * 1e6));
    let (user0, sys0) = cpu_seconds(&servers)?;
    let began = Instant::now();
    std::thread::scope(|s| {
        let threads: Vec<_> = streams
            .into_iter()
            .map(|stream| {
                let frames = &frames;
                s.spawn(move || match kind {
                    "produce" | "replicate" => {
                        client(stream, frames, o.in_flight, pace, &request(frame as usize, frame), ACK)
                    }
                    _ => fetch_client(stream, frames, frame),
                })
            })
            .collect();
        threads.into_iter().try_for_each(|t| t.join().expect("client panicked"))
    })?;
    let elapsed = began.elapsed().as_secs_f64();
    let (user1, sys1) = cpu_seconds(&servers)?;
    drop(servers);
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.file_name().is_some_and(|n| n != "data") {
            std::fs::remove_file(path)?;
        }
    }
    let (user, sys) = (user1 - user0, sys1 - sys0);
    println!(
        "{{\"floor\":\"{kind}\",\"frame_bytes\":{frame},\"bytes\":{total},\"elapsed_s\":{elapsed:.3},\
         \"mb_s\":{:.1},\"server_user_s\":{user:.2},\"server_sys_s\":{sys:.2},\"cpu_s_per_gb\":{:.4}}}",
        total / elapsed / 1e6,
        (user + sys) / total * 1e9,
    );
    Ok(())
}

/// Starts the servers. The clients connect to the last one.
fn start(kind: &str, dir: &Path, policy: Policy) -> Res<Vec<Server>> {
    if kind == "fetch" && !dir.join("data").exists() {
        let block = vec![b'.'; 1 << 20];
        let mut file = File::create(dir.join("data"))?;
        for _ in 0..FETCH_FILE >> 20 {
            file.write_all(&block)?;
        }
    }
    if kind != "replicate" {
        return Ok(vec![Server::start(kind, dir, policy, &[])?]);
    }
    let mut servers = vec![Server::start("produce", dir, policy, &[])?, Server::start("produce", dir, policy, &[])?];
    servers.push(Server::start("produce", dir, policy, &servers)?);
    Ok(servers)
}

fn cpu_seconds(servers: &[Server]) -> Res<(f64, f64)> {
    servers.iter().try_fold((0.0, 0.0), |sum, server| {
        let (user, system) = server.cpu_seconds()?;
        Ok((sum.0 + user, sum.1 + system))
    })
}

/// A frame of `len` bytes after the prefix, which starts with `word`.
pub fn request(len: usize, word: u64) -> Vec<u8> {
    let mut frame: Vec<u8> = (0..len + 4).map(|i| (i * 7) as u8).collect();
    frame[..4].copy_from_slice(&(len as u32).to_be_bytes());
    frame[4..12].copy_from_slice(&word.to_be_bytes());
    frame
}

/// Sends the same frame over and over, one for each `pace` and at most `in_flight` unanswered.
fn client(
    stream: TcpStream,
    frames: &AtomicI64,
    in_flight: usize,
    pace: Duration,
    frame: &[u8],
    answer: usize,
) -> Res<()> {
    let mut answers = BufReader::new(stream.try_clone()?);
    let mut sink = vec![0; 4 + answer];
    let mut stream = stream;
    let mut pending = 0;
    let mut more = true;
    let mut due = Instant::now();
    while more || pending > 0 {
        while more && pending < in_flight {
            more = frames.fetch_sub(1, Ordering::Relaxed) > 0;
            if more {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                due += pace;
                stream.write_all(frame)?;
                pending += 1;
            }
        }
        if pending > 0 {
            answers.read_exact(&mut sink)?;
            pending -= 1;
        }
    }
    Ok(())
}

/// Asks for one part of the file after the other, as consumers do.
fn fetch_client(mut stream: TcpStream, frames: &AtomicI64, frame: u64) -> Res<()> {
    let mut sink = vec![0; 4 + frame as usize];
    let mut ask = request(ASK, 0);
    loop {
        let n = frames.fetch_sub(1, Ordering::Relaxed);
        if n <= 0 {
            return Ok(());
        }
        let offset = (n as u64 * frame) % (FETCH_FILE - frame + 1);
        ask[4..12].copy_from_slice(&offset.to_be_bytes());
        ask[12..16].copy_from_slice(&(frame as u32).to_be_bytes());
        stream.write_all(&ask)?;
        stream.read_exact(&mut sink)?;
    }
}
