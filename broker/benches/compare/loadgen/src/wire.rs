//! Just enough of the Kafka wire protocol: connections, framing, the requests
//! needed to find leaders and offsets.
//!
//! One fixed, non-flexible version of each request is used, all of them old
//! enough to be spoken by every server and client of the last years and new
//! enough for Kafka 4. Topics go by name.

use std::io::{BufReader, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

pub type Res<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A request kind: its key and the version in which it is sent.
#[derive(Clone, Copy)]
pub struct Api {
    pub key: i16,
    pub version: i16,
}

pub const PRODUCE: Api = Api { key: 0, version: 7 };
pub const FETCH: Api = Api { key: 1, version: 11 };
pub const LIST_OFFSETS: Api = Api { key: 2, version: 2 };
pub const METADATA: Api = Api { key: 3, version: 4 };
pub const OFFSET_COMMIT: Api = Api { key: 8, version: 5 };
pub const OFFSET_FETCH: Api = Api { key: 9, version: 3 };
pub const FIND_COORDINATOR: Api = Api { key: 10, version: 1 };
pub const API_VERSIONS: Api = Api { key: 18, version: 0 };
pub const CREATE_TOPICS: Api = Api { key: 19, version: 2 };
pub const DELETE_TOPICS: Api = Api { key: 20, version: 1 };

pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;

const CLIENT_ID: &str = "loadgen";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that says nothing for this long is taken for dead.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// No honest response is larger.
const MAX_RESPONSE: usize = 1 << 30;

// ---- encoding ----

pub trait Put {
    fn i8(&mut self, v: i8);
    fn i16(&mut self, v: i16);
    fn i32(&mut self, v: i32);
    fn i64(&mut self, v: i64);
    fn str(&mut self, v: &str);
}

impl Put for Vec<u8> {
    fn i8(&mut self, v: i8) {
        self.push(v as u8);
    }
    fn i16(&mut self, v: i16) {
        self.extend_from_slice(&v.to_be_bytes());
    }
    fn i32(&mut self, v: i32) {
        self.extend_from_slice(&v.to_be_bytes());
    }
    fn i64(&mut self, v: i64) {
        self.extend_from_slice(&v.to_be_bytes());
    }
    fn str(&mut self, v: &str) {
        self.i16(v.len() as i16);
        self.extend_from_slice(v.as_bytes());
    }
}

/// Starts a request: a place for its size, then its header.
pub fn begin(out: &mut Vec<u8>, api: Api, correlation: i32) {
    out.i32(0);
    out.i16(api.key);
    out.i16(api.version);
    out.i32(correlation);
    out.str(CLIENT_ID);
}

/// Fills in the size of the request that starts at `start`, of which `extra`
/// bytes will be sent from elsewhere.
pub fn finish(out: &mut [u8], start: usize, extra: usize) {
    let size = (out.len() - start - 4 + extra) as i32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
}

// ---- decoding ----

/// Reads fields off a response; a response that is too short is an error.
pub struct Dec<'a>(pub &'a [u8]);

impl<'a> Dec<'a> {
    pub fn bytes(&mut self, n: usize) -> Res<&'a [u8]> {
        if n > self.0.len() {
            return Err("response is cut short".into());
        }
        let (head, tail) = self.0.split_at(n);
        self.0 = tail;
        Ok(head)
    }
    fn array<const N: usize>(&mut self) -> Res<[u8; N]> {
        Ok(self.bytes(N)?.try_into()?)
    }
    pub fn i8(&mut self) -> Res<i8> {
        Ok(i8::from_be_bytes(self.array()?))
    }
    pub fn i16(&mut self) -> Res<i16> {
        Ok(i16::from_be_bytes(self.array()?))
    }
    pub fn i32(&mut self) -> Res<i32> {
        Ok(i32::from_be_bytes(self.array()?))
    }
    pub fn i64(&mut self) -> Res<i64> {
        Ok(i64::from_be_bytes(self.array()?))
    }
    /// An array's length, or a byte field's; null counts as 0.
    pub fn len(&mut self) -> Res<usize> {
        Ok(self.i32()?.max(0) as usize)
    }
    /// A string; null counts as "".
    pub fn str(&mut self) -> Res<&'a str> {
        let n = self.i16()?.max(0) as usize;
        Ok(std::str::from_utf8(self.bytes(n)?)?)
    }
    /// The variable-length zigzag number of the record format.
    pub fn varint(&mut self) -> Res<i64> {
        let mut value = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.bytes(1)?[0];
            value |= ((byte & 0x7f) as u64) << shift;
            if byte & 0x80 == 0 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err("varint is too long".into())
    }
}

// ---- connections ----

pub struct Sender(TcpStream);

impl Sender {
    pub fn send(&mut self, request: &[u8]) -> Res<()> {
        Ok(self.0.write_all(request)?)
    }

    /// Sends the pieces in order, without joining them first.
    pub fn send_pieces(&mut self, pieces: &mut [IoSlice]) -> Res<()> {
        let mut pieces = pieces;
        while !pieces.is_empty() {
            match self.0.write_vectored(pieces)? {
                0 => return Err("connection closed while sending".into()),
                n => IoSlice::advance_slices(&mut pieces, n),
            }
        }
        Ok(())
    }
}

pub struct Receiver {
    stream: BufReader<TcpStream>,
    buffer: Vec<u8>,
}

impl Receiver {
    /// Waits for the next response; gives its correlation id and its body.
    pub fn receive(&mut self) -> Res<(i32, Dec<'_>)> {
        let mut head = [0; 8];
        self.stream.read_exact(&mut head).map_err(explain)?;
        let mut d = Dec(&head);
        let size = d.i32()?;
        let correlation = d.i32()?;
        if size < 4 || size as usize > MAX_RESPONSE {
            return Err(format!("response claims a size of {size} bytes").into());
        }
        let size = size as usize - 4;
        if self.buffer.len() < size {
            self.buffer.resize(size, 0);
        }
        self.stream.read_exact(&mut self.buffer[..size]).map_err(explain)?;
        Ok((correlation, Dec(&self.buffer[..size])))
    }
}

fn explain(e: std::io::Error) -> String {
    match e.kind() {
        std::io::ErrorKind::UnexpectedEof => "connection closed by the server".to_string(),
        std::io::ErrorKind::WouldBlock => "no answer within 60 s".to_string(),
        _ => e.to_string(),
    }
}

pub struct Conn {
    pub tx: Sender,
    pub rx: Receiver,
    next_id: i32,
}

impl Conn {
    /// Connects and checks through ApiVersions that the server speaks all
    /// that will be asked of it.
    pub fn open(addr: &str) -> Res<Conn> {
        let target = addr
            .to_socket_addrs()
            .map_err(|e| format!("{addr}: {e}"))?
            .next()
            .ok_or_else(|| format!("{addr}: no such host"))?;
        let stream = TcpStream::connect_timeout(&target, CONNECT_TIMEOUT).map_err(|e| format!("{addr}: {e}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
        let rx = Receiver { stream: BufReader::new(stream.try_clone()?), buffer: Vec::new() };
        let mut conn = Conn { tx: Sender(stream), rx, next_id: 0 };
        conn.check_versions()?;
        Ok(conn)
    }

    fn check_versions(&mut self) -> Res<()> {
        let mut d = self.call(API_VERSIONS, |_| ())?;
        let error = d.i16()?;
        if error != 0 {
            return Err(format!("ApiVersions answered with error {error}").into());
        }
        let mut missing = vec![PRODUCE, FETCH, LIST_OFFSETS, METADATA, CREATE_TOPICS, DELETE_TOPICS];
        for _ in 0..d.len()? {
            let (key, min, max) = (d.i16()?, d.i16()?, d.i16()?);
            missing.retain(|a| a.key != key || a.version < min || a.version > max);
        }
        match missing.first() {
            Some(a) => Err(format!("server lacks request {} version {}", a.key, a.version).into()),
            None => Ok(()),
        }
    }

    pub fn next_id(&mut self) -> i32 {
        self.next_id = self.next_id.wrapping_add(1) & i32::MAX;
        self.next_id
    }

    /// Sends one request and waits for its answer.
    pub fn call(&mut self, api: Api, body: impl FnOnce(&mut Vec<u8>)) -> Res<Dec<'_>> {
        let id = self.next_id();
        let mut request = Vec::with_capacity(256);
        begin(&mut request, api, id);
        body(&mut request);
        finish(&mut request, 0, 0);
        self.tx.send(&request)?;
        let (got, body) = self.rx.receive()?;
        if got != id {
            return Err(format!("answer {got} came where {id} was due").into());
        }
        Ok(body)
    }
}

// ---- where the topic is ----

/// A connection's share of a topic: a leader and some of its partitions.
pub type Share = (String, Vec<i32>);

pub struct Topic {
    pub partitions: usize,
    /// Each leader's address with the partitions it leads.
    pub leaders: Vec<Share>,
}

impl Topic {
    /// Divides the topic among `connections` connections, or one per leader
    /// where that is more. With more connections than partitions the surplus
    /// doubles up on partitions if `double` says so, and is dropped otherwise.
    pub fn shares(&self, connections: usize, double: bool) -> Vec<Share> {
        let leaders = self.leaders.len().max(1);
        let mut shares = Vec::new();
        for (i, (addr, led)) in self.leaders.iter().enumerate() {
            let here = (connections / leaders + usize::from(i < connections % leaders)).max(1);
            for c in 0..here {
                let mut part: Vec<i32> = led.iter().skip(c).step_by(here).copied().collect();
                if part.is_empty() && double {
                    part.push(led[c % led.len()]);
                }
                if !part.is_empty() {
                    shares.push((addr.clone(), part));
                }
            }
        }
        shares
    }
}

/// Number of brokers the server knows of (Metadata for no topic).
pub fn broker_count(conn: &mut Conn) -> Res<usize> {
    let mut d = conn.call(METADATA, |b| {
        b.i32(0);
        b.i8(0);
    })?;
    d.i32()?; // throttle time
    d.len()
}

/// Asks Metadata for a topic; an error if any partition lacks a leader.
pub fn find_topic(conn: &mut Conn, topic: &str) -> Res<Topic> {
    let mut d = conn.call(METADATA, |b| {
        b.i32(1);
        b.str(topic);
        b.i8(0); // do not create it
    })?;
    d.i32()?; // throttle time
    let mut brokers = Vec::new();
    for _ in 0..d.len()? {
        let id = d.i32()?;
        let host = d.str()?;
        let port = d.i32()?;
        d.str()?; // rack
        brokers.push((id, format!("{host}:{port}")));
    }
    d.str()?; // cluster id
    d.i32()?; // controller
    let mut found = Topic { partitions: 0, leaders: Vec::new() };
    for _ in 0..d.len()? {
        let error = d.i16()?;
        let name = d.str()?;
        d.i8()?; // internal
        if error != 0 {
            return Err(format!("topic {name}: error {error}").into());
        }
        found.partitions = d.len()?;
        for _ in 0..found.partitions {
            let error = d.i16()?;
            let partition = d.i32()?;
            let leader = d.i32()?;
            for _ in 0..2 {
                let n = d.len()?; // replicas, then those in sync
                d.bytes(n.saturating_mul(4))?;
            }
            let Some((_, addr)) = brokers.iter().find(|(id, _)| *id == leader) else {
                return Err(format!("{topic}-{partition}: no leader (error {error})").into());
            };
            match found.leaders.iter_mut().find(|(a, _)| a == addr) {
                Some((_, led)) => led.push(partition),
                None => found.leaders.push((addr.clone(), vec![partition])),
            }
        }
    }
    if found.partitions == 0 {
        return Err(format!("topic {topic}: not found").into());
    }
    for (_, led) in &mut found.leaders {
        led.sort_unstable();
    }
    Ok(found)
}

/// The earliest or latest offsets of partitions, all led by this server.
pub fn offsets(conn: &mut Conn, topic: &str, partitions: &[i32], at: i64) -> Res<Vec<(i32, i64)>> {
    let mut d = conn.call(LIST_OFFSETS, |b| {
        b.i32(-1); // not a replica
        b.i8(0); // read uncommitted
        b.i32(1);
        b.str(topic);
        b.i32(partitions.len() as i32);
        for p in partitions {
            b.i32(*p);
            b.i64(at);
        }
    })?;
    d.i32()?; // throttle time
    let mut found = Vec::new();
    for _ in 0..d.len()? {
        d.str()?;
        for _ in 0..d.len()? {
            let (partition, error) = (d.i32()?, d.i16()?);
            let (_timestamp, offset) = (d.i64()?, d.i64()?);
            if error != 0 {
                return Err(format!("offsets of {topic}-{partition}: error {error}").into());
            }
            found.push((partition, offset));
        }
    }
    if found.len() != partitions.len() {
        return Err(format!("offsets of {topic}: {} of {} came", found.len(), partitions.len()).into());
    }
    Ok(found)
}
