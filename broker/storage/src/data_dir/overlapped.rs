//! Asks the disk about many partitions at once. At the start of a node, the processors are idle, and each answer that is not cached waits for the disk.

/// The fewest items for which a thread is started. Nodes with fewer start none, so a simulation stays deterministic.
const PER_THREAD: usize = 1_000;
const THREADS: usize = 16;

/// Returns the result of `ask` for each item, in their order.
pub(super) fn overlapped<T: Sync, R: Send>(items: &[T], ask: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let answers = |part: &[T]| Vec::from_iter(part.iter().map(&ask));
    let threads = THREADS.min(items.len() / PER_THREAD);
    if threads < 2 {
        return answers(items);
    }
    std::thread::scope(|scope| {
        let start = |part| (part, std::thread::Builder::new().spawn_scoped(scope, move || answers(part)));
        let started = Vec::from_iter(items.chunks(items.len().div_ceil(threads)).map(start));
        let mut results = Vec::with_capacity(items.len());
        for (part, thread) in started {
            results.extend(match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                // The system refuses new threads.
                Err(_) => answers(part),
            });
        }
        results
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_keep_their_order_and_only_many_items_get_threads() {
        let caller = std::thread::current().id();
        for count in [0, 1, 1_999, 2_000, 2_001, 50_001] {
            let items = Vec::from_iter(0..count);
            let expected = Vec::from_iter(items.iter().map(|item| (*item, count < 2_000)));
            assert!(overlapped(&items, |item| (*item, std::thread::current().id() == caller)) == expected, "{count}");
        }
    }
}
