//! The plugin's config. `README.md` is its reference.

use crate::condition::{Condition, Operand, Test, parse};
use crate::constant::refuse_constant;
use crate::scan::action::{self, Action};
use crate::scan::path::Fields;
use millrace::describe::{Description, Property, WantedTypes};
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
    tombstones: Option<Action>,
    /// The answer for a record that does not meet the condition.
    otherwise: Option<Action>,
    /// The answer for every record if the condition names the caller, and that is no client.
    #[serde(rename = "no-caller")]
    no_caller: Option<Action>,
}

/// The validated config.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Config")]
pub struct Filter {
    /// The condition as the operator has written it.
    pub(crate) text: String,
    pub(crate) condition: Condition,
    pub(crate) tests: Vec<Test>,
    /// The fields that the condition names, each with the numbers of its tests.
    pub(crate) fields: Fields<Vec<usize>>,
    pub(crate) invalid: Action,
    /// `None` if the condition decides.
    pub(crate) tombstones: Option<Action>,
    pub(crate) otherwise: Action,
    pub(crate) uses_caller: bool,
    pub(crate) needs_types: bool,
    pub(crate) no_caller: Action,
    /// If so, a comparison with the caller must hold for all values of a field or a header, so that a producer cannot add another tenant.
    pub(crate) is_at_produce: bool,
}

impl TryFrom<Config> for Filter {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        let (condition, tests) = parse(&config.r#where).map_err(|error| format!("`where`, {error}"))?;
        refuse_constant(&config.r#where, &condition, &tests).map_err(|error| format!("`where`, {error}"))?;
        let filter = Self::new(condition, tests, config.invalid, Action::Keep);
        if config.otherwise == Some(Action::Keep) {
            return Err("`otherwise` must be \"drop\" or \"reject\"".to_owned());
        }
        if config.no_caller.is_some() && !filter.uses_caller {
            return Err("`no-caller` has no effect, because `where` does not name `$caller`".to_owned());
        }
        Ok(Self {
            // A tombstone would show or delete the key of another tenant.
            tombstones: config.tombstones.or(filter.tombstones.filter(|_| !filter.uses_caller)),
            otherwise: config.otherwise.unwrap_or(filter.otherwise),
            no_caller: config.no_caller.unwrap_or(filter.no_caller),
            text: config.r#where,
            ..filter
        })
    }
}

impl Filter {
    pub(crate) fn describe(&self) -> Description {
        let properties = [Property::ReadsJson, Property::KeepsKeys, Property::KeepsValues, Property::Selects];
        Description {
            condition: Some(self.text.clone()),
            types: self.wanted_types(),
            ..Description::in_place(&properties)
        }
        .with_property_if(self.tombstones == Some(Action::Drop), Property::DropsDeletions)
    }

    /// Asks for the types of the parts that are compared with a number or a time.
    fn wanted_types(&self) -> Option<WantedTypes> {
        let mut wanted = WantedTypes::default();
        for test in self.tests.iter().filter(|test| !test.meanings.is_empty()) {
            match &test.operand {
                Operand::Field(path) => wanted.value.push(path.clone()),
                Operand::Value => wanted.value.push(Vec::new()),
                Operand::Key => wanted.key.push(Vec::new()),
                _ => {}
            }
        }
        Some(wanted).filter(|wanted| !wanted.key.is_empty() || !wanted.value.is_empty())
    }

    pub(crate) fn new(condition: Condition, tests: Vec<Test>, invalid: Action, tombstones: Action) -> Self {
        let mut fields: Fields<Vec<usize>> = Fields::default();
        for (number, test) in tests.iter().enumerate() {
            if let Operand::Field(path) = &test.operand {
                fields.entry_at(path).push(number);
            }
        }
        Self {
            text: String::new(),
            uses_caller: tests.iter().any(Test::uses_caller),
            needs_types: tests.iter().any(|test| !test.meanings.is_empty()),
            condition,
            tests,
            fields,
            invalid,
            tombstones: Some(tombstones),
            otherwise: Action::Drop,
            no_caller: Action::Reject,
            is_at_produce: millrace::stage() == "produce",
        }
    }
}
