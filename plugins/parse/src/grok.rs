//! Matches a text against grok patterns. All engines take time in proportion to the text, whatever the pattern is.

mod capture;
mod expand;

use crate::error::ParseError;
use capture::Field;
use expand::Definitions;
use regex_automata::Input;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson::backtrack::BoundedBacktracker;
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{BuildError, NFA};
use regex_automata::util::captures::Captures;
use regex_automata::util::syntax;
use std::error::Error;
use toolkit::Table;

const MAX_AUTOMATON_BYTES: usize = 1 << 20;
/// The memory in which the backtracker notes what it has tried: one bit for each state and byte of the text.
const VISITED_BYTES: usize = 1 << 20;
/// The Pike VM keeps two offsets for each group and state, twice. This many take 4 MiB.
const MAX_OFFSETS: usize = 1 << 19;
const TOO_LARGE: &str = "the pattern is too large; capture fewer fields, or write + instead of a large count in {}";

pub struct Grok {
    patterns: Vec<Pattern>,
}

struct Pattern {
    /// The faster engine, which takes only short texts.
    backtracker: BoundedBacktracker,
    pike_vm: PikeVM,
    /// Finds no groups, but rules out a long text much faster than the Pike VM, so a pattern that does not match costs little.
    dfa: DFA,
    result: Field,
}

impl Grok {
    pub fn take(table: &mut Table) -> Result<Self, String> {
        let definitions = Definitions::take(table)?;
        let patterns = crate::one_or_more(&table.require("patterns")?, |setting| {
            Pattern::compile(setting.text()?, &definitions).map_err(|reason| setting.error(&reason))
        })?;
        Ok(Self { patterns })
    }

    /// Returns the captures of the first pattern that matches, and whose captures have their types.
    pub fn parse(&self, text: &str) -> Result<Vec<u8>, ParseError> {
        let mut first_error = None;
        for pattern in &self.patterns {
            let Some(groups) = pattern.search(text) else { continue };
            match pattern.result.to_json(text, &groups) {
                Ok(json) => return Ok(json.unwrap_or_else(|| b"{}".to_vec())),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| ParseError::Malformed("matches no grok pattern".to_owned())))
    }
}

impl Pattern {
    fn compile(pattern: &str, definitions: &Definitions) -> Result<Self, String> {
        let (regex, captures) = definitions.expand(pattern)?;
        if captures.is_empty() {
            return Err("the pattern captures nothing; name a part, as in %{WORD:level}".to_owned());
        }
        // A dot must match line ends, or GREEDYDATA would lose all but the first line of a stack trace.
        let nfa = NFA::compiler()
            .syntax(syntax::Config::new().dot_matches_new_line(true).multi_line(true).crlf(true))
            .configure(NFA::config().nfa_size_limit(Some(MAX_AUTOMATON_BYTES)))
            .build(&regex)
            .map_err(describe)?;
        if nfa.states().len().saturating_mul(nfa.group_info().slot_len()) > MAX_OFFSETS {
            return Err(TOO_LARGE.to_owned());
        }
        let result = Field::tree(captures, nfa.group_info())?;
        let backtracker = BoundedBacktracker::builder()
            .configure(BoundedBacktracker::config().visited_capacity(VISITED_BYTES))
            .build_from_nfa(nfa.clone())
            .map_err(describe)?;
        let dfa_config = DFA::config()
            .unicode_word_boundary(true)
            .skip_cache_capacity_check(true)
            .minimum_cache_clear_count(Some(0));
        let dfa =
            DFA::builder().configure(dfa_config).build_from_nfa(nfa.clone()).map_err(|error| error.to_string())?;
        Ok(Self { backtracker, pike_vm: PikeVM::new_from_nfa(nfa).map_err(describe)?, dfa, result })
    }

    fn search(&self, text: &str) -> Option<Captures> {
        // The caches are not kept, so that the memory does not grow with the number of patterns.
        let mut groups = self.backtracker.create_captures();
        let is_too_long =
            self.backtracker.try_captures(&mut self.backtracker.create_cache(), text, &mut groups).is_err();
        if is_too_long && self.may_match(text) {
            self.pike_vm.captures(&mut self.pike_vm.create_cache(), text, &mut groups);
        }
        groups.is_match().then_some(groups)
    }

    /// Returns false only if the text has no match. The DFA gives up when its cache is full, and beyond ASCII if the
    /// pattern has a word boundary.
    fn may_match(&self, text: &str) -> bool {
        let found = self.dfa.try_search_fwd(&mut self.dfa.create_cache(), &Input::new(text).earliest(true));
        !matches!(found, Ok(None))
    }
}

fn describe(error: BuildError) -> String {
    if error.size_limit().is_some() {
        return TOO_LARGE.to_owned();
    }
    // The lines before the last one show the expanded pattern, which the user has never seen.
    let message = error.source().map_or_else(|| error.to_string(), ToString::to_string);
    // The engine passes the kind of a syntax error on only in this text.
    let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
    let advice = if reason == "unclosed character class" { r"; add ], or write \[ for a bracket" } else { "" };
    format!("invalid regular expression: {reason}{advice}")
}
