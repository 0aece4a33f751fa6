//! Finds the topics that a query names. It skips the forms that planning refuses.

use super::{
    Definition, EVENTS_QUOTE, Factor, FactorKind, QueryClauses, SelectClauses, SubqueryTest, conjuncts, refers_to,
    value_of, value_subqueries,
};
use crate::NamedTopic;
use sqlparser::ast::{self, SetExpr};
use sqlparser::tokenizer::Span;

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
        let QueryClauses { definitions, rows, order, .. } = QueryClauses::of(query);
        for definition in definitions.and_then(|with| Definition::all_of(with).ok()).unwrap_or_default() {
            self.query(definition.query);
            self.defined.push(definition.name.value.clone());
        }
        self.body(rows, order);
        self.defined.truncate(outer);
    }

    fn body(&mut self, body: &SetExpr, order: &[ast::OrderByExpr]) {
        match body {
            SetExpr::Query(query) => self.query(query),
            SetExpr::SetOperation { left, right, op: _, set_quantifier: _ } => {
                self.body(left, &[]);
                self.body(right, &[]);
            }
            SetExpr::Select(select) => {
                let select = SelectClauses::of(select);
                for from in select.sources {
                    self.joins(from);
                }
                for test in select.row_condition.into_iter().flat_map(conjuncts).filter_map(SubqueryTest::of) {
                    self.query(test.query);
                }
                for value in value_subqueries(&select, order) {
                    self.query(value.query);
                }
            }
            _ => {}
        }
    }

    fn joins(&mut self, ast::TableWithJoins { relation, joins }: &ast::TableWithJoins) {
        let joined = joins.iter().map(|ast::Join { relation, global: _, join_operator: _ }| relation);
        for factor in [relation].into_iter().chain(joined).filter_map(|factor| Factor::of(factor, Span::empty()).ok()) {
            match factor.kind {
                FactorKind::Named(name) => self.name(name),
                FactorKind::Function(_, arguments) => match arguments.first().map(value_of) {
                    Some(Ok(ast::Expr::Identifier(name))) => self.name(name),
                    Some(Ok(ast::Expr::Subquery(query))) => self.query(query),
                    _ => {}
                },
                FactorKind::Subquery { query, .. } => self.query(query),
                FactorKind::Joins(joins) => self.joins(joins),
                FactorKind::Unnest(_) | FactorKind::Series(_) => {}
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
