//! Parts, manifests, packs and sealed objects.

use super::{KEY, seeded, simulated};
use crate::{
    Bucket, BucketError, BuiltPart, FormatError, Manifest, PackBuilder, Part, PartBuilder, PartIndex, Seal, StreamId,
    keys,
};
use bytes::Bytes;
use millrace_config::bucket::BucketOptions;
use millrace_metadata::{Archive, ManifestRef, PartName};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{
    BatchBuilder, LeaderEpoch, NodeId, Offset, PartitionId, ProducerId, Random, Timestamp, TopicId, TopicPartition,
};
use millrace_storage::AbortedTransaction;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;

const AT: TopicPartition = TopicPartition { topic: TopicId::NIL, partition: PartitionId::new(3) };

/// Returns a batch whose records have their offsets as their timestamps.
fn batch(offsets: Range<i64>) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(Offset::new(offsets.start));
    for offset in offsets {
        builder.append(Timestamp::new(offset), None, Some(b"value".as_slice()), HeaderSource::None).unwrap();
    }
    builder.build().unwrap().into_bytes()
}

fn aborted(producer: i64, first: i64, marker: i64) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: ProducerId::new(producer),
        first_offset: Offset::new(first),
        last_offset: Offset::new(marker),
        last_stable_offset: Offset::new(first),
    }
}

fn finish(
    builder: PartBuilder,
    before: (&Manifest, Option<ManifestRef>),
    log_start: i64,
) -> Result<BuiltPart, FormatError> {
    let name = PartName { incarnation: 1, version: builder.end().get().unsigned_abs(), index: 1, random: 1 };
    builder.finish((name, Timestamp::new(7)), b"state", before, Offset::new(log_start))
}

fn with_batch(offsets: Range<i64>) -> PartBuilder {
    let mut builder = PartBuilder::new(Offset::new(offsets.start));
    builder.push(batch(offsets), &[]).unwrap();
    builder
}

/// Reads everything in the newest part of a manifest.
async fn read_part(bucket: &Bucket, place: ManifestRef) -> Result<(Part, PartIndex, Vec<u8>, Vec<Bytes>), BucketError> {
    let part = Manifest::load(bucket, AT, Some(place)).await?.parts.pop().unwrap();
    let (index, mut chunks) = (PartIndex::load(bucket, AT, &part).await?, Vec::new());
    for chunk in &index.chunks {
        chunks.push(chunk.load(bucket, &keys::part(AT, part.name)).await?);
    }
    Ok((part, index, part.load_state(bucket, AT).await?, chunks))
}

#[tokio::test]
async fn a_part_returns_what_it_was_given_and_any_damage_is_an_error_with_its_name() {
    let chunks = [Bytes::from([batch(8..12), batch(12..13)].concat()), batch(20..25)];
    let (long, short, later) = (aborted(1, 2, 40), aborted(2, 12, 20), aborted(3, 25, 30));
    let mut builder = PartBuilder::new(Offset::new(10));
    builder.push(chunks[0].clone(), &[short, long]).unwrap();
    builder.push(chunks[1].clone(), &[short, later, long]).unwrap();
    let BuiltPart { pieces, place, .. } = finish(builder, (&Manifest::default(), None), 10).unwrap();
    let ((store, bucket), key) = (simulated(1), keys::part(AT, place.part));
    bucket.create(&key, pieces).await.unwrap();

    let (part, index, state, found) = read_part(&bucket, place).await.unwrap();
    assert_eq!((part.start.get(), part.end.get(), part.max_timestamp.get()), (10, 25, 24));
    assert_eq!((part.bytes, state), (chunks.concat().len() as u64, b"state".to_vec()));
    assert_eq!(found, chunks);
    assert_eq!(
        Vec::from_iter(index.chunks.iter().map(|it| (it.end.get(), it.max_timestamp.get()))),
        [(13, 12), (25, 24)]
    );
    let overlapping = |from, upto| Vec::from_iter(index.aborted(Offset::new(from), Offset::new(upto)));
    assert_eq!(
        [overlapping(10, 12), overlapping(20, 21), overlapping(21, 99)],
        [vec![long], vec![short, long], vec![long]]
    );

    let whole = store.object(&key).unwrap();
    for position in 0..whole.len() {
        store.damage(&key, position);
        let changed = read_part(&bucket, place).await.unwrap_err();
        store.insert(&key, whole.slice(..position));
        let cut = read_part(&bucket, place).await.unwrap_err();
        store.insert(&key, whole.clone());
        for error in [changed, cut] {
            assert!(error.to_string().starts_with(&format!("test://bucket/{key} is damaged")), "{position}: {error}");
        }
    }
}

#[test]
fn a_part_takes_only_whole_batches_that_follow_each_other() {
    let mut builder = with_batch(10..20);
    for wrong in [Bytes::new(), batch(20..22).slice(..70), batch(19..30), batch(0..5)] {
        assert!(builder.push(wrong, &[]).is_err());
    }
    assert_eq!((builder.end().get(), builder.bytes()), (20, batch(10..20).len() as u64));
    assert!(PartBuilder::new(Offset::new(20)).push(Bytes::from([batch(10..20), batch(20..30)].concat()), &[]).is_err());
}

#[test]
fn a_part_neither_overlaps_its_predecessor_nor_leaves_a_gap() {
    let first = finish(with_batch(0..10), (&Manifest::default(), None), 0).unwrap();
    let parts = |start: i64, log_start| {
        let next = finish(with_batch(start..30), (&first.manifest, Some(first.place)), log_start);
        next.ok().map(|next| next.manifest.parts.len())
    };
    assert_eq!([parts(10, 0), parts(10, 10), parts(15, 15)], [Some(2), Some(1), Some(1)]);
    assert_eq!([parts(9, 0), parts(11, 0), parts(15, 12)], [None; 3]);
}

/// Each part is deleted as soon as a trim has passed it, so a page in a part that is not needed would be missed.
#[tokio::test]
async fn a_manifest_lists_exactly_the_parts_that_trims_have_left() {
    for seed in 0..3 {
        let ((store, bucket), random) = (simulated(seed), seeded(seed));
        let below = |limit: i64| i64::try_from(random.u64() % limit.unsigned_abs()).unwrap();
        let (mut archive, mut manifest, mut most_pages) = (Archive::EMPTY, Manifest::default(), 0);
        let mut live: VecDeque<Part> = VecDeque::new();
        for step in 0..900 {
            let builder = with_batch(archive.end.get()..archive.end.get() + 1 + below(5));
            let built = finish(builder, (&manifest, archive.manifest), archive.start.get()).unwrap();
            let part = *built.manifest.parts.last().unwrap();
            bucket.create(&keys::part(AT, part.name), built.pieces).await.unwrap();
            live.push_back(part);
            (manifest, archive.manifest, archive.end) = (built.manifest, Some(built.place), part.end);
            assert!(manifest.parts.len() <= 256 && manifest.pages.iter().all(|page| page.end > archive.start));
            assert!(manifest.bytes() >= live.iter().map(|part| part.bytes).sum::<u64>());
            most_pages = most_pages.max(manifest.pages.len());

            // Small trims let two pages fill, and large ones then pass them.
            let records = archive.end.since(archive.start);
            if below(25) == 0 {
                archive.start = archive.start.plus(below(if step < 650 { records.min(12) } else { records }));
                while live[0].end <= archive.start {
                    store.remove(&keys::part(AT, live.pop_front().unwrap().name)).unwrap();
                }
            } else if step % 64 != 0 {
                continue;
            }
            assert!(live == Manifest::all_parts(&bucket, AT, &archive).await.unwrap(), "seed {seed}, step {step}");
            for page in &manifest.pages {
                let mut inside = live.iter().filter(|part| part.start >= page.start && part.end <= page.end);
                assert!(inside.all(|part| part.max_timestamp <= page.max_timestamp));
            }
        }
        assert!(most_pages >= 2 && manifest.pages.len() < most_pages, "seed {seed}: {most_pages}");
    }
}

#[tokio::test]
async fn a_pack_returns_the_batches_of_each_partition() {
    let other = TopicPartition { partition: PartitionId::new(0), ..AT };
    let given = [(AT, 5, batch(3..9)), (other, 0, batch(0..1)), (AT, 9, batch(9..11))];
    let (mut builder, epoch) = (PackBuilder::default(), LeaderEpoch::new(4));
    let ends = given.clone().map(|(at, start, batches)| builder.push((at, epoch), Offset::new(start), batches));
    assert_eq!(ends.map(Result::unwrap), [9, 1, 11].map(Offset::new));
    assert!(builder.push((AT, epoch), Offset::new(11), batch(11..12).slice(..65)).is_err());
    let (pieces, pack) = builder.finish(2).unwrap();
    let stream = StreamId { incarnation: 1, node: NodeId::new(1), epoch: 1, random: 1 };
    let ((store, bucket), key) = (simulated(1), keys::pack(stream, 2));
    bucket.create(&key, pieces).await.unwrap();

    let (extents, mut found) = (pack.load_extents(&bucket, stream).await.unwrap(), Vec::new());
    for extent in &extents {
        assert_eq!(extent.leader_epoch, epoch);
        found.push((extent.at, extent.start.get(), extent.chunk.load(&bucket, &key).await.unwrap()));
    }
    assert_eq!(found, given);
    // The checksum of a batch does not cover its offset.
    assert!(store.damage(&key, 7));
    assert!(matches!(extents[0].chunk.load(&bucket, &key).await, Err(BucketError::Damaged { .. })));
}

#[test]
fn a_sealed_object_opens_only_unchanged_with_its_secret_and_under_its_key() {
    let seal_of = |key: &str| Seal::new(&BucketOptions::directory(Path::new("/bucket"), key));
    let (seal, other, random) = (seal_of(KEY).unwrap(), seal_of(&KEY.to_uppercase()).unwrap(), seeded(1));
    let sealed = seal.seal("images/1", b"password", &random);
    assert_eq!(seal.open("images/1", &sealed).unwrap(), b"password");
    assert!(!sealed.windows(8).any(|bytes| bytes == b"password"));
    assert_ne!(seal.seal("images/1", b"password", &random), sealed);
    assert!(seal.open("images/2", &sealed).is_err() && other.open("images/1", &sealed).is_err());
    for at in 0..sealed.len() {
        let mut damaged = sealed.to_vec();
        damaged[at] ^= 1;
        assert!(seal.open("images/1", &damaged).is_err() && seal.open("images/1", &sealed[..at]).is_err(), "{at}");
    }
    let check = seal.key_check(&random);
    assert!(seal.matches(&check) && !other.matches(&check) && !seal.matches(""));
    assert!(seal_of("secret").unwrap_err().to_string().contains("openssl rand"));
}
