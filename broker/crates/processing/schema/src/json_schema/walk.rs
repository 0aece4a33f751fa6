//! Applies the subschemas of a graph to a value and its parts, within limits of steps and depth.
//!
//! Invariant: where a limit or a pattern leaves the answer open, the whole value is refused. `not`, `if` and unions never take that for a mismatch.

use super::assertions::Violation;
use super::graph::{ArrayRules, Combinator, Graph, Node, NodeId, NumberRules, ObjectRules, StringRules};
use super::number;
use super::pattern::{self, Pattern};
use super::sources::ResourceId;
use crate::ValueError;
use serde_json::{Map, Number, Value};
use std::cmp::Ordering;

/// The steps for any payload. A step is about one subschema that is applied to one value.
const BASE_STEPS: usize = 10_000;
/// The further steps for each subschema of the schema, and for each byte of the payload.
const STEPS_PER_NODE: usize = 4;
const STEPS_PER_BYTE: usize = 100;
const MOST_STEPS: usize = 20_000_000;
/// How many subschemas can be applied in each other. It bounds the stack.
const DEPTH: usize = 500;

/// Checks the value of a payload that has so many bytes against a subschema.
pub(super) fn validate(graph: &Graph, id: NodeId, value: &Value, bytes: usize) -> Result<(), ValueError> {
    match Walk::new(graph, bytes).apply(id, value, false) {
        Ok(_) => Ok(()),
        Err(Failure::Mismatch(Violation { error, .. }) | Failure::Undecided(error)) => Err(error),
    }
}

enum Failure {
    Mismatch(Violation),
    Undecided(ValueError),
}

impl Failure {
    fn mismatch(reason: impl Into<String>) -> Self {
        Self::Mismatch(ValueError::new(reason).into())
    }

    fn undecided(reason: impl Into<String>) -> Self {
        Self::Undecided(ValueError::new(reason))
    }

    fn map(self, change: impl FnOnce(ValueError) -> ValueError) -> Self {
        match self {
            Self::Mismatch(violation) => Self::Mismatch(Violation { error: change(violation.error), ..violation }),
            Self::Undecided(error) => Self::Undecided(change(error)),
        }
    }
}

type Outcome<T = ()> = Result<T, Failure>;

/// Which fields or elements of a value a subschema has evaluated. It is empty unless an `unevaluated` keyword needs it.
#[derive(Default)]
struct Evaluated(Vec<bool>);

impl Evaluated {
    fn is_needed(&self) -> bool {
        !self.0.is_empty()
    }

    fn mark(&mut self, index: usize) {
        if let Some(flag) = self.0.get_mut(index) {
            *flag = true;
        }
    }

    fn lacks(&self, index: usize) -> bool {
        self.0.get(index) == Some(&false)
    }
}

/// The checks of one payload, which share a limit of steps.
pub(super) struct Walk<'g> {
    graph: &'g Graph,
    steps: usize,
    limit: usize,
    /// The resources of the subschemas that are being applied, the outermost first.
    scope: Vec<ResourceId>,
}

impl<'g> Walk<'g> {
    pub(super) fn new(graph: &'g Graph, bytes: usize) -> Self {
        let limit = (BASE_STEPS + graph.nodes.len() * STEPS_PER_NODE + bytes * STEPS_PER_BYTE).min(MOST_STEPS);
        Self { graph, steps: 0, limit, scope: Vec::new() }
    }

    /// Returns whether a value matches a subschema, unless a limit or a pattern leaves that open.
    pub(super) fn accepts(&mut self, id: NodeId, value: &Value) -> Option<bool> {
        self.attempt(id, value, &mut Evaluated::default()).ok().map(|violation| violation.is_none())
    }

    /// Returns whether a name matches a pattern, unless that is open.
    pub(super) fn has_pattern(&mut self, pattern: &Pattern, name: &str) -> Option<bool> {
        self.matches(pattern, name).ok()
    }

    fn spend(&mut self, steps: usize) -> Outcome {
        self.steps += steps;
        if self.steps > self.limit {
            return Err(Failure::undecided(format!(
                "validation takes more than the limit of {} steps; give the branches of the schema's unions a const that tells them apart",
                self.limit
            )));
        }
        Ok(())
    }

    fn apply(&mut self, id: NodeId, value: &Value, is_tracked: bool) -> Outcome<Evaluated> {
        let node = &self.graph[id];
        self.assert(node, value)?;
        let (size, has_unevaluated) = match value {
            Value::Object(object) => (object.len(), node.object.as_ref().is_some_and(|it| it.unevaluated.is_some())),
            Value::Array(array) => (array.len(), node.array.as_ref().is_some_and(|it| it.unevaluated.is_some())),
            _ => (0, false),
        };
        let mut evaluated = Evaluated(if is_tracked || has_unevaluated { vec![false; size] } else { Vec::new() });
        self.spend(evaluated.0.len() / 16)?;
        self.scope.push(node.resource);
        let outcome = self.subschemas(node, value, &mut evaluated);
        self.scope.pop();
        outcome.map(|()| evaluated)
    }

    /// Checks the keywords that have no subschemas.
    fn assert(&mut self, node: &Node, value: &Value) -> Outcome {
        if self.scope.len() == DEPTH {
            return Err(Failure::undecided(format!(
                "validation passes through more than the limit of {DEPTH} nested subschemas; look for a $ref that leads in a circle"
            )));
        }
        if node.is_metaschema {
            return Err(Failure::undecided("the schema refers to a metaschema here; add that as a reference"));
        }
        let scanned = match value {
            Value::String(string) if node.string.is_some() => string.len() / 32,
            Value::Array(_) if node.array.as_ref().is_some_and(|rules| rules.is_unique) => weight(value),
            _ => 0,
        };
        self.spend(1 + scanned + node.assertion.map_or(0, |assertion| assertion.steps))?;
        if let Some(assertion) = node.assertion {
            self.graph.assertions.check(assertion, value).map_err(Failure::Mismatch)?;
        }
        match (value, &node.number, &node.string) {
            (Value::Number(number), Some(rules), _) => check_number(rules, number),
            (Value::String(string), _, Some(rules)) => self.string(rules, string),
            _ => Ok(()),
        }
    }

    fn string(&mut self, rules: &StringRules, string: &str) -> Outcome {
        if let Some(pattern) = &rules.pattern
            && !self.matches(pattern, string)?
        {
            return Err(Failure::mismatch(format!("expected a string that matches {:.200}", pattern.text)));
        }
        if rules.is_pattern {
            self.spend(string.len() * 32)?;
            if pattern::mistake(string).is_some() {
                return Err(Failure::mismatch("expected a string in the format regex, found another"));
            }
        }
        Ok(())
    }

    fn matches(&mut self, pattern: &Pattern, string: &str) -> Outcome<bool> {
        self.spend(pattern.steps(string))?;
        pattern.matches(string).ok_or_else(|| {
            Failure::undecided(format!(
                "the pattern {:.200} cannot be checked; write it without look-around, back-references and very large repetitions",
                pattern.text
            ))
        })
    }

    fn subschemas(&mut self, node: &Node, value: &Value, evaluated: &mut Evaluated) -> Outcome {
        match (value, &node.object, &node.array) {
            (Value::Object(object), Some(rules), _) => {
                self.fields(rules, object, evaluated)?;
                self.dependents(rules, value, evaluated)?;
            }
            (Value::Array(array), _, Some(rules)) => self.elements(rules, array, evaluated)?,
            _ => {}
        }
        for id in [node.reference, self.dynamic_target(node)].into_iter().flatten() {
            self.in_place(id, value, evaluated)?;
        }
        for (combinator, branches) in &node.combined {
            match combinator {
                Combinator::All => branches.iter().try_for_each(|(id, _)| self.in_place(*id, value, evaluated))?,
                Combinator::Any | Combinator::One => self.union(*combinator, branches, value, evaluated)?,
            }
        }
        self.conditions(node, value, evaluated)?;
        if evaluated.is_needed() { self.unevaluated(node, value, evaluated) } else { Ok(()) }
    }

    fn dynamic_target(&self, node: &Node) -> Option<NodeId> {
        let (target, anchor) = node.dynamic.as_ref()?;
        let anchors = anchor.as_ref().and_then(|name| self.graph.dynamic_anchors.get(name));
        Some(*self.scope.iter().find_map(|resource| anchors?.get(resource)).unwrap_or(target))
    }

    /// Applies a subschema to the same value as its parent.
    fn in_place(&mut self, id: NodeId, value: &Value, evaluated: &mut Evaluated) -> Outcome {
        let inner = self.apply(id, value, evaluated.is_needed())?;
        evaluated.0.iter_mut().zip(inner.0).for_each(|(outer, inner)| *outer |= inner);
        Ok(())
    }

    /// Like [`Self::in_place`], but a mismatch is an answer.
    fn attempt(&mut self, id: NodeId, value: &Value, evaluated: &mut Evaluated) -> Outcome<Option<Violation>> {
        match self.in_place(id, value, evaluated) {
            Ok(()) => Ok(None),
            Err(Failure::Mismatch(violation)) => Ok(Some(violation)),
            Err(undecided) => Err(undecided),
        }
    }

    fn union(
        &mut self,
        combinator: Combinator,
        branches: &[(NodeId, u64)],
        value: &Value,
        evaluated: &mut Evaluated,
    ) -> Outcome {
        let (mut has_match, mut violations) = (false, Vec::new());
        for (id, _) in branches {
            match self.attempt(*id, value, evaluated)? {
                Some(violation) => violations.push(violation),
                None if combinator == Combinator::Any && !evaluated.is_needed() => return Ok(()),
                None if combinator == Combinator::One && has_match => {
                    return Err(Failure::mismatch("it matches more than one branch of oneOf"));
                }
                None => has_match = true,
            }
        }
        if has_match { Ok(()) } else { Err(closest(combinator, violations)) }
    }

    fn conditions(&mut self, node: &Node, value: &Value, evaluated: &mut Evaluated) -> Outcome {
        if let Some(id) = node.not
            && self.attempt(id, value, &mut Evaluated::default())?.is_none()
        {
            return Err(Failure::mismatch("it matches a schema that the keyword not forbids"));
        }
        let [Some(condition), then, otherwise] = node.conditional else { return Ok(()) };
        let branch = if self.attempt(condition, value, evaluated)?.is_none() { then } else { otherwise };
        branch.map_or(Ok(()), |id| self.in_place(id, value, evaluated))
    }

    fn fields(&mut self, rules: &ObjectRules, object: &Map<String, Value>, evaluated: &mut Evaluated) -> Outcome {
        // Scalars come first, so the wrong branch of a union fails at its constant before it descends.
        for is_nested in [false, true] {
            for (index, (name, value)) in object.iter().enumerate() {
                if is_nested == (value.is_object() || value.is_array())
                    && self.field(rules, name, value).map_err(|failure| failure.map(|it| it.in_field(name)))?
                {
                    evaluated.mark(index);
                }
            }
            self.spend(object.len() / 8)?;
        }
        Ok(())
    }

    /// Returns true if a subschema has evaluated the field.
    fn field(&mut self, rules: &ObjectRules, name: &str, value: &Value) -> Outcome<bool> {
        let mut is_known = false;
        if let Some(id) = rules.names {
            self.spend(name.len() / 32)?;
            if self.attempt(id, &Value::from(name), &mut Evaluated::default())?.is_some() {
                return Err(Failure::mismatch("its name does not match propertyNames"));
            }
        }
        if let Some((_, id)) = rules.properties.get(name) {
            is_known = self.apply(*id, value, false).map(|_| true)?;
        }
        for (pattern, id) in &rules.patterns {
            if self.matches(pattern, name)? {
                is_known = self.apply(*id, value, false).map(|_| true)?;
            }
        }
        match rules.additional.filter(|_| !is_known) {
            Some(id) => self.undeclared(id, value).map(|()| true),
            None => Ok(is_known),
        }
    }

    /// Applies the subschema for the fields or elements that have none of their own.
    fn undeclared(&mut self, id: NodeId, value: &Value) -> Outcome {
        if self.graph[id].boolean == Some(false) {
            return Err(Failure::mismatch("the schema does not have it, and allows no others"));
        }
        self.apply(id, value, false).map(drop)
    }

    fn dependents(&mut self, rules: &ObjectRules, object: &Value, evaluated: &mut Evaluated) -> Outcome {
        self.spend(rules.dependent_schemas.len() / 8)?;
        let mut present = rules.dependent_schemas.iter().filter(|(name, _)| object.get(name).is_some());
        present.try_for_each(|(_, id)| self.in_place(*id, object, evaluated))
    }

    fn elements(&mut self, rules: &ArrayRules, array: &[Value], evaluated: &mut Evaluated) -> Outcome {
        let mut contained = 0;
        for (index, value) in array.iter().enumerate() {
            let locate = |failure: Failure| failure.map(|error| error.in_element(index));
            let own = rules.prefix.as_ref().map_or(rules.items, |prefix| prefix.get(index).copied());
            match (own, rules.additional.filter(|_| rules.prefix.is_some())) {
                (Some(id), _) => self.apply(id, value, false).map(|_| evaluated.mark(index)).map_err(locate)?,
                (None, Some(id)) => self.undeclared(id, value).map(|()| evaluated.mark(index)).map_err(locate)?,
                (None, None) if rules.contains.is_none() => break,
                (None, None) => {}
            }
            if let Some(id) = rules.contains
                && self.attempt(id, value, &mut Evaluated::default()).map_err(locate)?.is_none()
            {
                contained += 1;
                if rules.evaluates_contained {
                    evaluated.mark(index);
                }
            }
        }
        let (min, max) = (rules.contained.min.unwrap_or(1), rules.contained.max.unwrap_or(u64::MAX));
        match rules.contains {
            Some(_) if contained < min => Err(Failure::mismatch(format!("fewer than {min} elements match contains"))),
            Some(_) if contained > max => Err(Failure::mismatch(format!("more than {max} elements match contains"))),
            _ => Ok(()),
        }
    }

    fn unevaluated(&mut self, node: &Node, value: &Value, evaluated: &mut Evaluated) -> Outcome {
        let of_fields = node.object.as_ref().and_then(|rules| rules.unevaluated);
        match (value, of_fields, node.array.as_ref().and_then(|rules| rules.unevaluated)) {
            (Value::Object(object), Some(id), _) => {
                for (_, (name, value)) in object.iter().enumerate().filter(|(index, _)| evaluated.lacks(*index)) {
                    self.undeclared(id, value).map_err(|failure| failure.map(|error| error.in_field(name)))?;
                }
            }
            (Value::Array(array), _, Some(id)) => {
                for (index, value) in array.iter().enumerate().filter(|(index, _)| evaluated.lacks(*index)) {
                    self.undeclared(id, value).map_err(|failure| failure.map(|error| error.in_element(index)))?;
                }
            }
            _ => return Ok(()),
        }
        evaluated.0.fill(true);
        Ok(())
    }
}

/// Returns the failure of the one branch that came closest to matching, or else one about the whole union.
fn closest(combinator: Combinator, mut violations: Vec<Violation>) -> Failure {
    let (rank, count) = (|it: &Violation| (it.error.depth(), !it.is_foreign), violations.len());
    violations.sort_by_key(rank);
    match violations.pop() {
        Some(best) if violations.last().is_none_or(|next| rank(next) < rank(&best)) => Failure::Mismatch(best),
        _ => Failure::mismatch(format!("it matches none of the {count} branches of {}", combinator.keyword())),
    }
}

fn check_number(rules: &NumberRules, found: &Number) -> Outcome {
    let [excludes_minimum, excludes_maximum] = rules.excludes;
    for (bound, side, is_exclusive) in [
        (&rules.minimum, Ordering::Greater, excludes_minimum),
        (&rules.maximum, Ordering::Less, excludes_maximum),
        (&rules.exclusive_minimum, Ordering::Greater, true),
        (&rules.exclusive_maximum, Ordering::Less, true),
    ] {
        let Some(bound) = bound else { continue };
        let order = number::compare(found, bound);
        if order != side && (is_exclusive || order.is_ne()) {
            let words = if side.is_gt() { ["at least", "more than"] } else { ["at most", "less than"] };
            let [inclusive, exclusive] = words;
            let relation = if is_exclusive { exclusive } else { inclusive };
            return Err(Failure::mismatch(format!("expected a number that is {relation} {bound}")));
        }
    }
    match &rules.multiple_of {
        Some(unit) if !number::is_multiple(found, unit) => {
            Err(Failure::mismatch(format!("expected a multiple of {unit}")))
        }
        _ => Ok(()),
    }
}

/// Returns the steps that reading a whole value counts for.
fn weight(value: &Value) -> usize {
    1 + match value {
        Value::String(string) => string.len() / 32,
        Value::Array(array) => array.iter().map(weight).sum(),
        Value::Object(object) => object.iter().map(|(name, value)| name.len() / 32 + weight(value)).sum(),
        _ => 0,
    }
}
