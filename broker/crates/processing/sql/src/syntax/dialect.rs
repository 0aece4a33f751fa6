//! PostgreSQL's grammar of expressions, with backticks and Flink's forms for time.

use super::types::TypeParser;
use sqlparser::ast::{DataType, Expr, UnaryOperator};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;
use std::any::TypeId;
use std::cell::Cell;

const POSTGRES: PostgreSqlDialect = PostgreSqlDialect {};

/// Maximum number of attempts to parse an operand. The parser backtracks, so the length of the text does not bound it.
const MAX_ATTEMPTS: usize = 100_000;

/// The dialect for parsing one text.
#[derive(Debug, Default)]
pub(super) struct QueryDialect {
    attempts: Cell<usize>,
    types: TypeParser,
    is_for_tokenizer: bool,
}

impl QueryDialect {
    pub fn for_tokenizer() -> Self {
        Self { is_for_tokenizer: true, ..Self::default() }
    }
}

macro_rules! enable {
    ($($feature:ident),* $(,)?) => {
        $(fn $feature(&self) -> bool {
            true
        })*
    };
}

impl Dialect for QueryDialect {
    fn dialect(&self) -> TypeId {
        POSTGRES.dialect()
    }

    fn is_identifier_start(&self, c: char) -> bool {
        c.is_alphabetic() || c == '_'
    }

    fn is_identifier_part(&self, c: char) -> bool {
        c.is_alphanumeric() || c == '_' || c == '$'
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        matches!(keyword, Keyword::EXISTS | Keyword::CASE | Keyword::CAST | Keyword::TRY_CAST | Keyword::NOT)
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        POSTGRES.get_next_precedence(parser)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        POSTGRES.prec_value(precedence)
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        self.attempts.set(self.attempts.get() + 1);
        if self.attempts.get() > MAX_ATTEMPTS {
            return Some(Err(ParserError::RecursionLimitExceeded));
        }
        // In PostgreSQL, a sign binds more tightly than `^`.
        if parser.consume_token(&Token::Minus) {
            let operand = parser.parse_subexpr(self.prec_value(Precedence::AtTz));
            return Some(operand.map(|operand| Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(operand) }));
        }
        // The parser would take these for columns, and report a missing operand at some later token or not at all.
        let clauses = [Keyword::FROM, Keyword::WHERE, Keyword::SELECT, Keyword::AND, Keyword::OR, Keyword::AS];
        let is_clause = clauses.into_iter().any(|keyword| parser.peek_keyword(keyword));
        // `BETWEEN SYMMETRIC -1 AND 1` would subtract from a column.
        let follows_between =
            matches!(&parser.get_current_token().token, Token::Word(it) if it.keyword == Keyword::BETWEEN);
        let is_modifier =
            follows_between && [Keyword::SYMMETRIC, Keyword::ASYMMETRIC].into_iter().any(|it| parser.peek_keyword(it));
        (is_clause || is_modifier).then(|| parser.expected("an expression", parser.peek_token()))
    }

    fn parse_data_type(&self, parser: &mut Parser) -> Option<Result<DataType, ParserError>> {
        self.types.parse(parser).transpose()
    }

    /// The tokenizer needs this for JSON's `?`, `?|` and `?&`. The parser would take `path` and `line` for types.
    fn supports_geometric_types(&self) -> bool {
        self.is_for_tokenizer
    }

    fn supports_string_literal_column_alias(&self, _explicit: bool) -> bool {
        false
    }

    fn supports_string_literal_table_alias(&self, _explicit: bool) -> bool {
        false
    }

    enable!(
        allow_extract_custom,
        allow_extract_single_quotes,
        supports_array_typedef_with_brackets,
        supports_bitwise_shift_operators,
        supports_comma_separated_trim,
        supports_cte_materialization,
        supports_filter_during_aggregation,
        supports_group_by_expr,
        supports_match_recognize,
        supports_nested_comments,
        supports_non_decimal_integer_literals,
        supports_notnull_operator,
        supports_numeric_literal_underscores,
        supports_order_by_all,
        supports_select_wildcard_except,
        supports_select_wildcard_exclude,
        supports_select_wildcard_replace,
        supports_string_escape_constant,
        supports_table_versioning,
        supports_tilde_like_match_operator,
        supports_unicode_string_literal,
    );
}
