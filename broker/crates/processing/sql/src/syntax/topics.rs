//! Finds the topics that a query names. It skips the forms that planning refuses.

use super::{EVENTS_QUOTE, SubqueryTest, conjuncts, refers_to, single_ident, value_subqueries};
use crate::NamedTopic;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, SetExpr, TableFactor};

/// Returns the topics of a query in the order of their first mention.
pub(crate) fn topics(query: &ast::Query) -> Vec<NamedTopic> {
    let mut finder = Finder::default();
    finder.query(query);
    finder.found
}

#[derive(Default)]
struct Finder {
    /// The names that `WITH` has defined at the current place.
    defined: Vec<String>,
    found: Vec<NamedTopic>,
}

impl Finder {
    fn query(&mut self, query: &ast::Query) {
        let outer = self.defined.len();
        for definition in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.query(&definition.query);
            self.defined.push(definition.alias.name.value.clone());
        }
        let order = match &query.order_by {
            Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(order), .. }) => order.as_slice(),
            _ => &[],
        };
        self.body(&query.body, order);
        self.defined.truncate(outer);
    }

    fn body(&mut self, body: &SetExpr, order: &[ast::OrderByExpr]) {
        match body {
            SetExpr::Query(query) => self.query(query),
            SetExpr::SetOperation { left, right, .. } => {
                self.body(left, &[]);
                self.body(right, &[]);
            }
            SetExpr::Select(select) => {
                for from in &select.from {
                    self.joins(from);
                }
                for test in select.selection.iter().flat_map(conjuncts).filter_map(SubqueryTest::of) {
                    self.query(test.query);
                }
                for value in value_subqueries(select, order) {
                    self.query(value.query);
                }
            }
            _ => {}
        }
    }

    fn joins(&mut self, from: &ast::TableWithJoins) {
        for factor in [&from.relation].into_iter().chain(from.joins.iter().map(|join| &join.relation)) {
            match factor {
                TableFactor::Table { name, args: None, .. } if let Some(name) = single_ident(name) => self.name(name),
                TableFactor::Table { name, .. } if super::is_series(name) => {}
                TableFactor::Table { args: Some(arguments), .. } => match arguments.args.first() {
                    Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Identifier(name)))) => self.name(name),
                    Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Subquery(query)))) => self.query(query),
                    _ => {}
                },
                TableFactor::Derived { subquery, .. } => self.query(subquery),
                TableFactor::NestedJoin { table_with_joins, .. } => self.joins(table_with_joins),
                _ => {}
            }
        }
    }

    /// Records a name, unless `WITH` has defined it. The argument of `APPLY_CHANGES` is always a topic.
    fn name(&mut self, name: &ast::Ident) {
        let is_defined =
            name.quote_style != Some(EVENTS_QUOTE) && self.defined.iter().any(|defined| refers_to(name, defined));
        if !is_defined && self.found.iter().all(|topic| topic.name != name.value) {
            let (line, column) = crate::error::position(name.span);
            self.found.push(NamedTopic { name: name.value.clone(), line, column });
        }
    }
}
