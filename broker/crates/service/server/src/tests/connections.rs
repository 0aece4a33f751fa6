//! Tests of a single connection: the order of responses, concurrent requests, silent clients and clients that send too
//! much.
//!
//! The client id of a request tells the test service what to do: `now`, `later` (when the test releases it), `disk` (the
//! same for a large write that is synced), `silent`, `close`, `big`, `block` (its thread, until the next request has started), or the size of the response.

use super::node::PATIENCE;
use crate::net::{Listener, Stream, Tcp};
use crate::service::{Answer, Call, Outcome, Reply, Service};
use crate::{Limits, Options, serve};
use bytes::{BufMut, BytesMut};
use millrace_protocol::ApiKey;
use millrace_protocol::header::{begin_response, end_response};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot, watch};

thread_local! {
    static AWAITED: std::cell::Cell<u32> = const { std::cell::Cell::new(1) };
}

impl Stream for DuplexStream {
    fn wake_after(&mut self, bytes: u32) -> std::io::Result<()> {
        AWAITED.set(bytes);
        Ok(())
    }
}

struct Given(mpsc::Receiver<DuplexStream>);

impl Listener for Given {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> std::io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((stream, ([127, 0, 0, 1], 1).into())),
            None => std::future::pending().await,
        }
    }
}

#[derive(Default)]
struct Obedient {
    started: Mutex<Vec<i32>>,
    waiting: Mutex<BTreeMap<i32, oneshot::Sender<()>>>,
    open: AtomicI64,
}

impl Obedient {
    fn started(&self) -> Vec<i32> {
        self.started.lock().unwrap().clone()
    }

    fn release(&self, correlation: i32) {
        self.waiting.lock().unwrap().remove(&correlation).unwrap().send(()).unwrap();
    }
}

fn reply(call: &Call, out: BytesMut, size: usize) -> Outcome {
    let mut out = out;
    let start = begin_response(&mut out, call.header.key, call.header.version, call.header.correlation_id);
    out.put_bytes(7, size);
    end_response(&mut out, start, 0);
    Outcome::Reply(Reply::from(out))
}

impl Service for Obedient {
    fn call(&self, mut call: Call) -> Answer {
        let correlation = call.header.correlation_id;
        self.started.lock().unwrap().push(correlation);
        let out = std::mem::take(&mut call.out);
        match call.header.client_id() {
            Some(what @ ("later" | "disk")) => {
                call.connection.gathering.set_wanted(what == "disk");
                let (release, released) = oneshot::channel();
                self.waiting.lock().unwrap().insert(correlation, release);
                Answer::Later(Box::pin(async move {
                    released.await.unwrap();
                    reply(&call, out, 0)
                }))
            }
            Some("silent") => Answer::Now(Outcome::Silent(out)),
            Some("close") => Answer::Now(Outcome::Close("as it asked".to_owned())),
            Some("block") => {
                let waits = (0..PATIENCE.as_millis()).take_while(|_| self.started().last() == Some(&correlation));
                waits.for_each(|_| std::thread::sleep(Duration::from_millis(1)));
                Answer::Now(reply(&call, out, usize::from(self.started().last() != Some(&correlation))))
            }
            Some("big") => Answer::Now(reply(&call, out, 100_000)),
            what => {
                let size = what.and_then(|what| what.parse().ok()).unwrap_or(0);
                Answer::Now(reply(&call, out, size))
            }
        }
    }

    fn connections(&self, change: i64) {
        self.open.fetch_add(change, Ordering::Relaxed);
    }

    fn can_pipeline(&self, key: ApiKey) -> bool {
        key == ApiKey::Produce
    }
}

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;

fn request(key: i16, correlation: i32, what: &str, body: usize) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame.put_i32(i32::try_from(10 + what.len() + body).unwrap());
    frame.put_i16(key);
    frame.put_i16(3);
    frame.put_i32(correlation);
    frame.put_i16(i16::try_from(what.len()).unwrap());
    frame.put_slice(what.as_bytes());
    frame.put_bytes(1, body);
    frame.to_vec()
}

struct Bench {
    client: DuplexStream,
    service: Arc<Obedient>,
    _stop: watch::Sender<bool>,
    _streams: mpsc::Sender<DuplexStream>,
}

impl Bench {
    async fn new(options: Options) -> Self {
        let (streams, accepted) = mpsc::channel(1);
        let (stop, stopped) = watch::channel(false);
        let service = Arc::new(Obedient::default());
        tokio::spawn(serve(vec![(Given(accepted), Arc::default())], Arc::clone(&service), options, stopped));
        let (client, server) = tokio::io::duplex(1 << 20);
        streams.send(server).await.unwrap();
        Self { client, service, _stop: stop, _streams: streams }
    }

    async fn send(&mut self, frames: &[Vec<u8>]) {
        self.client.write_all(&frames.concat()).await.unwrap();
    }

    /// Returns the correlation ids of the next responses.
    async fn answers(&mut self, count: usize) -> Vec<i32> {
        let mut ids = Vec::new();
        for _ in 0..count {
            let size = self.client.read_i32().await.unwrap();
            let mut frame = vec![0; usize::try_from(size).unwrap()];
            self.client.read_exact(&mut frame).await.unwrap();
            ids.push(i32::from_be_bytes(frame[..4].try_into().unwrap()));
        }
        ids
    }

    async fn is_closed(&mut self) -> bool {
        matches!(self.client.read(&mut [0; 1]).await, Ok(0) | Err(_))
    }

    /// Runs the connection until it waits.
    async fn settle(&self) {
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn answers_come_in_the_order_of_the_requests_whoever_is_ready_first() {
    let mut bench = Bench::new(Options::default()).await;
    let all = [request(PRODUCE, 1, "later", 0), request(PRODUCE, 2, "now", 0), request(PRODUCE, 3, "later", 0)];
    bench.send(&all).await;
    bench.settle().await;
    assert_eq!(bench.service.started(), [1, 2, 3]);
    bench.service.release(3);
    bench.settle().await;
    bench.service.release(1);
    assert_eq!(bench.answers(3).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_waited_for_the_disk_waits_briefly_for_earlier_requests_and_not_for_later_ones() {
    use tokio::time::{Instant, advance};
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[1, 2].map(|id| request(PRODUCE, id, "disk", 0))).await;
    bench.settle().await;
    bench.service.release(1);
    bench.settle().await;
    assert!(futures::FutureExt::now_or_never(bench.client.read_u8()).is_none());

    advance(Duration::from_millis(1)).await;
    bench.send(&[3, 4].map(|id| request(PRODUCE, id, "disk", 0))).await;
    bench.settle().await;
    let released = Instant::now();
    bench.service.release(2);
    assert_eq!(bench.answers(2).await, [1, 2]);
    assert_eq!(released.elapsed(), Duration::ZERO);

    // The disk of the last request does not answer.
    bench.service.release(3);
    assert_eq!(bench.answers(1).await, [3]);
    assert_eq!(released.elapsed(), Duration::from_millis(4));
}

#[tokio::test(start_paused = true)]
async fn only_produce_overlaps() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[request(PRODUCE, 1, "later", 0), request(METADATA, 2, "later", 0)]).await;
    bench.send(&[request(PRODUCE, 3, "now", 0)]).await;
    bench.settle().await;
    assert_eq!(bench.service.started(), [1]);
    bench.service.release(1);
    assert_eq!(bench.answers(1).await, [1]);
    assert_eq!(bench.service.started(), [1, 2]);
    bench.service.release(2);
    assert_eq!(bench.answers(2).await, [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_wants_no_answer_gets_none() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[request(PRODUCE, 1, "silent", 9), request(PRODUCE, 2, "now", 9)]).await;
    assert_eq!(bench.answers(1).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn frames_arrive_in_any_pieces() {
    let mut bench = Bench::new(Options::default()).await;
    let frames: Vec<u8> = (0..20).flat_map(|id| request(PRODUCE, id, "now", 3000 * id as usize)).collect();
    for piece in frames.chunks(1777) {
        bench.client.write_all(piece).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert_eq!(bench.answers(20).await, (0..20).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn the_system_collects_what_a_large_frame_lacks_unless_the_frame_is_slow() {
    let mut bench = Bench::new(Options::default()).await;
    let frame = request(PRODUCE, 1, "now", 400_000);
    let (first, last) = (100, frame.len() - 5);
    let mut awaited_after = async |piece: &[u8]| {
        bench.client.write_all(piece).await.unwrap();
        bench.settle().await;
        AWAITED.get()
    };
    assert_eq!(awaited_after(&frame[..first]).await, 256 << 10);
    assert_eq!(awaited_after(&frame[first..last]).await, 5);
    assert_eq!(awaited_after(&frame[last..]).await, 1);
    assert_eq!(awaited_after(&frame[..first]).await, 256 << 10);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(AWAITED.get(), 1);
    assert_eq!(awaited_after(&frame[first..last]).await, 1);
    assert_eq!(awaited_after(&frame[last..]).await, 1);
    assert_eq!(bench.answers(2).await, [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_frame_beyond_the_limit_ends_the_connection_before_it_is_read() {
    for size in [1025, i32::MAX, -1] {
        let mut bench = Bench::new(Options { request_max_bytes: 1024, ..Options::default() }).await;
        bench.send(&[request(PRODUCE, 1, "now", 0), size.to_be_bytes().to_vec()]).await;
        assert_eq!(bench.answers(1).await, [1]);
        assert!(bench.is_closed().await, "{size}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_ends_the_connection() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[request(PRODUCE, 1, "close", 0), request(PRODUCE, 2, "now", 0)]).await;
    assert!(bench.is_closed().await);
    assert_eq!(bench.service.started(), [1]);
}

#[tokio::test(start_paused = true)]
async fn who_does_not_read_is_not_served_without_end() {
    let mut bench = Bench::new(Options::default()).await;
    for id in 0..100 {
        bench.send(&[request(METADATA, id, "big", 0)]).await;
    }
    bench.settle().await;
    // The pipe holds one megabyte: ten responses, and the one that exceeded the limit.
    assert!(bench.service.started().len() < 15, "{}", bench.service.started().len());
    assert_eq!(bench.answers(100).await, (0..100).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_and_a_waiting_one_is_not() {
    let idle = Some(Duration::from_secs(60));
    let mut bench = Bench::new(Options { max_idle: idle, ..Options::default() }).await;
    bench.send(&[request(METADATA, 1, "later", 0)]).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    bench.service.release(1);
    assert_eq!(bench.answers(1).await, [1]);
    let began = tokio::time::Instant::now();
    assert!(bench.is_closed().await);
    assert!((60..=100).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_large_frame_that_stands_still_is_given_up() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[(50_i32 << 20).to_be_bytes().to_vec(), vec![0; 100]]).await;
    let began = tokio::time::Instant::now();
    assert!(bench.is_closed().await);
    assert!((30..=70).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_large_frame_that_arrives_byte_by_byte_is_given_up() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[(50_i32 << 20).to_be_bytes().to_vec(), vec![0; 100]]).await;
    let began = tokio::time::Instant::now();
    while bench.client.write_all(&[0]).await.is_ok() {
        assert!(began.elapsed() < Duration::from_secs(100), "it holds the memory that others wait for");
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_nothing_of_a_large_response_is_given_up() {
    let mut bench = Bench::new(Options { max_idle: None, ..Options::default() }).await;
    bench.send(&[request(METADATA, 1, "3000000", 0)]).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(bench.client.write_all(&[0]).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_response_that_is_too_large_ends_the_connection() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[request(METADATA, 1, "105000000", 0)]).await;
    assert!(bench.is_closed().await);
}

#[tokio::test]
async fn a_client_that_is_gone_is_noticed_behind_a_request_that_waits() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (_stop, stopped) = watch::channel(false);
    let service = Arc::new(Obedient::default());
    tokio::spawn(serve(
        vec![(Tcp::new(listener, None, None), Arc::default())],
        Arc::clone(&service),
        Options::default(),
        stopped,
    ));
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    let frames = [request(METADATA, 1, "later", 0), request(METADATA, 2, "later", 0), request(METADATA, 3, "now", 0)];
    client.write_all(&frames.concat()).await.unwrap();
    drop(client);
    let is_closed = async {
        while service.started().is_empty() || service.open.load(Ordering::Relaxed) > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, is_closed).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_connection_beyond_all_that_there_may_be_waits_until_there_is_room() {
    let limits = Arc::new(Limits::new(2, usize::MAX, BTreeMap::new()));
    let options = Options { limits: Arc::clone(&limits), ..Options::default() };
    let (streams, accepted) = mpsc::channel(4);
    let (_stop, stopped) = watch::channel(false);
    let service = Arc::new(Obedient::default());
    tokio::spawn(serve(vec![(Given(accepted), Arc::default())], Arc::clone(&service), options, stopped));
    let mut clients = Vec::new();
    for correlation in 1..=4 {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        client.write_all(&request(METADATA, correlation, "now", 0)).await.unwrap();
        streams.send(server).await.unwrap();
        clients.push(client);
    }
    // The paused clock advances only when the server has nothing left to do.
    let served = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        service.started()
    };
    assert_eq!(served().await, [1, 2]);
    drop(clients.remove(0));
    assert_eq!(served().await, [1, 2, 3]);
    limits.set_as(&Limits::new(3, usize::MAX, BTreeMap::new()));
    assert_eq!(served().await, [1, 2, 3, 4]);
    for client in &mut clients {
        assert!(client.read_u32().await.is_ok(), "a connection that has waited gets its response");
    }
}

/// Connections that share 4 MiB for their large frames.
async fn sharing_memory(count: usize) -> (Arc<Obedient>, Vec<DuplexStream>, watch::Sender<bool>) {
    let options = Options { request_max_bytes: 4 << 20, request_memory: 4 << 20, ..Options::default() };
    let (streams, accepted) = mpsc::channel(1);
    let (stop, stopped) = watch::channel(false);
    let service = Arc::new(Obedient::default());
    tokio::spawn(serve(vec![(Given(accepted), Arc::default())], Arc::clone(&service), options, stopped));
    let mut clients = Vec::new();
    for _ in 0..count {
        let (client, server) = tokio::io::duplex(16 << 20);
        streams.send(server).await.unwrap();
        clients.push(client);
    }
    (service, clients, stop)
}

async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_producer_whose_writes_wait_leaves_memory_for_others_and_keeps_its_connection() {
    let (service, mut clients, _stop) = sharing_memory(2).await;
    let large = 900 << 10;
    for correlation in 0..8 {
        clients[0].write_all(&request(PRODUCE, correlation, "later", large)).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(100)).await;
    clients[1].write_all(&request(PRODUCE, 100, "now", large)).await.unwrap();
    settle().await;
    assert_eq!(service.started(), [0, 1, 2, 100]);
    for correlation in 0..8 {
        service.release(correlation);
        settle().await;
    }
    assert_eq!(service.started(), [0, 1, 2, 100, 3, 4, 5, 6, 7]);
}

#[tokio::test(start_paused = true)]
async fn large_frames_wait_for_memory_and_small_ones_do_not() {
    let (service, mut clients, _stop) = sharing_memory(3).await;
    let large = 3 << 20;
    clients[0].write_all(&request(FETCH, 0, "later", large)).await.unwrap();
    settle().await;
    clients[1].write_all(&request(PRODUCE, 0, "now", large)).await.unwrap();
    settle().await;
    assert_eq!(std::mem::take(&mut *service.started.lock().unwrap()), [0, 0], "a long poll holds no memory");
    service.release(0);

    // The second of them exceeds the memory, which only one request may.
    clients[0].write_all(&request(PRODUCE, 1, "later", large)).await.unwrap();
    settle().await;
    clients[1].write_all(&request(PRODUCE, 2, "later", large)).await.unwrap();
    settle().await;
    clients[2].write_all(&request(PRODUCE, 3, "now", 10)).await.unwrap();
    clients[2].write_all(&request(PRODUCE, 4, "now", large)).await.unwrap();
    settle().await;
    assert_eq!(service.started(), [1, 2, 3]);
    service.release(1);
    settle().await;
    assert_eq!(service.started(), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn frames_that_share_the_memory_do_not_wait_for_one_another_for_ever() {
    let (service, mut clients, _stop) = sharing_memory(6).await;
    let frames: Vec<_> = (0..6).map(|id| request(PRODUCE, id, "now", 3 << 20)).collect();
    let (mut at, step) = (0, 100_000);
    while at < frames[0].len() {
        for (client, frame) in clients.iter_mut().zip(&frames) {
            client.write_all(&frame[at..frame.len().min(at + step)]).await.unwrap();
        }
        settle().await;
        at += step;
    }
    settle().await;
    let mut started = service.started();
    started.sort_unstable();
    assert_eq!(started, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn frames_that_were_only_announced_take_no_memory_from_others() {
    let (service, mut clients, _stop) = sharing_memory(21).await;
    let frame = request(PRODUCE, 1, "now", 3 << 20);
    let (last, others) = clients.split_last_mut().unwrap();
    for client in others {
        client.write_all(&frame[..100]).await.unwrap();
    }
    settle().await;
    last.write_all(&frame).await.unwrap();
    settle().await;
    assert_eq!(service.started(), [1]);
}

/// The slow clients have sent as much as fits into the memory, and one of them has the right to exceed it.
#[tokio::test(start_paused = true)]
async fn slow_clients_lose_their_connections_when_others_need_the_memory() {
    let (service, mut clients, _stop) = sharing_memory(4).await;
    let frame = request(PRODUCE, 1, "now", 3 << 20);
    let (last, others) = clients.split_last_mut().unwrap();
    for client in &mut *others {
        client.write_all(&frame[..5 << 19]).await.unwrap();
    }
    settle().await;
    last.write_all(&frame).await.unwrap();
    for _ in 0..10 {
        for client in &mut *others {
            let _ = client.write_all(&[0; 1000]).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(service.started(), [1]);
}

#[tokio::test(start_paused = true)]
async fn half_of_a_small_request_is_not_kept_for_long() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[request(PRODUCE, 1, "now", 100_000)[..90_000].to_vec()]).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    bench.client.write_all(&[0]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(65)).await;
    assert!(bench.client.write_all(&[0]).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn what_was_asked_to_be_appended_is_finished_after_the_client_has_gone() {
    let mut bench = Bench::new(Options::default()).await;
    bench.send(&[request(PRODUCE, 1, "later", 0), request(PRODUCE, 2, "silent", 0)]).await;
    bench.client.shutdown().await.unwrap();
    bench.settle().await;
    assert_eq!(bench.service.started(), [1, 2]);
    // The receiver of the release is still there.
    bench.service.release(1);
}

#[test]
fn a_large_write_that_blocks_its_thread_does_not_stop_other_connections() {
    use std::io::{Read, Write};
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let (address, service) = (listener.local_addr().unwrap(), Arc::new(Obedient::default()));
    let (_stop, stopped) = watch::channel(false);
    let listeners = vec![(Tcp::new(listener, None, None), Arc::default())];
    runtime.spawn(serve(listeners, Arc::clone(&service), Options::default(), stopped));
    let [mut writer, mut other] = [(); 2].map(|()| std::net::TcpStream::connect(address).unwrap());
    // Both threads go to sleep, and only one of them watches the sockets. The count of a parked thread is odd.
    let is_parked = |worker| runtime.metrics().worker_park_unpark_count(worker) % 2 == 1;
    while service.open.load(Ordering::Relaxed) < 2 || !(0..2).all(is_parked) {
        std::thread::sleep(Duration::from_millis(1));
    }
    writer.write_all(&request(PRODUCE, 1, "block", 40_000)).unwrap();
    while service.started().is_empty() {
        std::thread::sleep(Duration::from_millis(1));
    }
    other.write_all(&request(METADATA, 2, "now", 0)).unwrap();
    let mut size = [0; 4];
    writer.read_exact(&mut size).unwrap();
    assert_eq!(i32::from_be_bytes(size), 5, "the other request has waited for the write");
}
