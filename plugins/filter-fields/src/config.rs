//! The plugin's config. `README.md` is its reference.

use crate::condition::{Condition, Operand, Test};
use crate::constant::refuse_constant;
use crate::parse::parse;
use crate::scan::action::{self, Action};
use crate::scan::path::Fields;
use serde::Deserialize;

/// The config as it is in the topic file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The condition that a record must meet to be kept.
    r#where: String,
    /// The answer for a value that is not JSON, if the condition names fields.
    #[serde(default = "action::reject")]
    invalid: Action,
    /// The answer for a record without a value.
    #[serde(default = "action::keep")]
    tombstones: Action,
}

/// The validated config.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Config")]
pub struct Filter {
    pub(crate) condition: Condition,
    pub(crate) tests: Vec<Test>,
    /// The fields that the condition names, each with the numbers of its tests.
    pub(crate) fields: Fields<Vec<usize>>,
    pub(crate) invalid: Action,
    pub(crate) tombstones: Action,
}

impl TryFrom<Config> for Filter {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        let in_where = |error| format!("`where`, {error}");
        let (condition, tests) = parse(&config.r#where).map_err(in_where)?;
        refuse_constant(&config.r#where, &condition, &tests).map_err(in_where)?;
        Ok(Self::new(condition, tests, config.invalid, config.tombstones))
    }
}

impl Filter {
    pub(crate) fn new(condition: Condition, tests: Vec<Test>, invalid: Action, tombstones: Action) -> Self {
        let mut fields: Fields<Vec<usize>> = Fields::default();
        for (number, test) in tests.iter().enumerate() {
            if let Operand::Field(path) = &test.operand {
                fields.entry_at(path).push(number);
            }
        }
        Self { condition, tests, fields, invalid, tombstones }
    }
}
