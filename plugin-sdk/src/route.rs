//! The answers of a router, for one record and for a batch.

use crate::bindings::{route, types::Rejection};
use serde::de::{Deserialize, Deserializer, Error};
use std::cell::RefCell;
use std::fmt::Display;

// The partitions of `wit/route.wit` that are no numbers.
const BY_KEY: u32 = u32::MAX;
const SAME: u32 = u32::MAX - 1;

thread_local! {
    /// The topics in the `outputs` of the attachment. A component has one thread, and each unit test has its own.
    static OUTPUTS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Sets the topics in the `outputs` of the attachment.
pub(crate) fn set_outputs(topics: impl Iterator<Item = String>) {
    OUTPUTS.set(topics.collect());
}

/// A topic in the `outputs` of the attachment, and how the partition is chosen.
///
/// Serde deserializes it from the name of the topic, so that a config can contain outputs:
///
/// ```
/// # use millrace::testing;
/// #[derive(serde::Deserialize)]
/// struct Config {
///     large: millrace::Output,
/// }
///
/// testing::set_outputs(&["large-orders"]);
/// assert!(serde_json::from_str::<Config>(r#"{"large": "large-orders"}"#).is_ok());
/// let error = serde_json::from_str::<Config>(r#"{"large": "orders"}"#).err().unwrap();
/// assert!(error.to_string().starts_with("`outputs` does not contain the topic orders"));
/// ```
///
/// A record with a key gets the partition that Kafka's producers choose for the key. One without a key gets the partition with the
/// same number as the one from which it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Output {
    topic: u32,
    partition: u32,
}

impl Output {
    /// Returns the output with this topic name, or `None` if the attachment has no such output. Call this while the config is deserialized,
    /// not for each record.
    pub fn named(topic: &str) -> Option<Self> {
        let position = OUTPUTS.with_borrow(|topics| topics.iter().position(|name| name == topic));
        position.map(|position| Self { topic: position as u32, partition: BY_KEY })
    }

    /// Returns the position of the topic, unless the output also has a partition.
    pub(crate) fn by_key(self) -> Option<u32> {
        (self.partition == BY_KEY).then_some(self.topic)
    }

    /// Chooses the partition with this number, modulo the number of partitions. The highest bit is ignored, as Kafka's producers do with hashes.
    #[must_use]
    pub const fn partition(self, number: u32) -> Self {
        Self { partition: number & (u32::MAX >> 1), ..self }
    }

    /// Chooses the partition with the same number as the one from which the record was read, modulo the number of partitions.
    #[must_use]
    pub const fn same_partition(self) -> Self {
        Self { partition: SAME, ..self }
    }
}

impl<'de> Deserialize<'de> for Output {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let topic = String::deserialize(deserializer)?;
        Self::named(&topic).ok_or_else(|| D::Error::custom(format!("`outputs` does not contain the topic {topic}")))
    }
}

/// The types that a router may return for a record: [`Output`], `Option<Output>`, where `None` drops the record, `Vec<Output>` for several
/// copies, or a `Result` with one of these to reject records with a reason.
pub trait IntoRoute {
    /// Calls `write` for each copy of the record. Fails with the reason if the record is rejected.
    fn into_route(self, write: impl FnMut(Output)) -> Result<(), String>;
}

impl IntoRoute for Output {
    #[inline]
    fn into_route(self, mut write: impl FnMut(Output)) -> Result<(), String> {
        write(self);
        Ok(())
    }
}

impl IntoRoute for Option<Output> {
    #[inline]
    fn into_route(self, write: impl FnMut(Output)) -> Result<(), String> {
        self.into_iter().for_each(write);
        Ok(())
    }
}

impl IntoRoute for Vec<Output> {
    fn into_route(self, write: impl FnMut(Output)) -> Result<(), String> {
        self.into_iter().for_each(write);
        Ok(())
    }
}

impl<R: IntoRoute, E: Display> IntoRoute for Result<R, E> {
    #[inline]
    fn into_route(self, write: impl FnMut(Output)) -> Result<(), String> {
        self.map_err(|error| error.to_string())?.into_route(write)
    }
}

/// The answer of a router for a batch: one call of [`Routes::push`] per record, in order. Records without a call are dropped.
#[derive(Debug)]
pub struct Routes {
    count: usize,
    next: usize,
    copies: Vec<u32>,
    rejected: Vec<Rejection>,
}

impl Routes {
    /// Creates the answer for a batch of `count` records.
    pub fn new(count: usize) -> Self {
        Self { count, next: 0, copies: Vec::with_capacity(3 * count), rejected: Vec::new() }
    }

    /// Answers for the next record.
    #[inline]
    pub fn push(&mut self, route: impl IntoRoute) {
        let index = self.next as u32;
        let routed = route.into_route(|output| self.copies.extend([index, output.topic, output.partition]));
        if let Err(reason) = routed {
            self.rejected.push(Rejection { index, reason });
        }
        self.next += 1;
    }

    pub(crate) fn into_answer(self) -> route::Routes {
        assert!(self.next <= self.count, "{} answers for {} records", self.next, self.count);
        route::Routes { copies: self.copies, rejected: self.rejected }
    }

    /// Returns the answer for each record.
    pub(crate) fn into_results(self) -> Vec<Result<Vec<Output>, String>> {
        let mut results = vec![Ok(Vec::new()); self.count];
        for &[record, topic, partition] in self.copies.as_chunks().0 {
            if let Ok(outputs) = &mut results[record as usize] {
                outputs.push(Output { topic, partition });
            }
        }
        for rejection in self.rejected {
            results[rejection.index as usize] = Err(rejection.reason);
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn the_answer_has_the_copies_of_each_record() {
        testing::set_outputs(&["eu", "us"]);
        let [eu, us] = ["eu", "us"].map(|topic| Output::named(topic).unwrap());
        let mut routes = Routes::new(6);
        routes.push(us);
        routes.push(Output::named("asia"));
        routes.push(Err::<Output, _>("no region"));
        routes.push(vec![us.partition(7), eu.same_partition()]);
        routes.push(Ok::<_, String>(Some(eu)));
        let answer = routes.into_answer();
        assert_eq!(answer.copies, [0, 1, BY_KEY, 3, 1, 7, 3, 0, SAME, 4, 0, BY_KEY]);
        assert_eq!((answer.rejected[0].index, answer.rejected[0].reason.as_str()), (2, "no region"));
    }
}
