//! Rewrites a file to the normal form of Confluent's registry: full names, sorted members, maps instead of their entries, and merged options.
//!
//! Messages keep their order, because records name them by position.

use crate::SchemaError;
use crate::protobuf::names::{Names, ScopeId};
use crate::protobuf::plan::Kind;
use crate::protobuf::tree::{Block, Enum, Field, FieldType, File, Label, Message, Setting, Span, Syntax, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

type Normalized = Result<(), SchemaError>;

/// Fails if a type is not defined.
pub fn normalize(names: &Names<'_>, file: &File) -> Result<File, SchemaError> {
    let (mut file, place) = (file.clone(), Place { names, scope: ScopeId::default() }.inside(&file.package));
    file.syntax = file.syntax.filter(|syntax| *syntax == Syntax::Proto3);
    for imports in [&mut file.imports, &mut file.public_imports] {
        imports.sort();
        imports.dedup();
    }
    place.message(&mut file.top)?;
    for service in &mut file.services {
        place.options(&mut service.options);
        for method in &mut service.methods {
            place.options(&mut method.options);
            method.types.iter_mut().try_for_each(|(name, _)| place.qualify(name))?;
        }
    }
    Ok(file)
}

/// The scope in which names are resolved.
#[derive(Clone, Copy)]
struct Place<'a> {
    names: &'a Names<'a>,
    scope: ScopeId,
}

impl<'a> Place<'a> {
    fn inside(self, name: &str) -> Self {
        Self { scope: self.names.declared(self.scope, name), ..self }
    }

    fn qualify(self, name: &mut String) -> Normalized {
        if Kind::scalar(name).is_none() {
            *name = format!(".{}", self.names.full_name(self.names.find_type(self.scope, name)?.0));
        }
        Ok(())
    }

    fn message(self, message: &mut Message) -> Normalized {
        message.reserved = sorted_spans(take(&mut message.reserved));
        self.options(&mut message.options);
        self.fields(&mut message.fields)?;
        message.oneofs.retain(|oneof| !oneof.fields.is_empty());
        for oneof in &mut message.oneofs {
            self.options(&mut oneof.options);
            self.fields(&mut oneof.fields)?;
        }
        message.oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        for (spans, mut options) in take(&mut message.extensions) {
            self.options(&mut options);
            message.extensions.extend(sorted_spans(vec![spans]).into_iter().map(|span| (span, options.clone())));
        }
        message.extensions.sort_by(|one, other| one.0.cmp(&other.0));
        self.extends(&mut message.extends)?;
        message.messages.retain(|nested| nested.entry_types().is_none());
        message.messages.iter_mut().try_for_each(|nested| self.inside(&nested.name).message(nested))?;
        message.enums.iter_mut().for_each(|it| self.inside(&it.name).enumeration(it));
        Ok(())
    }

    /// Joins the blocks that extend the same message.
    fn extends(self, extends: &mut Vec<Block>) -> Normalized {
        let mut positions = BTreeMap::new();
        for mut extend in take(extends).into_iter().filter(|extend| !extend.fields.is_empty()) {
            self.qualify(&mut extend.name)?;
            let position = *positions.entry(extend.name.clone()).or_insert(extends.len());
            match extends.get_mut(position) {
                Some(earlier) => earlier.fields.append(&mut extend.fields),
                None => extends.push(extend),
            }
        }
        extends.iter_mut().try_for_each(|extend| self.fields(&mut extend.fields))
    }

    fn fields(self, fields: &mut [Field]) -> Normalized {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            self.options(&mut field.options);
            match &mut field.of {
                FieldType::Group(body) => self.inside(&body.name).message(body)?,
                FieldType::Map(_, value) => self.qualify(value)?,
                FieldType::Named(name) if Kind::scalar(name).is_some() => {}
                FieldType::Named(name) => {
                    let (scope, ..) = self.names.find_type(self.scope, name)?;
                    if let Some((key, value)) = self.names.scope(scope).entry_types {
                        let mut value = value.to_owned();
                        Self { scope, ..self }.qualify(&mut value)?;
                        (field.label, field.of) = (None, FieldType::Map(key.to_owned(), value));
                    } else {
                        self.qualify(name)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn enumeration(self, enumeration: &mut Enum) {
        enumeration.reserved = sorted_spans(take(&mut enumeration.reserved));
        self.options(&mut enumeration.options);
        enumeration.constants.sort_by(|one, other| (one.number, &one.name).cmp(&(other.number, &other.name)));
        enumeration.constants.iter_mut().for_each(|constant| self.options(&mut constant.options));
    }

    /// Sorts options by name. Those that an extension defines get its full name, and are merged unless it is repeated.
    fn options(self, options: &mut Vec<Setting>) {
        let mut by_name = BTreeMap::<String, (Vec<Setting>, Option<(Self, &Field)>)>::new();
        for mut option in take(options) {
            let extension = self.names.find_extension(self.scope, &option.name).filter(|_| option.is_custom);
            if let Some((scope, field)) = extension {
                (option.name, option.value) = (self.names.qualified(scope, &field.name), option.aggregate());
                option.path.clear();
            }
            let (group, definition) = by_name.entry(option.name.clone()).or_default();
            *definition = extension.map(|(scope, field)| (Self { scope, ..self }, field));
            group.push(option);
        }
        for (name, (group, definition)) in by_name {
            match definition {
                Some((place, field)) if field.label != Some(Label::Repeated) => {
                    let value = place.merge(Some(field), group.into_iter().map(|option| option.value).collect());
                    options.push(Setting { name, is_custom: true, path: Vec::new(), value });
                }
                _ => options.extend(group),
            }
        }
        for option in options {
            match &mut option.value {
                Value::List(elements) => elements.iter_mut().for_each(|element| self.value(element)),
                value => self.value(value),
            }
        }
    }

    /// Merges the values that were given to one field: those of a repeated or unknown one add up, messages merge, and otherwise the last counts.
    fn merge(self, field: Option<&'a Field>, mut values: Vec<Value>) -> Value {
        let singular = field.filter(|field| field.label != Some(Label::Repeated));
        let messages = values.iter().rev().take_while(|value| matches!(value, Value::Map(_))).count();
        if values.len() == 1 || singular.is_some() && messages < 2 {
            return values.pop().unwrap_or(Value::List(Vec::new()));
        }
        let Some(singular) = singular else {
            let (all, mut seen) = (values.into_iter().flat_map(Value::into_elements), BTreeSet::new());
            return Value::List(all.filter(|value| seen.insert(value.clone())).collect());
        };
        let mut by_name = BTreeMap::<String, Vec<Value>>::new();
        for value in values.split_off(values.len() - messages) {
            let Value::Map(entries) = value else { continue };
            entries.into_iter().for_each(|(name, value)| by_name.entry(name).or_default().push(value));
        }
        let found =
            if let FieldType::Named(name) = &singular.of { self.names.find_type(self.scope, name).ok() } else { None };
        let merge = |(name, values): (String, _)| {
            let field = found.and_then(|(scope, ..)| self.names.scope(scope).fields.get(name.as_str()).copied());
            (name, Self { scope: found.map_or(self.scope, |it| it.0), ..self }.merge(field, values))
        };
        Value::Map(by_name.into_iter().map(merge).collect())
    }

    fn value(self, value: &mut Value) {
        match value {
            Value::Text(_) => {}
            Value::Word(word) => *word = plain_number(word).unwrap_or_else(|| take(word)),
            Value::List(elements) => {
                elements.iter_mut().for_each(|element| self.value(element));
                if let [only] = elements.as_mut_slice() {
                    *value = std::mem::replace(only, Value::List(Vec::new()));
                }
            }
            Value::Map(entries) => {
                entries.retain(|(_, value)| !value.elements().is_empty());
                for (name, value) in entries.iter_mut() {
                    self.value(value);
                    let extension = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
                    if let Some((scope, field)) = extension.and_then(|it| self.names.find_extension(self.scope, it)) {
                        *name = format!("[{}]", self.names.qualified(scope, &field.name));
                    }
                }
                entries.sort_by(|one, other| one.0.cmp(&other.0));
                entries.dedup_by(|later, earlier| later.0 == earlier.0);
            }
        }
    }
}

/// Returns a statement for each span.
fn sorted_spans(statements: Vec<Vec<Span>>) -> Vec<Vec<Span>> {
    let shortest = |span| match span {
        Span::Numbers(first, last) => vec![Span::Numbers(first, last.filter(|last| *last != first))],
        name => vec![name],
    };
    let mut statements: Vec<_> = statements.into_iter().flatten().map(shortest).collect();
    statements.sort();
    statements
}

/// Returns a number in decimal digits and without an exponent. Like Confluent's registry, it keeps three digits after the point.
fn plain_number(word: &str) -> Option<String> {
    let (sign, digits) = word.strip_prefix('-').map_or(("", word), |digits| ("-", digits));
    digits.chars().next().filter(|first| first.is_ascii_digit() || *first == '.')?;
    if let Some(hexadecimal) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        return Some(format!("{sign}{}", u128::from_str_radix(hexadecimal, 16).ok()?));
    }
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let magnitude = u128::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }).ok()?;
        return Some(format!("{}{magnitude}", if magnitude == 0 { "" } else { sign }));
    }
    let number = digits.trim_end_matches(['f', 'F', 'd', 'D']).parse::<f64>().ok().filter(|it| it.is_finite())?;
    // That registry reads a number as a float if this keeps its digits.
    let narrow = number as f32;
    let number = if narrow.to_string() == number.to_string() { narrow.into() } else { number };
    let shortest = number.to_string();
    let is_short = shortest.split_once('.').is_none_or(|(_, fraction)| fraction.len() <= 3);
    let rounded = format!("{number:.3}");
    Some(format!("{sign}{}", if is_short { &shortest } else { rounded.trim_end_matches('0').trim_end_matches('.') }))
}
