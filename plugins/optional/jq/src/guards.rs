//! Notices that a filter looks at a stand-in for a placeholder.
//!
//! A comparison gives the same answer for a placeholder and its stand-in, but may give another one for the real value. So the filter is compiled a
//! second time, with a guard before each operand of a comparison, each step of a path, and each function of jaq's libraries. A guard passes its
//! input on. It only sets a flag, which `try` cannot catch.

use crate::placeholders::MARK;
use jaq_core::data::JustLut;
use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Def, Term};
use jaq_core::native::{Fun, bome, run, v};
use jaq_core::ops::Math;
use jaq_core::path::{Part, Path};
use jaq_json::Val;
use std::cell::Cell;

type Code<'a> = Term<&'a str>;

/// The filter that runs the guarded one.
pub const MAIN: &str = "__guarded($key; $timestamp)";
/// The guard of something that reads a value without its members, and that of something that also reads those.
const TOP: &str = "__top_is_known";
const ALL: &str = "__all_is_known";
/// The functions that read the members of their input.
const READ_MEMBERS: [&str; 4] = ["tojson", "indices", "bsearch", "sort"];
/// The functions that do not need a guard on their input.
const ONLY_LOG: [&str; 2] = ["debug_empty", "stderr_empty"];
/// `contains` reads only the fields that its argument has.
const CONTAINS: &str = "
    def __contains($part):
        def guard($part):
            if __top_is_known and . >= {} and $part >= {}
            then ($part | keys_unsorted[]) as $name | .[$name] | guard($part[$name])
            else __all_is_known end;
        [guard($part)] as $_ | contains($part);";

thread_local!(static HAS_LOOKED: Cell<bool> = const { Cell::new(false) });

/// Returns true if a guard has got a stand-in since the last call.
pub fn has_looked() -> bool {
    HAS_LOOKED.take()
}

/// Returns the guards. Their result is always true.
pub fn funs() -> [Fun<JustLut<Val>>; 2] {
    [
        run::<JustLut<Val>>((TOP, v(0), |(_, input)| bome(Ok(note(is_stand_in(&input)))))),
        run::<JustLut<Val>>((ALL, v(0), |(_, input)| bome(Ok(note(has_stand_in(&input)))))),
    ]
}

fn note(has_looked: bool) -> Val {
    HAS_LOOKED.set(HAS_LOOKED.get() || has_looked);
    true.into()
}

/// Returns true for a stand-in, and for a text that was made of one.
fn is_stand_in(value: &Val) -> bool {
    match value {
        Val::TStr(text) | Val::BStr(text) => text.windows(MARK.len()).any(|window| window == MARK),
        Val::Obj(fields) => fields.keys().any(is_stand_in),
        _ => false,
    }
}

fn has_stand_in(value: &Val) -> bool {
    match value {
        Val::Arr(elements) => elements.iter().any(has_stand_in),
        Val::Obj(fields) => is_stand_in(value) || fields.values().any(has_stand_in),
        _ => is_stand_in(value),
    }
}

/// Returns the definitions that [`MAIN`] needs: the standard ones and the filter, all with guards. Returns `None` if the filter is no term.
pub fn definitions<'a>(standard: impl Iterator<Item = Def<&'a str>>, filter: &'a str) -> Option<Vec<Def<&'a str>>> {
    let natives = jaq_std::funs::<JustLut<Val>>().chain(jaq_json::funs());
    let natives = Vec::from_iter(natives.map(|(name, ..)| name).filter(|name| !ONLY_LOG.contains(name)));
    let mut all = jaq_core::load::parse(CONTAINS, |parser| parser.defs())?;
    // The standard definitions compare values only to find their types.
    let mut guards = Guards { natives: &natives, on_comparisons: false, on_paths: false };
    for mut definition in standard {
        guards.add(&mut definition.body);
        all.push(definition);
    }
    let mut body = jaq_core::load::parse(filter, |parser| parser.term())?;
    (guards.on_comparisons, guards.on_paths) = (true, true);
    guards.add(&mut body);
    all.push(Def { name: "__guarded", args: vec!["$key", "$timestamp"], body });
    Some(all)
}

/// The places that get guards.
#[derive(Clone, Copy)]
struct Guards<'a> {
    natives: &'a [&'a str],
    on_comparisons: bool,
    on_paths: bool,
}

impl Guards<'_> {
    fn add(self, term: &mut Code<'_>) {
        self.add_below(term);
        match term {
            Term::BinOp(left, BinaryOp::Cmp(_), right)
                if self.on_comparisons && !is_empty(left) && !is_empty(right) =>
            {
                let is_scalar = |term: &Code<'_>| matches!(term, Term::Num(_) | Term::Str(..));
                let guard = if is_scalar(left) || is_scalar(right) { TOP } else { ALL };
                guard_output(left, guard);
                guard_output(right, guard);
            }
            Term::BinOp(_, BinaryOp::Math(Math::Sub), right) => guard_output(right, ALL),
            Term::Call(name, arguments) if self.natives.contains(name) => {
                arguments.iter_mut().for_each(|argument| guard_output(argument, ALL));
                let mut input = Term::Id;
                guard_output(&mut input, if READ_MEMBERS.contains(name) { ALL } else { TOP });
                if *name == "contains" && arguments.len() == 1 {
                    *name = "__contains";
                }
                *term = Term::BinOp(input.into(), BinaryOp::Pipe(None), std::mem::take(term).into());
            }
            Term::Path(start, Path(steps)) if self.on_paths => {
                *term = std::mem::take(steps).into_iter().fold(std::mem::take(&mut **start), |mut start, mut step| {
                    guard_output(&mut start, TOP);
                    if let Part::Index(index) = &mut step.0 {
                        guard_output(index, TOP);
                    }
                    Term::Path(start.into(), Path(vec![step]))
                });
            }
            _ => {}
        }
    }

    fn add_below(self, term: &mut Code<'_>) {
        // A change within a stand-in shows in the result. To delete within a placeholder is right, because the copy has no such member either.
        let of_target = Self { on_paths: false, ..self };
        let below: Vec<&mut Code<'_>> = match term {
            Term::Call("del", targets) => return targets.iter_mut().for_each(|target| of_target.add(target)),
            Term::BinOp(target, BinaryOp::Assign | BinaryOp::Update | BinaryOp::UpdateMath(_), value) => {
                of_target.add(target);
                vec![value]
            }
            Term::Id | Term::Recurse | Term::Num(_) | Term::Break(_) | Term::Var(_) | Term::Arr(None) => Vec::new(),
            Term::Str(_, parts) => {
                parts.iter_mut().filter_map(|part| if let StrPart::Term(it) = part { Some(it) } else { None }).collect()
            }
            Term::Arr(Some(inner)) | Term::Neg(inner) | Term::Label(_, inner) => vec![inner],
            Term::Obj(fields) => fields.iter_mut().flat_map(|(name, value)| [name].into_iter().chain(value)).collect(),
            Term::BinOp(left, _, right) => vec![left, right],
            Term::Fold(_, source, _, steps) => steps.iter_mut().chain([&mut **source]).collect(),
            Term::TryCatch(body, handler) => [body].into_iter().chain(handler).map(Box::as_mut).collect(),
            Term::IfThenElse(branches, other) => {
                branches.iter_mut().flat_map(|(test, then)| [test, then]).chain(other.as_deref_mut()).collect()
            }
            Term::Def(definitions, rest) => {
                definitions.iter_mut().map(|it| &mut it.body).chain([&mut **rest]).collect()
            }
            Term::Call(_, arguments) => arguments.iter_mut().collect(),
            Term::Path(start, Path(steps)) => {
                let operands = steps.iter_mut().flat_map(|(step, _)| match step {
                    Part::Index(index) => [Some(index), None],
                    Part::Range(from, to) => [from.as_mut(), to.as_mut()],
                });
                operands.flatten().chain([&mut **start]).collect()
            }
        };
        below.into_iter().for_each(|term| self.add(term));
    }
}

/// Makes a term pass its results through a guard. With `if`, it stays usable as a path.
fn guard_output<'a>(term: &mut Code<'a>, guard: &'a str) {
    let guard = Term::IfThenElse(vec![(Term::Call(guard, Vec::new()), Term::Id)], None);
    *term = Term::BinOp(std::mem::take(term).into(), BinaryOp::Pipe(None), guard.into());
}

/// Returns true for a constant that no large value equals.
fn is_empty(term: &Code<'_>) -> bool {
    match term {
        Term::Call("null" | "true" | "false", _) | Term::Arr(None) => true,
        Term::Str(None, parts) => parts.is_empty(),
        Term::Obj(fields) => fields.is_empty(),
        _ => false,
    }
}
