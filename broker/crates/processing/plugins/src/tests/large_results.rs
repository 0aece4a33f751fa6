//! Batches that take much more memory than their size suggests.

use super::*;
use millrace_metadata::Follow;
use millrace_model::Offset;
use millrace_partition::RecordOffsets;

/// Returns a plugin, and a batch of 1,200 records to each of which it adds 60 KB.
fn enlarged(on_fault: FaultPolicy) -> (Attachment, Batch) {
    let config = format!(r#"{{"texts":{{"padding":"{}"}}}}"#, "x".repeat(60_000));
    let limits = StoredLimits { memory_bytes: 64 << 20, time_ms: 10_000, failures: None };
    let value = "y".repeat(4000);
    (
        Attachment { limits, ..attachment("add-headers", &config, on_fault) },
        batch(Compression::None, &[Some(&*value); 1200]),
    )
}

#[test]
fn a_producers_batch_is_refused_if_its_results_are_too_large_together() {
    let (plugin, produced) = enlarged(FaultPolicy::Pass);
    let StageOutcome::Outgrown { message } = run(vec![plugin], &produced) else { panic!("records pass unchanged") };
    assert!(message.contains("more than 64 MiB"), "{message}");
}

#[test]
fn the_stage_follow_gets_the_records_later_for_whose_results_there_is_no_room() {
    let (plugin, stored) = enlarged(FaultPolicy::Drop);
    let follow = Follow::named("copy".to_owned());
    let plugin = Attachment { stage: Stage::Follow, follow: Some(follow), ..plugin };
    let run =
        async { room().plugins.lone_stage("orders", &plugin, &[]).follow(stored, context(), Stores::default()).await };
    let Processed { batch, deferred, .. } = room().tokio.block_on(run).unwrap();
    assert_eq!(deferred, Some(batch.unwrap().header().records_count as usize), "none before them is dropped");
}

/// Returns the offset deltas of the records that a view shows of a batch, and the number of runs that a consumer needs for them.
fn shown_in_parts(plugin: Attachment, source: &Batch) -> (Vec<i32>, usize) {
    let view = Topic { view_of: Some(TopicId::NIL), ..topic(vec![Attachment { stage: Stage::Fetch, ..plugin }]) };
    let (stage, mut deltas, mut first, mut runs) = (room().stage(&view), Vec::new(), 0, 0);
    while first <= source.header().last_offset_delta {
        let offsets = RecordOffsets::Rest { base: Offset::ZERO, first };
        let outcome = futures::executor::block_on(stage.run(source.clone(), StageContext { offsets, ..context() }));
        let (StageOutcome::Replaced(part) | StageOutcome::Dropped { batch: part, .. }) = outcome else {
            panic!("{outcome:?}")
        };
        let plain = rewrite::plain_records(&part, 128 << 20).unwrap();
        let records = millrace_model::record::Records::new(&plain, part.header().records_count);
        deltas.extend(records.map(|record| record.unwrap().offset_delta()));
        (first, runs) = (part.header().last_offset_delta + 1, runs + 1);
    }
    (deltas, runs)
}

#[test]
fn a_view_shows_all_records_of_a_batch_whose_results_are_too_large_together() {
    let (plugin, _) = enlarged(FaultPolicy::Drop);
    let (deltas, runs) = shown_in_parts(plugin, &batch(Compression::None, &[Some("y"); 1200]));
    assert!(deltas.into_iter().eq(0..1200) && runs > 1);
}

#[test]
fn a_view_shows_all_records_of_a_batch_that_plugins_cannot_get_at_once() {
    let large = "y".repeat(DECOMPRESSED_LIMIT / 2);
    for (value, count) in [(Some(&*large), 3), (None, 20_000)] {
        let source = batch(Compression::Zstd, &vec![value; count]);
        let (deltas, runs) = shown_in_parts(dynamic(FaultPolicy::Drop), &source);
        assert!(deltas.into_iter().eq(0..count as i32) && runs > 1);
    }
}

#[test]
fn the_index_of_a_batch_has_the_same_limit_as_its_records() {
    let produced = batch(Compression::Zstd, &vec![None; 20_000]);
    let outcome = run(vec![attachment("mask-fields", MASK, FaultPolicy::Drop)], &produced);
    assert!(matches!(outcome, StageOutcome::TooLarge(_)), "{outcome:?}");
}
