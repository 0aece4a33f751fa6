//! Rewrites a file to its normal form: full names, sorted members, maps instead of their entries, and merged options.
//!
//! It is that of Confluent's registry, except where that has another meaning than the file. Messages keep their order, because records name them by
//! position.

use super::numbers;
use crate::SchemaError;
use crate::protobuf::names::{Names, ScopeId};
use crate::protobuf::plan::Kind;
use crate::protobuf::tree::{
    Block, Enum, Field, FieldType, File, Label, Message, SHARING_RANGES, Setting, Span, Syntax, Value,
};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

type Normalized = Result<(), SchemaError>;

/// What the normal form keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// The meaning of a text. The entries of maps go, because Java's serializer, which registers text, does not count them if it normalizes.
    Text,
    /// The meaning of a descriptor. The serializers that register one always count the entries of maps, so those before a message stay.
    Descriptor,
    /// What Confluent's registry keeps, and what a stored schema can have. It rounds numbers, sorts all constants, and
    /// drops the repeated values of options.
    Confluent,
}

/// Fails if a type is not defined.
pub fn normalize(names: &Names<'_>, file: &File, rules: Rules) -> Result<File, SchemaError> {
    let (mut file, resolver) =
        (file.clone(), Resolver { names, scope: ScopeId::default(), rules }.inside(&file.package));
    file.syntax = file.syntax.filter(|syntax| *syntax != Syntax::Proto2);
    for imports in [&mut file.imports, &mut file.public_imports, &mut file.option_imports] {
        imports.sort();
        imports.dedup();
    }
    resolver.message(&mut file.top)?;
    for service in &mut file.services {
        resolver.options(&mut service.options);
        for method in &mut service.methods {
            resolver.options(&mut method.options);
            method.types.iter_mut().try_for_each(|(name, _)| resolver.qualify(name))?;
        }
    }
    Ok(file)
}

/// The scope in which names are resolved.
#[derive(Clone, Copy)]
struct Resolver<'a> {
    names: &'a Names<'a>,
    scope: ScopeId,
    rules: Rules,
}

impl<'a> Resolver<'a> {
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
        let last = message.messages.iter().rposition(|nested| nested.entry_types().is_none());
        let later = message.messages.split_off(last.filter(|_| self.rules == Rules::Descriptor).unwrap_or(0));
        message.messages.extend(later.into_iter().filter(|nested| nested.entry_types().is_none()));
        let kept = message.messages.iter().map(|nested| self.inside(&nested.name).scope).into_set();
        self.fields(&mut message.fields, &kept)?;
        message.oneofs.retain(|oneof| !oneof.fields.is_empty());
        for oneof in &mut message.oneofs {
            self.options(&mut oneof.options);
            self.fields(&mut oneof.fields, &kept)?;
        }
        message.oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        for (spans, mut options) in take(&mut message.extensions) {
            self.options(&mut options);
            let statements = sorted_spans(vec![spans]);
            if statements.len() > SHARING_RANGES && !options.is_empty() {
                message.extensions.push((statements.concat(), options));
            } else {
                message.extensions.extend(statements.into_iter().map(|span| (span, options.clone())));
            }
        }
        message.extensions.sort_by(|one, other| one.0.cmp(&other.0));
        self.extends(&mut message.extends)?;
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
        extends.iter_mut().try_for_each(|extend| self.fields(&mut extend.fields, &BTreeSet::new()))
    }

    /// `kept` has the messages that stay declared. A field of any other entry becomes a map.
    fn fields(self, fields: &mut [Field], kept: &BTreeSet<ScopeId>) -> Normalized {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            // The default of bytes can look like a number, because it is stored without quotes.
            let is_bytes = matches!(&field.of, FieldType::Named(name) if name == "bytes");
            let is_default = |option: &Setting| !option.is_custom && option.name == "default";
            let default = field.options.iter().find(|it| is_default(it)).cloned();
            self.options(&mut field.options);
            if let Some(default) = default.filter(|_| is_bytes && self.rules != Rules::Confluent) {
                field.options.iter_mut().filter(|it| is_default(it)).for_each(|it| it.clone_from(&default));
            }
            match &mut field.of {
                FieldType::Group(body) => self.inside(&body.name).message(body)?,
                FieldType::Map(_, value) => self.qualify(value)?,
                FieldType::Named(name) if Kind::scalar(name).is_some() => {}
                FieldType::Named(name) => {
                    let (scope, ..) = self.names.find_type(self.scope, name)?;
                    if let Some((key, value)) = self.names.scope(scope).entry_types.filter(|_| !kept.contains(&scope)) {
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
        // The first constant is the default, and the first name of a number is the one that JSON has.
        let (mut ranks, mut numbers) = (BTreeMap::new(), BTreeSet::new());
        for (at, constant) in enumeration.constants.iter().enumerate().filter(|_| self.rules != Rules::Confluent) {
            ranks.insert(constant.name.clone(), (at > 0, !numbers.insert(constant.number)));
        }
        enumeration.constants.sort_by_cached_key(|constant| {
            let (is_later, is_alias) = ranks.get(&constant.name).copied().unwrap_or_default();
            (is_later, constant.number, is_alias, constant.name.clone())
        });
        enumeration.constants.iter_mut().for_each(|constant| self.options(&mut constant.options));
    }

    /// Sorts options by name. Those that an extension defines get its full name, and are merged unless it is repeated.
    fn options(self, options: &mut Vec<Setting>) {
        let mut by_name = BTreeMap::<(String, bool), (Vec<Setting>, Option<(Self, &Field)>)>::new();
        for option in take(options) {
            let extension = self.names.find_extension(self.scope, &option.name).filter(|_| option.is_custom);
            let name = extension.map(|(scope, field)| self.names.qualified(scope, &field.name));
            let (group, definition) =
                by_name.entry((name.unwrap_or_else(|| option.name.clone()), option.is_custom)).or_default();
            *definition = extension.map(|(scope, field)| (Self { scope, ..self }, field));
            group.push(option);
        }
        for ((mut name, _), (group, definition)) in by_name {
            let Some((resolver, field)) = definition else {
                options.extend(group);
                continue;
            };
            let is_respelled = self.rules != Rules::Confluent && group.iter().any(|option| option.name != name);
            if is_respelled && self.names.is_shadowed(self.scope, &name) {
                name.insert(0, '.');
            }
            let whole = |value| Setting { name: name.clone(), is_custom: true, path: Vec::new(), value };
            let values = Vec::from_iter(group.iter().map(Setting::aggregate));
            let values =
                if field.label == Some(Label::Repeated) { values } else { vec![resolver.merge(Some(field), values)] };
            // Between braces, the name of an extension is searched from another scope.
            let has_extension = group.iter().flat_map(|option| &option.path).any(|part| part.starts_with('('));
            if has_extension || self.rules != Rules::Confluent && values.iter().any(|it| resolver.has_rivals(field, it))
            {
                options.extend(group.into_iter().map(|option| Setting { name: name.clone(), ..option }));
            } else {
                options.extend(values.into_iter().map(whole));
            }
        }
        for option in options {
            match &mut option.value {
                Value::List(elements) => elements.iter_mut().for_each(|element| self.value(element)),
                value => self.value(value),
            }
        }
    }

    /// Returns the scope of the message or group that a field of this scope has.
    fn type_of(self, field: &Field) -> Option<Self> {
        match &field.of {
            FieldType::Named(name) => Some(Self { scope: self.names.find_type(self.scope, name).ok()?.0, ..self }),
            FieldType::Group(body) => Some(self.inside(&body.name)),
            FieldType::Map(..) => None,
        }
    }

    fn field(self, name: &str) -> Option<&'a Field> {
        self.names.scope(self.scope).fields.get(name).copied()
    }

    /// Returns true if the value of a field has what protoc accepts only in separate statements: two fields of a oneof, or a group by both its names.
    fn has_rivals(self, field: &Field, value: &Value) -> bool {
        let (Value::Map(entries), Some(inner)) = (value, self.type_of(field)) else { return false };
        let (mut oneofs, mut fields) = (BTreeSet::new(), BTreeSet::new());
        entries.iter().any(|(name, value)| {
            let group = || inner.field(&name.to_ascii_lowercase()).filter(|it| it.group().is_some());
            let Some(field) = inner.field(name).or_else(group) else { return false };
            let oneof = self.names.scope(inner.scope).oneofs.get(&*field.name);
            !fields.insert(&field.name) || oneof.is_some_and(|at| !oneofs.insert(at)) || inner.has_rivals(field, value)
        })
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
            return Value::List(all.filter(|it| self.rules != Rules::Confluent || seen.insert(it.clone())).collect());
        };
        let mut by_name = BTreeMap::<String, Vec<Value>>::new();
        for value in values.split_off(values.len() - messages) {
            let Value::Map(entries) = value else { continue };
            entries.into_iter().for_each(|(name, value)| by_name.entry(name).or_default().push(value));
        }
        let found = self.type_of(singular);
        let merge = |(name, values): (String, _)| {
            let field = found.and_then(|resolver| resolver.field(&name));
            (name, found.unwrap_or(self).merge(field, values))
        };
        Value::Map(by_name.into_iter().map(merge).collect())
    }

    fn value(self, value: &mut Value) {
        match value {
            Value::Text(_) => {}
            Value::Word(word) => *word = numbers::plain(word, self.rules).unwrap_or_else(|| take(word)),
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
                // Two spellings of an extension have become one.
                entries.dedup_by(|later, earlier| {
                    let is_same = later.0 == earlier.0;
                    if is_same {
                        let mut all = std::mem::replace(&mut earlier.1, Value::List(Vec::new())).into_elements();
                        all.extend_from_slice(later.1.elements());
                        earlier.1 = Value::List(all);
                    }
                    is_same
                });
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
