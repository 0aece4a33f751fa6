//! Compares JSON numbers by their values.

/// The exact value of a JSON number. `17`, `17.0` and `1.7e1` are equal.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Decimal {
    is_negative: bool,
    /// The digits without zeros at either end.
    digits: String,
    /// The power of ten of the last digit.
    exponent: i64,
}

impl Decimal {
    /// Parses a JSON number. Returns `None` for any other text, and if the exponent has more than 64 bits.
    pub fn parse(text: &str) -> Option<Self> {
        let mut scanner = super::Scanner::at(text.as_bytes(), 0);
        scanner.number().ok().filter(|()| scanner.at == text.len())?;
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole.trim_start_matches('-'), fraction].concat();
        let digits = all.trim_matches('0');
        if digits.is_empty() {
            return Some(Self::default());
        }
        let zeros = all.len() - all.trim_end_matches('0').len();
        let exponent = exponent.parse::<i64>().ok()?.checked_add(zeros as i64 - fraction.len() as i64)?;
        Some(Self { is_negative: text.starts_with('-'), digits: digits.to_owned(), exponent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_equal_if_their_values_are() {
        let groups = [
            &["170", "170.00", "1.7e2", "17E+1", "0.017e4", "1700e-1"][..],
            &["17"],
            &["-17"],
            &["0", "-0", "0.0e7"],
            &["18446744073709551616"],
            &["18446744073709551617"],
        ];
        let numbers =
            || groups.iter().enumerate().flat_map(|(group, texts)| texts.iter().map(move |text| (group, text)));
        for ((group, one), (other_group, other)) in numbers().flat_map(|one| numbers().map(move |other| (one, other))) {
            assert_eq!(Decimal::parse(one).unwrap() == Decimal::parse(other).unwrap(), group == other_group);
        }
        for text in ["", "017", "17 ", "1.", "+1", "eu", "1e99999999999999999999"] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
    }
}
