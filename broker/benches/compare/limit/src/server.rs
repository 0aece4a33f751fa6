//! The servers, each in a process of its own, with a thread for each connection and blocking calls.

use crate::log::{Log, Policy};
use crate::{Res, crc, relay};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The answer to a produced frame: as long as a Produce response with a short
/// topic name.
pub const ACK: usize = 60;
/// A fetch request: offset and length, padded to a typical request's size.
pub const ASK: usize = 100;
/// With the send buffer that the kernel would choose, megabytes, sendfile costs
/// up to twice the CPU, and differs from run to run. This is Kafka's default.
const SEND_BUFFER: i32 = 100 << 10;

unsafe extern "C" {
    fn sendfile(to: i32, from: i32, offset: *mut i64, count: usize) -> isize;
    fn send(fd: i32, data: *const u8, len: usize, flags: i32) -> isize;
    fn setsockopt(fd: i32, level: i32, name: i32, value: *const i32, len: u32) -> i32;
}
const SOL_SOCKET: i32 = 1;
const SO_SNDBUF: i32 = 7;
const MSG_NOSIGNAL: i32 = 0x4000;
const MSG_MORE: i32 = 0x8000;

/// A running server. Dropping it kills and reaps the process.
pub struct Server {
    process: Child,
    pub address: String,
}

impl Server {
    /// Starts this program as a server. One of the kind `produce` forwards each frame to its `followers`.
    pub fn start(kind: &str, dir: &Path, policy: Policy, followers: &[Server]) -> Res<Server> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", kind]).arg(dir).arg(policy.sync.to_string());
        command.args([policy.segment_bytes, policy.retention_bytes].map(|bytes| bytes.to_string()));
        command.args(followers.iter().map(|follower| &follower.address));
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut server = Server { process, address: String::new() };
        let stdout = server.process.stdout.take().ok_or("the server has no output")?;
        let mut port = String::new();
        BufReader::new(stdout).read_line(&mut port)?;
        server.address = format!("127.0.0.1:{}", port.trim());
        Ok(server)
    }

    /// Returns the user and the system time of all threads, from /proc, which counts in 1/100 s.
    pub fn cpu_seconds(&self) -> Res<(f64, f64)> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        let ticks = |i: usize| -> Res<f64> { Ok(fields.get(i).ok_or("odd /proc/PID/stat")?.parse()?) };
        Ok((ticks(11)? / 100.0, ticks(12)? / 100.0))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub fn connect(address: &str) -> Res<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Prints its port, then serves until its input ends, which happens when its parent ends.
pub fn serve(kind: &str, dir: &Path, policy: Policy, followers: &[String]) -> Res<()> {
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    if kind == "relay" {
        return relay::serve(&listener, dir);
    }
    for n in 0.. {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let (kind, dir, followers) = (kind.to_owned(), dir.to_owned(), followers.to_vec());
        std::thread::spawn(move || {
            let outcome = match kind.as_str() {
                "produce" => serve_produce(stream, &dir, n, policy, &followers),
                "fetch" => serve_fetch(stream, &dir),
                _ => serve_answers(stream),
            };
            if let Err(e) = outcome {
                eprintln!("limit server: {e}");
            }
        });
    }
    Ok(())
}

/// Answers each small request, and touches no file.
fn serve_answers(mut stream: TcpStream) -> Res<()> {
    while stream.read_exact(&mut [0; ASK]).is_ok() {
        stream.write_all(&[0; ACK])?;
    }
    Ok(())
}

fn serve_produce(mut stream: TcpStream, dir: &Path, n: usize, policy: Policy, followers: &[String]) -> Res<()> {
    let mut followers = followers.iter().map(|address| connect(address)).collect::<Res<Vec<_>>>()?;
    let mut log = Log::create(dir.join(format!("log-{}-{n}", std::process::id())), policy)?;
    let crc = crc::Crc32c::new();
    let mut buffer = Vec::new();
    let mut have = 0;
    loop {
        // Reads a frame and the length of the next, never more, so that
        // nothing but those four bytes ever has to be moved.
        let (end, limit) = match buffer.first_chunk() {
            Some(prefix) if have >= 4 => {
                let end = 4 + u32::from_be_bytes(*prefix) as usize;
                (end, end + 4)
            }
            _ => (4, 4),
        };
        if buffer.len() < limit {
            buffer.resize(limit, 0);
        }
        if have < end || limit == 4 {
            match stream.read(&mut buffer[have..limit])? {
                0 => return Ok(()),
                got => have += got,
            }
            continue;
        }
        let frame = &buffer[4..end];
        let mut ack = [0; 4 + ACK];
        ack[3] = ACK as u8;
        ack[4..8].copy_from_slice(&crc.sum(frame).to_be_bytes());
        log.append(frame)?;
        for follower in &mut followers {
            follower.write_all(&buffer[..end])?;
        }
        for follower in &mut followers {
            follower.read_exact(&mut [0; 4 + ACK])?;
        }
        stream.write_all(&ack)?;
        buffer.copy_within(end..have, 0);
        have -= end;
    }
}

fn serve_fetch(mut stream: TcpStream, dir: &Path) -> Res<()> {
    let file = File::open(dir.join("data"))?;
    // SAFETY: the descriptor is open and the pointer is to a constant.
    if unsafe { setsockopt(stream.as_raw_fd(), SOL_SOCKET, SO_SNDBUF, &SEND_BUFFER, 4) } != 0 {
        return Err(std::io::Error::last_os_error().into());
    }
    let mut ask = [0; 4 + ASK];
    while stream.read_exact(&mut ask).is_ok() {
        let mut offset = i64::from_be_bytes(ask[4..12].try_into()?);
        let len = u32::from_be_bytes(ask[12..16].try_into()?);
        let head = len.to_be_bytes();
        // SAFETY: the descriptors are open and the pointers are to locals.
        if unsafe { send(stream.as_raw_fd(), head.as_ptr(), 4, MSG_MORE | MSG_NOSIGNAL) } != 4 {
            return Err(std::io::Error::last_os_error().into());
        }
        let mut left = len as usize;
        while left > 0 {
            // SAFETY: as above.
            let sent = unsafe { sendfile(stream.as_raw_fd(), file.as_raw_fd(), &mut offset, left) };
            if sent <= 0 {
                return Err(std::io::Error::last_os_error().into());
            }
            left -= sent as usize;
        }
    }
    Ok(())
}
