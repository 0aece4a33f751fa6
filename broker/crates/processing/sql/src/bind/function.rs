//! The syntax of calls, and of the functions that are written with keywords.

use super::walk::{BindError, unsupported};
use super::{Binder, Typed, aggregate, overload};
use crate::error::suggestion;
use sql_expr::functions;
use sqlparser::ast::{
    self, CeilFloorKind, DateTimeField, Expr as Ast, FunctionArg, FunctionArgExpr, FunctionArguments, TrimWhereField,
};

/// The scalar functions that are not in the registry.
const BUILT_IN: [&str; 7] = ["coalesce", "greatest", "if", "ifnull", "least", "nullif", "row"];
/// Aggregates whose results grow with their groups.
const UNSUPPORTED_AGGREGATES: [&str; 7] =
    ["array_agg", "collect_list", "collect_set", "json_agg", "jsonb_agg", "listagg", "string_agg"];
/// Functions of Flink and ksqlDB, and what replaces them. Their arguments or results differ, so they cannot be aliases.
const OF_OTHER_DIALECTS: [(&[&str], &str); 10] = [
    (&["date_format", "format_timestamp", "timestamptostring"], "to_char(time, 'YYYY-MM-DD HH24:MI')"),
    (&["year", "month", "day", "dayofmonth", "hour", "minute", "second"], "a call such as extract(hour FROM time)"),
    (&["from_unixtime", "to_timestamp_ltz"], "to_timestamp(seconds)"),
    (&["unix_timestamp"], "extract(epoch FROM time)"),
    (&["timestampadd", "timestampdiff", "datediff"], "time + INTERVAL '1' HOUR, or later - earlier"),
    (&["regexp_extract"], "(regexp_match(text, pattern))[group]"),
    (&["split_index"], "split_part(text, separator, number), which counts from 1"),
    (&["extractjsonfield", "json_value"], "text::json ->> 'field'"),
    (&["explode"], "unnest(array)"),
    (&["latest_by_offset", "topk"], "QUALIFY row_number() OVER (PARTITION BY … ORDER BY … DESC) <= 1"),
];

/// Returns the name of a called function in lower case.
pub(super) fn name(call: &ast::Function) -> String {
    crate::syntax::single_ident(&call.name).map_or_else(|| call.name.to_string(), |name| name.value.to_lowercase())
}

/// Returns the arguments of a call, and whether it has `DISTINCT`. Refuses the clauses that no function has.
pub(super) fn argument_list(call: &ast::Function) -> Result<(&[FunctionArg], bool), BindError> {
    if let Some(treatment) = &call.null_treatment {
        return Err(BindError::unsupported(&treatment.to_string()));
    } else if !call.within_group.is_empty() {
        return Err(BindError::unsupported("WITHIN GROUP"));
    } else if !matches!(call.parameters, FunctionArguments::None) {
        return Err(BindError::unsupported("a second list of arguments"));
    }
    match &call.args {
        FunctionArguments::None => Ok((&[], false)),
        FunctionArguments::Subquery(_) => Err(BindError::unsupported("a subquery as an argument")),
        FunctionArguments::List(list) => match list.clauses.first() {
            Some(clause) => Err(BindError::unsupported(&format!("`{:.200}` in a call", clause.to_string()))),
            None => Ok((&list.args, matches!(list.duplicate_treatment, Some(ast::DuplicateTreatment::Distinct)))),
        },
    }
}

pub(super) fn positional(argument: &FunctionArg) -> Result<&Ast, BindError> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        FunctionArg::Unnamed(_) => Err(BindError::unsupported("`*` as an argument, except in count(*),")),
        _ => Err(BindError::unsupported("a named argument")),
    }
}

/// Returns the arguments of a call, and refuses the clauses that only an aggregate can have.
pub(super) fn scalar_arguments(call: &ast::Function) -> Result<Vec<&Ast>, BindError> {
    let (arguments, is_distinct) = argument_list(call)?;
    let clauses = [("DISTINCT", is_distinct), ("FILTER", call.filter.is_some()), ("OVER", call.over.is_some())];
    match clauses.into_iter().find(|(_, is_there)| *is_there) {
        Some((clause, _)) => {
            Err(format!("{} is not an aggregate function, so it cannot have {clause}", name(call)).into())
        }
        None => arguments.iter().map(positional).collect(),
    }
}

/// Returns the name of a unit such as `HOUR` or `'hour'`.
pub(super) fn unit_name(field: &DateTimeField) -> String {
    match field {
        DateTimeField::Custom(name) => name.value.to_lowercase(),
        _ => field.to_string().to_lowercase(),
    }
}

impl Binder<'_> {
    pub fn function(&mut self, call: &ast::Function) -> Result<Typed, BindError> {
        let name = name(call);
        if aggregate::is_aggregate(&name) {
            return Err(format!("the aggregate function {name} is not allowed here").into());
        }
        let is_known = BUILT_IN.contains(&name.as_str()) || functions::overloads(&name).next().is_some();
        if !is_known || overload::is_operator(&name) {
            return Err(self.unknown_function(&name).into());
        }
        match (name.as_str(), scalar_arguments(call)?.as_slice()) {
            // These evaluate only some of their arguments, so the others need guards.
            ("coalesce" | "ifnull", arguments) => self.coalesce(&name, arguments),
            ("if", [condition, result, otherwise]) => self.case(None, &[(condition, result)], Some(otherwise)),
            ("if", _) => Err("if needs three arguments: a condition and two results".to_owned().into()),
            (_, arguments) => self.call(&name, arguments),
        }
    }

    /// Returns the message for a function that does not exist, with what to write instead.
    fn unknown_function(&self, name: &str) -> String {
        if UNSUPPORTED_AGGREGATES.contains(&name) {
            return format!("the aggregate `{name}` is not supported; keep one row for each value");
        }
        let advice = match OF_OTHER_DIALECTS.iter().find(|(foreign, _)| foreign.contains(&name)) {
            Some((_, ours)) => format!("; the functions are PostgreSQL's, so write {ours}"),
            None if matches!(name, "median" | "percentile" | "percentile_cont" | "percentile_disc") => {
                "; for an estimate, write approx_percentile(value, 0.5)".to_owned()
            }
            None => {
                let of_scope = self.scope.function_names();
                let mut names: Vec<_> = of_scope.iter().map(String::as_str).collect();
                names.extend(functions::all().map(|function| function.name));
                names
                    .extend(functions::ALIASES.iter().map(|(alias, _)| *alias).chain(BUILT_IN).chain(aggregate::NAMES));
                suggestion(name, names)
            }
        };
        format!("there is no function `{name}`{advice}")
    }

    /// Binds a call whose last argument is optional.
    pub fn call_with(&mut self, name: &str, arguments: &[&Ast], last: Option<&Ast>) -> Result<Typed, BindError> {
        self.call(name, &[arguments, last.as_slice()].concat())
    }

    /// Binds a function that has a syntax of its own, and refuses any other expression.
    pub fn keyword_function(&mut self, whole: &Ast) -> Result<Typed, BindError> {
        match whole {
            Ast::AtTimeZone { timestamp, time_zone } => self.call("timezone", &[time_zone, timestamp]),
            Ast::Extract { field, expr, .. } => self.call_with_unit("extract", field, expr),
            Ast::Ceil { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call("ceil", &[expr])
            }
            Ast::Floor { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call("floor", &[expr])
            }
            Ast::Floor { expr, field: CeilFloorKind::DateTimeField(unit) } => {
                self.call_with_unit("date_trunc", unit, expr)
            }
            Ast::Position { expr, r#in } => self.call("strpos", &[r#in, expr]),
            Ast::Substring { expr, substring_from, substring_for, shorthand, .. } => {
                // `substring(text FOR n)` begins at the first character.
                let start = Ast::value(ast::Value::Number("1".to_owned(), false));
                let from = substring_from.as_deref().or(substring_for.as_ref().map(|_| &start));
                let arguments: Vec<_> = [Some(&**expr), from, substring_for.as_deref()].into_iter().flatten().collect();
                self.call(if *shorthand { "substr" } else { "substring" }, &arguments)
            }
            Ast::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                self.call_with("overlay", &[expr, overlay_what, overlay_from], overlay_for.as_deref())
            }
            Ast::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    Some(TrimWhereField::Leading) => "ltrim",
                    Some(TrimWhereField::Trailing) => "rtrim",
                    Some(TrimWhereField::Both) | None => "btrim",
                };
                let mut arguments = vec![&**expr];
                arguments.extend(trim_characters.iter().flatten());
                self.call_with(name, &arguments, trim_what.as_deref())
            }
            _ => Err(unsupported(whole)),
        }
    }

    fn call_with_unit(&mut self, name: &str, unit: &DateTimeField, time: &Ast) -> Result<Typed, BindError> {
        let time = self.bind(time)?;
        Ok(self.builder().call(name, vec![Typed::text(&unit_name(unit)), time])?)
    }
}
