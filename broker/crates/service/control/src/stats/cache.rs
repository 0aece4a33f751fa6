//! A result that callers share for a while, so that many open consoles cost no more than one.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The least time for which a result is shared.
const LEAST: Duration = Duration::from_secs(1);
/// The further time for each of its entries. One takes about five microseconds to make, so that needs a hundredth of a core.
const FOR_EACH_ENTRY: Duration = Duration::from_micros(500);
/// The longest time.
const LONGEST: Duration = Duration::from_secs(30);

/// The last result, and when it expires.
#[derive(Debug)]
pub struct Cache<T>(Mutex<Option<(Instant, Arc<T>)>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T> Cache<T> {
    /// Returns the result. If it has expired, `make` gets it, and returns the next one with the number of its entries. Other
    /// callers wait for that.
    pub async fn get<F: Future<Output = (T, usize)>>(&self, make: impl FnOnce(Option<Arc<T>>) -> F) -> Arc<T> {
        let mut last = self.0.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return Arc::clone(result);
        }
        let previous = last.as_ref().map(|(_, result)| Arc::clone(result));
        let (result, entries) = make(previous).await;
        let time = LEAST + FOR_EACH_ENTRY * u32::try_from(entries).unwrap_or(u32::MAX);
        Arc::clone(&last.insert((Instant::now() + time.min(LONGEST), Arc::new(result))).1)
    }

    /// Lets the result expire now, because the caller has changed what it shows.
    pub async fn expire(&self) {
        if let Some((until, _)) = &mut *self.0.lock().await {
            *until = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_result_is_shared_for_longer() {
        let cache = Cache::<u32>::default();
        let get = |entries| cache.get(move |last| async move { (last.map_or(1, |it| *it + 1), entries) });
        assert_eq!([*get(0).await, *get(0).await], [1, 1]);
        tokio::time::advance(LEAST).await;
        assert_eq!(*get(20_000).await, 2);
        tokio::time::advance(10 * LEAST).await;
        assert_eq!(*get(0).await, 2);
        cache.expire().await;
        assert_eq!(*get(0).await, 3);
    }
}
