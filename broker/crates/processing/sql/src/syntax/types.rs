//! Parses the types that PostgreSQL's grammar lacks: `ANY`, `TIMESTAMP_LTZ`, `TIMESTAMP WITH LOCAL TIME ZONE`,
//! `ARRAY<…>`, `MAP<…>`, `ROW<…>` and `STRUCT<…>`.

use sqlparser::ast::{ArrayElemTypeDef, DataType, MapBracketKind, StructBracketKind, StructField, TimezoneInfo};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;
use std::cell::Cell;

/// The state of the parser between the types within a type.
#[derive(Debug, Default)]
pub(super) struct TypeParser {
    /// The index of a token `>>` whose first half has closed a type.
    half_closed: Cell<Option<usize>>,
}

impl TypeParser {
    /// Parses the next type if it is one of these.
    pub fn parse(&self, parser: &mut Parser) -> Result<Option<DataType>, ParserError> {
        let [Token::Word(word), next] = parser.peek_tokens() else { return Ok(None) };
        self.half_closed.set(None);
        let name = word.to_string().to_uppercase();
        let mut parsed = match (name.as_str(), next) {
            ("ANY", _) => {
                parser.advance_token();
                DataType::AnyType
            }
            ("TIMESTAMP_LTZ", _) => {
                parser.advance_token();
                DataType::Timestamp(parser.parse_optional_precision()?, TimezoneInfo::Tz)
            }
            ("TIMESTAMP", _) if let Some(parsed) = parser.maybe_parse(with_local_zone)? => parsed,
            ("ARRAY" | "MAP" | "ROW" | "STRUCT", Token::Lt) | ("ROW", Token::LParen) => {
                self.composite(&name, parser)?
            }
            _ => return Ok(None),
        };
        while parser.consume_tokens(&[Token::LBracket, Token::RBracket]) {
            parsed = array(parsed);
        }
        Ok(Some(parsed))
    }

    /// Parses an array, a map or a row, from its name to its closing bracket.
    fn composite(&self, name: &str, parser: &mut Parser) -> Result<DataType, ParserError> {
        parser.advance_token();
        let close = if parser.next_token().token == Token::Lt { Token::Gt } else { Token::RParen };
        let parsed = match name {
            "ARRAY" => array(parser.parse_data_type()?),
            "MAP" => {
                let key = parser.parse_data_type()?;
                parser.expect_token(&Token::Comma)?;
                DataType::Map(Box::new(key), Box::new(parser.parse_data_type()?), MapBracketKind::AngleBrackets)
            }
            _ => DataType::Struct(parser.parse_comma_separated(field)?, StructBracketKind::AngleBrackets),
        };
        // The token `>>` closes two types. The inner one only notes it, and the outer one consumes it.
        if close != Token::Gt || parser.peek_token_ref().token != Token::ShiftRight {
            parser.expect_token(&close)?;
        } else if self.half_closed.replace(Some(parser.index())) == Some(parser.index()) {
            parser.advance_token();
        }
        Ok(parsed)
    }
}

fn with_local_zone(parser: &mut Parser) -> Result<DataType, ParserError> {
    parser.advance_token();
    let precision = parser.parse_optional_precision()?;
    parser.expect_keywords(&[Keyword::WITH, Keyword::LOCAL, Keyword::TIME, Keyword::ZONE])?;
    Ok(DataType::Timestamp(precision, TimezoneInfo::Tz))
}

fn array(element: DataType) -> DataType {
    DataType::Array(ArrayElemTypeDef::SquareBracket(Box::new(element), None))
}

fn field(parser: &mut Parser) -> Result<StructField, ParserError> {
    Ok(StructField {
        field_name: Some(parser.parse_identifier()?),
        field_type: parser.parse_data_type()?,
        options: None,
    })
}
