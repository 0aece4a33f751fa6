//! Compares the fast paths with the general ones and with the standard library, on generated inputs.

use crate::json::{self, Shape};
use crate::time::{self, Civil, DAY, Zone};
use crate::{Comparison, Decimal, Expr, Operation, Rounding, Type, Value, codec, decimal::power};

/// A generator with a fixed seed, so that each run replays a failure.
pub(crate) struct Random(u64);

impl Random {
    pub fn new() -> Self {
        Self(1)
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 32) as usize % limit
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// In half of the calls, inserts, replaces or removes a byte.
    pub fn damage(&mut self, text: &str, alphabet: &[u8]) -> Vec<u8> {
        let (mut bytes, at, byte) = (text.as_bytes().to_vec(), self.below(text.len()), self.pick(alphabet));
        match self.below(6) {
            0 => bytes.insert(at + 1, byte),
            1 => bytes[at] = byte,
            2 => _ = bytes.remove(at),
            _ => {}
        }
        bytes
    }

    fn integer(&mut self) -> i64 {
        let (any, round) = (self.0 as i64 >> self.below(64), 10_i64.pow(self.below(19) as u32));
        self.pick(&[any, any, any, any, round, 1 - round, i64::MIN, i64::MAX])
    }

    fn text(&mut self, longest: usize) -> String {
        let alphabet = &['a', 'B', '/', 'Ö', '"', '\n'][..=self.below(6)];
        (0..=self.below(longest)).map(|_| self.pick(alphabet)).collect()
    }
}

/// Returns the JSON of a value, after it has been stored before other bytes and at the end.
fn stored_as_json(value: &Value) -> String {
    let (mut bytes, mut text) = (Vec::new(), Vec::new());
    (0..3).for_each(|_| codec::write(value, &mut bytes));
    let mut rest = &bytes[..];
    let (first, skipped, last) =
        (codec::read(&mut rest).unwrap(), codec::read(&mut rest).map(drop), codec::read(&mut rest).unwrap());
    assert_eq!((&first, skipped, &last, rest.len()), (value, Ok(()), value, 0));
    json::write(&first, &Shape::Plain(Type::Any), &mut text).unwrap();
    String::from_utf8(text).unwrap()
}

#[test]
fn small_numbers_give_the_results_of_big_ones() {
    let mut random = Random::new();
    for _ in 0..5000 {
        let integer = random.integer();
        assert_eq!(stored_as_json(&Value::Integer(integer)), integer.to_string());
        let [a, b] = [(); 2].map(|()| {
            Decimal::new(i128::from(random.integer()) * random.pick(&[1, 1, 1, 1 << 40]), random.below(22) as u16)
        });
        assert_eq!(Decimal::parse(&stored_as_json(&Value::Numeric(a.clone()))), Ok(a.clone()));
        assert_eq!(a.mul(&b), Decimal::from_big(a.unscaled() * b.unscaled(), a.scale() + b.scale()));
        let [x, y] = [&a, &b].map(|it| Decimal::from_big(it.unscaled() * power(50), it.scale() + 50).unwrap());
        assert_eq!((a.compare(&b), a.exponent(), a.first_group()), (x.compare(&y), x.exponent(), x.first_group()));
        for operation in [Decimal::add, Decimal::rem] {
            assert_eq!(
                operation(&a, &b),
                operation(&x, &y).and_then(|it| it.round(a.scale().max(b.scale()), Rounding::Down))
            );
        }
        let (scale, rounding) = (random.below(25) as i32, random.pick(&[Rounding::HalfUp, Rounding::Floor]));
        assert_eq!(a.div_to(&b, scale, rounding), x.div_to(&y, scale, rounding), "{a} / {b}");
    }
}

#[test]
fn a_zone_has_its_offset_on_the_last_day_of_the_year_9999() {
    let sydney = Zone::named("Australia/Sydney").unwrap();
    let local = time::parse_timestamp("9999-12-31 23:00:00").unwrap();
    let instant = local - 11 * time::HOUR;
    assert_eq!(sydney.instant(local), Ok(instant));
    assert_eq!(sydney.local(instant), Ok(local));
}

#[test]
fn usual_timestamps_are_read_and_written_like_others() {
    assert!((-1..146_097).all(|date| Civil::of(date).date() == Ok(date)));
    let (mut random, zone) = (Random::new(), Zone::named("Europe/Berlin").unwrap());
    for _ in 0..20_000 {
        let micros = (random.below(3_660_000) as i64 - 719_200) * DAY + random.integer() % DAY;
        let text = time::iso_timestamp(micros);
        assert_eq!(stored_as_json(&Value::Timestamp(micros)), format!("\"{text}\""));
        let text = format!("{text}{}", random.pick(&["", "Z", "+05:30", "-08", " PM"]));
        let text = String::from_utf8(random.damage(&text, b"012469:-/.,; TZ")).unwrap();
        // Only the general parser skips spaces.
        let spaced = format!(" {text}");
        assert_eq!(time::parse_timestamp(&text), time::parse_timestamp(&spaced), "{text}");
        assert_eq!(time::parse_timestamptz(&text, &zone), time::parse_timestamptz(&spaced, &zone), "{text}");
    }
}

#[test]
fn functions_on_text_agree_with_the_standard_library() {
    let programs = [
        ("lower(text)", &[0][..]),
        ("upper(text)", &[0]),
        ("left(text, int)", &[0, 2]),
        ("replace(text, text, text)", &[0, 1, 0]),
        ("split_part(text, text, int)", &[0, 1, 2]),
        ("length(text)", &[0]),
        ("regexp_count(text, text)", &[0, 1]),
    ]
    .map(|(id, columns)| {
        let operands = columns.iter().copied().map(Expr::Column).collect();
        Expr::Call(Operation::Function(id.into(), None), operands).compile().unwrap()
    });
    let mut random = Random::new();
    for round in 0..5000 {
        let (text, part, n) = (random.text(70), random.text([3, 20][round % 2]), 1 + random.below(5));
        let row = [Value::text(&text), Value::text(&part), Value::Integer(n as i64)];
        assert_eq!(stored_as_json(&row[0]), format!("{text:?}"));
        let (left, nth) = (text.chars().take(n).collect(), text.split(&part).nth(n - 1).unwrap_or_default().into());
        let texts = [text.to_lowercase(), text.to_uppercase(), left, text.replace(&part, &text), nth];
        let counts = [text.chars().count(), text.matches(&part).count()].map(|it| Value::Integer(it as i64));
        let wanted = Vec::from_iter(texts.iter().map(|it| Value::text(it)).chain(counts));
        assert_eq!(wanted, programs.each_ref().map(|program| program.eval(&row).unwrap()), "{row:?}");
    }
}

#[test]
fn a_comparison_with_a_constant_equals_that_with_a_column() {
    let mut random = Random::new();
    for _ in 0..5000 {
        let choices = [None, Some(i64::MIN), Some(0), Some(1), Some(i64::MAX)];
        let row = [(); 4].map(|()| random.pick(&choices).map_or(Value::Null, Value::Integer));
        let [a, b] = [2, 3].map(|bound| {
            let how = random.pick(&[Comparison::Equal, Comparison::Less, Comparison::Greater]);
            let operands = vec![Expr::Column(random.below(2)), Expr::Column(bound)];
            Expr::Call(Operation::Compare(random.pick(&[how, how.negated()])), operands)
        });
        let [x, y, z] = ["x", "y", "z"].map(|it| Expr::Constant(Value::text(it)));
        for mut expr in [Expr::and(vec![a.clone(), b.clone()]), Expr::Call(Operation::Case, vec![a, x, b, y, z])] {
            let wanted = expr.compile().unwrap().eval(&row);
            expr.substitute(&mut |at| if at < 2 { Expr::Column(at) } else { Expr::Constant(row[at].clone()) });
            assert_eq!(expr.compile().unwrap().eval(&row), wanted, "{expr:?} of {row:?}");
        }
    }
}
