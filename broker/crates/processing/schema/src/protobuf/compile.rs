//! Makes the plan of a schema, and refuses messages whose bytes would be ambiguous.

use super::features::{Features, Presence};
use super::names::{Definition, Names, ScopeId};
use super::plan::{Enum, Field, Form, Kind, Message, Plan, Shape, TextForm, Visibility, camel_case};
use super::sources::Sources;
use super::tree::{self, FieldType, Label};
use crate::SchemaError;
use itertools::Itertools as _;
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};

type Compiled<T> = Result<T, SchemaError>;

pub fn compile(names: &Names<'_>, sources: &Sources) -> Compiled<Plan> {
    Compiler::of_file(names, sources).map(Compiler::finish)
}

/// Like [`compile`], with the same positions, but also with the messages and extensions of all files. It leaves out those that are invalid, because
/// a schema is valid if it does not use them.
pub fn library(names: &Names<'_>, sources: &Sources) -> Compiled<Plan> {
    let (mut compiler, mut extensions) = (Compiler::of_file(names, sources)?, Vec::new());
    for scope in names.all() {
        if names.scope(scope).definition.is_some() {
            _ = compiler.defined(scope);
        }
        for (extend, features) in &names.scope(scope).extends {
            extensions.extend(extend.fields.iter().filter_map(|it| compiler.extension(scope, extend, it, *features)));
        }
    }
    while compiler.fill(sources).is_err() {}
    let mut plan = compiler.finish();
    let named = plan.messages.iter().enumerate().filter(|(_, message)| !message.name.is_empty());
    plan.library.messages = named.map(|(id, message)| (message.name.clone(), id)).into_map();
    let mut added: BTreeMap<usize, Vec<Field>> = BTreeMap::new();
    for (id, name, field) in extensions {
        let Some(message) = plan.messages.get(id).filter(|message| message.form == Form::Object) else { continue };
        let member = Field { name: format!("[{name}]"), visibility: Visibility::IfSet, ..field.clone() };
        added.entry(id).or_default().push(member);
        plan.library.extensions.insert(name, (message.name.clone(), field));
    }
    for (id, fields) in added {
        if let Some(message) = plan.messages.get_mut(id) {
            message.add(fields);
        }
    }
    Ok(plan)
}

struct Compiler<'a> {
    names: &'a Names<'a>,
    plan: Plan,
    /// The types that have a position.
    kinds: BTreeMap<ScopeId, Kind>,
    /// The messages whose position is still empty.
    open: Vec<(usize, ScopeId)>,
}

impl<'a> Compiler<'a> {
    /// Compiles the messages of the schema's own file, and those that they use.
    fn of_file(names: &'a Names<'a>, sources: &Sources) -> Compiled<Self> {
        let mut compiler = Compiler { names, plan: Plan::default(), kinds: BTreeMap::new(), open: Vec::new() };
        let mut top_level =
            |file: &tree::File| compiler.nested(names.declared(ScopeId::default(), &file.package), &file.top);
        let (declared, roots) = (top_level(&sources.main.file)?, top_level(sources.indexed())?);
        compiler.fill(sources)?;
        compiler.plan = Plan { package: sources.main.file.package.clone(), declared, roots, ..compiler.plan };
        Ok(compiler)
    }

    /// Compiles the open messages. They can use each other in a long chain, so this does not recurse.
    fn fill(&mut self, sources: &Sources) -> Compiled<()> {
        while let Some((id, scope)) = self.open.pop() {
            let Some((Definition::Message(written), source)) = self.names.scope(scope).definition else { continue };
            let package = &source.file.package;
            let message = Message {
                package_bytes: if package.is_empty() { 0 } else { package.len() + 1 },
                is_own: std::ptr::eq(source, &sources.main),
                ..self.message(scope, written)?
            };
            if let Some(place) = self.plan.messages.get_mut(id) {
                *place = message;
            }
        }
        Ok(())
    }

    fn finish(self) -> Plan {
        let mut plan = self.plan;
        let forms: Vec<_> = plan.messages.iter().map(|message| well_known(&plan, message)).collect();
        for (message, form) in plan.messages.iter_mut().zip(forms) {
            (message.is_any, message.form) = (form == Some(Form::Object), form.unwrap_or(message.form));
        }
        plan
    }

    /// Returns the position of the extended message, the full name of an extension, and its field.
    fn extension(
        &mut self,
        scope: ScopeId,
        extend: &tree::Block,
        written: &tree::Field,
        features: Features,
    ) -> Option<(usize, String, Field)> {
        let Kind::Message(id) = self.kind(scope, &extend.name).ok()? else { return None };
        // An extension has presence, whatever its file says.
        let field = self.field(scope, written, None, Features { presence: Presence::Explicit, ..features }).ok()?;
        Some((id, self.names.qualified(scope, &written.name), field))
    }

    fn kind(&mut self, scope: ScopeId, name: &str) -> Compiled<Kind> {
        if let Some(scalar) = Kind::scalar(name) {
            return Ok(scalar);
        }
        self.defined(self.names.find_type(scope, name)?.0)
    }

    fn defined(&mut self, scope: ScopeId) -> Compiled<Kind> {
        if let Some(kind) = self.kinds.get(&scope) {
            return Ok(*kind);
        }
        let kind = if let Some((Definition::Enum(written), _)) = self.names.scope(scope).definition {
            self.plan.enums.push(enumeration(self.names, scope, written)?);
            Kind::Enum(self.plan.enums.len() - 1)
        } else {
            self.open.push((self.plan.messages.len(), scope));
            self.add(Message::default())
        };
        self.kinds.insert(scope, kind);
        Ok(kind)
    }

    fn add(&mut self, message: Message) -> Kind {
        self.plan.messages.push(message);
        Kind::Message(self.plan.messages.len() - 1)
    }

    /// Returns the messages that are declared in a scope, and checks its enums.
    fn nested(&mut self, scope: ScopeId, written: &tree::Message) -> Compiled<Vec<usize>> {
        let mut nested = Vec::new();
        for name in written.messages.iter().map(|it| &it.name).chain(written.enums.iter().map(|it| &it.name)) {
            if let Kind::Message(id) = self.defined(self.names.declared(scope, name))? {
                nested.push(id);
            }
        }
        Ok(nested)
    }

    fn message(&mut self, scope: ScopeId, written: &tree::Message) -> Compiled<Message> {
        let name = self.names.full_name(scope);
        let mut sorted: Vec<_> = written.all_fields().collect();
        sorted.sort_by_key(|(field, _)| field.number);
        if let Some([(one, _), (other, _)]) = sorted.array_windows().find(|[one, other]| one.0.number == other.0.number)
        {
            let fields = format!("{} and {}", one.name, other.name);
            return Err(SchemaError::new(format!("the fields {fields} of {name} both have the number {}", one.number)));
        }
        let features = self.names.scope(scope).features;
        let of_oneofs = written.oneofs.iter().map(|oneof| features.with(&oneof.options, &oneof.name));
        let of_oneofs = of_oneofs.collect::<Compiled<Vec<_>>>()?;
        let inherited = |oneof: Option<usize>| oneof.and_then(|at| of_oneofs.get(at)).copied().unwrap_or(features);
        let fields = sorted.iter().map(|(field, oneof)| self.field(scope, field, *oneof, inherited(*oneof)));
        let fields = fields.collect::<Compiled<Vec<_>>>()?;
        let json_names = sorted.iter().map(|(field, _)| {
            tree::option(&field.options, "json_name").map_or_else(|| camel_case(&field.name), str::to_owned)
        });
        // Of equal names the last one counts, which is that of the file.
        let names = json_names.zip(0..).chain(fields.iter().map(|field| field.name.clone()).zip(0..));
        let mut by_name = BTreeMap::new();
        by_name.extend(names.map(|(name, at)| (name.into_bytes().into(), at)));
        Ok(Message {
            name,
            is_written_entry: self.names.scope(scope).entry_types.is_some(),
            by_name,
            required: fields.iter().zip(0..).filter(|(it, _)| it.shape == Shape::Required).map(|it| it.1).collect(),
            fields,
            oneofs: written.oneofs.iter().map(|oneof| oneof.name.clone()).collect(),
            nested: self.nested(scope, written)?,
            ..Message::default()
        })
    }

    fn field(
        &mut self,
        scope: ScopeId,
        written: &tree::Field,
        oneof: Option<usize>,
        inherited: Features,
    ) -> Compiled<Field> {
        let features = inherited.with(&written.options, &written.name)?;
        let entry = match &written.of {
            FieldType::Map(key, value) => Some((scope, (key.as_str(), value.as_str()))),
            FieldType::Named(name) => self.written_entry(scope, name),
            FieldType::Group(_) => None,
        };
        let names = self.names;
        let invalid =
            |reason: &str| SchemaError::new(format!("the map {} {reason}", names.qualified(scope, &written.name)));
        let kind = match (&written.of, entry) {
            (_, Some(_)) if oneof.is_some() => return Err(invalid("cannot be in a oneof")),
            (_, Some((scope, (key, value)))) => {
                let key = Kind::scalar(key).filter(|key| !matches!(key, Kind::Double | Kind::Float | Kind::Bytes));
                let key = key.ok_or_else(|| invalid("needs keys that are integers, booleans or strings"))?;
                if self.written_entry(scope, value).is_some() {
                    return Err(invalid("cannot have maps as its values"));
                }
                // Keys are always UTF-8, because others could have the same JSON.
                let value = plain_field("value", 2, self.kind(scope, value)?);
                let value = Field { skips_utf8: features.skips_utf8 && value.kind == Kind::String, ..value };
                let fields = vec![plain_field("key", 1, key), value];
                self.add(Message { form: Form::Entry, fields, ..Message::default() })
            }
            (FieldType::Group(body), None) => self.defined(self.names.declared(scope, &body.name))?,
            (FieldType::Named(name) | FieldType::Map(_, name), None) => self.kind(scope, name)?,
        };
        let is_group = written.group().is_some() || written.is_delimited() || features.is_delimited;
        let kind = match kind {
            Kind::Message(id) if entry.is_none() && is_group => Kind::Group(id),
            other => other,
        };
        let shape = if entry.is_some() { Shape::Map } else { shape(written, kind, oneof.is_some(), features) };
        let label = match shape {
            Shape::Required => Some(Label::Required),
            Shape::Optional if features.is_edition && oneof.is_none() => Some(Label::Optional),
            _ => written.label,
        };
        let field = plain_field(&written.name, written.number.unsigned_abs(), kind);
        let skips_utf8 = features.skips_utf8 && kind == Kind::String;
        Ok(Field { shape, skips_utf8, label, oneof, tags: self.tags(scope, written), ..field })
    }

    fn tags(&self, scope: ScopeId, written: &tree::Field) -> Vec<String> {
        let is_meta = |name: &str| {
            let extension = self.names.find_extension(scope, name);
            extension.is_some_and(|(scope, field)| self.names.qualified(scope, &field.name) == "confluent.field_meta")
        };
        let mut seen = BTreeSet::new();
        written.tags(is_meta).filter(|tag| seen.insert(*tag)).map(str::to_owned).collect()
    }

    /// Returns the scope and the types of key and value, if a name is that of the entry of a map.
    fn written_entry(&self, scope: ScopeId, name: &str) -> Option<(ScopeId, (&'a str, &'a str))> {
        let (entry, ..) = Kind::scalar(name).is_none().then(|| self.names.find_type(scope, name).ok())??;
        Some((entry, self.names.scope(entry).entry_types?))
    }
}

fn plain_field(name: &str, number: u32, kind: Kind) -> Field {
    let key = format!("\"{name}\":").into_bytes().into();
    Field {
        name: name.to_owned(),
        key,
        number,
        kind,
        shape: Shape::Implicit,
        skips_utf8: false,
        label: None,
        oneof: None,
        tags: Vec::new(),
        visibility: Visibility::Always,
    }
}

fn shape(written: &tree::Field, kind: Kind, is_in_oneof: bool, features: Features) -> Shape {
    match written.label {
        Some(Label::Repeated) => {
            let is_packed = tree::flag(&written.options, "packed").unwrap_or(features.is_packed);
            Shape::Repeated(is_packed && kind.is_numeric())
        }
        Some(Label::Required) => Shape::Required,
        None if !is_in_oneof => match (features.presence, kind) {
            (Presence::Required, _) => Shape::Required,
            (Presence::Explicit, _) | (_, Kind::Message(_) | Kind::Group(_)) => Shape::Optional,
            (Presence::Implicit, _) => Shape::Implicit,
        },
        Some(Label::Optional) | None => Shape::Optional,
    }
}

fn enumeration(names: &Names<'_>, scope: ScopeId, written: &tree::Enum) -> Compiled<Enum> {
    let (name, is_closed) = (names.full_name(scope), names.scope(scope).features.is_closed);
    let mut found = Enum { name, is_closed, names: BTreeMap::new(), numbers: BTreeMap::new() };
    for tree::Constant { name, number, .. } in &written.constants {
        if found.numbers.insert(name.as_bytes().into(), *number).is_some() {
            return Err(names.twice(scope, name));
        }
        found.names.entry(*number).or_insert_with(|| name.clone());
    }
    // An option can give a constant another name in ProtoJSON.
    for constant in &written.constants {
        let options = constant.options.iter().filter(|it| it.name.trim_start_matches('.') == "pb.enumvalue.json");
        for name in options.flat_map(|option| option.values_of("string")) {
            found.numbers.entry(name.as_str().as_bytes().into()).or_insert(constant.number);
        }
    }
    Ok(found)
}

/// Returns the form of a well-known type. A reference can define its name in any way, so the fields must be the usual ones, too.
fn well_known(plan: &Plan, message: &Message) -> Option<Form> {
    const DECIMAL: &str = "confluent.type.Decimal";
    let name = if message.name == DECIMAL { DECIMAL } else { message.name.strip_prefix("google.protobuf.")? };
    let wrapped = name.strip_suffix("Value").map(str::to_ascii_lowercase);
    let (form, expected) = match name {
        "Any" => (Form::Object, "string bytes"),
        "Timestamp" => (Form::Text(TextForm::Timestamp), "int64 int32"),
        "Duration" => (Form::Text(TextForm::Duration), "int64 int32"),
        "FieldMask" => (Form::Text(TextForm::FieldMask), "string*"),
        DECIMAL => (Form::Text(TextForm::Decimal), "bytes uint32 int32"),
        "Value" => (Form::Value, "enum| double| string| bool| Struct| ListValue|"),
        "Struct" => (Form::Wrapper, "string:Value"),
        "ListValue" => (Form::Wrapper, "Value*"),
        _ => (Form::Wrapper, wrapped.as_deref()?),
    };
    let type_name = |field: &Field| match field.kind {
        Kind::Message(id) => plan.message(id).name.strip_prefix("google.protobuf.").unwrap_or("message"),
        other => other.name(),
    };
    let signature = message.fields.iter().zip(1..).map(|(field, number)| match (field.shape, field.oneof) {
        _ if field.number != number => "?".to_owned(),
        (Shape::Implicit, _) => type_name(field).to_owned(),
        (Shape::Repeated(_), _) => format!("{}*", type_name(field)),
        (Shape::Optional, Some(0)) => format!("{}|", type_name(field)),
        (Shape::Map, _) => plan.message_of(field).iter().flat_map(|it| &it.fields).map(type_name).join(":"),
        _ => "?".to_owned(),
    });
    (signature.collect::<Vec<_>>().join(" ") == expected).then_some(form)
}
