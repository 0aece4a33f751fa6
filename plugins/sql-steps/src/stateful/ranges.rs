//! An aggregate with `RANGE`, over rows that are taken in the order of their times.
//!
//! The frame of a row has its peers, whose turns may come after its own. So an argument is stored when its row arrives, and is
//! added to the accumulator at the turn of the first row with its time.
//!
//! | key | value |
//! |---|---|
//! | `p KEY CALL TIME NUMBER` | an argument that is in no frame yet |
//! | `m KEY CALL TIME NUMBER` | an argument in the frame, unless that has no lower bound |

use super::aggregate::argument;
use super::entries::{self, MEMBER};
use super::{Context, over};
use crate::Outcome;
use crate::rows::{self, number_bytes};
use sql_expr::aggregate::Accumulator;
use sql_expr::plan::{AggregateCall, Bound, Over};
use sql_expr::{Value, codec};

const PENDING: u8 = b'p';

/// A call of an operator whose frame ends with the peers of a row.
pub struct RangeCall<'a> {
    pub over: &'a Over,
    /// Its position among the calls.
    pub position: u16,
    pub call: &'a AggregateCall,
    pub start: Bound,
}

impl RangeCall<'_> {
    /// Returns the beginning of the names of its arguments for the key of a row, with a time unless that is `None`.
    fn name(&self, tag: u8, row: &[Value], micros: Option<i64>) -> Vec<u8> {
        let mut name = rows::key_bytes(&[tag], &row[..self.over.keys]);
        name.extend(self.position.to_be_bytes());
        name.extend(micros.into_iter().flat_map(number_bytes));
        name
    }

    /// Stores the argument of a row that has arrived.
    pub fn note(&self, row: &[Value], context: &mut Context) -> Outcome {
        let Some(value) = argument(self.call, row).filter(|value| !value.is_null()) else { return Ok(()) };
        let mut name = self.name(PENDING, row, Some(over::micros_of(self.over, row)?));
        name.extend(context.next_sequence()?);
        let mut bytes = Vec::new();
        codec::write(value, &mut bytes);
        context.state.put(name, bytes);
        Ok(())
    }

    /// Moves the frame to a row. An argument that cannot be added is left out of all frames, and fails this row.
    pub fn advance(&self, row: &[Value], accumulator: &mut Accumulator, context: &mut Context) -> Outcome {
        let mut outcome = Ok(());
        if let Bound::Value { limit, .. } = self.start {
            outcome = self.drop_before(rows::micros(&row[limit])?, row, accumulator, context);
        }
        let end = entries::after(&self.name(PENDING, row, Some(over::micros_of(self.over, row)?)));
        for (name, value) in Vec::from_iter(context.state.scan(&self.name(PENDING, row, None), Some(&end))) {
            context.state.delete(&name);
            match accumulator.add(&codec::read(&mut &*value)?) {
                Err(error) => outcome = Err(error.into()),
                Ok(()) if self.start == Bound::Unbounded => {}
                Ok(()) => context.state.put(entries::retagged(MEMBER, &name), value),
            }
        }
        outcome
    }

    /// Takes the arguments before a time out of the frame.
    fn drop_before(&self, micros: i64, row: &[Value], accumulator: &mut Accumulator, context: &mut Context) -> Outcome {
        let (function, start) = (&self.call.function, self.name(MEMBER, row, None));
        let mut is_exact = true;
        for (name, value) in Vec::from_iter(context.state.scan(&start, Some(&self.name(MEMBER, row, Some(micros))))) {
            context.state.delete(name);
            let value = codec::read(&mut &*value)?;
            is_exact &= match function.extreme() {
                Some(_) => value.compare(&function.finish(accumulator)).is_ne(),
                None => accumulator.retract(&value).is_ok(),
            };
        }
        if !is_exact {
            *accumulator = function.start();
            for (_, value) in context.state.scan(&start, Some(&entries::after(&start))) {
                accumulator.add(&codec::read(&mut &*value)?)?;
            }
        }
        Ok(())
    }
}
