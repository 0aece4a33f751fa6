//! Generated tables and expressions.

use millrace_tests::seed::Seed;
use sql_expr::functions::{self, Function, Kind};
use std::collections::BTreeMap;

/// The numbers, the times, the other scalars, and the arrays.
const TYPES: [&str; 18] = [
    "smallint",
    "int",
    "bigint",
    "numeric",
    "real",
    "double precision",
    "date",
    "timestamp",
    "timestamptz",
    "time",
    "interval",
    "boolean",
    "text",
    "bytea",
    "jsonb",
    "text[]",
    "int[]",
    "numeric[]",
];
/// The number of rows in a table.
pub const ROWS: usize = 8;

fn lines(file: &str) -> impl Iterator<Item = &str> {
    file.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns the forms of expressions, whose holes are in backticks.
pub fn forms() -> Vec<String> {
    let has_own_syntax = |name| ["like", "ilike", "similar_to", "extract", "overlay"].contains(&name);
    let calls = functions::all().filter(|function| !has_own_syntax(function.name)).map(form_of);
    // Each of the written forms stands for many types, so they come three times.
    calls.chain(lines(include_str!("forms.txt")).flat_map(|form| [form; 3]).map(str::to_owned)).collect()
}

fn form_of(function: &Function) -> String {
    let mut holes = Vec::from_iter((0..function.parameters.len()).map(|at| format!("`{}`", hole(function, at))));
    holes.extend(holes.last().cloned().filter(|_| function.variadic));
    match (function.name, &holes[..]) {
        (name, _) if name.starts_with(char::is_alphabetic) => format!("{name}({})", holes.join(", ")),
        (symbol, [operand]) => format!("{symbol} {operand}"),
        (symbol, _) => holes.join(&format!(" {symbol} ")),
    }
}

/// Returns the hole for an argument. Few values of its type would be a valid pattern, unit or month.
fn hole(function: &Function, position: usize) -> &'static str {
    let has_regex = function.name.starts_with("regexp") || function.name.contains('~') || function.name == "substring";
    match (function.name, position, function.parameters[position]) {
        ("regexp_replace", 2, _) => "replacement",
        ("regexp_replace", 3, _) => "replace flags",
        (_, 1, Kind::Text) if has_regex => "regex",
        (_, 2.., Kind::Text) if has_regex => "flags",
        ("regexp_substr", _, Kind::Int) => "tiny",
        ("repeat" | "lpad" | "rpad" | "make_time" | "make_timestamp" | "make_timestamptz", _, Kind::Int) => "small",
        ("date_part" | "date_trunc", 0, _) => "unit",
        ("date_trunc" | "timezone" | "make_timestamptz", _, Kind::Text) => "zone",
        ("to_char", 1, _) if function.parameters[0].name().starts_with("time") => "time format+",
        ("to_char", 1, _) => "number format",
        ("to_timestamp" | "to_date", 0, Kind::Text) => "time text",
        ("to_timestamp" | "to_date", 1, _) => "full format",
        ("format", 0, _) => "format+",
        ("decode", 0, _) => "encoded",
        ("encode" | "decode", 1, _) => "encoding",
        ("convert_to" | "convert_from", 1, _) => "'UTF8'",
        ("jsonb_extract_path" | "jsonb_extract_path_text" | "->" | "->>" | "?", 1, Kind::Text) => "step",
        (.., kind) => kind.name(),
    }
}

pub struct Generator {
    seed: Seed,
    words: BTreeMap<&'static str, Vec<&'static str>>,
    /// The columns of the current table, and expressions that are known to be right, by type.
    pub operands: BTreeMap<String, Vec<String>>,
}

impl Generator {
    pub fn new(seed: Seed) -> Self {
        let mut words = BTreeMap::<_, Vec<_>>::new();
        for (name, list) in lines(include_str!("values.txt")).map(|line| line.split_once(": ").unwrap()) {
            words.entry(name).or_default().extend(list.split('¦'));
        }
        Self { seed, words, operands: BTreeMap::new() }
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.seed.between(0, limit as u64) as usize
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    pub fn word(&mut self, vocabulary: &str) -> String {
        let index = self.below(self.words[vocabulary].len());
        self.words[vocabulary][index].replace('↵', "\n")
    }

    /// Returns the declaration of two columns of each type, and `VALUES` for them.
    pub fn table(&mut self) -> (String, String) {
        let types = TYPES.repeat(2);
        let columns = Vec::from_iter(types.iter().enumerate().map(|(number, of)| format!("c{number} {of}")));
        let mut cell = |of: &&str| if self.below(8) == 0 { "NULL".to_owned() } else { quote(&self.value(of)) };
        let rows = (0..ROWS).map(|_| format!("({})", Vec::from_iter(types.iter().map(&mut cell)).join(", ")));
        (columns.join(", "), format!("VALUES {}", Vec::from_iter(rows).join(", ")))
    }

    /// Returns the text of a listed value, or of a random one.
    fn value(&mut self, of: &str) -> String {
        let sign = self.pick(&["", "", "-"]);
        let [a, b] = [(); 2].map(|()| self.seed.number() >> self.seed.between(1, 64));
        match of {
            _ if self.below(3) > 0 => self.word(of),
            "bigint" => format!("{sign}{a}"),
            "numeric" | "real" | "double precision" => format!("{sign}{}.{b}", a >> self.below(64)),
            "date" => format!("{}-{:02}-{:02}", 1900 + self.below(200), 1 + a % 12, 1 + b % 28),
            "time" => format!("{:02}:{:02}:{:02}.{}", self.below(24), self.below(60), a % 60, b % 1_000_000),
            "timestamp" | "timestamptz" => {
                format!("{} {}", self.value("date").replace("9999", "2999").replace("0001", "1001"), self.value("time"))
            }
            "interval" => format!("{} months {sign}{} days {sign}{}", a % 30, b % 50, self.value("time")),
            "text" => (0..a % 9).map(|_| self.pick(&["a", "a", "b", "b", "c", "A", "ö", "1", " ", ","])).collect(),
            _ => self.word(of),
        }
    }

    /// Fills the holes of a form.
    ///
    /// A hole names a type or a vocabulary. `T` is the same type throughout, and `F` the same format. A word is quoted
    /// unless the hole begins with `@`, and `+` joins several.
    pub fn fill(&mut self, form: &str) -> String {
        let has_array = form.contains("T[]");
        let common = self.pick(if has_array {
            &["text", "int", "numeric"]
        } else if form.contains("ARRAY") {
            &TYPES[..15]
        } else {
            &TYPES
        });
        let format = quote(&self.word("full format"));
        let part = |(index, part): (usize, &str)| match part {
            _ if index.is_multiple_of(2) || part.starts_with('\'') => part.to_owned(),
            "T" | "T[]" => self.operand(&[&part.replace('T', common)]),
            "T type" => common.to_owned(),
            "F" => format.clone(),
            _ => self.hole(part),
        };
        form.split('`').enumerate().map(part).collect()
    }

    fn hole(&mut self, hole: &str) -> String {
        match hole {
            "value" => self.operand(&TYPES),
            "number" => self.operand(&TYPES[..6]),
            "moment" => self.operand(&TYPES[6..9]),
            "type" => self.pick(&TYPES).to_owned(),
            "number type" => self.pick(&TYPES[..6]).to_owned(),
            "time type" => self.pick(&TYPES[6..10]).to_owned(),
            "small" => self.below(14).to_string(),
            "tiny" => self.pick(&["0", "1", "1", "1", "2", "2"]).to_owned(),
            "step" => quote(self.pick(&["a", "a", "b", "0", "-1"])),
            "failing" => self.known(hole).unwrap_or_else(|| "1".to_owned()),
            "regex" if self.below(12) == 0 => quote(&self.word("odd regex")),
            "regex" => quote(&self.regex(2)),
            // A narrower type tests the choice among overloads.
            "numeric" | "double precision" if self.below(8) == 0 => self.operand(&TYPES[..5]),
            "timestamptz" if self.below(8) == 0 => self.operand(&TYPES[6..8]),
            _ if TYPES.contains(&hole) => self.operand(&[hole]),
            _ if hole.starts_with('@') => self.word(&hole[1..]),
            _ if hole.ends_with('+') => {
                quote(&String::from_iter((0..=self.below(4)).map(|_| self.word(hole.trim_end_matches('+')))))
            }
            _ => quote(&self.word(hole)),
        }
    }

    /// Prefers the columns, which come first.
    fn known(&mut self, of: &str) -> Option<String> {
        let count = self.operands.get(of)?.len();
        let limit = if self.below(3) == 0 { count.min(2) } else { count };
        let index = self.below(limit);
        Some(self.operands[of][index].clone())
    }

    fn operand(&mut self, types: &[&str]) -> String {
        let of = types[self.below(types.len())];
        if self.below(4) > 0
            && let Some(known) = self.known(of)
        {
            return known;
        }
        let value = self.value(of);
        match self.below(16) {
            0 => format!("(NULL::{of})"),
            1 if types.len() == 1 => quote(&value),
            2..10 if of == "text" => quote(&value),
            2..10 if TYPES[1..4].contains(&of) => format!("({value})"),
            _ => format!("({}::{of})", quote(&value)),
        }
    }

    fn regex(&mut self, depth: usize) -> String {
        let pieces = 0..=self.below(3);
        let piece = |_| match self.below(12) {
            0 => self.word("anchor"),
            1 | 2 if depth > 0 => format!("({}){}", self.regex(depth - 1), self.word("quantifier")),
            3 if depth > 0 => format!("({}{}|{})", self.pick(&["", "?:"]), self.regex(0), self.regex(depth - 1)),
            _ => self.word("atom") + &self.word("quantifier"),
        };
        pieces.map(piece).collect()
    }
}
