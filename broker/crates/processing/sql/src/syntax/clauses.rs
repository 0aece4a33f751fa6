//! The parts of queries and of the items of `FROM` that the planner uses. All others are refused here.

use super::single_ident;
use crate::SqlError;
use sqlparser::ast::{self, GroupByExpr, OrderByKind, SetExpr, Spanned, TableFactor};
use sqlparser::tokenizer::Span;

/// Returns the first feature that is present.
fn first_present(features: &[(bool, &'static str)]) -> Option<&'static str> {
    features.iter().find(|(is_present, _)| *is_present).map(|(_, feature)| *feature)
}

fn refuse(span: Span, feature: Option<&str>) -> Result<(), SqlError> {
    feature.map_or(Ok(()), |feature| Err(SqlError::unsupported(span, feature)))
}

/// A query, with what follows its last `SELECT`.
#[derive(Clone, Copy)]
pub(crate) struct QueryClauses<'a> {
    pub definitions: Option<&'a ast::With>,
    pub rows: &'a SetExpr,
    pub order: &'a [ast::OrderByExpr],
    pub limit: Option<&'a ast::LimitClause>,
    pub first_rows: Option<&'a ast::Fetch>,
    unsupported: Option<&'static str>,
}

impl<'a> QueryClauses<'a> {
    pub fn of(query: &'a ast::Query) -> Self {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        let order = match order_by {
            None => Some(&[][..]),
            Some(ast::OrderBy { kind: OrderByKind::Expressions(order), interpolate: None }) => Some(order.as_slice()),
            Some(_) => None,
        };
        Self {
            definitions: with.as_ref(),
            rows: body,
            order: order.unwrap_or_default(),
            limit: limit_clause.as_ref(),
            first_rows: fetch.as_ref(),
            unsupported: first_present(&[
                (!locks.is_empty(), "FOR UPDATE or FOR SHARE"),
                (for_clause.is_some(), "FOR XML, JSON or BROWSE"),
                (settings.is_some(), "SETTINGS"),
                (format_clause.is_some(), "FORMAT"),
                (!pipe_operators.is_empty(), "the operator |>"),
                (order.is_none(), "ORDER BY with ALL or INTERPOLATE"),
            ]),
        }
    }

    /// Returns them, unless the query has a clause that is not supported.
    pub fn checked(self, span: Span) -> Result<Self, SqlError> {
        refuse(span, self.unsupported).map(|()| self)
    }

    pub fn is_limited(&self) -> bool {
        self.limit.is_some() || self.first_rows.is_some()
    }
}

/// One `SELECT`.
#[derive(Clone, Copy)]
pub(crate) struct SelectClauses<'a> {
    /// The place of its first word.
    pub span: Span,
    pub duplicates: Option<&'a ast::Distinct>,
    pub items: &'a [ast::SelectItem],
    pub sources: &'a [ast::TableWithJoins],
    /// The conditions of `WHERE`, `HAVING` and `QUALIFY`.
    pub row_condition: Option<&'a ast::Expr>,
    pub group_condition: Option<&'a ast::Expr>,
    pub window_condition: Option<&'a ast::Expr>,
    pub keys: &'a [ast::Expr],
    pub windows: &'a [ast::NamedWindowDefinition],
    unsupported: Option<&'static str>,
}

impl<'a> SelectClauses<'a> {
    pub fn of(select: &'a ast::Select) -> Self {
        let ast::Select {
            select_token,
            optimizer_hints,
            select_modifiers,
            top,
            exclude,
            into,
            lateral_views,
            prewhere,
            connect_by,
            group_by,
            cluster_by,
            distribute_by,
            sort_by,
            value_table_mode,
            flavor,
            distinct,
            projection,
            from,
            selection,
            having,
            named_window,
            qualify,
            // These only say in which order the clauses are written.
            top_before_distinct: _,
            window_before_qualify: _,
        } = select;
        let (keys, unsupported_keys) = match group_by {
            GroupByExpr::Expressions(keys, modifiers) => {
                (keys.as_slice(), (!modifiers.is_empty()).then_some("WITH after the keys of GROUP BY"))
            }
            GroupByExpr::All(_) => (&[][..], Some("GROUP BY ALL")),
        };
        let unsupported = first_present(&[
            (!optimizer_hints.is_empty() || select_modifiers.is_some(), "a hint after SELECT"),
            (top.is_some(), "TOP"),
            (exclude.is_some(), "EXCLUDE without `*`"),
            (into.is_some(), "INTO"),
            (!lateral_views.is_empty(), "LATERAL VIEW"),
            (prewhere.is_some(), "PREWHERE"),
            (!connect_by.is_empty(), "CONNECT BY"),
            (!cluster_by.is_empty(), "CLUSTER BY"),
            (!distribute_by.is_empty(), "DISTRIBUTE BY"),
            (!sort_by.is_empty(), "SORT BY"),
            (value_table_mode.is_some(), "SELECT AS"),
            (!matches!(flavor, ast::SelectFlavor::Standard), "FROM before SELECT"),
        ]);
        Self {
            span: select_token.0.span,
            duplicates: distinct.as_ref(),
            items: projection,
            sources: from,
            row_condition: selection.as_ref(),
            group_condition: having.as_ref(),
            window_condition: qualify.as_ref(),
            keys,
            windows: named_window,
            unsupported: unsupported.or(unsupported_keys),
        }
    }

    /// Returns them, unless the `SELECT` has a clause that is not supported.
    pub fn checked(self) -> Result<Self, SqlError> {
        refuse(self.span, self.unsupported).map(|()| self)
    }
}

/// A query that `WITH` names.
#[derive(Clone, Copy)]
pub(crate) struct Definition<'a> {
    pub name: &'a ast::Ident,
    /// Its name with those of its columns.
    pub names: &'a ast::TableAlias,
    pub query: &'a ast::Query,
}

impl<'a> Definition<'a> {
    /// Returns those of a `WITH`.
    pub fn all_of(with: &'a ast::With) -> Result<Vec<Self>, SqlError> {
        let ast::With { with_token, recursive, cte_tables } = with;
        refuse(with_token.0.span, recursive.then_some("WITH RECURSIVE"))?;
        let definition = |cte: &'a ast::Cte| {
            // `MATERIALIZED` changes no result.
            let ast::Cte { alias, query, from, materialized: _, closing_paren_token: _ } = cte;
            let name = alias_parts(alias)?.0;
            refuse(name.span, from.as_ref().map(|_| "FROM before SELECT"))?;
            Ok(Self { name, names: alias, query })
        };
        cte_tables.iter().map(definition).collect()
    }
}

/// Returns the name and the columns of `AS name (columns)`.
pub(crate) fn alias_parts(alias: &ast::TableAlias) -> Result<(&ast::Ident, Vec<&ast::Ident>), SqlError> {
    // `explicit` says whether `AS` is written.
    let ast::TableAlias { name, columns, at, explicit: _ } = alias;
    refuse(name.span, at.as_ref().map(|_| "AT after an alias"))?;
    let mut names = Vec::new();
    for ast::TableAliasColumnDef { name, data_type } in columns {
        refuse(name.span, data_type.as_ref().map(|_| "a type in an alias"))?;
        names.push(name);
    }
    Ok((name, names))
}

/// An item of `FROM`.
#[derive(Clone, Copy)]
pub(crate) struct Factor<'a> {
    pub kind: FactorKind<'a>,
    /// Its `AS name (columns)`.
    pub names: Option<&'a ast::TableAlias>,
    /// The time after `FOR SYSTEM_TIME AS OF`.
    pub as_of: Option<&'a ast::Expr>,
    /// Whether it has `WITH ORDINALITY`. Only arrays and series can have that.
    pub is_numbered: bool,
    pub span: Span,
}

#[derive(Clone, Copy)]
pub(crate) enum FactorKind<'a> {
    /// A topic, or a name from `WITH`.
    Named(&'a ast::Ident),
    /// A call that should be of a window function.
    Function(&'a ast::Ident, &'a [ast::FunctionArg]),
    Subquery {
        query: &'a ast::Query,
        is_lateral: bool,
    },
    Joins(&'a ast::TableWithJoins),
    Unnest(&'a ast::Expr),
    /// `generate_series`
    Series(&'a [ast::FunctionArg]),
}

impl<'a> Factor<'a> {
    /// `otherwise` is its place if the parser has none.
    pub fn of(factor: &'a TableFactor, otherwise: Span) -> Result<Self, SqlError> {
        let span = Some(factor.span()).filter(|span| *span != Span::empty()).unwrap_or(otherwise);
        let plain = |kind, alias: &'a Option<ast::TableAlias>| Self {
            kind,
            names: alias.as_ref(),
            as_of: None,
            is_numbered: false,
            span,
        };
        match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path,
                sample,
                index_directives,
                inheritance,
            } => {
                let kind = named_kind(name, args.as_ref(), span)?;
                let is_series = matches!(kind, FactorKind::Series(_));
                let as_of = match version {
                    None => None,
                    Some(ast::TableVersion::ForSystemTimeAsOf(time)) => Some(time),
                    Some(_) => return Err(SqlError::unsupported(span, "a version other than FOR SYSTEM_TIME AS OF")),
                };
                let unsupported = first_present(&[
                    (!with_hints.is_empty() || !index_directives.is_empty(), "a hint after a topic"),
                    (*with_ordinality && !is_series, "WITH ORDINALITY without UNNEST"),
                    (as_of.is_some() && is_series, "FOR SYSTEM_TIME AS OF after generate_series"),
                    (!partitions.is_empty(), "PARTITION after a topic"),
                    (json_path.is_some(), "a path after a topic"),
                    (sample.is_some(), "TABLESAMPLE"),
                    (inheritance.is_some(), "ONLY"),
                ]);
                refuse(span, unsupported)?;
                Ok(Self { as_of, is_numbered: *with_ordinality, ..plain(kind, alias) })
            }
            TableFactor::Derived { lateral, subquery, alias, sample } => {
                refuse(span, sample.as_ref().map(|_| "TABLESAMPLE"))?;
                Ok(plain(FactorKind::Subquery { query: subquery, is_lateral: *lateral }, alias))
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                Ok(plain(FactorKind::Joins(table_with_joins), alias))
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset, with_offset_alias, with_ordinality } => {
                refuse(span, (*with_offset || with_offset_alias.is_some()).then_some("WITH OFFSET"))?;
                let [array] = array_exprs.as_slice() else {
                    return Err(SqlError::unsupported(span, "UNNEST of several arrays"));
                };
                Ok(Self { is_numbered: *with_ordinality, ..plain(FactorKind::Unnest(array), alias) })
            }
            TableFactor::MatchRecognize { .. } => {
                let advice = "compare a row with earlier ones by lag(…) OVER, or write an aggregate plugin";
                Err(SqlError::at(span, format!("MATCH_RECOGNIZE is not supported; {advice}")))
            }
            TableFactor::Pivot { .. } | TableFactor::Unpivot { .. } => {
                Err(SqlError::unsupported(span, "PIVOT or UNPIVOT"))
            }
            _ => Err(SqlError::unsupported(span, "a table function other than UNNEST and the windows")),
        }
    }

    /// Returns true if its rows are the elements of an array or a series, which it computes from the rows on its left.
    pub fn has_elements(&self) -> bool {
        matches!(self.kind, FactorKind::Unnest(_) | FactorKind::Series(_))
    }
}

fn named_kind<'a>(
    name: &'a ast::ObjectName,
    arguments: Option<&'a ast::TableFunctionArgs>,
    span: Span,
) -> Result<FactorKind<'a>, SqlError> {
    let name = single_ident(name)
        .ok_or_else(|| SqlError::at(span, "put the whole name of the topic in one pair of quotes"))?;
    let Some(ast::TableFunctionArgs { args, settings }) = arguments else { return Ok(FactorKind::Named(name)) };
    refuse(span, settings.as_ref().map(|_| "SETTINGS"))?;
    let is_series = name.value.eq_ignore_ascii_case("generate_series");
    Ok(if is_series { FactorKind::Series(args) } else { FactorKind::Function(name, args) })
}

/// Returns the expression of a key of `ORDER BY`. [`crate::analyze::sort_key`] reads its other parts.
pub(crate) fn sorted_value(key: &ast::OrderByExpr) -> &ast::Expr {
    let ast::OrderByExpr { expr, options: _, with_fill: _ } = key;
    expr
}
