//! Finds the changes that keep a reader from accepting the values of a writer, by the rules of Confluent's registry with its policy `STRICT`.
//!
//! Schemas can be recursive, so each pair of subschemas counts as compatible until its examination shows otherwise. The pairs that relied on it
//! are then examined again. This takes no stack, and examines a pair that many ways lead to only a few times.

mod containers;
mod rules;
mod shape;
mod unions;

use super::graph::Graph;
use crate::Incompatibility;
use itertools::Itertools as _;
use shape::{Shape, Side};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The steps of a comparison. A step is about one look at a pair of subschemas.
const STEPS: usize = 1_000_000;
/// The most incompatibilities that are reported.
const REPORTED: usize = 100;
/// The most places at which the changes of a shared subschema are reported.
const REPEATS: usize = 10;

/// The subschema that has written a value, and the one that must accept it.
type Pair = (Shape, Shape);

/// A part of a location: a keyword, with the name or the index after it. The empty one stays in place.
#[derive(Clone, Default)]
struct Segment<'g>(&'static str, Option<Cow<'g, str>>);

impl<'g> Segment<'g> {
    const fn keyword(keyword: &'static str) -> Self {
        Self(keyword, None)
    }

    const fn named(keyword: &'static str, name: &'g str) -> Self {
        Self(keyword, Some(Cow::Borrowed(name)))
    }
}

/// What the examination of a pair finds at a segment.
enum Finding {
    /// An incompatible change: its name, its description, and the pair that explains it further.
    Change(&'static str, &'static str, Option<Pair>),
    /// A pair that must be compatible too.
    Inner(Pair),
}

#[derive(Default)]
struct Verdict {
    is_incompatible: bool,
    is_queued: bool,
    /// The pairs that were examined on the assumption that this one is compatible.
    dependents: Vec<Pair>,
}

struct Comparison<'g> {
    reader: &'g Graph,
    writer: &'g Graph,
    verdicts: BTreeMap<Pair, Verdict>,
    queue: VecDeque<Pair>,
    /// The pair that is being examined, and what has been found in it.
    current: Option<Pair>,
    findings: Vec<(Segment<'g>, Finding)>,
    steps: usize,
}

pub(super) fn incompatibilities(reader: &Graph, writer: &Graph) -> Vec<Incompatibility> {
    let (verdicts, queue, findings) = (BTreeMap::new(), VecDeque::new(), Vec::new());
    let mut comparison = Comparison { reader, writer, verdicts, queue, current: None, findings, steps: 0 };
    let mut found =
        comparison.report((Shape::whole(Side::Writer, Graph::ROOT), Shape::whole(Side::Reader, Graph::ROOT)));
    if found.is_empty() && comparison.is_exhausted() {
        let description = format!(
            "comparing the schemas takes more than the limit of {STEPS} steps; change fewer branches of large unions at once, or use the level NONE"
        );
        found.push(Incompatibility { kind: "COMPARISON_LIMIT_EXCEEDED", location: "#/".to_owned(), description });
    }
    found
}

impl<'g> Comparison<'g> {
    const fn is_exhausted(&self) -> bool {
        self.steps > STEPS
    }

    fn change(&mut self, segment: Segment<'g>, kind: &'static str, description: &'static str) {
        self.findings.push((segment, Finding::Change(kind, description, None)));
    }

    fn inner(&mut self, segment: Segment<'g>, pair: Pair) {
        self.findings.push((segment, Finding::Inner(pair)));
    }

    /// Returns true unless the pair is known to be incompatible. If that changes, the current pair is examined again.
    fn fits(&mut self, pair: Pair) -> bool {
        self.steps += 1 + (self.references(pair.0) + self.references(pair.1)) / 4;
        if self.is_exhausted() {
            return true;
        }
        let pair = self.resolve_pair(pair);
        let verdict = self.verdicts.entry(pair).or_insert_with(|| {
            self.queue.push_back(pair);
            Verdict { is_queued: true, ..Verdict::default() }
        });
        if !verdict.is_incompatible && verdict.dependents.last() != self.current.as_ref() {
            verdict.dependents.extend(self.current);
        }
        !verdict.is_incompatible
    }

    fn findings_of(&mut self, pair: Pair) -> Vec<(Segment<'g>, Finding)> {
        self.steps += 1;
        self.examine(self.resolve_pair(pair));
        std::mem::take(&mut self.findings)
    }

    /// Examines pairs until no verdict changes.
    fn settle(&mut self) {
        while let Some(pair) = self.queue.pop_front().filter(|_| !self.is_exhausted()) {
            self.verdicts.entry(pair).or_default().is_queued = false;
            self.current = Some(pair);
            let findings = self.findings_of(pair);
            let inner = findings.iter().map(|(_, it)| if let Finding::Inner(pair) = it { Some(*pair) } else { None });
            if inner.collect::<Option<Vec<_>>>().is_some_and(|inner| inner.into_iter().all(|pair| self.fits(pair))) {
                continue;
            }
            let verdict = self.verdicts.entry(pair).or_default();
            verdict.is_incompatible = true;
            for dependent in std::mem::take(&mut verdict.dependents) {
                let verdict = self.verdicts.entry(dependent).or_default();
                if !verdict.is_incompatible && !std::mem::replace(&mut verdict.is_queued, true) {
                    self.queue.push_back(dependent);
                }
            }
        }
        self.current = None;
    }

    /// Returns the changes and the incompatible inner pairs of a pair, when they rest on no assumption.
    fn faults(&mut self, pair: Pair) -> Vec<(Segment<'g>, Finding)> {
        loop {
            let mut findings = self.findings_of(pair);
            findings.retain(|(_, finding)| !matches!(finding, Finding::Inner(inner) if self.fits(*inner)));
            if self.queue.is_empty() || self.is_exhausted() {
                return findings;
            }
            self.settle();
        }
    }

    fn report(&mut self, root: Pair) -> Vec<Incompatibility> {
        let (mut found, mut visits) = (Vec::new(), BTreeMap::<Pair, usize>::new());
        let (mut path, mut outer) = (Vec::new(), Vec::new());
        let mut open = vec![(0, Segment::default(), Finding::Inner(root))];
        while let Some((depth, segment, finding)) = open.pop().filter(|_| found.len() < REPORTED) {
            path.truncate(depth);
            outer.truncate(depth);
            path.push(segment);
            match finding {
                Finding::Change(kind, text, cause) => found.push(self.describe(&path, kind, text, cause)),
                Finding::Inner(pair) => {
                    let pair = self.resolve_pair(pair);
                    let visits = visits.entry(pair).and_modify(|visits| *visits += 1).or_default();
                    self.steps += if (1..REPEATS).contains(visits) { outer.len() / 256 } else { 0 };
                    if !self.is_exhausted() && (*visits == 0 || (*visits < REPEATS && !outer.contains(&pair))) {
                        outer.push(pair);
                        open.extend(self.faults(pair).into_iter().rev().map(|(segment, it)| (depth + 1, segment, it)));
                    }
                }
            }
        }
        found
    }

    fn describe(
        &mut self,
        path: &[Segment<'g>],
        kind: &'static str,
        text: &str,
        cause: Option<Pair>,
    ) -> Incompatibility {
        let words = path.iter().flat_map(|Segment(keyword, name)| {
            Some(*keyword).filter(|keyword| !keyword.is_empty()).into_iter().chain(name.as_deref())
        });
        let location = format!("#/{:.1000}", words.map(|word| format!("{word:.200}")).join("/"));
        let mut description = sentence(path, text);
        let mut path = path.to_vec();
        if let Some(text) = cause.and_then(|cause| self.explain(cause, &mut path)) {
            description = format!("{description}; {}", sentence(&path, text));
        }
        Incompatibility { kind, description: format!("{description} (at path '{location}')"), location }
    }

    /// Returns the description of the innermost first change of a pair, and extends the path to it.
    fn explain(&mut self, cause: Pair, path: &mut Vec<Segment<'g>>) -> Option<&'static str> {
        let (mut next, mut seen) = (cause, BTreeSet::new());
        while seen.insert(self.resolve_pair(next)) && !self.is_exhausted() {
            let is_new = |comparison: &Self, pair: Pair| !seen.contains(&comparison.resolve_pair(pair));
            let (segment, finding) = self.faults(next).into_iter().find(|(_, finding)| match finding {
                Finding::Inner(pair) | Finding::Change(_, _, Some(pair)) => is_new(self, *pair),
                Finding::Change(..) => true,
            })?;
            path.push(segment);
            match finding {
                Finding::Inner(pair) | Finding::Change(_, _, Some(pair)) => next = pair,
                Finding::Change(_, text, None) => return Some(text),
            }
        }
        None
    }
}

/// Puts the name of the property, such as `lines[].sku`, before the description of a change. `{}` in that stands for the last keyword.
fn sentence(path: &[Segment<'_>], text: &str) -> String {
    let mut property = String::new();
    for segment in path {
        match segment {
            Segment("properties" | "required" | "dependencies", Some(name)) => property += &format!(".{name:.200}"),
            Segment("items", index) => property += &format!("[{}]", index.as_deref().unwrap_or_default()),
            _ => {}
        }
    }
    let text = text.replace("{}", path.last().map_or("", |segment| segment.0));
    if property.is_empty() { text } else { format!("property {:.300}: {text}", property.trim_start_matches('.')) }
}
