//! An administrator who gets a cluster with full disks going again. A large topic is deleted, or gets a shorter retention.

use crate::admin::{create, delete, set_retention};
use crate::client::{Client, Outcome, RECORD_TIME};
use crate::producers::{produce_until_acked, producer_id, read_from};
use millrace_model::ProducerEpoch;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_protocol::ErrorCode;

/// The large topic.
pub const BALLAST: &str = "ballast";
const BATCHES: i32 = 6;
const BATCH_BYTES: usize = 600_000;

/// Creates the topic and writes its records.
pub async fn load(client: Client) -> Outcome<()> {
    let mut client = Client { topic: BALLAST, partition: 0, ..client };
    repeat(&mut client, ErrorCode::TopicAlreadyExists, async |client| create(client, client.topic()).await).await;
    let (producer, value) = (producer_id(&mut client).await, vec![b'x'; BATCH_BYTES]);
    for sequence in 0..BATCHES {
        let mut builder = BatchBuilder::new().producer(producer, ProducerEpoch::new(0), sequence);
        builder.append(RECORD_TIME, None, Some(&value), HeaderSource::None).unwrap();
        produce_until_acked(&mut client, &builder.build().unwrap()).await;
    }
    Ok(())
}

/// Reads a partition of the client's topic from its beginning, and then removes the records of the large topic.
pub async fn read_and_unload(mut client: Client) -> Outcome<()> {
    while !read_from(&mut client, 0).await.is_ok_and(|stored| !stored.is_empty()) {
        client.pause().await;
    }
    let deletes = client.random.below(2) == 0;
    client.note(format!("the full disks can be read; {BALLAST} is deleted: {deletes}"));
    client.topic = BALLAST;
    if deletes {
        let gone = ErrorCode::UnknownTopicOrPartition;
        repeat(&mut client, gone, async |client| delete(client, client.topic()).await).await;
    } else {
        repeat(&mut client, ErrorCode::None, async |client| set_retention(client, 1).await).await;
    }
    Ok(())
}

/// Repeats a change until it succeeds. `done` is the error that means that an earlier attempt has succeeded.
async fn repeat(client: &mut Client, done: ErrorCode, change: impl AsyncFn(&mut Client) -> Outcome<i16>) {
    loop {
        match change(client).await.map(ErrorCode::from_code) {
            Ok(Some(code)) if code == ErrorCode::None || code == done => return,
            failed => client.note(format!("{BALLAST}: {failed:?}")),
        }
        client.pause().await;
    }
}
