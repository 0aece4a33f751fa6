//! Chooses among the overloads of a function in the registry.

use super::builder::within_time_limit;
use super::coercion::{common_type_of, is_implicit};
use super::{Builder, Typed, result_tags};
use sql_expr::functions::{self, Function, Kind};
use sql_expr::time::Zone;
use sql_expr::{Operation, Type};

/// The parameters that an `ANY` argument fits best, the best one last.
const FOR_ANY: [Kind; 8] =
    [Kind::Array, Kind::Json, Kind::Int, Kind::BigInt, Kind::Double, Kind::Text, Kind::Numeric, Kind::TimestampTz];

/// An overload that accepts the arguments of a call.
struct Candidate {
    function: &'static Function,
    parameters: Vec<Type>,
    result: Type,
    score: Score,
}

/// How well an overload fits. Earlier fields decide, and more is better.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Whether an operator takes a literal as the type of its other operand.
    is_symmetric: bool,
    /// The arguments that need no cast.
    exact: usize,
    /// The arguments that are cast to the preferred type of their family.
    preferred: usize,
    /// Points for the parameters of `ANY` arguments.
    undeclared: usize,
    /// Points for the parameters of literals.
    literals: usize,
}

impl Builder<'_> {
    /// Applies the overload of a function that fits the arguments best.
    pub(crate) fn call_overload(self, name: &str, mut arguments: Vec<Typed>) -> Result<Typed, String> {
        if name == "substring" && has_pattern_and_escape(&arguments) {
            return Err("substring with a pattern of SIMILAR TO and an escape character is not supported; write \
                        positions as numbers, or use substring(text FROM 'regular expression')"
                .to_owned());
        }
        if let Some(ty) = type_of_undeclared(name, &arguments) {
            for argument in arguments.iter_mut().filter(|argument| argument.ty == Type::Any) {
                *argument = self.cast(argument.clone(), &ty)?;
            }
        }
        // Among overloads with the same score, the first one in the registry wins.
        let candidates = functions::overloads(name).filter_map(|function| Candidate::new(function, &arguments));
        let best = candidates.min_by_key(|candidate| std::cmp::Reverse(candidate.score));
        let Candidate { function, parameters, result, .. } = best.ok_or_else(|| no_overload(name, &arguments))?;
        let arguments = arguments.into_iter().zip(&parameters).map(|(argument, ty)| self.cast(argument, ty));
        let arguments = arguments.collect::<Result<Vec<_>, _>>()?;

        if function.strict && arguments.iter().any(Typed::is_null) {
            return Ok(Typed { ty: result, tags: result_tags(&arguments), ..Typed::null() });
        }
        // Preparing the call reports a wrong constant, such as a pattern, before any record is read.
        let constants: Vec<_> = arguments.iter().map(|argument| argument.expr.as_constant()).collect();
        let zone = self.zone.filter(|_| function.zoned);
        match within_time_limit(|| function.prepare(&constants, zone.map_or(Ok(Zone::UTC), Zone::named)?))? {
            Ok(_) => self.apply(Operation::Function(function.id(), zone.map(str::to_owned)), arguments, result),
            Err(error) => self.failure(error, result),
        }
    }
}

impl Candidate {
    /// Returns the candidate for an overload, if that accepts the arguments.
    fn new(function: &'static Function, arguments: &[Typed]) -> Option<Self> {
        let mut kinds = function.parameters.to_vec();
        if function.variadic && arguments.len() > kinds.len() {
            kinds.resize(arguments.len(), *kinds.last()?);
        }
        let element = element_type(&kinds, arguments).filter(|_| kinds.len() == arguments.len())?;
        let mut parameters = Vec::new();
        let mut score = Score::default();
        for (kind, Typed { ty, .. }) in kinds.iter().copied().zip(arguments) {
            let parameter = match (kind, ty) {
                (Kind::Anything, Type::Array(_)) if is_operator(function.name) => return None,
                (Kind::Anything, Type::Unknown | Type::Any | Type::Map(_)) => Type::Text,
                (Kind::Anything, _) | (Kind::AsJson, Type::Json) => ty.clone(),
                (Kind::Array, Type::Map(_)) if function.name == "cardinality" => ty.clone(),
                _ => Some(type_of(kind, &element)).filter(|parameter| is_implicit(ty, parameter))?,
            };
            score.add(function, kind, ty, &parameter);
            parameters.push(parameter);
        }
        score.is_symmetric = is_operator(function.name)
            && score.exact == 1
            && matches!(kinds.as_slice(), [a, b] if a == b)
            && arguments.iter().any(|argument| argument.ty == Type::Unknown);
        Some(Self { function, parameters, result: type_of(function.result, &element), score })
    }
}

impl Score {
    /// Adds the points for one argument.
    fn add(&mut self, function: &Function, kind: Kind, argument: &Type, parameter: &Type) {
        let is_preferred = matches!(kind, Kind::Double | Kind::TimestampTz | Kind::Interval);
        match (argument, kind) {
            (Type::Unknown, Kind::Text) => self.literals += 2,
            (Type::Unknown, _) => self.literals += usize::from(is_preferred || kind == Kind::Array),
            // In `substring(a, b)`, the field `b` is a position, and not a pattern.
            (Type::Any, Kind::Int) if function.name == "substring" => self.undeclared += FOR_ANY.len(),
            (Type::Any, _) => self.undeclared += FOR_ANY.iter().position(|it| *it == kind).map_or(0, |at| at + 1),
            (_, Kind::Anything | Kind::AsJson | Kind::Element | Kind::Array) => {}
            _ if argument.unconstrained() == *parameter => self.exact += 1,
            _ => self.preferred += usize::from(is_preferred),
        }
    }
}

/// Returns true if PostgreSQL takes these arguments of `substring` for a text, a pattern and its escape character.
fn has_pattern_and_escape(arguments: &[Typed]) -> bool {
    let is_text = |value: &Typed| matches!(value.ty, Type::Text | Type::Unknown) && !value.is_null();
    matches!(arguments, [text, pattern, escape] if text.ty != Type::Bytes && is_text(pattern) && is_text(escape))
}

/// Returns the type for `ANY` arguments where the best overload would narrow a number, or take it for a time.
fn type_of_undeclared(name: &str, arguments: &[Typed]) -> Option<Type> {
    match name {
        "mod" => Some(Type::NUMERIC),
        "&" | "|" | "#" => Some(Type::BigInt),
        "to_char" => {
            let format = arguments.get(1)?.expr.as_constant()?.as_text()?.to_uppercase();
            let has_time = ["YY", "MM", "MON", "DD", "HH"].iter().any(|pattern| format.contains(pattern));
            (format.contains(['0', '9']) && !has_time).then_some(Type::NUMERIC)
        }
        _ => None,
    }
}

/// Returns the type `T` of the parameters `T` and `T[]`.
fn element_type(kinds: &[Kind], arguments: &[Typed]) -> Option<Type> {
    let elements = kinds.iter().zip(arguments).filter_map(|(kind, argument)| match (kind, &argument.ty) {
        (Kind::Array, Type::Array(element)) => Some(Typed { ty: Type::clone(element), ..Typed::null() }),
        (Kind::Array, Type::Any) | (Kind::Element, _) => Some(argument.clone()),
        _ => None,
    });
    let common = common_type_of(&elements.collect::<Vec<_>>()).ok()?;
    // The elements of a literal keep all their digits.
    let has_literal =
        kinds.iter().zip(arguments).any(|(kind, value)| *kind == Kind::Array && value.ty == Type::Unknown);
    Some(if has_literal { common.unconstrained() } else { common })
}

/// Returns the type of a parameter or a result. `element` is the type `T` of the call.
pub(super) fn type_of(kind: Kind, element: &Type) -> Type {
    match kind {
        Kind::Boolean => Type::Boolean,
        Kind::SmallInt => Type::SmallInt,
        Kind::Int => Type::Integer,
        Kind::BigInt => Type::BigInt,
        Kind::Real => Type::Real,
        Kind::Double => Type::Double,
        Kind::Numeric => Type::NUMERIC,
        Kind::Text => Type::Text,
        Kind::Bytes => Type::Bytes,
        Kind::Date => Type::Date,
        Kind::Time => Type::Time,
        Kind::Timestamp => Type::Timestamp,
        Kind::TimestampTz => Type::TimestampTz,
        Kind::Interval => Type::Interval,
        Kind::Json => Type::Json,
        // A cast to `ANY` makes JSON of each value, and does not parse a text.
        Kind::AsJson => Type::Any,
        Kind::TextArray => Type::array(Type::Text),
        Kind::Anything | Kind::Element => element.clone(),
        Kind::Array => Type::array(element.clone()),
    }
}

pub(super) fn is_operator(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_lowercase())
}

/// Returns the message for a call that no overload accepts.
fn no_overload(name: &str, arguments: &[Typed]) -> String {
    let types: Vec<_> = arguments.iter().map(|argument| argument.clone().resolved().ty.to_string()).collect();
    let forms: Vec<_> = functions::overloads(name).map(Function::id).collect();
    if forms.is_empty() && name != "%" {
        format!("the operator {name} is not supported")
    } else if name == "+" && matches!(types.as_slice(), [a, b] if a == b && *a == Type::Text.to_string()) {
        "the operator + does not take texts; join them with ||, or cast them to numbers".to_owned()
    } else if is_operator(name) {
        format!("the operator {name} does not take {}; add a cast", types.join(" and "))
    } else {
        format!("there is no function {name}({}); there is {}", types.join(", "), forms.join(", or "))
    }
}
