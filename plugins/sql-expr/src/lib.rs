//! The values, expressions and functions of SQL, with the meaning that they have in PostgreSQL.
//!
//! The plugins that run queries evaluate expressions for each record, and the planner evaluates the constant ones with the
//! same code. [`plan`] has the steps that the planner hands to these plugins. This crate parses no SQL, and knows no
//! record, topic or clock.

pub mod aggregate;
mod bytes;
pub mod cast;
pub mod codec;
mod decimal;
mod digits;
mod error;
mod expr;
pub mod functions;
pub mod json;
mod number;
pub mod plan;
mod program;
#[cfg(test)]
mod tests;
mod text;
pub mod time;
mod types;
mod value;

pub use decimal::{Decimal, Rounding};
pub use error::Error;
pub use expr::{Arithmetic, Cast, Comparison, Direction, Expr, Operation, TimeLiterals};
pub use json::Json;
pub use program::Program;
pub use text::Text;
pub use time::Interval;
pub use types::Type;
pub use value::Value;
