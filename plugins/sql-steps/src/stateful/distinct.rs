//! The distinct calls of a group whose rows are never retracted.
//!
//! Calls often differ only in their filters, so those with one argument share their members. The name of a member is the
//! position of the first such call as a big-endian `u16`, and the argument. Its value has a bit for each call that has counted it.

use super::Context;
use super::aggregate::argument;
use super::entries::{self, MEMBER};
use crate::Outcome;
use crate::rows::{self, RowChange};
use sql_expr::aggregate::Accumulator;
use sql_expr::plan::AggregateCall;
use sql_expr::{Value, codec};

/// So many consecutive calls can share members.
const SHARING: usize = u64::BITS as usize;

/// Gives each distinct call those arguments of new rows that it has not had.
pub fn add(
    calls: &[AggregateCall],
    head: &[u8],
    accumulators: &mut [Accumulator],
    changes: &[RowChange],
    context: &mut Context,
) -> Outcome {
    for (position, call) in calls.iter().enumerate().filter(|(_, call)| call.is_distinct) {
        let start = position - position % SHARING;
        let shares = |other: &usize| calls[*other].is_distinct && calls[*other].argument == call.argument;
        let Some(column) = call.argument.filter(|_| !(start..position).any(|other| shares(&other))) else { continue };
        let sharing = Vec::from_iter((position..calls.len().min(start + SHARING)).filter(shares));
        let mut members = Members::new(head, position as u16, changes.len());
        for RowChange { row, .. } in changes {
            let counting =
                sharing.iter().rfold(0, |bits, at| bits << 1 | u64::from(argument(&calls[*at], row).is_some()));
            let mut new = members.mark(&row[column], counting, context)?;
            while new != 0 {
                accumulators[sharing[new.trailing_zeros() as usize]].add(&row[column])?;
                new &= new - 1;
            }
        }
    }
    Ok(())
}

/// The members for one argument.
struct Members<'a> {
    name: Vec<u8>,
    /// The length of the part of `name` that all of them have.
    prefix: usize,
    /// By their hashes, arguments of this update with their bits.
    recent: Vec<Option<(&'a Value, u64)>>,
}

impl<'a> Members<'a> {
    fn new(head: &[u8], position: u16, rows: usize) -> Self {
        let mut name = entries::retagged(MEMBER, head);
        name.extend_from_slice(&position.to_be_bytes());
        Self { prefix: name.len(), name, recent: vec![None; rows.next_power_of_two()] }
    }

    /// Sets bits of an argument, and returns those that it did not have.
    fn mark(&mut self, value: &'a Value, bits: u64, context: &mut Context) -> Outcome<u64> {
        self.name.truncate(self.prefix);
        codec::write_key(value, &mut self.name);
        let slot = rows::hash(&self.name[self.prefix..]) & (self.recent.len() - 1);
        if bits == 0 || self.recent[slot].is_some_and(|(other, known)| bits & !known == 0 && other == value) {
            return Ok(0);
        }
        let stored = context.state.get(&self.name);
        let known = u64::from_le_bytes(stored.map_or(Ok([0; 8]), |stored| rows::take(&mut &*stored))?);
        if bits & !known != 0 {
            context.put(&self.name, (known | bits).to_le_bytes());
        }
        self.recent[slot] = Some((value, known | bits));
        Ok(bits & !known)
    }
}
