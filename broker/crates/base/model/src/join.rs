//! Awaits many futures together, without a copy of the scheduler for each caller.

use futures::future::{BoxFuture, MaybeDone, maybe_done};
use std::pin::Pin;

/// A future that keeps its output.
type Slot<F> = Pin<Box<MaybeDone<F>>>;

/// A slot without its type.
type AnySlot<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send + 'a)>;

/// Runs the futures concurrently, and returns their outputs in the same order.
///
/// [`futures::future::join_all`] does the same, but its queue of wakers is compiled again for each type of future. This
/// function allocates each future instead, so the path of a record does not use it.
pub fn join_all<F>(futures: impl IntoIterator<Item = F>) -> impl Future<Output = Vec<F::Output>>
where
    F: Future<Output: Send> + Send,
{
    let mut slots = Vec::new();
    for future in futures {
        slots.push(Box::pin(maybe_done(future)));
    }
    outputs(slots)
}

async fn outputs<F: Future<Output: Send> + Send>(mut slots: Vec<Slot<F>>) -> Vec<F::Output> {
    fill(erase(&mut slots)).await;
    let mut outputs = Vec::with_capacity(slots.len());
    for slot in &mut slots {
        if let Some(output) = slot.as_mut().take_output() {
            outputs.push(output);
        }
    }
    outputs
}

fn erase<F: Future<Output: Send> + Send>(slots: &mut [Slot<F>]) -> Vec<AnySlot<'_>> {
    let mut erased: Vec<AnySlot<'_>> = Vec::with_capacity(slots.len());
    for slot in slots {
        erased.push(slot.as_mut());
    }
    erased
}

fn fill(slots: Vec<AnySlot<'_>>) -> BoxFuture<'_, Vec<()>> {
    Box::pin(futures::future::join_all(slots))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use futures::channel::oneshot;

    #[test]
    fn outputs_have_the_order_of_the_futures_whichever_ends_first() {
        // Above 30 futures, the library changes its way to poll them.
        for count in [0, 3, 100] {
            let (senders, receivers): (Vec<_>, Vec<_>) = (0..count).map(|_| oneshot::channel()).unzip();
            let mut joined = Box::pin(join_all(receivers));
            for (number, sender) in senders.into_iter().enumerate().rev() {
                assert!(joined.as_mut().now_or_never().is_none());
                sender.send(number).unwrap();
            }
            let expected: Vec<_> = (0..count).map(Ok).collect();
            assert_eq!(joined.now_or_never(), Some(expected));
        }
    }
}
