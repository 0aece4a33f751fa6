//! The arguments and the results of a [`macro@crate::function`], which queries can call.
//!
//! ```
//! #[millrace::function]
//! fn initials(name: &str, most: Option<usize>) -> String {
//!     name.split(' ').filter_map(|word| word.chars().next()).take(most.unwrap_or(2)).collect()
//! }
//! # fn main() { assert_eq!(initials("Ada King Lovelace", None), "AK"); }
//! ```
//!
//! | SQL | Rust |
//! |---|---|
//! | `BOOLEAN` | `bool` |
//! | integers | any integer type; a number that does not fit fails the call |
//! | `NUMERIC` | [`Decimal`] |
//! | `REAL`, `DOUBLE PRECISION` | `f32`, `f64` |
//! | `TEXT`, times in ISO 8601, bytes in Base64 | `&str`, `String` |
//! | arrays | `&[T]`, `Vec<T>` |
//! | rows, `JSON` | [`Json`], [`JsonText`] |
//!
//! If an argument is null and its parameter is no `Option`, the result is null without a call. The function may return a
//! `Result`, whose error rejects the record.

use crate::bindings::{evaluate::Results, types::Rejection};
use serde::{Serialize, de::DeserializeOwned};
use std::fmt::Display;

/// The type of a parameter.
pub trait FromArgument: Sized {
    /// Converts valid JSON without surrounding white space. Returns `None` if it does not fit the type.
    fn from_argument(json: &str) -> Option<Self>;
}

/// The type of a result.
pub trait IntoResult {
    /// Returns the result as JSON in one line, or the reason why the call fails.
    fn into_result(self) -> Result<String, String>;
}

/// A number with all its digits, as JSON writes it: `12.50`. Libraries for decimals can parse and print this text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal(pub String);

/// A value that serde converts, such as a struct. `serde_json::Value` keeps long numbers only with its crate's feature
/// `arbitrary_precision`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Json<T>(pub T);

/// Any value, also null, as its unchanged JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(pub String);

macro_rules! exact_types {
    ($($name:ty)*) => {$(
        impl FromArgument for $name {
            #[inline]
            fn from_argument(json: &str) -> Option<Self> {
                json.parse().ok()
            }
        }

        impl IntoResult for $name {
            #[inline]
            fn into_result(self) -> Result<String, String> {
                Ok(self.to_string())
            }
        }
    )*};
}
exact_types!(bool i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize);

macro_rules! float_types {
    ($($name:ty)*) => {$(
        impl FromArgument for $name {
            fn from_argument(json: &str) -> Option<Self> {
                // JSON has no numbers for NaN and the infinities, so exactly these are strings.
                json.trim_matches('"').parse().ok().filter(|number: &Self| number.is_finite() != json.starts_with('"'))
            }
        }

        impl IntoResult for $name {
            fn into_result(self) -> Result<String, String> {
                let text = format!("{self:?}");
                if self.is_finite() { Ok(text) } else { text.replace("inf", "Infinity").into_result() }
            }
        }
    )*};
}
float_types!(f32 f64);

impl FromArgument for String {
    fn from_argument(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }
}

impl IntoResult for &str {
    fn into_result(self) -> Result<String, String> {
        Json(self).into_result()
    }
}

impl IntoResult for String {
    fn into_result(self) -> Result<String, String> {
        self.as_str().into_result()
    }
}

impl FromArgument for Decimal {
    fn from_argument(json: &str) -> Option<Self> {
        is_number(json).then(|| Self(json.to_owned()))
    }
}

impl IntoResult for Decimal {
    fn into_result(self) -> Result<String, String> {
        let json = JsonText(self.0).into_result().ok();
        json.filter(|json| is_number(json)).ok_or_else(|| "the result is not a decimal number".to_owned())
    }
}

fn is_number(json: &str) -> bool {
    json.starts_with(|first: char| first == '-' || first.is_ascii_digit())
}

impl<T: DeserializeOwned> FromArgument for Json<T> {
    fn from_argument(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok().map(Self)
    }
}

impl<T: Serialize> IntoResult for Json<T> {
    fn into_result(self) -> Result<String, String> {
        serde_json::to_string(&self.0).map_err(|error| format!("the result has no form in JSON: {error}"))
    }
}

impl FromArgument for JsonText {
    fn from_argument(json: &str) -> Option<Self> {
        Some(Self(json.to_owned()))
    }
}

impl IntoResult for JsonText {
    fn into_result(self) -> Result<String, String> {
        serde_json::from_str::<serde::de::IgnoredAny>(&self.0).map_err(|_| "the result is not valid JSON")?;
        Ok(self.0.replace('\n', ""))
    }
}

impl<T: FromArgument> FromArgument for Option<T> {
    fn from_argument(json: &str) -> Option<Self> {
        if json == "null" { Some(None) } else { T::from_argument(json).map(Some) }
    }
}

impl<T: IntoResult> IntoResult for Option<T> {
    fn into_result(self) -> Result<String, String> {
        self.map_or_else(|| Ok("null".to_owned()), T::into_result)
    }
}

impl<T: FromArgument> FromArgument for Vec<T> {
    fn from_argument(json: &str) -> Option<Self> {
        elements(json)?.into_iter().map(T::from_argument).collect()
    }
}

impl<T: IntoResult> IntoResult for Vec<T> {
    fn into_result(self) -> Result<String, String> {
        let elements = self.into_iter().map(T::into_result).collect::<Result<Vec<_>, _>>()?;
        Ok(format!("[{}]", elements.join(",")))
    }
}

impl<T: IntoResult, E: Display> IntoResult for Result<T, E> {
    fn into_result(self) -> Result<String, String> {
        self.map_err(|error| error.to_string())?.into_result()
    }
}

/// Returns the elements of valid JSON, if it is an array.
fn elements(json: &str) -> Option<Vec<&str>> {
    let inner = json.strip_prefix('[')?.strip_suffix(']')?.trim_ascii();
    let (mut depth, mut is_in_string, mut is_escaped) = (0, false, false);
    let separates = |character| {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_in_string = !is_in_string,
            '[' | '{' if !is_in_string => depth += 1,
            ']' | '}' if !is_in_string => depth -= 1,
            _ => {}
        }
        character == ',' && depth == 0 && !is_in_string
    };
    Some(inner.split_terminator(separates).map(str::trim_ascii).collect())
}

/// Converts an argument for the attribute's code. Returns `None` for a null that the type cannot hold. The error is
/// logged, so it does not quote the argument.
#[doc(hidden)]
pub fn argument<T: FromArgument>(arguments: &[&str], at: usize, type_name: &str) -> Result<Option<T>, String> {
    match T::from_argument(arguments[at]) {
        None if arguments[at] != "null" => Err(format!("argument {} does not fit the type {type_name}", at + 1)),
        converted => Ok(converted),
    }
}

/// Answers a batch of calls for the attribute's code.
#[doc(hidden)]
pub fn evaluate(calls: &str, parameters: usize, function: impl Fn(&[&str]) -> Result<String, String>) -> Results {
    let mut results = Results { values: String::new(), rejected: Vec::new() };
    for (index, call) in (0..).zip(calls.lines()) {
        let arguments = elements(call).expect("the host passes arrays");
        let result = match arguments.len() {
            count if count == parameters => function(&arguments),
            count => Err(format!("the function takes {parameters} arguments, but the call has {count}")),
        };
        match result {
            Ok(json) => results.values.push_str(&json),
            Err(reason) => results.rejected.push(Rejection { index, reason }),
        }
        results.values.push('\n');
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo<T: FromArgument + IntoResult>(calls: &[&str]) -> Vec<String> {
        let results = evaluate(&calls.join("\n"), 1, |arguments| argument::<T>(arguments, 0, "T")?.into_result());
        let mut lines = Vec::from_iter(results.values.lines().map(str::to_owned));
        results.rejected.into_iter().for_each(|failed| lines[failed.index as usize] = failed.reason);
        lines
    }

    #[test]
    fn a_value_arrives_unchanged_or_fails_its_call() {
        let misfit = "argument 1 does not fit the type T";
        let integers = echo::<i64>(&["[9007199254740993]", "[9223372036854775808]", "[1.5]", "[ null ]"]);
        assert_eq!(integers, ["9007199254740993", misfit, misfit, "null"]);
        assert_eq!(echo::<Decimal>(&["[0.100000000000000000010]", r#"["1"]"#]), ["0.100000000000000000010", misfit]);
        let floats = echo::<Vec<f64>>(&[r#"[[5e-324,"NaN","-Infinity"]]"#, "[[1e999]]", r#"[["1"]]"#, "[[null]]"]);
        assert_eq!(floats, [r#"[5e-324,"NaN","-Infinity"]"#, misfit, misfit, misfit]);
        let nested = echo::<Vec<JsonText>>(&[r#"[["\\", "é\",]", {"a":1,"b":[2,3]}]]"#, "[[ ]]"]);
        assert_eq!(nested, [r#"["\\","é\",]",{"a":1,"b":[2,3]}]"#, "[]"]);
        assert_eq!(echo::<bool>(&["[]"]), ["the function takes 1 arguments, but the call has 0"]);
        assert!(Decimal("1,5".to_owned()).into_result().is_err());
    }
}
