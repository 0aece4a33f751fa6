//! Finds the changes between two schemas that Confluent's registry calls incompatible.
//!
//! Messages are paired by their names without the package, and fields by their numbers. Each pair of messages is compared once. A field whose
//! message is in a reference is incompatible if that message is, which is known only at the end.

use super::plan::{Field, Kind, Message, Plan, Shape};
use super::tree::Label;
use crate::Incompatibility;
use crate::types::with_ancestors;
use itertools::Itertools as _;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

/// The positions of a message in the writer's and in the reader's plan. The two files are `None`.
type Pair = Option<(usize, usize)>;

pub fn incompatibilities(reader: &Plan, writer: &Plan) -> Vec<Incompatibility> {
    let mut comparison =
        Comparison { reader, writer, current: None, users: BTreeMap::new(), open: Vec::new(), found: Vec::new() };
    if reader.package != writer.package {
        let (new, old) = (&reader.package, &writer.package);
        let description = format!("the package is '{new}' in the reader's schema and '{old}' in the writer's");
        comparison.report("PACKAGE_CHANGED", "#/".to_owned(), description, None);
    }
    comparison.declarations(&writer.declared, &reader.declared);
    let mut next = 0;
    while let Some((old, new)) = comparison.open.get(next).copied() {
        (comparison.current, next) = (Some((old, new)), next + 1);
        comparison.message(writer.message(old), reader.message(new));
    }
    let Comparison { users, found, .. } = comparison;
    let faulty = found.iter().filter(|it| it.condition.is_none()).map(|it| it.place).collect();
    let broken = with_ancestors(faulty, users);
    found.into_iter().filter(|it| it.condition.is_none() || broken.contains(&it.condition)).map(|it| it.what).collect()
}

struct Finding {
    what: Incompatibility,
    place: Pair,
    /// It counts only if these messages are incompatible.
    condition: Pair,
}

struct Comparison<'a> {
    reader: &'a Plan,
    writer: &'a Plan,
    current: Pair,
    /// For each pair, those that declare or use it.
    users: BTreeMap<Pair, Vec<Pair>>,
    /// All pairs, in the order in which they are compared.
    open: Vec<(usize, usize)>,
    found: Vec<Finding>,
}

/// A field that both messages have.
struct Subject<'a> {
    location: String,
    /// Its full name and its number.
    name: String,
    old: &'a Field,
    new: &'a Field,
}

fn location(message: &Message, steps: &[&str]) -> String {
    let mut steps = message.local_name().split('.').chain(steps.iter().copied()).filter(|step| !step.is_empty());
    format!("#/{}", steps.join("/"))
}

fn oneof<'a>(message: &'a Message, field: &Field) -> Option<&'a str> {
    message.oneofs.get(field.oneof?).map(String::as_str)
}

/// Returns the location of a field, and its name for descriptions.
fn describe(message: &Message, field: &Field) -> (String, String) {
    let location = location(message, &[oneof(message, field).unwrap_or_default(), &field.number.to_string()]);
    (location, format!("{}.{} (number {})", message.local_name(), field.name, field.number))
}

impl Comparison<'_> {
    fn report(&mut self, kind: &'static str, location: String, description: String, condition: Pair) {
        self.found.push(Finding {
            what: Incompatibility { kind, location, description },
            place: self.current,
            condition,
        });
    }

    fn compare_later(&mut self, old: usize, new: usize) {
        let users = self.users.entry(Some((old, new))).or_default();
        self.open.extend(users.is_empty().then_some((old, new)));
        users.push(self.current);
    }

    fn declarations(&mut self, old: &[usize], new: &[usize]) {
        let new = new.iter().map(|id| (self.reader.message(*id).local_name(), *id)).into_map();
        for (id, message) in old.iter().map(|id| (*id, self.writer.message(*id))).collect::<Vec<_>>() {
            if let Some(other) = new.get(message.local_name()) {
                self.compare_later(id, *other);
            } else if !message.is_written_entry {
                let description =
                    format!("the reader's schema lacks the message {} of the writer's", message.local_name());
                self.report("MESSAGE_REMOVED", location(message, &[]), description, None);
            }
        }
    }

    fn message(&mut self, old: &Message, new: &Message) {
        self.joined_fields(old, new);
        // A oneof can be removed as a whole: with its name and all its fields.
        let survivors = old.fields.iter().filter(|field| new.numbered(field.number).is_some());
        let remaining =
            survivors.filter_map(|field| oneof(old, field)).chain(new.oneofs.iter().map(String::as_str)).into_set();
        for number in old.fields.iter().chain(&new.fields).map(|field| field.number).into_set() {
            let (kind, (location, name), rest) = match (old.numbered(number), new.numbered(number)) {
                (Some((_, before)), Some((_, after))) => {
                    let (location, name) = describe(new, after);
                    self.types(&Subject { location, name, old: before, new: after }, before, after);
                    continue;
                }
                (Some((_, field)), None) if oneof(old, field).is_some_and(|name| remaining.contains(name)) => (
                    "ONEOF_FIELD_REMOVED",
                    describe(old, field),
                    "is in a oneof of the writer's schema, and missing in the reader's",
                ),
                (Some((_, field)), None) if field.label == Some(Label::Required) => (
                    "REQUIRED_FIELD_REMOVED",
                    describe(old, field),
                    "is required in the writer's schema, and missing in the reader's",
                ),
                (None, Some((_, field))) if field.label == Some(Label::Required) => (
                    "REQUIRED_FIELD_ADDED",
                    describe(new, field),
                    "is required in the reader's schema, and missing in the writer's",
                ),
                _ => continue,
            };
            self.report(kind, location, format!("the field {name} {rest}"), None);
        }
        // A descriptor and an edition declare the message of a group, and the text of proto2 does not.
        let groups =
            new.fields.iter().filter_map(|field| if let Kind::Group(id) = field.kind { Some(id) } else { None });
        self.declarations(&old.nested, &Vec::from_iter(groups.chain(new.nested.iter().copied())));
    }

    /// Reports the reader's oneofs that have fields of which the writer can set several.
    fn joined_fields(&mut self, old: &Message, new: &Message) {
        let mut members = BTreeMap::<usize, Vec<(&str, Option<usize>)>>::new();
        for field in &new.fields {
            if let (Some(oneof), Some((_, before))) = (field.oneof, old.numbered(field.number)) {
                members.entry(oneof).or_default().push((&field.name, before.oneof));
            }
        }
        for (oneof, members) in members {
            let single = members.iter().filter(|(_, before)| before.is_none()).count();
            if single + members.iter().filter_map(|(_, before)| *before).into_set().len() > 1 {
                let kind = if single > 1 { "MULTIPLE_FIELDS_MOVED_TO_ONEOF" } else { "FIELD_MOVED_TO_EXISTING_ONEOF" };
                let oneof = new.oneofs.get(oneof).map_or("", String::as_str);
                let fields = members.iter().map(|(name, _)| *name).join(", ");
                let description = format!(
                    "the fields {fields:.500} are in the oneof {}.{oneof} of the reader's schema, but the writer can set several of them",
                    new.local_name()
                );
                self.report(kind, location(new, &[oneof]), description, None);
            }
        }
    }

    /// Compares the types of a field, or of the keys or values of its map.
    fn types(&mut self, subject: &Subject<'_>, old: &Field, new: &Field) {
        let (reader, writer) = (self.reader, self.writer);
        let kind = match (old.kind, new.kind) {
            _ if (old.shape == Shape::Map) != (new.shape == Shape::Map) => "FIELD_KIND_CHANGED",
            (Kind::Message(before), Kind::Message(after)) if old.shape == Shape::Map => {
                let parts = writer.message(before).fields.iter().zip(&reader.message(after).fields);
                return parts.for_each(|(old, new)| self.types(subject, old, new));
            }
            (Kind::Message(before), Kind::Message(after)) | (Kind::Group(before), Kind::Group(after)) => {
                if writer.message(before).local_name() == reader.message(after).local_name() {
                    return self.same_name(subject, before, after);
                }
                "FIELD_NAMED_TYPE_CHANGED"
            }
            (Kind::Message(_) | Kind::Group(_), _) | (_, Kind::Message(_) | Kind::Group(_)) => "FIELD_KIND_CHANGED",
            (before, after) if encoding(before) != encoding(after) => "FIELD_SCALAR_KIND_CHANGED",
            (before, _) if before.is_numeric() && old.label.zip(new.label).is_some_and(|(old, new)| old != new) => {
                "FIELD_NUMERIC_LABEL_CHANGED"
            }
            _ => return,
        };
        let (new, old) = (declaration(reader, subject.new), declaration(writer, subject.old));
        let description =
            format!("the field {} is {new} in the reader's schema and {old} in the writer's", subject.name);
        self.report(kind, subject.location.clone(), description, None);
    }

    /// Compares the messages of a field that have the same name.
    fn same_name(&mut self, subject: &Subject<'_>, old: usize, new: usize) {
        let message = self.reader.message(new);
        if !message.is_own || !self.writer.message(old).is_own {
            let description =
                format!("the field {} has the type {}, which has an incompatible change", subject.name, message.name);
            self.report("FIELD_NAMED_TYPE_CHANGED", subject.location.clone(), description, Some((old, new)));
        }
        self.compare_later(old, new);
    }
}

/// Returns the same kind for all scalars that can read each other.
pub const fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other,
    }
}

/// Returns the label and the type of a field.
fn declaration(plan: &Plan, field: &Field) -> String {
    let name = match field.kind {
        Kind::Message(entry) if field.shape == Shape::Map => {
            let parts = plan.message(entry).fields.iter().map(|part| declaration(plan, part)).join(", ");
            return format!("map<{parts}>");
        }
        Kind::Message(id) => &plan.message(id).name,
        Kind::Group(id) => &format!("group {}", plan.message(id).name),
        Kind::Enum(id) => &plan.enumeration(id).name,
        scalar => scalar.name(),
    };
    field.label.map_or_else(|| name.to_owned(), |label| format!("{} {name}", label.name()))
}
