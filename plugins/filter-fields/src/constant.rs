//! Finds conditions that are constant: no record meets them, or every record does. Such a filter would drop or keep
//! everything, so the config is refused.
//!
//! The search evaluates the condition for sample values of each operand. The samples are the literals that the operand is
//! compared with and their neighbours: no other value gives the tests another combination of results.

use crate::condition::{Check, Condition, Literal, Number, Operand, Test, Value, error, evaluate};
use crate::scan::{Json, Kind};

/// The number of tests of one operand, and of combinations of their results, up to which the search is exact. Beyond it,
/// and where `ends-with` or `contains` meets another test of the same text, every combination counts as possible.
const MAX_TESTS: usize = 16;
const MAX_COMBINATIONS: usize = 256;
/// The number of tests in a condition, and of steps, after which the search gives up and accepts the condition.
const MAX_CONDITION: usize = 200;
const MAX_STEPS: u32 = 2000;

/// Fails if the condition, or one of its tests, has the same result for every record. `text` is its source.
pub(crate) fn refuse_constant(text: &str, condition: &Condition, tests: &[Test]) -> Result<(), String> {
    for test in tests {
        let results = combinations(&test.operand, &[&test.check]).unwrap_or_default();
        if let [_] = results[..] {
            let written = &text[test.source.clone()];
            let message = format!("`{written}` has the same result for every record: {}", rule(&test.operand));
            return Err(error(text, test.source.start, &message).to_string());
        }
    }
    match constant_result(condition, tests) {
        Some(false) => Err(error(text, 0, "no record can meet this condition, so all would be dropped").to_string()),
        Some(true) => Err(error(text, 0, "every record meets this condition, so none would be dropped").to_string()),
        None => Ok(()),
    }
}

/// Returns the rule that a constant test of this operand violates.
fn rule(operand: &Operand) -> &'static str {
    match operand {
        Operand::Field(_) => "`<` and `>` compare texts and numbers",
        Operand::Key | Operand::Header(_) | Operand::Caller(_) => {
            "it is text, so compare it with a text in quotes or with a number"
        }
        Operand::Value => "it is text, and `tombstones` decides about records without a value",
        Operand::Timestamp => "it is a whole number of milliseconds since 1970-01-01 UTC",
    }
}

/// Returns the result that the condition has for every record, if there is one.
fn constant_result(condition: &Condition, tests: &[Test]) -> Option<bool> {
    if tests.len() > MAX_CONDITION {
        return None;
    }
    let mut operands: Vec<(&Operand, Vec<usize>)> = Vec::new();
    for (number, test) in tests.iter().enumerate() {
        match operands.iter_mut().find(|(operand, _)| **operand == test.operand) {
            Some((_, numbers)) => numbers.push(number),
            None => operands.push((&test.operand, vec![number])),
        }
    }
    let choices = operands.into_iter().filter_map(|(operand, numbers)| {
        let checks: Vec<&Check> = numbers.iter().map(|number| &tests[*number].check).collect();
        Some((numbers, combinations(operand, &checks)?))
    });
    let choices: Vec<(Vec<usize>, Vec<u32>)> = choices.collect();
    let possible = |result| Search { condition, result, steps: MAX_STEPS }.run(&choices, &mut vec![None; tests.len()]);
    [false, true].into_iter().find(|result| !possible(!result))
}

/// A search for a record for which the condition has this result.
struct Search<'a> {
    condition: &'a Condition,
    result: bool,
    steps: u32,
}

impl Search<'_> {
    fn run(&mut self, choices: &[(Vec<usize>, Vec<u32>)], results: &mut [Option<bool>]) -> bool {
        if self.steps == 0 {
            return true;
        }
        self.steps -= 1;
        if let Some(result) = evaluate(self.condition, results) {
            return result == self.result;
        }
        // The tests that are left without a result are independent of each other.
        let Some(((numbers, combinations), rest)) = choices.split_first() else { return true };
        let found = combinations.iter().any(|combination| {
            for (bit, number) in numbers.iter().enumerate() {
                results[*number] = Some(combination & 1 << bit != 0);
            }
            self.run(rest, results)
        });
        numbers.iter().for_each(|number| results[*number] = None);
        found
    }
}

/// Returns the combinations of results that the checks of one operand can have: bit i is the result of check i. Returns
/// `None` if the search cannot be exact.
fn combinations(operand: &Operand, checks: &[&Check]) -> Option<Vec<u32>> {
    if matches!(operand, Operand::Caller(_)) || checks.iter().any(|check| matches!(check, Check::IsCaller(_))) {
        return None;
    }
    let literals: Vec<Literal> = checks.iter().flat_map(|check| literals(check)).collect();
    let is_json = matches!(operand, Operand::Field(_));
    if checks.len() > 1 {
        let has_text = literals.iter().any(|literal| matches!(literal, Literal::Text(_)));
        let has_number = literals.iter().any(|literal| matches!(literal, Literal::Number(_)));
        let is_part = |check: &&Check| matches!(check, Check::EndsWith(_) | Check::Contains(_));
        if checks.len() > MAX_TESTS || checks.iter().any(is_part) || !is_json && has_text && has_number {
            return None;
        }
    }
    let combination = |value: Value<'_>| {
        checks.iter().enumerate().fold(0, |bits, (i, check)| bits | u32::from(check.holds(value, |_, _| false)) << i)
    };
    let mut found: Vec<u32> = Vec::new();
    let mut add = |value: Value<'_>| found.push(combination(value));
    for literal in &literals {
        match literal {
            Literal::Text(text) if *operand != Operand::Timestamp => {
                add(Value::Bytes(text));
                add(Value::Bytes(&[text, b"\0".as_slice()].concat()));
            }
            Literal::Number(number) => neighbours(*number, *operand != Operand::Timestamp, &mut add),
            _ => {}
        }
    }
    match operand {
        Operand::Timestamp => add(Value::Number(Number::Whole(0))),
        _ => add(Value::Bytes(b"")),
    }
    match operand {
        Operand::Key => add(Value::NoKey),
        Operand::Header(_) => add(Value::Null),
        Operand::Field(_) => {
            for kind in [Kind::Null, Kind::True, Kind::False, Kind::Object] {
                add(Value::Json(Json { kind, text: b"" }));
            }
        }
        Operand::Value | Operand::Timestamp | Operand::Caller(_) => {}
    }
    // A field may be missing or, through arrays, have several values. So may a header.
    if matches!(operand, Operand::Field(_) | Operand::Header(_)) {
        let mut unions = vec![0];
        for value in found {
            let new: Vec<u32> = unions.iter().map(|union| union | value).filter(|new| !unions.contains(new)).collect();
            unions.extend(new);
            unions.sort_unstable();
            unions.dedup();
            if unions.len() > MAX_COMBINATIONS {
                return None;
            }
        }
        return Some(unions);
    }
    found.sort_unstable();
    found.dedup();
    Some(found)
}

/// Passes a number and the nearest smaller and greater ones: whole numbers, and doubles if there may be fractions.
fn neighbours(number: Number, fractions: bool, add: &mut impl FnMut(Value<'_>)) {
    let double = number.as_double();
    let whole = match number {
        Number::Whole(whole) => whole,
        Number::Other(other) => other as i128,
    };
    for whole in [whole.saturating_sub(1), whole, whole.saturating_add(1)] {
        add(Value::Number(Number::Whole(whole)));
    }
    if fractions {
        for double in [double.next_down(), double, double.next_up()] {
            add(Value::Number(Number::Other(double)));
        }
    }
}

/// Returns the values at which the result of a check changes.
fn literals(check: &Check) -> Vec<Literal> {
    match check {
        Check::Exists | Check::IsCaller(_) => Vec::new(),
        Check::In(literals) => literals.clone(),
        Check::Compare(_, literal) => vec![literal.clone()],
        // The texts with a prefix are those from the prefix up to the next text of its length.
        Check::StartsWith(text) => {
            let mut next = text.clone();
            next.last_mut().into_iter().for_each(|byte| *byte += 1);
            vec![Literal::Text(text.clone()), Literal::Text(next)]
        }
        Check::EndsWith(text) | Check::Contains(text) => vec![Literal::Text(text.clone())],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Filter;
    use crate::scan::action::Action;
    use millrace::testing::{TestBatch, TestRecord};
    use proptest::prelude::*;
    use serde_json::json;

    fn filter(condition: &str) -> Result<Filter, String> {
        serde_json::from_value(json!({ "where": condition })).map_err(|error| error.to_string())
    }

    #[test]
    fn conditions_that_drop_or_keep_every_record_are_refused_with_the_reason() {
        for (condition, reason) in [
            (
                "a == 1 and $timestamp >= '2020-01-01'",
                "`where`, column 12: `$timestamp >= '2020-01-01'` has the same result for every record: it is a whole number of milliseconds since \
                 1970-01-01 UTC",
            ),
            ("a > true", "`a > true` has the same result for every record: `<` and `>` compare texts and numbers"),
            ("a < ''", "same result"),
            ("a < null or b == 1", "column 1: `a < null` has the same result"),
            ("$timestamp != 1.5", "same result"),
            ("$timestamp exists", "same result"),
            ("$key == true", "it is text, so compare it with a text in quotes"),
            ("$header.retry == false", "it is text, so compare it with a text in quotes"),
            ("$value exists", "`tombstones` decides"),
            ("$value == null", "`tombstones` decides"),
            ("$value contains ''", "same result"),
            ("$key == 'a' and $key == 'b'", "no record can meet this condition"),
            ("$key != 'a' or $key != 'b'", "every record meets this condition"),
            ("$key starts-with 'a' and $key starts-with 'b'", "no record can meet this condition"),
            ("$timestamp > 10 and x == 1 and $timestamp < 10", "no record can meet this condition"),
            ("$timestamp > 10 and $timestamp < 11", "no record can meet this condition"),
            ("a exists and not a exists", "no record can meet this condition"),
            ("a > 5 or not a > 6", "every record meets this condition"),
        ] {
            let error = filter(condition).unwrap_err();
            assert!(error.contains(reason), "{condition}: {error}");
        }
        for condition in [
            "a == 1 and a == 2",
            "a > 10 and a < 10.5",
            "$key == null or $key == 'a'",
            "$key > 'a' and $key < 'b'",
            "$key starts-with 'ab' and $key ends-with 'bc'",
            "$key != null and $key exists",
            "$timestamp < 0",
            "a > 1e308",
            "a <= ''",
        ] {
            assert_eq!(filter(condition).map(|_| ()), Ok(()), "{condition}");
        }
        for count in [MAX_CONDITION, 5000] {
            let tests: Vec<String> = (0..count).map(|i| format!("f{i} == {i}")).collect();
            assert!(filter(&tests.join(" and ")).is_ok());
            assert!(filter(&tests.join(" or ")).is_ok());
        }
    }

    /// Up to three tests of one operand, joined at random.
    fn condition() -> impl Strategy<Value = (&'static str, String)> {
        let operand = prop::sample::select(vec!["a", "$key", "$value", "$timestamp", "$header.h"]);
        let literal = || prop::sample::select(vec!["'a'", "'b'", "''", "1", "2", "1.5", "true", "null"]);
        let comparison = (prop::sample::select(vec!["==", "!=", "<", "<=", ">", ">="]), literal())
            .prop_map(|(sign, literal)| format!("{sign} {literal}"));
        let list = (literal(), literal()).prop_map(|(a, b)| format!("in [{a}, {b}]"));
        let prefix = prop::sample::select(vec!["exists", "starts-with 'a'", "starts-with ''", "starts-with 'ab'"]);
        let check = prop_oneof![6 => comparison, 1 => list, 2 => prefix.prop_map(str::to_owned)];
        let test = (prop::bool::ANY, check).prop_map(|(not, check)| (if not { "not " } else { "" }, check));
        let joined = prop::sample::select(vec!["and", "or"]);
        (operand, prop::collection::vec((joined, test), 1..4)).prop_map(|(operand, tests)| {
            let tests = tests.into_iter().enumerate().map(|(i, (join, (not, check)))| {
                let join = if i == 0 { String::new() } else { format!(" {join} ") };
                format!("{join}{not}{operand} {check}")
            });
            (operand, tests.collect())
        })
    }

    /// Every record that matters to a condition of [`condition`].
    fn records(operand: &str) -> Vec<TestRecord> {
        let texts =
            ["", "\0", "a", "a\0", "ab", "ab\0", "ac", "b", "b\0", "c", "0", "1", "1.2", "1.5", "1.7", "2", "3"];
        let record = || TestRecord::new().value("{}");
        match operand {
            "$key" => texts.iter().map(|text| record().key(text)).chain([record()]).collect(),
            "$value" => texts.iter().map(|text| record().value(text)).collect(),
            "$timestamp" => (0..4).map(|time| record().timestamp(time)).collect(),
            "$header.h" => {
                let values: Vec<Option<&str>> = texts.iter().copied().map(Some).chain([None]).collect();
                let header = |record: TestRecord, value: &Option<&str>| record.header("h", *value);
                several(&values).iter().map(|values| values.iter().fold(record(), header)).collect()
            }
            _ => {
                let numbers = [json!(0), json!(1), json!(1.2), json!(1.5), json!(1.7), json!(2), json!(3)];
                let others = [json!(null), json!(true), json!({})];
                let texts = texts.iter().take(10).map(|text| json!(text));
                let values: Vec<serde_json::Value> = texts.chain(numbers).chain(others).collect();
                let arrays = several(&values).into_iter().map(|values| json!({ "a": values }));
                let single = values.iter().map(|value| json!({ "a": value }));
                arrays.chain(single).chain([json!({})]).map(|json| record().value(json.to_string())).collect()
            }
        }
    }

    /// Every choice of up to three values.
    fn several<T: Clone>(values: &[T]) -> Vec<Vec<T>> {
        let mut found = vec![Vec::new()];
        for (i, a) in values.iter().enumerate() {
            found.push(vec![a.clone()]);
            for (j, b) in values.iter().enumerate().skip(i + 1) {
                found.push(vec![a.clone(), b.clone()]);
                found.extend(values[j + 1..].iter().map(|c| vec![a.clone(), b.clone(), c.clone()]));
            }
        }
        found
    }

    proptest! {
        // Each case evaluates the condition for up to a thousand records.
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_condition_is_refused_exactly_if_it_has_the_same_result_for_every_record((operand, text) in condition()) {
            let (condition, tests) = crate::condition::parse(&text).unwrap();
            let refused = refuse_constant(&text, &condition, &tests).is_err();
            let is_constant = |condition: Condition, tests: Vec<Test>| {
                let filter = Filter::new(condition, tests, Action::Reject, Action::Reject);
                let batch: TestBatch = records(operand).into_iter().collect();
                let results: Vec<bool> = batch.batch().records().map(|record| filter.keeps(&record).unwrap()).collect();
                results.iter().all(|result| *result == results[0])
            };
            let constant_test = (0..tests.len()).any(|number| {
                let (_, tests) = crate::condition::parse(&text).unwrap();
                is_constant(Condition::Test(number), tests)
            });
            let constant = constant_test || is_constant(condition, tests);
            // A text that is compared with numbers, too, may be constant in ways that are not found.
            let inexact = operand != "a" && text.contains('\'') && text.contains(|c: char| c.is_ascii_digit());
            prop_assert!(refused == constant || inexact && !refused, "{text}: refused {refused}, constant {constant}");
        }
    }
}
