//! The list after `SELECT`, and the references to it in `GROUP BY` and `ORDER BY`.

use super::names::{ANY_FIELD, NESTED_FIELDS};
use super::scope::{Clause, Frame};
use super::{Entry, Relation, Role, refuse, span_of};
use crate::bind::{self, Typed};
use crate::dialect::Dialect;
use crate::error::Locate;
use crate::exprs::row_fields;
use crate::syntax::{ALL_FIELDS_QUOTE, Call, QueryClauses, SelectClauses, refers_to, single_ident, sorted_value};
use crate::{Planner, SqlError};
use sql_expr::Type;
use sql_expr::plan::SortKey;
use sqlparser::ast::{self, ExcludeSelectItem, Ident, OrderBySort, SelectItem, SelectItemQualifiedWildcardKind};
use sqlparser::tokenizer::Span;

/// A result of `SELECT` that is not computed yet.
pub(super) struct Item {
    pub name: String,
    pub value: Typed,
    pub role: Role,
    pub span: Span,
    is_from_star: bool,
}

/// Returns the direction of a key, without its column. Nulls count as the largest values, and in Flink as the smallest.
pub(crate) fn sort_key(key: &ast::OrderByExpr, dialect: Dialect) -> Result<SortKey, SqlError> {
    let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = key;
    refuse(
        span_of(expr),
        &[(with_fill.is_some(), "WITH FILL"), (matches!(sort, Some(OrderBySort::Using(_))), "USING")],
    )?;
    let is_descending = matches!(sort, Some(OrderBySort::Desc));
    Ok(SortKey {
        column: 0,
        is_descending,
        nulls_first: nulls_first.unwrap_or(is_descending != (dialect == Dialect::Flink)),
    })
}

/// Returns the name of a result without `AS`, if its expression suggests one.
fn implied_name(expr: &ast::Expr, frame: &Frame) -> Option<String> {
    let declared = |table, name: &Ident| {
        frame.names.find(table, name).ok().flatten().map_or(name.value.clone(), |entry| entry.name)
    };
    match expr {
        ast::Expr::Identifier(name) => Some(declared(None, name)),
        ast::Expr::CompoundIdentifier(path) => match path.as_slice() {
            [table, name] => Some(declared(Some(table), name)),
            _ => Some(path.last()?.value.clone()),
        },
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                ast::AccessExpr::Dot(ast::Expr::Identifier(field)) => Some(field.value.clone()),
                _ => None,
            });
            field.or_else(|| implied_name(root, frame))
        }
        ast::Expr::Nested(expr) | ast::Expr::Cast { expr, kind: _, data_type: _, format: _ } => {
            implied_name(expr, frame)
        }
        ast::Expr::Function(function) => Some(Call::of(function).name),
        ast::Expr::Subquery(query) if let ast::SetExpr::Select(select) = QueryClauses::of(query).rows => {
            match SelectClauses::of(select).items.first()? {
                SelectItem::UnnamedExpr(expr) => implied_name(expr, &Frame::default()),
                SelectItem::ExprWithAlias { alias, expr: _ } => Some(alias.value.clone()),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns `value` of `(value).*`.
fn before_star(expr: &ast::Expr) -> Option<ast::Expr> {
    let ast::Expr::CompoundFieldAccess { root, access_chain } = expr else { return None };
    match access_chain.split_last()? {
        (ast::AccessExpr::Dot(ast::Expr::Identifier(last)), earlier) if last.quote_style == Some(ALL_FIELDS_QUOTE) => {
            Some(match (&**root, earlier) {
                (ast::Expr::Nested(value), []) => ast::Expr::clone(value),
                _ => ast::Expr::CompoundFieldAccess { root: root.clone(), access_chain: earlier.to_vec() },
            })
        }
        _ => None,
    }
}

/// Gives a named result the place and the spelling of the column of `*` that its name means.
fn replace_in_star(items: &mut Vec<Item>, alias: &Ident) {
    let meant = items.iter().enumerate().filter(|(_, item)| item.is_from_star && refers_to(alias, &item.name));
    let Some((replaced, column)) = meant.min_by_key(|(_, item)| item.name != alias.value) else { return };
    let name = column.name.clone();
    let is_named = |item: &Item| item.role == Role::Aliased && item.name == alias.value;
    let Some((named, result)) = items.iter_mut().enumerate().find(|(_, item)| is_named(item)) else { return };
    result.name.clone_from(&name);
    // A result that is written before `*` keeps its place.
    items.swap(replaced.min(named), named);
    items.retain(|item| !(item.is_from_star && item.name == name));
}

/// Returns a test for the items that `name` refers to. If one has exactly its spelling, the others do not count.
fn name_matcher<'n>(items: &[Item], name: &'n Ident) -> impl Fn(&Item) -> bool + use<'n> {
    let has_exact = items.iter().any(|item| item.name == name.value);
    move |item| if has_exact { item.name == name.value } else { refers_to(name, &item.name) }
}

/// Returns the item with this name. Fails if the name refers to items with different values.
fn named_item<'i>(items: &'i [Item], name: &Ident) -> Result<Option<&'i Item>, SqlError> {
    let is_named = name_matcher(items, name);
    let mut named = items.iter().filter(|item| is_named(item));
    let first = named.next();
    if first.is_some_and(|first| named.any(|other| other.value.expr != first.value.expr)) {
        return Err(SqlError::at(name.span, format!("SELECT has several columns `{}`; use a number", name.value)));
    }
    Ok(first)
}

/// Returns the item with this number, from 1. Items after undeclared fields have none, because their count is unknown.
fn numbered_item<'i>(items: &'i [Item], number: &ast::ValueWithSpan) -> Result<&'i Item, SqlError> {
    let known = items.iter().take_while(|item| !matches!(item.role, Role::Undeclared(_))).count();
    let span = ast::Spanned::span(number);
    let position = number.to_string().parse::<usize>().ok().and_then(|number| number.checked_sub(1));
    if position.is_some_and(|position| position >= known) && known < items.len() {
        return Err(SqlError::at(span, "the columns of `*` have no numbers unless they are declared; write a name"));
    }
    let item = position.and_then(|position| items.get(position));
    item.ok_or_else(|| SqlError::at(span, format!("{number} is not the number of a column of SELECT")))
}

impl<'a> Planner<'a> {
    /// Binds the list after `SELECT`, and expands each `*`.
    pub(super) fn items(
        &mut self,
        frame: &mut Frame<'a>,
        list: &[SelectItem],
        span: Span,
    ) -> Result<Vec<Item>, SqlError> {
        let mut items = Vec::new();
        for (number, item) in (1..).zip(list) {
            match item {
                SelectItem::UnnamedExpr(expr) if let Some(value) = before_star(expr) => {
                    items.extend(self.star(
                        frame,
                        Some(&value),
                        &ast::WildcardAdditionalOptions::default(),
                        span_of(expr),
                    )?);
                }
                SelectItem::UnnamedExpr(expr) => {
                    let value = self.bind(frame, Clause::Select, expr)?;
                    let name = implied_name(expr, frame).unwrap_or(format!("column_{number}"));
                    items.push(Item { name, value, role: Role::Plain, span: span_of(expr), is_from_star: false });
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    let name = alias.value.clone();
                    let value = self.bind(frame, Clause::Select, expr)?;
                    self.quoted_names.extend(alias.quote_style.map(|_| name.clone()));
                    frame.aliases.push((name.clone(), value.clone()));
                    items.push(Item { name, value, role: Role::Aliased, span: alias.span, is_from_star: false });
                }
                SelectItem::Wildcard(options) => items.extend(self.star(frame, None, options, span)?),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(path), options) => {
                    let path: Option<Vec<_>> = path.0.iter().map(|part| part.as_ident().cloned()).collect();
                    let path = path.ok_or_else(|| SqlError::unsupported(span, "a call before `.*`"))?;
                    items.extend(self.star(frame, Some(&ast::Expr::CompoundIdentifier(path)), options, span)?);
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::Expr(value), options) => {
                    items.extend(self.star(frame, Some(value), options, span)?);
                }
                SelectItem::ExprWithAliases { .. } => return Err(SqlError::unsupported(span, "a list after AS")),
            }
        }
        // In `*, price * 2 AS price`, the result replaces the column.
        for item in list {
            if let SelectItem::ExprWithAlias { alias, expr: _ } = item {
                replace_in_star(&mut items, alias);
            }
        }
        if items.is_empty() { Err(SqlError::at(span, "SELECT has no columns left")) } else { Ok(items) }
    }

    /// Returns the item that `*` has for a column.
    fn star_item(&self, entry: &Entry, span: Span) -> Item {
        let role = if entry.is_undeclared() || entry.role == Role::Declared { entry.role.clone() } else { Role::Plain };
        Item { name: entry.name.clone(), value: self.columns.typed(entry.id), role, span, is_from_star: true }
    }

    /// Returns an item for each field of a row, or one for all fields of an undeclared object.
    fn fields_as_items(
        &mut self,
        frame: &mut Frame<'a>,
        written: &ast::Expr,
        span: Span,
    ) -> Result<Vec<Item>, SqlError> {
        let value = self.bind(frame, Clause::Select, written)?;
        let item = |name, value, role| Item { name, value, role, span, is_from_star: true };
        match &value.ty {
            Type::Row(_) => {
                Ok(row_fields(value).into_iter().map(|(name, field)| item(name, field, Role::Plain)).collect())
            }
            // Fields that the plan does not know can have no tags.
            Type::Any | Type::Json | Type::Map(_) if !value.tags.is_empty() => Err(SqlError::at(
                span,
                "`.*` would lose the tags of this column; name its fields, or declare it as a ROW",
            )),
            Type::Any | Type::Json | Type::Map(_) => Ok(vec![item(
                NESTED_FIELDS.to_owned(),
                bind::object_bytes(value).at(span)?,
                Role::Undeclared(Vec::new()),
            )]),
            other => Err(SqlError::at(
                span,
                format!("`.*` needs a topic, a row or an object, not a value of the type {other}"),
            )),
        }
    }

    /// Expands `*`, `table.*` or `column.*`, without the columns of `EXCEPT` and `EXCLUDE`. `otherwise` is its place if the
    /// parser has none.
    fn star(
        &mut self,
        frame: &mut Frame<'a>,
        owner: Option<&ast::Expr>,
        options: &ast::WildcardAdditionalOptions,
        otherwise: Span,
    ) -> Result<Vec<Item>, SqlError> {
        let ast::WildcardAdditionalOptions {
            wildcard_token,
            opt_ilike,
            opt_exclude,
            opt_except,
            opt_replace,
            opt_rename,
            opt_alias,
        } = options;
        let span = Some(wildcard_token.0.span).filter(|span| *span != Span::empty()).unwrap_or(otherwise);
        refuse(
            span,
            &[(opt_ilike.is_some(), "* ILIKE"), (opt_rename.is_some(), "* RENAME"), (opt_alias.is_some(), "* AS")],
        )?;
        if opt_replace.is_some() {
            return Err(SqlError::at(
                span,
                "* REPLACE is not supported; `*, … AS name` replaces the column of that name",
            ));
        }
        let table = match owner {
            Some(ast::Expr::Identifier(name)) => Some(name),
            Some(ast::Expr::CompoundIdentifier(path)) if let [name] = path.as_slice() => Some(name),
            _ => None,
        };
        let mut items = match (owner, table) {
            (_, Some(name))
                if !frame.names.has_table(name)
                    && frame.names.find(None, name)?.is_none()
                    && frame.names.open_objects(None, name).is_empty() =>
            {
                return Err(frame.names.unknown_table(name));
            }
            (Some(value), _) if !table.is_some_and(|name| frame.names.has_table(name)) => {
                self.fields_as_items(frame, value, span)?
            }
            _ => {
                let entries = frame.names.entries_of(table).filter(|entry| entry.role != Role::Pseudo);
                entries.map(|entry| self.star_item(entry, span)).collect()
            }
        };

        let excluded = match opt_exclude {
            None => &[],
            Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
            Some(ExcludeSelectItem::Multiple(names)) => names.as_slice(),
        };
        let excepted = opt_except.iter().flat_map(|ast::ExceptSelectItem { first_element, additional_elements }| {
            [first_element].into_iter().chain(additional_elements)
        });
        self.count_size(1, items.len() * 10, span)?;
        for name in excepted.map(Some).chain(excluded.iter().map(single_ident)) {
            let name = name.ok_or_else(|| SqlError::unsupported(span, "a name with a dot in EXCLUDE"))?;
            self.count_size(1, 0, name.span)?;
            let is_named = name_matcher(&items, name);
            let mut removed: Vec<_> = items.extract_if(.., |item| is_named(item)).map(|item| item.name).collect();
            let is_open = items.iter().any(|item| [ANY_FIELD, NESTED_FIELDS].contains(&item.name.as_str()));
            if removed.is_empty() && !is_open {
                if owner.is_some() && !table.is_some_and(|table| frame.names.has_table(table)) {
                    return Err(SqlError::at(name.span, format!("the row has no field `{}`", name.value)));
                }
                return Err(frame.names.unknown_column(table, name));
            }
            self.quoted_names.extend(name.quote_style.map(|_| name.value.clone()));
            // The undeclared fields must not bring the name back.
            removed.push(name.value.clone());
            removed.dedup();
            for item in &mut items {
                if let Role::Undeclared(except) = &mut item.role {
                    except.extend_from_slice(&removed);
                }
            }
        }
        Ok(items)
    }

    /// Binds a key of `GROUP BY` or `ORDER BY`, which can also be the name or the number of an item.
    pub(super) fn bind_key(
        &mut self,
        frame: &mut Frame<'a>,
        items: &[Item],
        clause: Clause,
        key: &ast::Expr,
    ) -> Result<Typed, SqlError> {
        let item = match key {
            ast::Expr::Value(number) => Some(numbered_item(items, number)?),
            // In GROUP BY, a column of the input hides an item with the same name.
            ast::Expr::Identifier(name)
                if clause != Clause::GroupBy || !matches!(frame.names.find(None, name), Ok(Some(_))) =>
            {
                named_item(items, name)?
            }
            _ => None,
        };
        let Some(item) = item else { return self.bind(frame, clause, key) };
        self.count_size(1, item.value.expr.size(), span_of(key))?;
        Ok(item.value.clone())
    }

    /// Binds the `ORDER BY` that follows a union or parentheses.
    pub(super) fn apply_order(
        &mut self,
        mut relation: Relation,
        order: &[ast::OrderByExpr],
    ) -> Result<Relation, SqlError> {
        let items: Vec<_> = relation.names.visible().map(|entry| self.star_item(entry, entry.span)).collect();
        let mut frame = Frame::new(relation.names.clone());
        for key in order {
            let value = self.bind_key(&mut frame, &items, Clause::From, sorted_value(key))?;
            let column = frame.compute(&mut relation.node, &value, None, &mut self.columns);
            relation.order.push(SortKey { column, ..sort_key(key, self.dialect)? });
        }
        Ok(relation)
    }
}
