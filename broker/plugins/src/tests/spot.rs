//! Small batches of a quick plugin run on the caller's thread. That must change no result.

use super::*;
use futures::executor::block_on;
use millrace_plugin_host::Job;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the jobs of the guest threads.
#[derive(Debug)]
struct Counted(OsThreads, AtomicUsize);

impl GuestThreads for Counted {
    fn run(&self, lane: &Lane, job: Job) {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.run(lane, job);
    }

    fn allows_the_spot(&self) -> bool {
        true
    }
}

#[test]
fn a_batch_that_is_not_quick_moves_to_a_guest_thread_and_has_its_usual_result() {
    let threads = Arc::new(Counted(OsThreads::new(2), AtomicUsize::new(0)));
    let (room, dynamic) = (Room::new(threads.clone()), dynamic(FaultPolicy::Reject));
    block_on(room.plugins.components().store(dynamic.plugin.hash, guests::guest("dynamic").into())).unwrap();
    // Returns the outcome, and whether a guest thread had the batch.
    let send = |stage: &dyn BatchStage, codec, value: &str| {
        let before = threads.1.load(Ordering::Relaxed);
        let outcome = block_on(stage.run(batch(codec, &[Some(value)]), context()));
        (outcome, threads.1.load(Ordering::Relaxed) > before)
    };
    let zeros = format!("upper {}", "0".repeat(100_000));
    // In upper case, this letter has three times as many bytes. The call is quick, and only its result is too large.
    let growing = format!("upper {}", "ΐ".repeat(1500));
    let slow = ["loop", "trap", "work 5", "allocate 8", "huge 1", &growing].map(|value| (Compression::None, value));
    for (codec, value) in slow.into_iter().chain([(Compression::Zstd, zeros.as_str())]) {
        let stage = room.stage(&topic(vec![dynamic.clone()]));
        let (expected, _) = send(&*stage, codec, value);
        let on_the_spot = (0..1_000_000).map(|_| send(&*stage, Compression::None, "upper")).find(|(_, moved)| !moved);
        assert_eq!(stored(on_the_spot.unwrap().0).1, [(0, Some("UPPER".to_owned()))]);
        std::thread::sleep(std::time::Duration::from_millis(50));
        assert!(send(&*stage, codec, value) == (expected, true), "{value:.20}");
    }
}
