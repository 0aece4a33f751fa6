//! A proxy that makes a Millrace of one node look like an old Kafka.

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::write::GzEncoder;
use millrace_model::record::Records;
use millrace_model::{Batch, rewrite};
use millrace_protocol::header::{begin_response, end_response};
use millrace_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use millrace_protocol::messages::*;
use millrace_protocol::{ApiKey, Encodable as _, Request, RequestHeader, StrBytes, decode, decode_response};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The newest version of the requests that a mirror sends, in Kafka 2.4, 2.8 and 3.3. The broker lacks those with -1.
const VERSIONS: [(ApiKey, [i16; 3]); 16] = [
    (ApiKey::Produce, [8, 9, 9]),
    (ApiKey::Fetch, [11, 12, 13]),
    (ApiKey::ListOffsets, [5, 6, 7]),
    (ApiKey::Metadata, [9, 11, 12]),
    (ApiKey::OffsetCommit, [8, 8, 8]),
    (ApiKey::OffsetFetch, [6, 7, 8]),
    (ApiKey::FindCoordinator, [3, 3, 4]),
    (ApiKey::ListGroups, [3, 4, 4]),
    (ApiKey::ApiVersions, [3, 3, 3]),
    (ApiKey::CreateTopics, [5, 7, 7]),
    (ApiKey::DescribeAcls, [1, 2, 3]),
    (ApiKey::DescribeConfigs, [2, 4, 4]),
    (ApiKey::CreatePartitions, [1, 3, 3]),
    (ApiKey::IncrementalAlterConfigs, [1, 1, 1]),
    (ApiKey::DescribeClientQuotas, [-1, 1, 1]),
    (ApiKey::DescribeUserScramCredentials, [-1, 0, 0]),
];
const THROTTLE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, Default)]
pub enum Release {
    #[default]
    V2_4,
    V2_8,
    V3_3,
}

#[derive(Debug, Default)]
pub struct Behaviour {
    pub release: Release,
    /// The id that the metadata gives for every topic. Kafka 2.4 gives none.
    pub topic_id: Option<Uuid>,
    /// The message format of the batches before an offset. Those with a codec become messages with gzip.
    pub formats: Vec<(i64, u8)>,
    /// The offset of a message whose checksum is wrong.
    pub damaged: Option<i64>,
    /// Configs that every topic has.
    pub configs: Vec<(&'static str, &'static str)>,
    /// The bytes of the quota's window. A larger response to a fetch is withheld.
    pub window: Option<usize>,
    /// The end of the last throttle.
    pub throttled_until: Option<Instant>,
    /// The fetches that have arrived during a throttle.
    pub early_fetches: usize,
}

pub struct StandIn {
    port: u16,
    behaviour: Arc<Mutex<Behaviour>>,
}

impl StandIn {
    pub fn before(broker: &str, behaviour: Behaviour) -> Self {
        let (listener, broker) = (TcpListener::bind("127.0.0.1:0").unwrap(), broker.to_owned());
        let (port, behaviour) = (listener.local_addr().unwrap().port(), Arc::new(Mutex::new(behaviour)));
        let shared = Arc::clone(&behaviour);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let (proxy, broker) = (Self { port, behaviour: Arc::clone(&shared) }, broker.clone());
                std::thread::spawn(move || proxy.serve(near, &broker));
            }
        });
        Self { port, behaviour }
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn behaviour(&self) -> MutexGuard<'_, Behaviour> {
        self.behaviour.lock().unwrap()
    }

    fn serve(&self, mut near: TcpStream, broker: &str) -> io::Result<()> {
        let mut far = TcpStream::connect(broker)?;
        loop {
            let request = frame(&mut near)?;
            let arrived = Instant::now();
            far.write_all(&request)?;
            near.write_all(&self.change(request.slice(4..), arrived, frame(&mut far)?))?;
        }
    }

    fn change(&self, mut request: Bytes, arrived: Instant, response: Bytes) -> Bytes {
        let header = RequestHeader::split_from(&mut request).unwrap();
        let (mut behaviour, port) = (self.behaviour(), self.port.into());
        match header.key {
            ApiKey::ApiVersions => edit::<ApiVersionsRequest>(&header, &response, |all| {
                all.api_keys.retain_mut(|it| {
                    let newest = VERSIONS.iter().find(|(key, _)| key.code() == it.api_key);
                    it.max_version = newest.map_or(-1, |(_, newest)| newest[behaviour.release as usize]);
                    it.max_version >= 0
                });
            }),
            ApiKey::Metadata => edit::<MetadataRequest>(&header, &response, |all| {
                all.brokers[0].port = port;
                all.topics.iter_mut().for_each(|it| it.topic_id = behaviour.topic_id.unwrap_or(it.topic_id));
            }),
            ApiKey::FindCoordinator => edit::<FindCoordinatorRequest>(&header, &response, |found| {
                found.port = if header.version < 4 { port } else { 0 };
                found.coordinators.iter_mut().for_each(|it| it.port = port);
            }),
            ApiKey::DescribeConfigs => edit::<DescribeConfigsRequest>(&header, &response, |all| {
                for (topic, (key, value)) in
                    (0..all.results.len()).flat_map(|at| behaviour.configs.iter().map(move |it| (at, *it)))
                {
                    let config = DescribeConfigsResourceResult::default().with_name(StrBytes::from_static_str(key));
                    all.results[topic].configs.retain(|it| it.name.as_str() != key);
                    all.results[topic].configs.push(config.with_value(Some(StrBytes::from_static_str(value))));
                }
            }),
            ApiKey::Fetch => edit::<FetchRequest>(&header, &response, |all| {
                behaviour.early_fetches += usize::from(behaviour.throttled_until.is_some_and(|end| arrived < end));
                if behaviour.window.is_some_and(|window| response.len() > window) {
                    behaviour.throttled_until = Some(Instant::now() + THROTTLE);
                    *all = FetchResponse::default().with_throttle_time_ms(THROTTLE.as_millis().try_into().unwrap());
                }
                let asked: FetchRequest = decode(request, header.version).unwrap();
                let offsets = asked.topics.iter().flat_map(|it| &it.partitions).map(|it| it.fetch_offset);
                let partitions = all.responses.iter_mut().flat_map(|it| &mut it.partitions);
                for (partition, from) in partitions.zip(offsets).filter(|_| !behaviour.formats.is_empty()) {
                    partition.records = partition.records.take().map(|records| behaviour.in_old_formats(records, from));
                }
            }),
            _ => response,
        }
    }
}

impl Behaviour {
    fn in_old_formats(&self, records: Bytes, from: i64) -> Bytes {
        let mut out = Vec::new();
        for batch in Batch::all(records).map_while(Result::ok) {
            let header = batch.header();
            let Some(&(_, magic)) = self.formats.iter().find(|(before, _)| header.base_offset.get() < *before) else {
                out.extend(batch.bytes());
                continue;
            };
            let (plain, is_compressed) =
                (rewrite::plain_records(&batch, usize::MAX).unwrap(), header.attributes.codec() > 0);
            let mut set = Vec::new();
            for record in Records::new(&plain, header.records_count).map(Result::unwrap) {
                let (delta, time) =
                    (record.offset_delta().into(), header.base_timestamp.get() + record.timestamp_delta());
                let offset = header.base_offset.get() + delta;
                if is_compressed || offset >= from {
                    let written = if is_compressed && magic == 1 { delta } else { offset };
                    set.extend(message(written, [magic, 0], time, [record.key(), record.value()]));
                    *set.last_mut().unwrap() ^= u8::from(self.damaged == Some(offset));
                }
            }
            if is_compressed {
                let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
                gzip.write_all(&set).unwrap();
                let (last, time) = (header.last_offset().get(), header.max_timestamp.get());
                set = message(last, [magic, 1], time, [None, Some(&gzip.finish().unwrap())]);
            }
            out.extend(set);
        }
        out.into()
    }
}

fn message(offset: i64, [magic, codec]: [u8; 2], timestamp: i64, fields: [Option<&[u8]>; 2]) -> Vec<u8> {
    let mut body = vec![magic, codec];
    if magic == 1 {
        body.put_i64(timestamp);
    }
    for field in fields {
        body.put_i32(field.map_or(-1, |bytes| bytes.len().try_into().unwrap()));
        body.extend(field.unwrap_or_default());
    }
    let (mut crc, size) = (flate2::Crc::new(), u32::try_from(4 + body.len()).unwrap());
    crc.update(&body);
    [&offset.to_be_bytes()[..], &size.to_be_bytes(), &crc.sum().to_be_bytes(), &body].concat()
}

/// Returns the next frame with its size.
fn frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = size.to_vec();
    frame.resize(4 + u32::from_be_bytes(size) as usize, 0);
    stream.read_exact(&mut frame[4..]).map(|()| frame.into())
}

fn edit<R: Request>(header: &RequestHeader, frame: &Bytes, change: impl FnOnce(&mut R::Response)) -> Bytes {
    let mut response = decode_response::<R>(frame.slice(4..), header.version, header.correlation_id).unwrap();
    change(&mut response);
    let mut out = BytesMut::new();
    let start = begin_response(&mut out, header.key, header.version, header.correlation_id);
    response.encode(&mut out, header.version).unwrap();
    end_response(&mut out, start, 0);
    out.freeze()
}
