//! Adds to a plan the fields and messages that only another version has.

use super::plan::{Field, Form, Kind, Message, Plan, Shape, Visibility};
use crate::tagged::identity::{Pairs, each_pair};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

/// Adds to each message the fields of its partners whose numbers it lacks, and to the plan the messages without partners.
pub fn borrow(plan: &mut Plan, other: &Plan, pairs: &Pairs, visibility: Visibility) {
    let partners = each_pair(pairs).map(|(own, theirs)| (Kind::Message(theirs), own));
    let mut import = Import { known: partners.into_map(), open: Vec::new(), plan, other };
    for (own, theirs) in each_pair(pairs) {
        let mut added = Vec::new();
        for field in &other.message(theirs).fields {
            let message = import.plan.message(own);
            if message.form == Form::Object && message.numbered(field.number).is_none() {
                added.push(Field { kind: import.kind(field.kind), visibility, ..field.clone() });
            }
        }
        if let Some(message) = import.plan.messages.get_mut(own).filter(|_| !added.is_empty()) {
            message.add(added);
        }
    }
    for (id, _) in other.messages.iter().enumerate().filter(|(_, message)| message.form != Form::Entry) {
        import.kind(Kind::Message(id));
    }
    import.finish();
}

/// Copies types from one plan to another.
struct Import<'a> {
    plan: &'a mut Plan,
    other: &'a Plan,
    /// The positions in `plan` of the messages and enums of `other`.
    known: BTreeMap<Kind, usize>,
    /// The copied messages whose fields still have the types of `other`.
    open: Vec<usize>,
}

impl Import<'_> {
    fn kind(&mut self, kind: Kind) -> Kind {
        let (plan, other, open) = (&mut *self.plan, self.other, &mut self.open);
        let mut message = |id: usize| {
            plan.messages.push(Message { nested: Vec::new(), ..other.message(id).clone() });
            open.push(plan.messages.len() - 1);
            plan.messages.len() - 1
        };
        match kind {
            Kind::Message(id) => Kind::Message(*self.known.entry(kind).or_insert_with(|| message(id))),
            Kind::Group(id) => Kind::Group(*self.known.entry(Kind::Message(id)).or_insert_with(|| message(id))),
            Kind::Enum(id) => Kind::Enum(*self.known.entry(kind).or_insert_with(|| {
                plan.enums.push(other.enumeration(id).clone());
                plan.enums.len() - 1
            })),
            scalar => scalar,
        }
    }

    fn finish(mut self) {
        while let Some(id) = self.open.pop() {
            let kinds = Vec::from_iter(self.plan.message(id).fields.iter().map(|field| field.kind));
            let kinds = Vec::from_iter(kinds.into_iter().map(|kind| self.kind(kind)));
            let fields = self.plan.messages.get_mut(id).into_iter().flat_map(|message| &mut message.fields);
            fields.zip(kinds).for_each(|(field, kind)| field.kind = kind);
        }
    }
}

impl Message {
    /// Adds fields that its declaration lacks, unless it has their numbers. Each is optional, and gets another name if
    /// its own is taken.
    pub fn add(&mut self, added: Vec<Field>) {
        let mut taken = self.fields.iter().map(|field| field.number).into_set();
        for mut field in added.into_iter().filter(|field| taken.insert(field.number)) {
            if self.by_name.contains_key(field.name.as_bytes()) {
                field.name = format!("{}#{}", field.name, field.number);
            }
            field.key = format!("\"{}\":", field.name).into_bytes().into();
            field.oneof = None;
            if field.shape == Shape::Required {
                field.shape = Shape::Optional;
            }
            self.by_name.insert(field.name.as_bytes().into(), self.fields.len());
            self.fields.push(field);
        }

        // The positions change only once, because a schema can have some hundred thousand extensions.
        let unsorted = Vec::from_iter(self.fields.iter().map(|field| field.number));
        self.fields.sort_by_key(|field| field.number);
        for position in self.by_name.values_mut().chain(&mut self.required) {
            let number = unsorted.get(*position).copied().unwrap_or_default();
            *position = self.fields.partition_point(|field| field.number < number);
        }
    }

    /// Removes the added fields that are not wanted.
    pub fn retain_added(&mut self, is_wanted: impl Fn(&Field) -> bool) {
        let is_removed = |field: &Field| field.visibility != Visibility::Always && !is_wanted(field);
        while let Some(at) = self.fields.iter().rposition(is_removed) {
            self.fields.remove(at);
            self.by_name.retain(|_, it| *it != at);
            self.by_name.values_mut().chain(&mut self.required).filter(|it| **it > at).for_each(|it| *it -= 1);
        }
    }
}
