//! Reads options. Nothing has to define them.

use super::cursor::{Cursor, Parsed};
use crate::protobuf::tree::{Setting, Value};
use std::collections::BTreeMap;

/// Reads what follows the keyword `option`.
pub fn statement(cursor: &mut Cursor<'_>) -> Parsed<Setting> {
    let setting = setting(cursor)?;
    cursor.require(';').map(|()| setting)
}

/// Reads the options in brackets, if there are any.
pub fn in_brackets(cursor: &mut Cursor<'_>) -> Parsed<Vec<Setting>> {
    if cursor.take('[') { list(cursor, setting) } else { Ok(Vec::new()) }
}

fn setting(cursor: &mut Cursor<'_>) -> Parsed<Setting> {
    let is_custom = cursor.take('(');
    let name = cursor.dotted("the name of an option")?;
    if is_custom {
        cursor.require(')')?;
    }
    let mut path = Vec::new();
    loop {
        if cursor.take('(') {
            path.push(format!("({})", cursor.dotted("the name of an extension")?));
            cursor.require(')')?;
        } else if cursor.peek() == Some('.') {
            path.extend(cursor.dotted("a field")?.split('.').filter(|part| !part.is_empty()).map(str::to_owned));
        } else {
            break;
        }
    }
    cursor.require('=')?;
    // The normalized form has a level for each part of the path.
    let value = cursor.nested(path.len(), value)?;
    let name = if is_custom || path.is_empty() { &name } else { name.strip_suffix('.').unwrap_or(&name) };
    Ok(Setting { name: name.to_owned(), is_custom, path, value })
}

fn value(cursor: &mut Cursor<'_>) -> Parsed<Value> {
    if cursor.take('{') {
        cursor.in_value(|cursor| map(cursor, '}'))
    } else if cursor.take('<') {
        cursor.in_value(|cursor| map(cursor, '>'))
    } else if cursor.take('[') {
        cursor.nested(1, |cursor| list(cursor, value)).map(Value::List)
    } else if cursor.is_at_string() {
        cursor.string().map(Value::Text)
    } else {
        cursor.signed("a value").map(Value::Word)
    }
}

/// Reads elements with commas between them, and the closing bracket.
fn list<T>(cursor: &mut Cursor<'_>, element: fn(&mut Cursor<'_>) -> Parsed<T>) -> Parsed<Vec<T>> {
    let mut elements = Vec::new();
    while !cursor.take(']') {
        elements.push(element(cursor)?);
        if cursor.peek() != Some(']') && !cursor.take(',') {
            return Err(cursor.expected("`,` or `]`"));
        }
    }
    Ok(elements)
}

/// Reads up to the closing bracket: the name of an extension, or the URL of the type in an `Any`.
fn extension_or_url(cursor: &mut Cursor<'_>) -> Parsed<String> {
    let mut name = String::new();
    while name.is_empty() || !cursor.take(']') {
        match cursor.peek() {
            Some(sign) if "/~!$&()*+,;=%".contains(sign) && cursor.take(sign) => {
                name.push(sign);
            }
            _ => name.push_str(cursor.word("the name of an extension, and then `]`")?),
        }
    }
    Ok(name)
}

/// Reads the fields of a message. The values of a name that is repeated become one list.
fn map(cursor: &mut Cursor<'_>, closing: char) -> Parsed<Value> {
    let (mut entries, mut positions) = (Vec::<(String, Value)>::new(), BTreeMap::new());
    while !cursor.take(closing) {
        let name = if cursor.take('[') {
            format!("[{}]", extension_or_url(cursor)?)
        } else {
            cursor.word("the name of a field")?.to_owned()
        };
        if !cursor.take(':') && !matches!(cursor.peek(), Some('{' | '<' | '[')) {
            return Err(cursor.expected("`:`"));
        }
        let value = value(cursor)?;
        let position = *positions.entry(name.clone()).or_insert(entries.len());
        match entries.get_mut(position) {
            Some((_, Value::List(earlier))) => earlier.extend(value.into_elements()),
            Some((_, earlier)) => *earlier = Value::List([vec![earlier.clone()], value.into_elements()].concat()),
            None => entries.push((name, value)),
        }
        let _ = cursor.take(',') || cursor.take(';');
    }
    Ok(Value::Map(entries))
}
