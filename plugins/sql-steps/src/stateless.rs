//! A step without state.

use crate::input::{RowSource, is_of_caller};
use crate::operators::Operators;
use crate::output::{Inherited, Writer, Written};
use crate::tombstones::Tombstones;
use crate::{Outcome, nested, split};
use millrace::{Batch, Changes, NewRecord, Record};
use sql_plan::{Input, Member, Operator, Output, ResultPart, Results, StepConfig};

/// What the plugin `sql` runs.
pub struct StatelessStep {
    source: RowSource,
    operators: Operators,
    writer: Writer,
    tombstones: Option<Tombstones>,
    is_filter: bool,
    /// Whether a later step needs the time of a record that yields no row.
    ticks: bool,
    sets_time: bool,
    lists_fields: bool,
}

impl StatelessStep {
    /// Prepares a step.
    pub fn new(mut config: StepConfig) -> Outcome<Self> {
        if config.stateful.is_some() {
            return Err("this step has state, so the plugin `sql-aggregate` must run it".to_owned());
        }
        config.before.append(&mut config.after);
        let changes_nothing = matches!(
            &config.output,
            Output::Results(Results { key: ResultPart::Unchanged, value: ResultPart::Unchanged, headers: None, timestamp: None, order, .. })
                if order.is_empty()
        );
        nested::narrow(&mut config.input, &mut config.before, !changes_nothing);
        let keeps_rows = config.before.iter().all(|it| matches!(it, Operator::Filter(_) | Operator::Project(_)));
        let sets_time = config.before.iter().any(|it| matches!(it, Operator::SetTime(_)));
        let has_own_times = sets_time || !matches!(config.input, Input::Record(_));
        let has_later_steps = matches!(config.output, Output::Rows { .. } | Output::Call { is_attached: false, .. });
        Ok(Self {
            lists_fields: matches!(&config.output, Output::Results(Results { value: ResultPart::Object(members), .. })
                if members.iter().all(|member| matches!(member, Member::Field(..)))),
            sets_time,
            ticks: has_own_times && has_later_steps && !config.any_order,
            source: RowSource::new(&config.input, &config.output),
            operators: Operators::new(&config.before)?,
            tombstones: Tombstones::new(&config),
            writer: Writer::new(config.output),
            is_filter: changes_nothing && keeps_rows,
        })
    }

    /// Returns true if the step needs to know who calls.
    pub fn uses_caller(&self) -> bool {
        matches!(&self.source, RowSource::Record(scan) if scan.has(is_of_caller))
    }

    /// Returns true if the step only keeps or drops records.
    pub const fn is_filter(&self) -> bool {
        self.is_filter
    }

    /// Returns true if its results have only the fields that the query lists.
    pub const fn lists_fields(&self) -> bool {
        self.lists_fields
    }

    /// Appends the results of a record. The caller must discard them after an error.
    pub fn process(&self, record: &Record, out: &mut Vec<Written>) -> Outcome {
        let Self { source, operators, writer, .. } = self;
        match (source, self.tombstones.as_ref().filter(|_| record.value().is_none())) {
            (_, Some(tombstones)) => tombstones.pass(record, source, writer, out),
            (RowSource::Record(_), None) if record.value().is_none() => Ok(()),
            (RowSource::Record(scan), None) => scan.with_row(record, &mut |row| {
                operators.run(row, &mut |row, timestamp| {
                    writer.insertion(row, timestamp, Inherited::All(record)).map(|written| out.push(written))
                })
            }),
            (RowSource::Rows, _) if split::is_part(record) => split::process(record, operators, writer, out),
            (RowSource::Rows, _) => writer.write(source.read(record, operators)?, Inherited::All(record), out),
            (RowSource::Returned(_), _) => {
                writer.write(source.read(record, operators)?, Inherited::WithoutCall(record), out)
            }
        }
    }

    /// Returns the time of the record that was just processed, if the broker learns that only from its results.
    fn time_of(&self, record: &Record) -> Option<i64> {
        match (self.ticks, self.sets_time) {
            (false, _) => None,
            (true, true) => self.operators.take_time(),
            (true, false) => Some(record.timestamp()),
        }
    }

    /// Answers for each record of a batch.
    pub fn transform(&self, batch: &Batch, changes: &mut Changes) {
        let (mut results, mut latest) = (Vec::new(), None);
        for record in batch.records() {
            results.clear();
            let outcome = self.process(&record, &mut results);
            if let Some(time) = self.time_of(&record).filter(|time| outcome.is_ok() && Some(*time) > latest) {
                latest = Some(time);
                if results.is_empty() {
                    results.push(Written {
                        key: Some(None),
                        value: Some(None),
                        headers: Some(Vec::new()),
                        timestamp: latest,
                    });
                }
            }
            match (outcome, results.as_mut_slice()) {
                (Err(reason), _) => changes.reject(reason),
                (_, []) => changes.drop_record(),
                (_, [Written { key: None, value: None, headers: None, timestamp: None }]) => changes.keep(),
                (_, [Written { key: None, value: Some(Some(value)), headers: None, timestamp: None }]) => {
                    changes.value(value)
                }
                (_, [only]) => changes.record(&std::mem::take(only).into()),
                _ => changes.records(&Vec::from_iter(results.drain(..).map(NewRecord::from))),
            }
        }
    }
}
