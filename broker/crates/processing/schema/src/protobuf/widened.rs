//! A schema that also shows what a plugin must see to hide it: extensions, the fields of other versions, and the content of an `Any`.
//!
//! Invariant: the messages of the schema keep their positions, and the JSON of a value without such parts stays the same.

use super::borrow::borrow;
use super::plan::{Field, Form, Kind, Message, Plan, Visibility};
use super::{ANY, ProtobufSchema, types, value};
use crate::tagged::identity::{FieldOutline, Outline, RecordOutline, each_pair};
use crate::tagged::marks::FieldTags;
use crate::tagged::present::NewNames;
use crate::{Type, TypeId, Types, Unseen};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The plan of a schema with the fields and messages of its other versions.
#[derive(derive_more::Debug)]
#[debug("Widened")]
pub(crate) struct Widened {
    schema: ProtobufSchema,
    plan: Plan,
    hidden: value::Hidden,
}

impl Widened {
    pub fn of(schema: &ProtobufSchema) -> Self {
        Self {
            plan: schema.whole().clone(),
            schema: schema.with_plan(Plan::default(), Types::default()),
            hidden: value::Hidden::default(),
        }
    }

    /// Adds what only another version has.
    pub fn borrow(&mut self, version: &ProtobufSchema, outline: &Outline) {
        let pairs = self.outline().pairs(outline);
        // A message can have had another name. An `Any` of that time has it.
        for (own, theirs) in each_pair(&pairs) {
            self.plan.library.messages.entry(version.whole().message(theirs).name.clone()).or_insert(own);
        }
        borrow(&mut self.plan, version.whole(), &pairs, Visibility::IfSet);
    }

    pub fn outline(&self) -> Outline {
        outline(&self.plan)
    }

    /// Keeps of the added fields those that are selected or lead to one that is. Returns the schema that shows them, unless no value of the type
    /// `root` can have one.
    pub fn select(&mut self, tags: FieldTags, paths: &[Vec<String>], root: TypeId) -> Option<ProtobufSchema> {
        let plan = &mut self.plan;
        for (id, message) in plan.messages.iter().enumerate().filter(|(_, message)| !message.name.is_empty()) {
            plan.library.messages.insert(message.name.clone(), id);
        }
        let mut named = OnPaths::default();
        paths.iter().for_each(|path| _ = named.follow(plan, root.0, path));
        let selected = Vec::from_iter(tags.keys().copied().chain(named.packed.iter().copied().map(TypeId)));
        let any = plan.messages.iter().position(|message| message.is_any).filter(|_| !selected.is_empty());
        let leading = types::of(plan).containing(selected.into_iter().chain(any.map(TypeId)).collect());
        let values = Vec::from_iter(
            plan.messages.iter().map(|it| it.fields.last().filter(|_| it.form == Form::Entry).and_then(message_id)),
        );
        let leads = |field: &Field| {
            message_id(field)
                .is_some_and(|id| leading.contains(&TypeId(values.get(id).copied().flatten().unwrap_or(id))))
        };
        for (id, message) in plan.messages.iter_mut().enumerate() {
            let is_tagged = |field: &Field| tags.get(&TypeId(id)).is_some_and(|it| it.contains_key(&field.name));
            message
                .retain_added(|field| is_tagged(field) || leads(field) || named.fields.contains(&(id, field.number)));
        }
        plan.opened = leading
            .iter()
            .map(|id| id.0)
            .filter(|id| plan.messages.get(*id).is_some_and(|it| it.form == Form::Object))
            .collect();
        self.hidden = value::Hidden { tags, paths: paths.to_vec() };
        shows_more(plan, root.0).then(|| self.schema.with_plan(plan.clone(), types_with_contents(plan, any)))
    }

    /// Returns a payload without what its JSON does not show, or `None` if it has nothing of that kind, or is invalid.
    pub fn without_unseen(&self, root: TypeId, payload: &[u8], scope: Unseen) -> Option<Vec<u8>> {
        let seen = value::strip(&self.plan, root.0, payload, (&self.hidden, scope)).ok()?;
        (seen.len() < payload.len()).then_some(seen)
    }

    /// Returns the message that the URL of an `Any` names.
    pub fn packed(&self, url: &str) -> Option<TypeId> {
        self.plan.packed(url.as_bytes()).map(TypeId)
    }
}

impl ProtobufSchema {
    fn whole(&self) -> &Plan {
        // `parse` has succeeded with the steps that can fail.
        self.plan.with_library().unwrap_or(&self.plan)
    }

    pub fn outline(&self) -> Outline {
        outline(self.whole())
    }

    /// Returns the name of a message, and the number of one of its fields.
    pub fn number_of(&self, id: TypeId, field: &str) -> Option<(&str, u32)> {
        let message = self.whole().messages.get(id.0)?;
        let field = message.fields.get(*message.by_name.get(field.as_bytes())?)?;
        Some((&message.name, field.number))
    }

    /// Returns the same schema with other names for some fields.
    pub fn with_names(&self, names: &NewNames) -> Self {
        let mut plan = self.whole().clone();
        for ((id, at), name) in names {
            let Some(Message { fields, by_name, .. }) = plan.messages.get_mut(id.0) else { continue };
            let Some(field) = fields.get_mut(*at) else { continue };
            by_name.remove(field.name.as_bytes());
            by_name.insert(name.as_bytes().into(), *at);
            (field.name, field.key) = (name.clone(), format!("\"{name}\":").into_bytes().into());
        }
        let types = types::of(&plan);
        self.with_plan(plan, types)
    }

    fn with_plan(&self, plan: Plan, types: Types) -> Self {
        Self { sources: Arc::clone(&self.sources), canonical: String::new(), plan, types }
    }
}

/// The fields that hidden paths end at or pass through.
#[derive(Default)]
struct OnPaths {
    /// Their messages and numbers.
    fields: BTreeSet<(usize, u32)>,
    /// The messages in which a path continues within an `Any`.
    packed: BTreeSet<usize>,
}

impl OnPaths {
    /// Returns true if a path leads to a field of a message.
    fn follow(&mut self, plan: &Plan, id: usize, path: &[String]) -> bool {
        let (message, Some((name, rest))) = (plan.message(id), path.split_first()) else { return true };
        let field = match message.form {
            Form::Entry => message.fields.last(),
            _ => message.fields.iter().find(|field| field.name == *name),
        };
        let Some(field) = field else { return false };
        let is_found = match message_id(field) {
            _ if rest.is_empty() => true,
            Some(inner) => self.follow(plan, inner, rest),
            // An `Any` within another one stays closed, because each could be any message.
            None if message.is_any && field.kind == Kind::Bytes && !rest.iter().rev().skip(1).any(|it| it == name) => {
                let objects = (0..plan.messages.len()).filter(|id| plan.message(*id).form == Form::Object);
                let packed = Vec::from_iter(objects.filter(|id| self.follow(plan, *id, rest)));
                self.packed.extend(&packed);
                !packed.is_empty()
            }
            None => false,
        };
        self.fields.extend(is_found.then_some((id, field.number)));
        is_found
    }
}

/// Returns true if a message can contain an added field, or an `Any` that is opened.
fn shows_more(plan: &Plan, root: usize) -> bool {
    let (mut open, mut seen) = (vec![root], BTreeSet::new());
    while let Some(id) = open.pop() {
        let Some(message) = plan.messages.get(id).filter(|_| seen.insert(id)) else { continue };
        if plan.opens(message) || message.fields.iter().any(|field| field.visibility != Visibility::Always) {
            return true;
        }
        open.extend(message.fields.iter().filter_map(message_id));
    }
    false
}

/// Returns the types of a plan in which the `value` of an `Any` can also be each opened message.
fn types_with_contents(plan: &Plan, any: Option<usize>) -> Types {
    let (mut types, mut branches) = (types::of(plan), Vec::from_iter(plan.opened.iter().copied().map(TypeId)));
    let union = TypeId(types.0.len());
    if let Some(Type::Record { name, fields, .. }) = any.and_then(|any| types.0.get_mut(any))
        && let ([_, value], ANY) = (&mut fields[..], &**name)
    {
        branches.insert(0, std::mem::replace(&mut value.of, union));
        types.0.push(Type::Union(branches));
    }
    types
}

fn message_id(field: &Field) -> Option<usize> {
    if let Kind::Message(id) | Kind::Group(id) = field.kind { Some(id) } else { None }
}

fn outline(plan: &Plan) -> Outline {
    let field = |field: &Field| {
        let entry = plan.message_of(field).filter(|message| message.form == Form::Entry);
        let of = entry.map_or(Some(field), |entry| entry.fields.last()).and_then(message_id);
        FieldOutline {
            name: field.name.clone(),
            aliases: Vec::new(),
            number: field.number,
            tags: field.tags.clone(),
            records: Vec::from_iter(of.map(TypeId)),
        }
    };
    let record = |message: &Message| RecordOutline {
        name: message.name.clone(),
        short_name: message.local_name().to_owned(),
        aliases: Vec::new(),
        is_own: message.is_own,
        // Every schema has Google's own messages, and none gives them tags.
        fields: message.fields.iter().filter(|_| !message.name.starts_with("google.protobuf.")).map(field).collect(),
    };
    let named = plan.messages.iter().enumerate().filter(|(_, message)| !message.name.is_empty());
    let roots = plan.roots.iter().copied().map(TypeId).collect();
    Outline {
        records: named.map(|(id, message)| (TypeId(id), record(message))).into_map(),
        roots,
        is_numbered: true,
        ..Outline::default()
    }
}
