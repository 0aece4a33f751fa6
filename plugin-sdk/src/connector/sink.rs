//! Connectors that write to another system.

use super::{Error, Field, Problem, Settings, Task, opened};
use crate::bindings::connector_types::{self, Failure};
use crate::bindings::sink::{self as wit, Outcome};
use crate::bindings::types;
use crate::{Batch, Record};
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::fmt::Display;

/// A connector that writes to another system, its target. Each value of the type is one task.
///
/// The broker saves the offset in a partition only after [`Sink::flush`], and only up to the first record that is not
/// confirmed. So each record is delivered at least once. It is delivered exactly once if the target stores the offset
/// together with the records, and [`Sink::positions`] returns it.
pub trait Sink: Sized {
    /// The config; see [`read_config`](super::read_config).
    type Config: DeserializeOwned;

    /// The definitions of the settings. The broker itself has `topics` and `topics.regex`.
    const FIELDS: &[Field];

    /// The classes of the Java connectors that it stands for, with their packages. A config can name them in place of the plugin.
    const JAVA_CLASSES: &[&str] = &[];

    /// Translates the keys of a Java connector that it stands for. By default, the config stays as it is.
    fn translate(_config: &mut super::Translation) {}

    /// Says which grants the config needs, and how the connector treats records. By default it says nothing.
    fn describe(_description: &mut super::Description) {}

    /// Returns the problems that the types of the config do not reveal. It has no access to the network or to files.
    fn validate(_config: &Self::Config) -> Vec<Problem> {
        Vec::new()
    }

    /// Returns further settings for each of at most `most` tasks. By default there are `most` tasks. The broker divides the
    /// partitions among them.
    ///
    /// # Errors
    /// Fails if the target cannot be asked.
    fn split(_config: &Self::Config, most: u32) -> Result<Vec<Settings>, Error> {
        Ok(vec![Settings::new(); most as usize])
    }

    /// Opens a task. `assigned` has its partitions, each with the saved offset of the next record, or -1 if none is saved.
    ///
    /// # Errors
    /// Fails if the target cannot be used.
    fn open(config: Self::Config, task: &Task, assigned: &[Position]) -> Result<Self, Error>;

    /// Returns the offsets of the next records that the target itself has stored. It is called once, after [`Sink::open`].
    fn positions(&self) -> Vec<Position> {
        Vec::new()
    }

    /// Writes or buffers records of one partition. All that are not added to `unconfirmed` are confirmed.
    ///
    /// # Errors
    /// After an error, the next task begins at the saved offsets.
    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error>;

    /// Makes the confirmed records durable. Unless `force` is true, the sink may go on buffering some: it returns the first such
    /// offset of each partition, and is called again within a second.
    ///
    /// # Errors
    /// Fails like [`Sink::put`].
    fn flush(&mut self, _force: bool) -> Result<Vec<Position>, Error> {
        Ok(Vec::new())
    }

    /// Ends the task.
    fn close(self) {}
}

/// An offset in a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

/// Records of one partition, in order.
#[derive(Clone, Copy, Debug)]
pub struct SinkRecords<'a> {
    /// The name of the topic.
    pub topic: &'a str,
    /// The number of the partition.
    pub partition: i32,
    /// The offset of each record. There may be gaps. Records that a transform has made from one have the same offset, and are in the
    /// same call.
    pub offsets: &'a [i64],
    /// The records. There is at least one.
    pub batch: Batch<'a>,
}

impl<'a> SinkRecords<'a> {
    /// Returns each record with its offset.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, Record<'a>)> + use<'a> {
        self.offsets.iter().copied().zip(self.batch.records())
    }
}

/// The records of a call that are not confirmed, by their index in the call. They must be added in ascending order.
#[derive(Debug, Default)]
pub struct Unconfirmed(Vec<wit::Unconfirmed>);

impl Unconfirmed {
    fn add(&mut self, indexes: impl IntoIterator<Item = usize>, outcome: Outcome, reason: impl Display) {
        let reason = reason.to_string();
        let each = |index| wit::Unconfirmed { index: index as u32, outcome, reason: reason.clone() };
        self.0.extend(indexes.into_iter().map(each));
    }

    /// Adds a record that the target will never accept. `errors.tolerance` decides whether the task fails or skips it.
    pub fn reject(&mut self, index: usize, reason: impl Display) {
        self.add([index], Outcome::Rejected, reason);
    }

    /// Adds records that the target does not have. The broker puts them again after a pause. To keep the order, add all later
    /// records of the call, too.
    pub fn retry(&mut self, indexes: impl IntoIterator<Item = usize>, reason: impl Display) {
        self.add(indexes, Outcome::Retry, reason);
    }

    /// Like [`Self::retry`], for records that the target may have, for example after a timeout.
    pub fn uncertain(&mut self, indexes: impl IntoIterator<Item = usize>, reason: impl Display) {
        self.add(indexes, Outcome::Uncertain, reason);
    }

    /// Returns the index of each record, `rejected`, `retry` or `uncertain`, and the reason. For unit tests.
    pub fn outcomes(&self) -> Vec<(usize, &'static str, &str)> {
        let name = |outcome| match outcome {
            Outcome::Rejected => "rejected",
            Outcome::Retry => "retry",
            Outcome::Uncertain => "uncertain",
        };
        self.0.iter().map(|record| (record.index as usize, name(record.outcome), record.reason.as_str())).collect()
    }
}

fn lowered(positions: Vec<Position>) -> Vec<wit::Position> {
    positions
        .into_iter()
        .map(|Position { topic, partition, offset }| wit::Position { topic, partition, offset })
        .collect()
}

/// The task of an instance.
#[doc(hidden)]
pub struct SinkCell<S>(pub RefCell<Option<S>>);

impl<S: Sink> SinkCell<S> {
    pub fn open(
        &self,
        task: connector_types::Task,
        assigned: Vec<wit::Position>,
    ) -> Result<Vec<wit::Position>, Failure> {
        let (config, task) = opened(S::FIELDS, task)?;
        let lifted = |wit::Position { topic, partition, offset }| Position { topic, partition, offset };
        self.0.replace(Some(S::open(config, &task, &assigned.into_iter().map(lifted).collect::<Vec<_>>())?));
        self.call(|sink| Ok(lowered(sink.positions())))
    }

    fn call<T>(&self, call: impl FnOnce(&mut S) -> Result<T, Error>) -> Result<T, Failure> {
        Ok(call(self.0.borrow_mut().as_mut().expect("the host calls `open` first"))?)
    }

    pub fn put(
        &self,
        (topic, partition): (&str, i32),
        offsets: &[i64],
        batch: &types::Batch,
    ) -> Result<Vec<wit::Unconfirmed>, Failure> {
        let records = SinkRecords { topic, partition, offsets, batch: Batch::new(&batch.data, &batch.index) };
        let mut unconfirmed = Unconfirmed::default();
        self.call(|sink| sink.put(records, &mut unconfirmed))?;
        Ok(unconfirmed.0)
    }

    pub fn flush(&self, force: bool) -> Result<Vec<wit::Position>, Failure> {
        self.call(|sink| sink.flush(force)).map(lowered)
    }

    pub fn close(&self) {
        if let Some(sink) = self.0.take() {
            sink.close();
        }
    }
}

/// Exports a type that implements [`Sink`](crate::connector::Sink). A crate has one connector.
#[macro_export]
macro_rules! sink {
    ($sink:ty) => {
        #[cfg_attr(not(target_arch = "wasm32"), allow(dead_code, reason = "only components export the functions"))]
        const _: () = {
            $crate::__connector!(sink_connector, Sink, $sink);

            type Positions = Vec<exports::sink::Position>;

            thread_local! {
                static TASK: $crate::connector::SinkCell<$sink> =
                    const { $crate::connector::SinkCell(::std::cell::RefCell::new(None)) };
            }

            impl exports::sink::Guest for Exports {
                fn open(task: wit::Task, assigned: Positions) -> Result<Positions, wit::Failure> {
                    TASK.with(|cell| cell.open(task, assigned))
                }

                fn put(
                    topic: String,
                    partition: i32,
                    offsets: Vec<i64>,
                    batch: $crate::bindings::types::Batch,
                ) -> Result<Vec<exports::sink::Unconfirmed>, wit::Failure> {
                    TASK.with(|cell| cell.put((&topic, partition), &offsets, &batch))
                }

                fn flush(force: bool) -> Result<Positions, wit::Failure> {
                    TASK.with(|cell| cell.flush(force))
                }

                fn close() {
                    TASK.with(|cell| cell.close());
                }
            }
        };
    };
}
