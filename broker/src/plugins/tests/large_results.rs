//! Batches that take much more memory than their size suggests.

use super::*;
use millrace_metadata::{Follow, StartAt};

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
    let StageOutcome::Rejected { message, .. } = run(vec![plugin], &produced) else { panic!("records pass unchanged") };
    assert!(message.contains("more than 64 MiB"), "{message}");
}

#[test]
fn the_stage_follow_gets_the_records_later_for_whose_results_there_is_no_room() {
    let (plugin, stored) = enlarged(FaultPolicy::Drop);
    let follow = Follow {
        name: "copy".to_owned(),
        from: StartAt::Beginning,
        dead_letter_topic: None,
        state_bytes: None,
        table: None,
        deletes_processed: false,
        rate: None,
        standby: false,
    };
    let plugin = Attachment { stage: Stage::Follow, follow: Some(follow), ..plugin };
    let run =
        async { room().plugins.lone_stage("orders", &plugin, &[]).follow(stored, context(), Stores::default()).await };
    let Processed { batch, deferred, .. } = room().tokio.block_on(run).unwrap();
    assert_eq!(deferred, Some(batch.unwrap().header().records_count as usize), "none before them is dropped");
}

#[test]
fn the_index_of_a_batch_has_the_same_limit_as_its_records() {
    let produced = batch(Compression::Zstd, &vec![None; 20_000]);
    let outcome = run(vec![attachment("mask-fields", MASK, FaultPolicy::Drop)], &produced);
    assert!(matches!(outcome, StageOutcome::TooLarge(_)), "{outcome:?}");
}
