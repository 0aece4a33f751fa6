//! The deliberate differences from PostgreSQL. Each has the name of its row in `broker/docs/sql/expressions.md`.

use super::round::{Case, Cell};

/// The differing outcomes of an expression for one row.
pub struct Difference<'a> {
    pub case: &'a Case,
    /// The expression, and the values of the columns that it uses.
    pub input: &'a str,

    pub ours: &'a Cell,
    pub theirs: &'a Cell,
}

fn has(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}

/// Returns true if the last digits of a result depend on the mathematical library.
pub fn is_inexact(case: &Case) -> bool {
    case.expected.of.as_deref() == Some("double precision")
        && has(&case.form, &["cbrt", "exp(", "ln(", "log(", "power", " ^ ", "sin(", "cos(", "tan", "date_part"])
}

fn are_close(a: &str, b: &str) -> bool {
    matches!((a.parse::<f64>(), b.parse::<f64>()), (Ok(a), Ok(b)) if a.to_bits().abs_diff(b.to_bits()) <= 4)
}

/// A power of 1.00…01 can be so close to a half in its last place that PostgreSQL rounds it the wrong way.
fn are_neighbors_near_one(a: &str, b: &str) -> bool {
    let digits = |number: &str| number.replace('.', "").parse::<u128>().ok();
    (a.starts_with("1.000000000000") || a.starts_with("0.999999999999"))
        && (a.len(), a.find('.')) == (b.len(), b.find('.'))
        && digits(a).zip(digits(b)).is_some_and(|(a, b)| a.abs_diff(b) == 1)
}

fn is_outside_years(time: &str) -> bool {
    has(time, &[" BC", "infinity"]) || time.find('-') > Some(4)
}

impl Difference<'_> {
    pub fn excuse(&self) -> Option<&'static str> {
        match (self.ours, self.theirs) {
            (Err(error), Ok(theirs)) => self.our_error(error, theirs.as_deref().unwrap_or_default()),
            (Ok(_), Err(error)) => self.their_error(error),
            (Ok(ours), Ok(theirs)) => {
                self.other_value(ours.as_deref().unwrap_or_default(), theirs.as_deref().unwrap_or_default())
            }
            (Err(_), Err(_)) => None,
        }
    }

    fn form_has(&self, parts: &[&str]) -> bool {
        has(&self.case.form, parts)
    }

    fn our_error(&self, error: &str, theirs: &str) -> Option<&'static str> {
        let is_at_edge = has(self.input, &["0001-01-0", "9999-12-3"]) || has(theirs, &["0001-01-01", "9999-12-31"]);
        Some(match error {
            _ if has(error, &["has no NaN"]) || has(error, &["out of range"]) && theirs.len() > 2000 => "`NUMERIC`",
            _ if has(error, &["years 1 to", "out of range", "in this format"]) && is_outside_years(theirs) => {
                "range of times"
            }
            _ if has(error, &["years 1 to"]) && self.case.form.starts_with("timezone(`interval`") => "overflows",
            _ if has(error, &["years 1 to"]) && (is_at_edge || has(self.input, &["make_interval"])) => "range of times",
            _ if has(error, &["is not a valid"])
                && has(self.input, &["March 31", "03/31/24", "}'::interval", "{1'::interval"]) =>
            {
                "times as text"
            }
            _ if has(error, &["valid INTERVAL"]) && error.contains(['\\', '[', '{', '"']) => "times as text",
            _ if has(error, &["substring with a pattern of SIMILAR TO"]) => "`substring`",
            _ if has(error, &["valid NUMERIC"]) && has(&error.to_lowercase(), &["'nan'", "'inf", "'-inf"]) => {
                "`NUMERIC`"
            }
            _ if has(error, &["'0x1F'"]) && has(error, &["REAL", "DOUBLE"]) => "casts",
            _ if has(error, &["in this format"]) && has(self.input, &["\"T\""]) && self.form_has(&["time text"]) => {
                "formats"
            }
            _ if has(error, &["cannot format NaN"]) => "formats",
            _ if has(error, &["zone is unknown"]) && self.form_has(&["timezone(`interval`"]) => "zones",
            _ if has(error, &["lookahead", "backreference"]) => "regular expressions",
            _ if has(error, &["BYTEA cannot be cast", "cannot be cast to BYTEA"]) => "casts",
            _ if has(error, &["cannot use", "date_bin needs", "offset of a time zone"]) && self.fails_unless_null() => {
                "constants"
            }
            _ => return None,
        })
    }

    /// PostgreSQL notices a wrong pattern or unit only in the rows whose other arguments are not null.
    fn fails_unless_null(&self) -> bool {
        self.case.expected.cells.iter().flatten().all(Option::is_none)
    }

    fn their_error(&self, error: &str) -> Option<&'static str> {
        Some(match error {
            _ if has(error, &["is not unique", "input has type unknown"]) => "overloads",
            _ if has(error, &["\"UTF8\": 0x00"]) => "text",
            _ if has(error, &["cannot cast"]) && has(error, &["jsonb"]) && has(error, &["[]"]) => "`JSON`",
            _ if has(error, &["for type time: "]) && has(error, &["31T", "31t"]) => "times as text",
            _ if has(error, &["invalid escape string"]) && *self.ours == Ok(None) => "constants",
            _ if has(error, &["for type json"]) && has(self.input, &[r#"\ud83d""#]) => "`JSON`",
            _ if has(error, &["key value must be scalar"]) => "`jsonb_build_object`",
            _ => return None,
        })
    }

    fn other_value(&self, ours: &str, theirs: &str) -> Option<&'static str> {
        let of = self.case.expected.of.as_deref()?;

        let differs_in_zeros = ours.contains('.') && ours.trim_end_matches('0') == theirs.trim_end_matches('0');

        Some(match of {
            "double precision" if is_inexact(self.case) && are_close(ours, theirs) => "last digits",
            "numeric"
                if self.form_has(&["power", " ^ ", "exp("])
                    && differs_in_zeros
                    && ours.len().abs_diff(theirs.len()) == 1 =>
            {
                "last digits"
            }
            "numeric" if self.form_has(&["pow", " ^ "]) && are_neighbors_near_one(ours, theirs) => "last digits",
            "numeric" if theirs.len() > 2000 && differs_in_zeros => "`NUMERIC`",
            "timestamptz" if is_outside_years(theirs) && has(ours, &["0001-01-01", "9999-12-31"]) => "range of times",
            "time" if has(self.input, &["25620477"]) => "overflows",
            "text" if self.form_has(&["right("]) && ours.is_empty() && has(self.input, &["-2147483648"]) => "overflows",
            "text"
                if self.form_has(&["number format"])
                    && ours.contains('.')
                    && !theirs.is_empty()
                    && ours.starts_with(theirs) =>
            {
                "formats"
            }
            "jsonb" if self.form_has(&["jsonb_build_object"]) && has(theirs, &["e+", "e-", "\"-0\""]) => {
                "`jsonb_build_object`"
            }
            _ => return None,
        })
    }
}
