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
        for field in &other.message(theirs).fields {
            let message = import.plan.message(own);
            if message.form == Form::Object && message.numbered(field.number).is_none() {
                let field = Field { kind: import.kind(field.kind), visibility, ..field.clone() };
                import.plan.messages.get_mut(own).into_iter().for_each(|message| message.add(field.clone()));
            }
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
    /// Adds a field that its declaration lacks, unless it has the number. The field is optional, and gets another name if its own is taken.
    pub fn add(&mut self, mut field: Field) {
        let Err(at) = self.fields.binary_search_by_key(&field.number, |field| field.number) else { return };
        if self.by_name.contains_key(field.name.as_bytes()) {
            field.name = format!("{}#{}", field.name, field.number);
        }
        field.key = format!("\"{}\":", field.name).into_bytes().into();
        field.oneof = None;
        if field.shape == Shape::Required {
            field.shape = Shape::Optional;
        }
        self.by_name.values_mut().chain(&mut self.required).filter(|it| **it >= at).for_each(|it| *it += 1);
        self.by_name.insert(field.name.as_bytes().into(), at);
        self.fields.insert(at, field);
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
