//! The functions that need more than their arguments: aggregates, `OVER`, plugins, the caller and the clock.

use super::deferred::{Deferred, DeferredKind, OverFunction};
use super::items::sort_key;
use super::scope::{Clause, GroupWindow, Resolver};
use super::{refuse, refuse_if, span_of};
use crate::bind::{self, Tags, Typed};
use crate::columns::merged_tags;
use crate::error::Locate;
use crate::exprs::{TRUE, untyped};
use crate::syntax::{WINDOW_FUNCTIONS, refers_to, single_ident};
use crate::{Place, Signature, SqlError, Stage};
use sql_expr::{Expr, Type, Value};
use sql_plan::{AggregateCall, RecordPart};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, WindowFrameBound, WindowFrameUnits};
use sqlparser::tokenizer::Span;

/// Maximum number of earlier rows that a function with `OVER` keeps.
const MAX_PRECEDING: usize = 1000;

/// Returns the arguments of a call that has no clause, except perhaps `OVER`.
pub(super) fn plain_arguments(function: &ast::Function, span: Span) -> Result<Vec<&ast::Expr>, SqlError> {
    let ast::Function { parameters, args, within_group, filter, null_treatment, name: _, over: _, uses_odbc_syntax: _ } =
        function;
    refuse(
        span,
        &[
            (!matches!(parameters, FunctionArguments::None), "a second list of arguments"),
            (!within_group.is_empty(), "WITHIN GROUP for this function"),
            (filter.is_some(), "FILTER for this function"),
            (matches!(null_treatment, Some(ast::NullTreatment::IgnoreNulls)), "IGNORE NULLS"),
        ],
    )?;
    match args {
        FunctionArguments::None => Ok(Vec::new()),
        FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses })
            if clauses.is_empty() =>
        {
            positional(args, span)
        }
        _ => Err(SqlError::unsupported(span, "DISTINCT or another clause in the arguments of this function")),
    }
}

/// Returns the expressions of arguments. Fails for `*` and for a named argument.
pub(super) fn positional(arguments: &[FunctionArg], span: Span) -> Result<Vec<&ast::Expr>, SqlError> {
    let values = arguments.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Ok(value),
        FunctionArg::Unnamed(_) => Err(SqlError::unsupported(span, "`*` as an argument of this function")),
        _ => Err(SqlError::unsupported(span, "a named argument")),
    });
    values.collect()
}

impl<'a> Resolver<'_, 'a> {
    /// Binds a call, unless it is of an ordinary function.
    pub(super) fn function(&mut self, function: &ast::Function, guard: &[Expr]) -> Result<Option<Typed>, SqlError> {
        let Some(written) = single_ident(&function.name) else { return Ok(None) };
        let name = written.value.to_ascii_lowercase();
        let span = written.span;
        if let Some(window) = &function.over {
            return self.over(function, &name, window, span).map(Some);
        }
        // A function plugin hides a built-in function with the same name.
        let plugins = &self.planner.request.catalog.functions;
        if let Some((name, signature)) = plugins.iter().find(|(name, _)| refers_to(written, name)) {
            return self.plugin(name, signature, &plain_arguments(function, span)?, guard, span).map(Some);
        }
        let value = match name.as_str() {
            _ if bind::is_aggregate(&name) => return self.group_aggregate(function, &name, span).map(Some),
            "unnest" => return self.unnest(&plain_arguments(function, span)?, guard, span).map(Some),
            "row_number" | "lag" => Err(format!("{name} needs OVER (PARTITION BY … ORDER BY …)")),
            "current_user" | "session_user" => self.caller("current_user", &Type::Text, &RecordPart::CallerName),
            "current_principal" => self.caller(&name, &Type::Text, &RecordPart::CallerPrincipal),
            "current_groups" => self.caller(&name, &Type::array(Type::Text), &RecordPart::CallerGroups),
            "now" | "current_timestamp" => self.now(&name, &Type::TimestampTz),
            "localtimestamp" => self.now(&name, &Type::Timestamp),
            "current_date" => self.now(&name, &Type::Date),
            "current_time" | "localtime" => self.now(&name, &Type::Time),
            "proctime" => self.processing_time(span),
            _ => return self.group_window_column(function, &name.to_ascii_uppercase(), span),
        };
        let value = value.at(span)?;
        // The functions that have not returned above take no arguments.
        match plain_arguments(function, span)?.first() {
            Some(argument) => Err(SqlError::at(span_of(argument), format!("{name} takes no arguments"))),
            None => Ok(Some(value)),
        }
    }

    /// Returns the scope for the arguments of an aggregate, or for `OVER`.
    fn within(&mut self, clause: Clause) -> Resolver<'_, 'a> {
        let sees_aliases = self.sees_aliases && clause != Clause::InAggregate;
        Resolver { planner: self.planner, frame: self.frame, clause, sees_aliases }
    }

    /// Returns the column that stands for a call until it has its operator.
    fn defer(&mut self, name: &str, ty: Type, tags: Tags, deferred: Deferred) -> Typed {
        let id = self.frame.defer(name, ty, tags, deferred, &mut self.planner.columns);
        bind::without_sort_value(self.planner.columns.typed(id))
    }

    /// Binds a function that tells who has sent the request.
    fn caller(&mut self, name: &str, ty: &Type, part: &RecordPart) -> Result<Typed, String> {
        if let Place::Topic | Place::Attached { stage: Stage::Follow, .. } = self.planner.request.place {
            return Err(format!(
                "{name} needs a caller, which only ad hoc queries and the stages produce and fetch have"
            ));
        }
        let record = self.frame.names.record.ok_or(format!("{name} is known only in a SELECT that reads a topic"))?;
        let id = self.planner.further_part(record, name, ty, part);
        Ok(self.planner.columns.typed(id))
    }

    /// Binds a function for the current time, which only an ad hoc query has.
    fn now(&self, name: &str, ty: &Type) -> Result<Typed, String> {
        let message = format!("{name} would give another result when a record is read again; use _timestamp");
        let now = Value::TimestampTz(self.planner.request.settings.now.ok_or(message)?.saturating_mul(1000));
        bind::cast(Typed::constant(now, Type::TimestampTz), ty, self.planner.zone())
    }

    fn processing_time(&mut self, span: Span) -> Result<Typed, String> {
        let time =
            self.frame.names.first("_timestamp").ok_or("PROCTIME() stands for _timestamp, which these rows lack")?;
        let time = self.planner.columns.typed(time);
        let deferred = Deferred { kind: DeferredKind::ProcessingTime, inputs: vec![time.clone()], span };
        Ok(self.defer("proctime", time.ty, time.tags, deferred))
    }

    /// Binds `TUMBLE_START` and its like.
    fn group_window_column(
        &mut self,
        function: &ast::Function,
        name: &str,
        span: Span,
    ) -> Result<Option<Typed>, SqlError> {
        let Some((kind, part @ ("START" | "END" | "ROWTIME"))) = name.split_once('_') else { return Ok(None) };
        if !WINDOW_FUNCTIONS.contains(&kind) {
            return Ok(None);
        }
        let mut arguments = Vec::new();
        for argument in plain_arguments(function, span)? {
            arguments.push(bind::bind(argument, &mut self.within(Clause::InAggregate))?.expr);
        }
        let is_same =
            |call: &&GroupWindow| self.clause != Clause::Where && call.function == kind && call.arguments == arguments;
        let Some(GroupWindow { window, .. }) = self.frame.group_window.as_ref().filter(is_same) else {
            return Err(SqlError::at(span, format!("{name} must follow GROUP BY {kind}(…) with the same arguments")));
        };
        Ok(Some(self.planner.columns.typed(match part {
            "START" => window.start,
            "END" => window.end,
            _ => window.last,
        })))
    }

    /// Binds the call of a function plugin, which runs only for the rows for which all of `guard` holds.
    fn plugin(
        &mut self,
        name: &str,
        signature: &Signature,
        arguments: &[&ast::Expr],
        guard: &[Expr],
        span: Span,
    ) -> Result<Typed, SqlError> {
        if arguments.len() != signature.arguments.len() {
            let types: Vec<_> = signature.arguments.iter().map(Type::to_string).collect();
            let message = format!("{name} takes the arguments ({}), but gets {}", types.join(", "), arguments.len());
            return Err(SqlError::at(span, message));
        }
        let mut inputs = vec![untyped(Expr::and(guard.to_vec()))];
        for (argument, ty) in arguments.iter().zip(&signature.arguments) {
            let value = bind::bind_guarded(argument, guard, self)?;
            let located = |error| SqlError::at(span_of(argument), format!("an argument of {name}: {error}"));
            inputs.push(bind::coerce(value, ty, self.planner.zone()).map_err(located)?);
        }
        self.planner.count_size(1, inputs.iter().map(|input| input.expr.size()).sum(), span)?;
        let tags = bind::result_tags(&inputs);
        let kind = DeferredKind::Plugin(name.to_owned(), signature.result.clone());
        Ok(self.defer(name, signature.result.sql_type(), tags, Deferred { kind, inputs, span }))
    }

    /// Binds `unnest` in the list after `SELECT`.
    fn unnest(&mut self, arguments: &[&ast::Expr], guard: &[Expr], span: Span) -> Result<Typed, SqlError> {
        let misplaced =
            || SqlError::at(span, "unnest can be in SELECT for one array; otherwise write FROM topic, UNNEST(…)");
        let ([array], Clause::Select, []) = (arguments, self.clause, guard) else { return Err(misplaced()) };
        let array = bind::bind(array, self)?;
        let (array, element) = self.planner.array(array, span)?;
        let tags = array.tags.clone();
        let value =
            self.defer("unnest", element, tags, Deferred { kind: DeferredKind::Unnest, inputs: vec![array], span });
        let arrays = self.frame.deferred.values().filter(|call| call.kind == DeferredKind::Unnest).count();
        if arrays == 1 { Ok(value) } else { Err(misplaced()) }
    }

    /// Binds an aggregate function without `OVER`.
    fn group_aggregate(&mut self, function: &ast::Function, name: &str, span: Span) -> Result<Typed, SqlError> {
        self.planner.refuse_if_attached(span, name)?;
        let problem = match self.clause {
            Clause::Where => "cannot be in WHERE; use HAVING",
            Clause::InAggregate => "cannot be within another one; use a subquery",
            Clause::From | Clause::On | Clause::GroupBy => "cannot be in FROM or GROUP BY; use a subquery",
            Clause::Select | Clause::Having | Clause::AfterSelect | Clause::InOver => {
                let (call, inputs, ty, tags) = self.within(Clause::InAggregate).aggregate(function, span)?;
                return Ok(self.defer(name, ty, tags, Deferred { kind: DeferredKind::Aggregate(call), inputs, span }));
            }
        };
        Err(SqlError::at(span, format!("the aggregate function {name} {problem}")))
    }

    /// Returns a call without its columns, its filter and its argument, and the type and the tags of its result.
    fn aggregate(
        &mut self,
        function: &ast::Function,
        span: Span,
    ) -> Result<(AggregateCall, Vec<Typed>, Type, Tags), SqlError> {
        let bound = bind::aggregate(function, self)?;
        let mut inputs = vec![bound.filter.unwrap_or(untyped(TRUE))];
        inputs.extend(bound.argument);
        self.planner.count_size(1, inputs.iter().map(|input| input.expr.size()).sum(), span)?;
        let call =
            AggregateCall { function: bound.function, argument: None, filter: None, is_distinct: bound.is_distinct };
        Ok((call, inputs, bound.ty, bound.tags))
    }

    /// Binds a function with `OVER`.
    fn over(
        &mut self,
        function: &ast::Function,
        name: &str,
        window: &ast::WindowType,
        span: Span,
    ) -> Result<Typed, SqlError> {
        self.planner.refuse_if_attached(span, "OVER")?;
        self.planner.count_size(crate::OPERATOR_COST, 0, span)?;
        if !matches!(self.clause, Clause::Select | Clause::AfterSelect) {
            return Err(SqlError::at(span, "a function with OVER cannot be here; use QUALIFY, or a subquery"));
        }
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = match window {
            ast::WindowType::WindowSpec(written) => written,
            ast::WindowType::NamedWindow(name) => {
                match self.frame.named_windows.iter().find(|it| refers_to(name, &it.0.value)) {
                    Some(ast::NamedWindowDefinition(_, ast::NamedWindowExpr::WindowSpec(defined))) => defined,
                    _ => return Err(SqlError::at(name.span, format!("no WINDOW clause defines `{}`", name.value))),
                }
            }
        };
        refuse(
            span,
            &[
                (window_name.is_some(), "a window that extends another one"),
                (order_by.is_empty(), "OVER without ORDER BY"),
            ],
        )?;

        let mut inner = self.within(Clause::InOver);
        let keys = partition_by.iter().chain(order_by.iter().map(|key| &key.expr));
        let mut inputs = keys.map(|key| bind::bind(key, &mut inner)).collect::<Result<Vec<_>, _>>()?;
        let order = order_by.iter().map(sort_key).collect::<Result<_, _>>()?;
        let (function, arguments, ty, tags) = inner.over_function(function, name, window_frame.as_ref(), span)?;
        inputs.extend(arguments);
        let kind = DeferredKind::Over { keys: partition_by.len(), order, function };
        Ok(self.defer(name, ty, tags, Deferred { kind, inputs, span }))
    }

    /// Returns a function with `OVER`, its arguments, and the type and the tags of its result.
    fn over_function(
        &mut self,
        function: &ast::Function,
        name: &str,
        frame: Option<&ast::WindowFrame>,
        span: Span,
    ) -> Result<(OverFunction, Vec<Typed>, Type, Tags), SqlError> {
        if bind::is_aggregate(name) {
            let (call, inputs, ty, tags) = self.aggregate(function, span)?;
            refuse_if(span, call.is_distinct, "DISTINCT with OVER")?;
            return Ok((OverFunction::Aggregate(call, self.preceding(frame, span)?), inputs, ty, tags));
        }
        match (name, plain_arguments(function, span)?.as_slice()) {
            ("row_number" | "lag", _) if frame.is_some() => {
                Err(SqlError::at(span, format!("{name} takes no ROWS or RANGE")))
            }
            ("row_number", []) => Ok((OverFunction::RowNumber, Vec::new(), Type::BigInt, Tags::new())),
            ("row_number", _) => Err(SqlError::at(span, "row_number takes no arguments")),
            ("lag", [value, rest @ ..]) if rest.len() <= 2 => {
                let offset = rest.first().map_or(Ok(1), |offset| self.earlier_rows(offset))?;
                // The value and its default need one type.
                let values = [value].into_iter().chain(rest.get(1)).map(|value| bind::bind_guarded(value, &[], self));
                let values = values.collect::<Result<_, _>>()?;
                let values = self
                    .planner
                    .unified(values)
                    .map_err(|error| SqlError::at(span, format!("the default of lag: {error}")))?;
                let ty = values.first().map_or(Type::Text, |value| value.ty.clone());
                let tags = merged_tags(values.iter().map(|value| &value.tags));
                Ok((OverFunction::Lag(offset), values, ty, tags))
            }
            ("lag", _) => Err(SqlError::at(span, "lag takes a value, and optionally a number of rows and a default")),
            _ => Err(SqlError::at(
                span,
                format!("{name} with OVER is not supported; row_number, lag and aggregates are"),
            )),
        }
    }

    /// Returns the number of earlier rows in the frame of an aggregate, or `None` for all of them.
    fn preceding(&mut self, frame: Option<&ast::WindowFrame>, span: Span) -> Result<Option<usize>, SqlError> {
        if let Some(ast::WindowFrame { units: WindowFrameUnits::Rows, start_bound, end_bound }) = frame
            && let None | Some(WindowFrameBound::CurrentRow) = end_bound
        {
            match start_bound {
                WindowFrameBound::Preceding(rows) => {
                    return rows.as_ref().map(|rows| self.earlier_rows(rows)).transpose();
                }
                WindowFrameBound::CurrentRow => return Ok(Some(0)),
                WindowFrameBound::Following(_) => {}
            }
        }
        let message = "an aggregate with OVER needs ROWS UNBOUNDED PRECEDING or ROWS n PRECEDING after its ORDER BY";
        Err(SqlError::at(
            span,
            format!("{message}; RANGE, GROUPS and other ends than the current row are not supported"),
        ))
    }

    /// Returns the value of a number of rows to look back.
    fn earlier_rows(&mut self, count: &ast::Expr) -> Result<usize, SqlError> {
        let rows = usize::try_from(self.planner.row_count(count)?).ok().filter(|rows| *rows <= MAX_PRECEDING);
        rows.ok_or_else(|| {
            SqlError::at(span_of(count), format!("a function can look back at most {MAX_PRECEDING} rows"))
        })
    }
}
