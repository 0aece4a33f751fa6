//! Functions on numbers. The overload for floats comes first, since PostgreSQL prefers it for an integer.

use super::Kind::{BigInt, Double, Int, Numeric, Real, SmallInt, Text};
use super::call::{Call, Outcome, integer};
use super::format::NumberFormat;
use super::{Function, fallible, infallible, powers};
use crate::{Decimal, Error, Rounding, Value};
use std::f64::consts::PI;

pub(super) const FUNCTIONS: &[Function] = &[
    infallible("abs", &[Double], Double, |call| apply(call, f64::abs)).doc("The absolute value.", "abs(-7)"),
    infallible("abs", &[Real], Real, |call| Ok(Value::Real(call.double(0).abs() as f32))),
    infallible("abs", &[Numeric], Numeric, |call| numeric(call.numeric(0).abs())),
    fallible("abs", &[SmallInt], SmallInt, |call| abs(call, i16::MIN.into())),
    fallible("abs", &[Int], Int, |call| abs(call, i32::MIN.into())),
    fallible("abs", &[BigInt], BigInt, |call| abs(call, i64::MIN)),
    infallible("sign", &[Double], Double, |call| apply(call, |x| f64::from(i8::from(x > 0.0) - i8::from(x < 0.0)))).doc("-1, 0 or 1.", "sign(-2.5)"),
    infallible("sign", &[Numeric], Numeric, |call| numeric(i64::from(call.numeric(0).signum()).into())),
    infallible("round", &[Double], Double, |call| apply(call, f64::round_ties_even))
        .doc("Rounds to a whole number, or to decimal places. A half goes away from zero, but for a float to the even number.", "round(2.345, 2)"),
    fallible("round", &[Numeric], Numeric, |call| round(call, Rounding::HalfUp)),
    fallible("round", &[Numeric, Int], Numeric, |call| round(call, Rounding::HalfUp)),
    infallible("trunc", &[Double], Double, |call| apply(call, f64::trunc)).doc("Rounds toward zero.", "trunc(2.349, 2)"),
    fallible("trunc", &[Numeric], Numeric, |call| round(call, Rounding::Down)),
    fallible("trunc", &[Numeric, Int], Numeric, |call| round(call, Rounding::Down)),
    infallible("floor", &[Double], Double, |call| apply(call, f64::floor)).doc("Rounds down.", "floor(-2.5)"),
    fallible("floor", &[Numeric], Numeric, |call| round(call, Rounding::Floor)),
    infallible("ceil", &[Double], Double, |call| apply(call, f64::ceil)).doc("Rounds up.", "ceil(2.1)"),
    fallible("ceil", &[Numeric], Numeric, |call| round(call, Rounding::Ceiling)),
    infallible("scale", &[Numeric], Int, |call| integer(call.numeric(0).scale().into())).doc("The number of decimal places.", "scale(2.50)"),
    infallible("trim_scale", &[Numeric], Numeric, |call| numeric(call.numeric(0).trimmed())).doc("Removes zeros at the end of the decimal places.", "trim_scale(2.500)"),
    fallible("mod", &[SmallInt, SmallInt], SmallInt, remainder).doc("The remainder, like `%`.", "mod(-7, 3)"),
    fallible("mod", &[Int, Int], Int, remainder),
    fallible("mod", &[BigInt, BigInt], BigInt, remainder),
    fallible("mod", &[Numeric, Numeric], Numeric, |call| numeric(call.numeric(0).rem(&call.numeric(1))?)),
    fallible("div", &[Numeric, Numeric], Numeric, |call| numeric(call.numeric(0).div_to(&call.numeric(1), 0, Rounding::Down)?)).doc("The quotient, rounded toward zero.", "div(7.5, 2)"),
    fallible("power", &[Double, Double], Double, power).doc("Raises to a power.", "2 ^ 10"),
    fallible("power", &[Numeric, Numeric], Numeric, |call| numeric(powers::power(&call.numeric(0), &call.numeric(1))?)),
    fallible("^", &[Double, Double], Double, power),
    fallible("^", &[Numeric, Numeric], Numeric, |call| numeric(powers::power(&call.numeric(0), &call.numeric(1))?)),
    fallible("sqrt", &[Double], Double, |call| partial(call, "sqrt", f64::sqrt)).doc("The square root.", "sqrt(2.0)"),
    fallible("sqrt", &[Numeric], Numeric, |call| numeric(powers::sqrt(&call.numeric(0))?)),
    infallible("cbrt", &[Double], Double, |call| apply(call, f64::cbrt)).doc("The cube root.", "cbrt(64)"),
    fallible("exp", &[Double], Double, |call| in_range(call, call.double(0).exp())).doc("e to a power.", "exp(1.0)"),
    fallible("exp", &[Numeric], Numeric, |call| numeric(powers::exp(&call.numeric(0))?)),
    fallible("ln", &[Double], Double, |call| partial(call, "ln", f64::ln)).doc("The natural logarithm.", "ln(2.0)"),
    fallible("ln", &[Numeric], Numeric, |call| numeric(powers::ln(&call.numeric(0))?)),
    fallible("log", &[Double], Double, |call| partial(call, "log", f64::log10)).doc("The logarithm to the base 10, or to the first of two arguments.", "log(100)"),
    fallible("log", &[Numeric], Numeric, |call| numeric(powers::log(&Decimal::new(10, 0), &call.numeric(0))?)),
    fallible("log", &[Numeric, Numeric], Numeric, |call| numeric(powers::log(&call.numeric(0), &call.numeric(1))?)),
    infallible("pi", &[], Double, |_| Ok(Value::Double(PI))).doc("The number π.", "pi()"),
    fallible("degrees", &[Double], Double, |call| in_range(call, call.double(0) / (PI / 180.0))).doc("Converts an angle from radians to degrees, or back.", "degrees(pi())"),
    fallible("radians", &[Double], Double, |call| in_range(call, call.double(0).to_radians())),
    fallible("sin", &[Double], Double, |call| partial(call, "sin", f64::sin)).doc("The trigonometric functions, in radians.", "cos(0)"),
    fallible("cos", &[Double], Double, |call| partial(call, "cos", f64::cos)),
    fallible("tan", &[Double], Double, |call| partial(call, "tan", f64::tan)),
    fallible("asin", &[Double], Double, |call| partial(call, "asin", f64::asin)).doc("Their inverses. `atan2` takes y and x.", "degrees(atan2(1, 0))"),
    fallible("acos", &[Double], Double, |call| partial(call, "acos", f64::acos)),
    infallible("atan", &[Double], Double, |call| apply(call, f64::atan)),
    infallible("atan2", &[Double, Double], Double, |call| Ok(Value::Double(call.double(0).atan2(call.double(1))))),
    fallible("width_bucket", &[Double, Double, Double, Int], Int, width_bucket)
        .doc("Which of n equal buckets between two bounds a value is in. Outside of them it is 0 or n + 1.", "width_bucket(35, 0, 100, 10)"),
    fallible("width_bucket", &[Numeric, Numeric, Numeric, Int], Int, width_bucket),
    fallible("to_char", &[Numeric, Text], Text, NumberFormat::to_char).compiles(&[1], NumberFormat::compile)
        .doc("Formats a number. `9` is a digit, `0` is one that is never left out, and `FM` removes the padding.", "to_char(1234.5, 'FM999,990.00')"),
    fallible("to_char", &[BigInt, Text], Text, NumberFormat::to_char).compiles(&[1], NumberFormat::compile),
    fallible("to_char", &[Double, Text], Text, NumberFormat::to_char).compiles(&[1], NumberFormat::compile),
    infallible("&", &[SmallInt, SmallInt], SmallInt, |call| integer(call.int(0) & call.int(1))).doc("Bitwise and.", "12 & 10"),
    infallible("&", &[Int, Int], Int, |call| integer(call.int(0) & call.int(1))),
    infallible("&", &[BigInt, BigInt], BigInt, |call| integer(call.int(0) & call.int(1))),
    infallible("|", &[SmallInt, SmallInt], SmallInt, |call| integer(call.int(0) | call.int(1))).doc("Bitwise or.", "12 | 10"),
    infallible("|", &[Int, Int], Int, |call| integer(call.int(0) | call.int(1))),
    infallible("|", &[BigInt, BigInt], BigInt, |call| integer(call.int(0) | call.int(1))),
    infallible("#", &[SmallInt, SmallInt], SmallInt, |call| integer(call.int(0) ^ call.int(1))).doc("Bitwise exclusive or.", "12 # 10"),
    infallible("#", &[Int, Int], Int, |call| integer(call.int(0) ^ call.int(1))),
    infallible("#", &[BigInt, BigInt], BigInt, |call| integer(call.int(0) ^ call.int(1))),
    infallible("~", &[SmallInt], SmallInt, |call| integer(!call.int(0))).doc("Bitwise not.", "~ 12"),
    infallible("~", &[Int], Int, |call| integer(!call.int(0))),
    infallible("~", &[BigInt], BigInt, |call| integer(!call.int(0))),
    infallible("<<", &[SmallInt, Int], SmallInt, |call| integer(((call.int(0) << (call.int(1) & 31)) as i16).into())).doc("Shifts bits to the left, without a check for overflow.", "1 << 4"),
    infallible("<<", &[Int, Int], Int, |call| integer(((call.int(0) << (call.int(1) & 31)) as i32).into())),
    infallible("<<", &[BigInt, Int], BigInt, |call| integer(call.int(0) << (call.int(1) & 63))),
    infallible(">>", &[SmallInt, Int], SmallInt, |call| integer(call.int(0) >> (call.int(1) & 31))).doc("Shifts bits to the right, and keeps the sign.", "16 >> 2"),
    infallible(">>", &[Int, Int], Int, |call| integer(call.int(0) >> (call.int(1) & 31))),
    infallible(">>", &[BigInt, Int], BigInt, |call| integer(call.int(0) >> (call.int(1) & 63))),
];

fn numeric(number: Decimal) -> Outcome {
    Ok(Value::Numeric(number))
}

pub(super) fn undefined(name: &str) -> Error {
    Error::new(format!("an argument is outside the range in which {name} is defined"))
}

pub(super) fn overflow() -> Error {
    Error::new("the result of a function is out of range for its type")
}

fn apply(call: &Call, function: fn(f64) -> f64) -> Outcome {
    Ok(Value::Double(function(call.double(0))))
}

/// Applies a function that returns NaN or negative infinity where it is not defined.
fn partial(call: &Call, name: &str, function: fn(f64) -> f64) -> Outcome {
    let result = function(call.double(0));
    let defined = result > f64::NEG_INFINITY || call.double(0).is_nan();
    if defined { Ok(Value::Double(result)) } else { Err(undefined(name)) }
}

/// Fails if finite arguments have overflowed to infinity, or underflowed to zero.
fn in_range(call: &Call, result: f64) -> Outcome {
    let ordinary = call.double(0) != 0.0 && call.double(0).is_finite() && call.double(1).is_finite();
    if ordinary && (result.is_infinite() || result == 0.0) { Err(overflow()) } else { Ok(Value::Double(result)) }
}

fn abs(call: &Call, lowest: i64) -> Outcome {
    if call.int(0) == lowest { Err(overflow()) } else { integer(call.int(0).abs()) }
}

fn round(call: &Call, rounding: Rounding) -> Outcome {
    numeric(call.numeric(0).round(call.int(1).clamp(i16::MIN.into(), i16::MAX.into()) as i32, rounding)?)
}

fn remainder(call: &Call) -> Outcome {
    if call.int(1) == 0 { Err(Error::division_by_zero()) } else { integer(call.int(0).wrapping_rem(call.int(1))) }
}

fn power(call: &Call) -> Outcome {
    let (base, exponent) = (call.double(0), call.double(1));
    if base == 0.0 && exponent < 0.0 || base < 0.0 && exponent.floor() < exponent {
        return Err(undefined("power"));
    }
    in_range(call, base.powf(exponent))
}

fn width_bucket(call: &Call) -> Outcome {
    let (direction, buckets) = (call.value(1).compare(call.value(2)), call.int(3));
    let [value, from, to] = [0, 1, 2].map(|position| call.double(position));
    if buckets < 1 || direction.is_eq() || value.is_nan() || !from.is_finite() || !to.is_finite() {
        return Err(undefined("width_bucket"));
    }
    let before = if call.value(0).compare(call.value(1)) == direction {
        -1
    } else if call.value(0).compare(call.value(2)) != direction {
        buckets
    } else if let Value::Numeric(value) = call.value(0) {
        let (distance, width) = (value.sub(&call.numeric(1))?, call.numeric(2).sub(&call.numeric(1))?);
        distance.mul(&buckets.into())?.div_to(&width, 0, Rounding::Down)?.to_i64().ok_or_else(overflow)?
    } else {
        let factor = if (to - from).is_finite() { 1.0 } else { 0.5 };
        let share = (value * factor - from * factor) / (to * factor - from * factor);
        ((buckets as f64 * share) as i64).min(buckets - 1)
    };
    if before < i32::MAX.into() { integer(before + 1) } else { Err(overflow()) }
}
