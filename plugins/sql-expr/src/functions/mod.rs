//! The registry of the scalar functions, and of the operators on times, text, JSON and arrays.
//!
//! Each overload is one entry of a table. The planner chooses an entry by its [`Kind`]s and casts the arguments, a plan
//! stores the entry's [`Function::id`], and the manual's reference is generated from the same tables.
//!
//! A function depends only on its arguments and the query's zone, so a record that is processed again gives the same
//! result. A result that can be much larger than the arguments is limited to [`MAX_RESULT_BYTES`].

mod array;
mod bytes;
mod call;
mod foreign;
mod format;
mod json;
mod like;
mod number;
mod pattern;
mod powers;
mod regex;
#[cfg(test)]
mod tests;
mod text;
mod time;

use crate::time::Zone;
use crate::{Error, Value};
use call::{Call, Compiled};

/// The maximum size of a text or of bytes that a function builds.
pub const MAX_RESULT_BYTES: usize = 16 << 20;

/// The functions by subject, as the manual lists them.
pub static SECTIONS: [(&str, &[Function]); 7] = [
    ("Text", text::FUNCTIONS),
    ("Patterns", pattern::FUNCTIONS),
    ("Bytes and hashes", bytes::FUNCTIONS),
    ("Numbers", number::FUNCTIONS),
    ("Dates and times", time::FUNCTIONS),
    ("JSON", json::FUNCTIONS),
    ("Arrays", array::FUNCTIONS),
];

/// The functions that PostgreSQL lacks: some of Flink, and those with which the planner defines others.
pub static FOREIGN: &[Function] = foreign::FUNCTIONS;

/// Other names of functions, each with the name in the registry.
pub const ALIASES: [(&str, &str); 6] = [
    ("ceiling", "ceil"),
    ("char_length", "length"),
    ("character_length", "length"),
    ("log10", "log"),
    ("pow", "power"),
    ("to_json", "to_jsonb"),
];

/// Returns all overloads of all functions of PostgreSQL.
pub fn all() -> impl Iterator<Item = &'static Function> {
    SECTIONS.iter().flat_map(|(_, functions)| *functions)
}

/// Returns the overloads of a name in lower case. Among those that fit a call equally well, the first is preferred.
pub fn overloads(name: &str) -> impl Iterator<Item = &'static Function> {
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| name);
    let json = name.strip_prefix("json_");
    all().chain(FOREIGN).filter(move |it| it.name == name || json.is_some() && it.name.strip_prefix("jsonb_") == json)
}

/// Returns the overload that has this [`Function::id`].
pub fn find(id: &str) -> Option<&'static Function> {
    overloads(id.split_once('(')?.0).find(|function| function.id() == id)
}

/// The type of a parameter or a result. Most stand for the SQL type of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    SmallInt,
    Int,
    BigInt,
    Real,
    Double,
    Numeric,
    Text,
    Bytes,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Json,
    /// `TEXT[]`.
    TextArray,
    /// A value of any type, which the caller passes without a cast.
    Anything,
    /// A value of any type, which the caller converts as `to_jsonb` does. Null stays null.
    AsJson,
    /// The type `T`. The caller casts all `Element` and `Array` arguments of a call to their common `T`.
    Element,
    /// The type `T[]`.
    Array,
}

impl Kind {
    /// Returns the name in signatures. Plans store it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::SmallInt => "smallint",
            Self::Int => "int",
            Self::BigInt => "bigint",
            Self::Real => "real",
            Self::Double => "double precision",
            Self::Numeric => "numeric",
            Self::Text => "text",
            Self::Bytes => "bytea",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::Interval => "interval",
            Self::Json => "jsonb",
            Self::TextArray => "text[]",
            Self::Anything | Self::AsJson => "value",
            Self::Element => "T",
            Self::Array => "T[]",
        }
    }
}

type Body = fn(&Call) -> Result<Value, Error>;
type Compiler = fn(&Call) -> Result<Compiled, Error>;

/// One overload of a function or an operator.
#[derive(Debug)]
pub struct Function {
    /// The name in lower case, or the symbol of an operator.
    pub name: &'static str,
    pub parameters: &'static [Kind],
    /// Whether the last parameter stands for one or more arguments.
    pub variadic: bool,
    pub result: Kind,
    /// Whether the result is null if any argument is null.
    pub strict: bool,
    /// Whether some arguments of the right types give an error.
    pub can_fail: bool,
    /// Whether the result can depend on the query's time zone.
    pub zoned: bool,
    /// The text for the manual. It is empty if the entry before describes this overload too.
    pub description: &'static str,
    /// An expression without columns. The manual shows it with its result.
    pub example: &'static str,
    body: Body,
    /// The positions of the arguments that are worth compiling once, and what compiles them.
    compiler: Option<(&'static [usize], Compiler)>,
}

/// Returns the entry of a strict function that can fail.
const fn fallible(name: &'static str, parameters: &'static [Kind], result: Kind, body: Body) -> Function {
    Function { can_fail: true, ..infallible(name, parameters, result, body) }
}

/// Returns the entry of a strict function that has a result for all arguments.
const fn infallible(name: &'static str, parameters: &'static [Kind], result: Kind, body: Body) -> Function {
    Function {
        name,
        parameters,
        variadic: false,
        result,
        strict: true,
        can_fail: false,
        zoned: false,
        description: "",
        example: "",
        body,
        compiler: None,
    }
}

impl Function {
    /// Returns the name by which plans refer to this overload, such as `left(text, int)`.
    pub fn id(&self) -> String {
        let parameters = Vec::from_iter(self.parameters.iter().map(|kind| kind.name())).join(", ");
        format!("{}({parameters}{})", self.name, if self.variadic { ", ..." } else { "" })
    }

    /// Compiles the patterns, formats, units and zones that are constant, and fails if one is invalid.
    ///
    /// `constants` has an entry for each argument of the call. `zone` is the query's time zone.
    pub fn prepare(&'static self, constants: &[Option<&Value>], zone: Zone) -> Result<Prepared, Error> {
        let mut prepared = Prepared { function: self, zone, compiled: None };
        let arguments = Vec::from_iter(constants.iter().map(|constant| constant.unwrap_or(&Value::Null)));
        if let Some((positions, compile)) = self.compiler
            && !positions.iter().filter_map(|position| arguments.get(*position)).any(|it| it.is_null())
        {
            // Unlike the data of a record, a constant may appear in an error.
            let texts = positions.iter().filter_map(|position| arguments.get(*position)?.as_text());
            let quoted = Vec::from_iter(texts.map(|text| format!("'{text:.60}'"))).join(" with ");
            let explain =
                |error| if quoted.is_empty() { error } else { Error::new(format!("cannot use {quoted}: {error}")) };
            let call = Call { arguments: &arguments, zone: &zone, compiled: None };
            prepared.compiled = Some(compile(&call).map_err(explain)?);
        }
        Ok(prepared)
    }

    const fn doc(self, description: &'static str, example: &'static str) -> Self {
        Self { description, example, ..self }
    }

    const fn variadic(self) -> Self {
        Self { variadic: true, ..self }
    }

    const fn takes_nulls(self) -> Self {
        Self { strict: false, ..self }
    }

    const fn zoned(self) -> Self {
        Self { zoned: true, ..self }
    }

    const fn compiles(self, positions: &'static [usize], compiler: Compiler) -> Self {
        Self { compiler: Some((positions, compiler)), ..self }
    }
}

/// A function at one place in a query.
#[derive(Debug)]
pub struct Prepared {
    function: &'static Function,
    zone: Zone,
    compiled: Option<Compiled>,
}

impl Prepared {
    /// Calls the function with all arguments, also the constant ones. Each must be null or have its parameter's type.
    pub fn call(&self, arguments: &[&Value]) -> Result<Value, Error> {
        let Self { function, zone, compiled } = self;
        if function.strict && arguments.iter().any(|it| it.is_null()) {
            return Ok(Value::Null);
        }
        let call = Call { arguments, zone, compiled: compiled.as_ref() };
        match (compiled, function.compiler) {
            (None, Some((_, compile))) => (function.body)(&Call { compiled: Some(&compile(&call)?), ..call }),
            _ => (function.body)(&call),
        }
    }
}
