//! The operators and functions on dates, times, timestamps and intervals.

use super::Kind::{Date, Double, Int, Interval, Numeric, Text, Time, Timestamp, TimestampTz};
use super::call::{Call, Compiled, Outcome, integer};
use super::{Function, fallible, infallible};
use crate::time::{self, Civil, DAY, HOUR, MINUTE, SECOND, Template, Unit, Zone, check_date, check_timestamp};
use crate::{Decimal, Error, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    fallible("+", &[TimestampTz, Interval], TimestampTz, add).zoned().doc(
        "Moves by an interval. Months and days follow the clocks, so a day can have 23 or 25 hours.",
        "TIMESTAMP '2024-01-31 08:00' + INTERVAL '1 month'",
    ),
    fallible("+", &[Timestamp, Interval], Timestamp, add),
    fallible("+", &[Date, Interval], Timestamp, add),
    fallible("+", &[Interval, TimestampTz], TimestampTz, add_to_second).zoned(),
    fallible("+", &[Interval, Timestamp], Timestamp, add_to_second),
    fallible("+", &[Interval, Date], Timestamp, add_to_second),
    fallible("-", &[TimestampTz, Interval], TimestampTz, subtract).zoned(),
    fallible("-", &[Timestamp, Interval], Timestamp, subtract),
    fallible("-", &[Date, Interval], Timestamp, subtract),
    infallible("+", &[Time, Interval], Time, |call| clock(call.int(0) + call.interval(1).micros % DAY))
        .doc("Moves a time around the clock.", "TIME '23:00' + INTERVAL '2 hours'"),
    infallible("+", &[Interval, Time], Time, |call| clock(call.int(1) + call.interval(0).micros % DAY)),
    infallible("-", &[Time, Interval], Time, |call| clock(call.int(0) - call.interval(1).micros % DAY)),
    fallible("+", &[Date, Int], Date, |call| date(call.int(0) + call.int(1)))
        .doc("Moves a date by days.", "DATE '2024-02-28' + 2"),
    fallible("+", &[Int, Date], Date, |call| date(call.int(0) + call.int(1))),
    fallible("-", &[Date, Int], Date, |call| date(call.int(0) - call.int(1))),
    fallible("+", &[Date, Time], Timestamp, add).doc("A time on a date.", "DATE '2024-03-31' + TIME '14:30'"),
    fallible("+", &[Time, Date], Timestamp, add_to_second),
    infallible("-", &[TimestampTz, TimestampTz], Interval, elapsed).doc(
        "The elapsed time, or the days between dates.",
        "TIMESTAMP '2024-03-02 12:00' - TIMESTAMP '2024-03-01 08:00'",
    ),
    infallible("-", &[Timestamp, Timestamp], Interval, elapsed),
    infallible("-", &[Time, Time], Interval, |call| interval(call.interval(0).minus(call.interval(1))?)),
    infallible("-", &[Date, Date], Int, |call| integer(call.int(0) - call.int(1))),
    fallible("+", &[Interval, Interval], Interval, |call| interval(call.interval(0).plus(call.interval(1))?))
        .doc("Arithmetic on intervals.", "90 * INTERVAL '1 minute'"),
    fallible("-", &[Interval, Interval], Interval, |call| interval(call.interval(0).minus(call.interval(1))?)),
    fallible("-", &[Interval], Interval, |call| interval(call.interval(0).negated()?)),
    fallible("*", &[Interval, Double], Interval, |call| interval(call.interval(0).times(call.double(1))?)),
    fallible("*", &[Double, Interval], Interval, |call| interval(call.interval(1).times(call.double(0))?)),
    fallible("/", &[Interval, Double], Interval, |call| interval(call.interval(0).divided_by(call.double(1))?)),
    fallible("age", &[TimestampTz, TimestampTz], Interval, age)
        .zoned()
        .doc("The difference in years, months, days and time.", "age(DATE '2024-03-31', DATE '1990-01-15')"),
    fallible("age", &[Timestamp, Timestamp], Interval, age),
    fallible("justify_interval", &[Interval], Interval, justify)
        .doc("Turns 24 hours into a day, and 30 days into a month.", "justify_interval(INTERVAL '50 hours')"),
    fallible("timezone", &[Text, TimestampTz], Timestamp, at_time_zone).compiles(&[0], named_zone).doc(
        "What a zone's clocks show at an instant, or the reverse. An interval is an offset east of UTC.",
        "TIMESTAMPTZ '2024-07-01 12:00Z' AT TIME ZONE 'Europe/Berlin'",
    ),
    fallible("timezone", &[Text, Timestamp], TimestampTz, at_time_zone).compiles(&[0], named_zone),
    fallible("timezone", &[Interval, TimestampTz], Timestamp, at_time_zone).compiles(&[0], fixed_zone),
    fallible("timezone", &[Interval, Timestamp], TimestampTz, at_time_zone).compiles(&[0], fixed_zone),
    fallible("extract", &[Text, TimestampTz], Numeric, extract).compiles(&[0], field_of_instant).zoned().doc(
        "A [field](expressions.md#units-and-fields). `epoch` is the seconds since 1970, or in an interval.",
        "extract(hour FROM TIMESTAMP '2024-03-31 14:30')",
    ),
    fallible("extract", &[Text, Timestamp], Numeric, extract).compiles(&[0], field_of_timestamp),
    fallible("extract", &[Text, Date], Numeric, extract).compiles(&[0], field_of_date),
    fallible("extract", &[Text, Time], Numeric, extract).compiles(&[0], field_of_time),
    fallible("extract", &[Text, Interval], Numeric, extract).compiles(&[0], field_of_interval),
    fallible("date_part", &[Text, TimestampTz], Double, date_part)
        .compiles(&[0], field_of_instant)
        .zoned()
        .doc("Like `extract`, as a float.", "date_part('isodow', DATE '2024-03-31')"),
    fallible("date_part", &[Text, Timestamp], Double, date_part).compiles(&[0], field_of_timestamp),
    fallible("date_part", &[Text, Date], Double, date_part).compiles(&[0], field_of_timestamp),
    fallible("date_part", &[Text, Time], Double, date_part).compiles(&[0], field_of_time),
    fallible("date_part", &[Text, Interval], Double, date_part).compiles(&[0], field_of_interval),
    fallible("date_trunc", &[Text, TimestampTz], TimestampTz, date_trunc).compiles(&[0], period).zoned().doc(
        "Rounds down to a [unit](expressions.md#units-and-fields), in the query's zone or the given one.",
        "date_trunc('day', TIMESTAMPTZ '2024-07-01 12:00Z', 'Europe/Berlin')",
    ),
    fallible("date_trunc", &[Text, TimestampTz, Text], TimestampTz, date_trunc).compiles(&[0, 2], period),
    fallible("date_trunc", &[Text, Timestamp], Timestamp, date_trunc).compiles(&[0], period),
    fallible("date_trunc", &[Text, Interval], Interval, date_trunc).compiles(&[0], period_of_interval),
    fallible("date_bin", &[Interval, TimestampTz, TimestampTz], TimestampTz, date_bin)
        .compiles(&[0], check_stride)
        .doc(
            "Rounds down to a multiple of an interval, counted from the third argument.",
            "date_bin('15 minutes', TIMESTAMP '2024-03-31 14:44', TIMESTAMP '2000-01-01')",
        ),
    fallible("date_bin", &[Interval, Timestamp, Timestamp], Timestamp, date_bin).compiles(&[0], check_stride),
    fallible("date", &[TimestampTz], Date, |call| date(call.zone.local(call.int(0))?.div_euclid(DAY)))
        .zoned()
        .doc("The date, like a cast.", "date(TIMESTAMP '2024-03-31 14:30')"),
    infallible("date", &[Timestamp], Date, |call| date(call.int(0).div_euclid(DAY))),
    fallible("to_char", &[TimestampTz, Text], Text, to_char).compiles(&[1], format_to_print).zoned().doc(
        "Writes in a [format](expressions.md#formats).",
        "to_char(TIMESTAMP '2024-03-31 14:30', 'Dy DD Mon, HH24:MI')",
    ),
    fallible("to_char", &[Timestamp, Text], Text, to_char).compiles(&[1], format_to_print),
    fallible("to_timestamp", &[Text, Text], TimestampTz, to_timestamp)
        .compiles(&[1], format_to_parse)
        .zoned()
        .doc("Reads a text in a [format](expressions.md#formats).", "to_date('31.03.2024', 'DD.MM.YYYY')"),
    fallible("to_date", &[Text, Text], Date, |call| date(template(call)?.parse(call.text(0))?.0.div_euclid(DAY)))
        .compiles(&[1], format_to_parse),
    fallible("to_timestamp", &[Double], TimestampTz, from_epoch)
        .doc("The instant so many seconds after the start of 1970 in UTC.", "to_timestamp(1711895400250 / 1000.0)"),
    fallible("make_date", &[Int, Int, Int], Date, |call| date(make_date(call)?))
        .doc("A date from year, month and day.", "make_date(2024, 3, 31)"),
    fallible("make_time", &[Int, Int, Double], Time, |call| make_time(call, 0).map(Value::Time))
        .doc("A time from hour, minute and seconds.", "make_time(14, 30, 1.5)"),
    fallible("make_timestamp", &[Int, Int, Int, Int, Int, Double], Timestamp, |call| {
        make_instant(call, &Zone::UTC).map(Value::Timestamp)
    })
    .doc("A timestamp from year, month, day, hour, minute and seconds.", "make_timestamp(2024, 3, 31, 14, 30, 0)"),
    fallible("make_timestamptz", &[Int, Int, Int, Int, Int, Double], TimestampTz, |call| {
        make_instant(call, call.zone).map(Value::TimestampTz)
    })
    .zoned()
    .doc("The same in the query's zone, or the given one.", "make_timestamptz(2024, 3, 31, 14, 30, 0, 'Asia/Tokyo')"),
    fallible("make_timestamptz", &[Int, Int, Int, Int, Int, Double, Text], TimestampTz, |call| {
        make_instant(call, given_zone(call)?).map(Value::TimestampTz)
    })
    .compiles(&[6], named_zone),
    fallible("make_interval", &[Int, Int, Int, Int, Int, Int, Double], Interval, make_interval).doc(
        "An interval from years, months, weeks, days, hours, minutes and seconds.",
        "make_interval(0, 0, 1, 2, 3, 0, 0)",
    ),
];

fn date(days: i64) -> Outcome {
    check_date(days).map(Value::Date)
}

fn clock(micros: i64) -> Outcome {
    Ok(Value::Time(micros.rem_euclid(DAY)))
}

fn interval(interval: time::Interval) -> Outcome {
    Ok(Value::Interval(interval))
}

/// Returns an argument as an instant and the zone to see it in. A date or a timestamp behaves as if it were in UTC.
fn instant<'a>(call: &Call<'a>, position: usize) -> (i64, &'a Zone) {
    match call.value(position) {
        Value::TimestampTz(instant) => (*instant, call.zone),
        Value::Date(days) => (DAY.saturating_mul((*days).into()), &Zone::UTC),
        _ => (call.int(position), &Zone::UTC),
    }
}

/// Returns a timestamp that has a zone if the argument has one.
fn timestamp_like(argument: &Value, micros: i64) -> Outcome {
    Ok(if matches!(argument, Value::TimestampTz(_)) { Value::TimestampTz(micros) } else { Value::Timestamp(micros) })
}

fn shift(call: &Call, position: usize, interval: time::Interval) -> Outcome {
    let (instant, zone) = instant(call, position);
    timestamp_like(call.value(position), time::shift(instant, interval, zone)?)
}

fn add(call: &Call) -> Outcome {
    shift(call, 0, call.interval(1))
}

fn add_to_second(call: &Call) -> Outcome {
    shift(call, 1, call.interval(0))
}

fn subtract(call: &Call) -> Outcome {
    shift(call, 0, call.interval(1).negated()?)
}

fn elapsed(call: &Call) -> Outcome {
    let micros = call.int(0).saturating_sub(call.int(1));
    interval(time::Interval { months: 0, days: (micros / DAY) as i32, micros: micros % DAY })
}

fn age(call: &Call) -> Outcome {
    let (end, zone) = instant(call, 0);
    interval(time::age(end, call.int(1), zone)?)
}

fn justify(call: &Call) -> Outcome {
    let span = call.interval(0).span();
    let days = (span / i128::from(DAY)) as i64;
    interval(time::Interval::checked(days / 30, days % 30, span % i128::from(DAY))?)
}

/// The name is the only text among the arguments.
fn named_zone(call: &Call) -> Result<Compiled, Error> {
    Zone::named_or_abbreviated(call.arguments.iter().copied().find_map(Value::as_text).unwrap_or_default())
        .map(Compiled::Zone)
}

fn fixed_zone(call: &Call) -> Result<Compiled, Error> {
    let time::Interval { months: 0, days: 0, micros } = call.interval(0) else {
        return Err(Error::new("the offset of a time zone must not have months or days"));
    };
    Ok(Compiled::Zone(Zone::fixed(micros - micros % SECOND)))
}

fn given_zone<'a>(call: &Call<'a>) -> Result<&'a Zone, Error> {
    if let Some(Compiled::Zone(zone)) = call.compiled { Ok(zone) } else { Err(Error::mismatch()) }
}

fn at_time_zone(call: &Call) -> Outcome {
    match call.value(1) {
        Value::TimestampTz(instant) => given_zone(call)?.local(*instant).map(Value::Timestamp),
        _ => given_zone(call)?.instant(call.int(1)).map(Value::TimestampTz),
    }
}

/// Compiles the unit in the first argument, and the optional zone in the third.
fn unit(call: &Call, subject: &str, applies: fn(Unit) -> bool) -> Result<Compiled, Error> {
    let unit = Unit::named(call.text(0))?;
    if !applies(unit) {
        return Err(Error::new(format!("the unit `{}` does not apply to {subject}", call.text(0))));
    }
    Ok(Compiled::Unit(unit, call.value(2).as_text().map_or(Ok(*call.zone), Zone::named_or_abbreviated)?))
}

fn field_of_instant(call: &Call) -> Result<Compiled, Error> {
    unit(call, "a TIMESTAMPTZ", |_| true)
}

fn field_of_timestamp(call: &Call) -> Result<Compiled, Error> {
    unit(call, "a value without a zone", |unit| unit <= Unit::Epoch)
}

fn field_of_date(call: &Call) -> Result<Compiled, Error> {
    unit(call, "a DATE", |unit| (Unit::Day..=Unit::Epoch).contains(&unit))
}

fn field_of_time(call: &Call) -> Result<Compiled, Error> {
    unit(call, "a TIME", |unit| unit <= Unit::Hour || unit == Unit::Epoch)
}

fn field_of_interval(call: &Call) -> Result<Compiled, Error> {
    unit(call, "an INTERVAL", |unit| unit.length().is_some() || unit == Unit::Epoch)
}

fn period(call: &Call) -> Result<Compiled, Error> {
    unit(call, "date_trunc", |unit| unit.length().is_some())
}

fn period_of_interval(call: &Call) -> Result<Compiled, Error> {
    unit(call, "date_trunc of an INTERVAL", |unit| unit.length().is_some() && unit != Unit::Week)
}

fn field(call: &Call) -> Result<Decimal, Error> {
    let Some(Compiled::Unit(unit, _)) = call.compiled else { return Err(Error::mismatch()) };
    let (instant, zone) = instant(call, 1);
    let digits = match call.value(1) {
        Value::Interval(_) | Value::Time(_) => unit.of_interval(call.interval(1)),
        Value::Date(_) if *unit == Unit::Epoch => return Ok((instant / SECOND).into()),
        _ if *unit == Unit::Epoch => instant.into(),
        _ => zone.local(instant).map(|local| unit.of_timestamp(local, local - instant))?.into(),
    };
    Ok(Decimal::new(digits, unit.scale().into()))
}

fn extract(call: &Call) -> Outcome {
    field(call).map(Value::Numeric)
}

fn date_part(call: &Call) -> Outcome {
    Ok(Value::Double(field(call)?.to_f64()))
}

fn date_trunc(call: &Call) -> Outcome {
    let Some(Compiled::Unit(unit, zone)) = call.compiled else { return Err(Error::mismatch()) };
    match *call.value(1) {
        Value::TimestampTz(instant) => unit.truncate(instant, zone).map(Value::TimestampTz),
        Value::Timestamp(local) => unit.truncate(local, &Zone::UTC).map(Value::Timestamp),
        _ => interval(unit.truncate_interval(call.interval(1))),
    }
}

fn stride(call: &Call) -> Result<i64, Error> {
    let interval = call.interval(0);
    let micros = i64::try_from(interval.span()).ok().filter(|micros| *micros > 0 && interval.months == 0);
    micros.ok_or_else(|| Error::new("date_bin needs a positive interval without months; for those use date_trunc"))
}

fn check_stride(call: &Call) -> Result<Compiled, Error> {
    stride(call).map(|_| Compiled::Checked)
}

fn date_bin(call: &Call) -> Outcome {
    let excess = call.int(1).saturating_sub(call.int(2)).rem_euclid(stride(call)?);
    timestamp_like(call.value(1), check_timestamp(call.int(1).saturating_sub(excess))?)
}

fn format_to_print(call: &Call) -> Result<Compiled, Error> {
    let template = Template::for_printing(call.text(1))?;
    template.check_zone(call.zone)?;
    Ok(Compiled::Template(template))
}

fn format_to_parse(call: &Call) -> Result<Compiled, Error> {
    Template::for_parsing(call.text(1)).map(Compiled::Template)
}

fn template<'a>(call: &Call<'a>) -> Result<&'a Template, Error> {
    if let Some(Compiled::Template(template)) = call.compiled { Ok(template) } else { Err(Error::mismatch()) }
}

fn to_char(call: &Call) -> Outcome {
    let (instant, zone) = instant(call, 0);
    let local = zone.local(instant)?;
    if call.bytes(1).is_empty() {
        Ok(Value::Null)
    } else {
        Ok(Value::Text(template(call)?.print(local, local - instant)))
    }
}

fn to_timestamp(call: &Call) -> Outcome {
    let (local, zone) = template(call)?.parse(call.text(0))?;
    zone.as_ref().unwrap_or(call.zone).instant(local).map(Value::TimestampTz)
}

fn micros(seconds: f64) -> Result<i64, Error> {
    let micros = (seconds * 1e6).round_ties_even();
    if micros.abs() < i64::MAX as f64 { Ok(micros as i64) } else { Err(Error::new("the seconds are out of range")) }
}

fn from_epoch(call: &Call) -> Outcome {
    // PostgreSQL counts from 2000, which decides how the float is rounded.
    const YEAR_2000: i64 = 946_684_800;
    let since_2000 = micros(call.double(0) - YEAR_2000 as f64)?;
    let hint = |error| Error::new(format!("{error}; to_timestamp takes seconds, so divide milliseconds by 1000.0"));
    check_timestamp(since_2000.saturating_add(YEAR_2000 * SECOND)).map(Value::TimestampTz).map_err(hint)
}

fn make_date(call: &Call) -> Result<i64, Error> {
    Civil { year: call.int(0), month: call.int(1), day: call.int(2) }.date()
}

fn make_time(call: &Call, first: usize) -> Result<i64, Error> {
    let micros = micros(call.double(first + 2))?;
    let time = time::time_of_day(call.int(first), call.int(first + 1), micros).filter(|_| micros <= MINUTE);
    time.ok_or_else(|| Error::new("the hour, the minute or the seconds are out of range"))
}

fn make_instant(call: &Call, zone: &Zone) -> Result<i64, Error> {
    zone.instant(make_date(call)? * DAY + make_time(call, 3)?)
}

fn make_interval(call: &Call) -> Outcome {
    let micros = i128::from(call.int(4) * HOUR + call.int(5) * MINUTE) + i128::from(micros(call.double(6))?);
    interval(time::Interval::checked(call.int(0) * 12 + call.int(1), call.int(2) * 7 + call.int(3), micros)?)
}
