//! The list after `SELECT`, and the references to it in `GROUP BY` and `ORDER BY`.

use super::scope::{Clause, Frame};
use super::{Entry, Relation, Role, refuse, refuse_if, span_of};
use crate::bind::Typed;
use crate::syntax::{refers_to, single_ident};
use crate::{Planner, SqlError};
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

/// Returns the direction of a key, without its column. Nulls count as the largest values.
pub(crate) fn sort_key(key: &ast::OrderByExpr) -> Result<SortKey, SqlError> {
    let ast::OrderByExpr { expr, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = key;
    refuse(
        span_of(expr),
        &[(with_fill.is_some(), "WITH FILL"), (matches!(sort, Some(OrderBySort::Using(_))), "USING")],
    )?;
    let is_descending = matches!(sort, Some(OrderBySort::Desc));
    Ok(SortKey { column: 0, is_descending, nulls_first: nulls_first.unwrap_or(is_descending) })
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
        ast::Expr::Nested(expr) | ast::Expr::Cast { expr, .. } => implied_name(expr, frame),
        ast::Expr::Function(function) => Some(single_ident(&function.name)?.value.to_lowercase()),
        ast::Expr::Subquery(query) if let ast::SetExpr::Select(select) = &*query.body => {
            match select.projection.first()? {
                SelectItem::UnnamedExpr(expr) => implied_name(expr, &Frame::default()),
                SelectItem::ExprWithAlias { alias, .. } => Some(alias.value.clone()),
                _ => None,
            }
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
    let mut numbered = items.iter().take_while(|item| !matches!(item.role, Role::Undeclared(_)));
    let item = number.to_string().parse::<usize>().ok().and_then(|number| numbered.nth(number.checked_sub(1)?));
    item.ok_or_else(|| SqlError::at(number.span, format!("{number} is not the number of a column of SELECT")))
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
                SelectItem::UnnamedExpr(expr) => {
                    let value = self.bind(frame, Clause::Select, expr)?;
                    let name = implied_name(expr, frame).unwrap_or(format!("column_{number}"));
                    items.push(Item { name, value, role: Role::Plain, span: span_of(expr), is_from_star: false });
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    let name = alias.value.clone();
                    let value = self.bind(frame, Clause::Select, expr)?;
                    frame.aliases.push((name.clone(), value.clone()));
                    items.push(Item { name, value, role: Role::Aliased, span: alias.span, is_from_star: false });
                }
                SelectItem::Wildcard(options) => items.extend(self.star(frame, None, options)?),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options)
                    if single_ident(table).is_some() =>
                {
                    items.extend(self.star(frame, single_ident(table), options)?);
                }
                SelectItem::QualifiedWildcard(_, options) => {
                    return Err(SqlError::unsupported(options.wildcard_token.0.span, "`*` for the fields of a column"));
                }
                SelectItem::ExprWithAliases { .. } => return Err(SqlError::unsupported(span, "a list after AS")),
            }
        }
        // In `*, price * 2 AS price`, the result replaces the column.
        for item in list {
            if let SelectItem::ExprWithAlias { alias, .. } = item {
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

    /// Expands `*` or `table.*`, without the columns of `EXCEPT` and `EXCLUDE`.
    fn star(
        &mut self,
        frame: &Frame,
        table: Option<&Ident>,
        options: &ast::WildcardAdditionalOptions,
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
        let span = wildcard_token.0.span;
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
        if let Some(table) = table.filter(|table| !frame.names.has_table(table)) {
            let is_column = frame.names.find(None, table)?.is_some();
            refuse_if(table.span, is_column, "`*` for the fields of a column")?;
            return Err(frame.names.unknown_table(table));
        }

        let excluded = match opt_exclude {
            None => &[],
            Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
            Some(ExcludeSelectItem::Multiple(names)) => names.as_slice(),
        };
        let excepted = opt_except.iter().flat_map(|it| [&it.first_element].into_iter().chain(&it.additional_elements));
        let entries = frame.names.entries_of(table).filter(|entry| entry.role != Role::Pseudo);
        let mut items: Vec<_> = entries.map(|entry| self.star_item(entry, span)).collect();
        self.count_size(1, items.len() * 10, span)?;
        for name in excepted.map(Some).chain(excluded.iter().map(single_ident)) {
            let name = name.ok_or_else(|| SqlError::unsupported(span, "a name with a dot in EXCLUDE"))?;
            self.count_size(1, 0, name.span)?;
            let is_named = name_matcher(&items, name);
            let mut removed: Vec<_> = items.extract_if(.., |item| is_named(item)).map(|item| item.name).collect();
            if removed.is_empty() && items.iter().all(|item| item.name != super::names::ANY_FIELD) {
                return Err(frame.names.unknown_column(table, name));
            }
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
            let value = self.bind_key(&mut frame, &items, Clause::From, &key.expr)?;
            let column = frame.compute(&mut relation.node, &value, None, &mut self.columns);
            relation.order.push(SortKey { column, ..sort_key(key)? });
        }
        Ok(relation)
    }
}
