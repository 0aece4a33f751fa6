//! What the Kafka requests on the HTTP port cost.

use crate::records_cost::growth;
use crate::records_site::{append, batch, start};
use millrace_model::Compression;
use millrace_tests::broker::skipped_on_several_nodes;
use millrace_tests::patience;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

/// Version 4 of Fetch, for 1 MiB from the start of partition 0 of `large`.
const FETCH: [&[u8]; 3] = [
    b"\0\x01\0\x04\0\0\0\x01\0\0",
    b"\xff\xff\xff\xff\0\0\0\0\0\0\0\x01\0\x10\0\0\0",
    b"\0\0\0\x01\0\x05large\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\x10\0\0",
];

#[test]
fn many_fetches_of_a_large_record_that_nobody_reads_take_bounded_memory() {
    if skipped_on_several_nodes("it measures one process") {
        return;
    }
    let (mut broker, site) = start(&[]);
    site.apply(&["[topic]\nname = 'large'\n[topic.config]\n'max.message.bytes' = 40000000\n'retention.ms' = -1"]);
    append(&broker, "large", vec![(0, batch(Compression::None, [(1_700_000_000_000, vec![0xff; 30_000_000])]))]);
    let body = FETCH.concat();
    let head = format!(
        "POST /v1/kafka HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Type: application/octet-stream\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let grown = growth(broker.pid().unwrap(), || {
        let streams = Vec::from_iter((0..60).map(|_| TcpStream::connect(("127.0.0.1", site.0)).unwrap()));
        streams.iter().for_each(|mut stream| stream.write_all(&[head.as_bytes(), &body].concat()).unwrap());
        let statuses = Vec::from_iter(streams.iter().map(|mut stream| {
            let mut line = [0; 12];
            patience::during(&"a fetch", || stream.read_exact(&mut line)).unwrap();
            String::from_utf8_lossy(&line[9..]).into_owned()
        }));
        let count = |status: &str| statuses.iter().filter(|it| *it == status).count();
        assert_eq!([count("200"), count("503")], [8, 52], "{statuses:?}");
    });
    eprintln!("growth of the heap: {grown} MiB for 60 fetches of 30 MB that nobody reads");
    assert!(grown < 600, "{grown} MiB");
}
