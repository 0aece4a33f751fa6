//! Finds what a name means in a scope.
//!
//! As in Confluent's registry, each file sees the names of all files, whatever it imports.

use super::features::Features;
use super::sources::{Source, Sources};
use super::tree::{Block, Enum, Field, Message};
use crate::{SchemaError, limits};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

/// The most bytes of a name, and of the full name of a type.
pub const NAME_BYTES: usize = 512;

/// The position of a [`Scope`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScopeId(usize);

/// A package or a type.
#[derive(Default)]
pub struct Scope<'a> {
    name: &'a str,
    parent: Option<ScopeId>,
    /// The bytes of its full name, and the number of its parts.
    size: (usize, usize),
    pub definition: Option<(Definition<'a>, &'a Source)>,
    /// The types of key and value, if it is the entry of a map.
    pub entry_types: Option<(&'a str, &'a str)>,
    pub fields: BTreeMap<&'a str, &'a Field>,
    /// The position of the oneof of each field that is in one.
    pub oneofs: BTreeMap<&'a str, usize>,
    /// Those of a type. In a package, each file has its own.
    pub features: Features,
    /// The blocks `extend` in it, each with the features that its fields inherit.
    pub extends: Vec<(&'a Block, Features)>,
    children: BTreeMap<&'a str, ScopeId>,
    extensions: BTreeMap<&'a str, &'a Field>,
}

#[derive(Clone, Copy)]
pub enum Definition<'a> {
    Message(&'a Message),
    Enum(&'a Enum),
}

pub struct Names<'a>(Vec<Scope<'a>>);

#[expect(clippy::indexing_slicing, reason = "only this type makes the ids")]
impl<'a> Names<'a> {
    pub fn scope(&self, id: ScopeId) -> &Scope<'a> {
        &self.0[id.0]
    }

    fn scope_mut(&mut self, id: ScopeId) -> &mut Scope<'a> {
        &mut self.0[id.0]
    }
}

impl<'a> Names<'a> {
    pub fn of(sources: &'a Sources) -> Result<Self, SchemaError> {
        let mut names = Self(vec![Scope::default()]);
        for source in sources.all() {
            let mut parts = source.file.package.split('.').filter(|part| !part.is_empty());
            let package = parts.try_fold(ScopeId::default(), |parent, part| names.add(parent, part))?;
            names.add_members(package, &source.file.top, source, Features::of(source.file.syntax))?;
        }
        Ok(names)
    }

    fn add(&mut self, parent: ScopeId, name: &'a str) -> Result<ScopeId, SchemaError> {
        let (new, (bytes, parts)) = (ScopeId(self.0.len()), self.scope(parent).size);
        let size = (bytes + usize::from(parts > 0) + name.len(), parts + 1);
        if size.0 > NAME_BYTES || size.1 > limits::DEPTH {
            let limit = format!("{NAME_BYTES} bytes or {} parts", limits::DEPTH);
            return Err(SchemaError::new(format!("the full name of {name:.100} has more than {limit}")));
        }
        let id = *self.scope_mut(parent).children.entry(name).or_insert(new);
        if id == new {
            self.0.push(Scope { name, parent: Some(parent), size, ..Scope::default() });
        }
        Ok(id)
    }

    fn define(
        &mut self,
        parent: ScopeId,
        name: &'a str,
        definition: Definition<'a>,
        source: &'a Source,
    ) -> Result<ScopeId, SchemaError> {
        let id = self.add(parent, name)?;
        let scope = self.scope_mut(id);
        (scope.entry_types, scope.fields, scope.extends) = (None, BTreeMap::new(), Vec::new());
        match scope.definition.replace((definition, source)) {
            Some((_, earlier)) if std::ptr::eq(earlier, source) => Err(self.twice(parent, name)),
            _ => Ok(id),
        }
    }

    fn add_members(
        &mut self,
        id: ScopeId,
        message: &'a Message,
        source: &'a Source,
        inherited: Features,
    ) -> Result<(), SchemaError> {
        let features = inherited.with(&message.options, &message.name)?;
        self.scope_mut(id).features = features;
        self.scope_mut(id).oneofs = message.all_fields().filter_map(|(field, at)| Some((&*field.name, at?))).into_map();
        self.scope_mut(id).extends.extend(message.extends.iter().map(|extend| (extend, features)));
        let fields = || message.all_fields().map(|(field, _)| field);
        let extensions = || message.extends.iter().flat_map(|extend| &extend.fields);
        for field in fields() {
            if self.scope_mut(id).fields.insert(&field.name, field).is_some() {
                return Err(self.twice(id, &field.name));
            }
        }
        self.scope_mut(id).extensions.extend(extensions().map(|field| (field.name.as_str(), field)));
        for nested in message.messages.iter().chain(fields().chain(extensions()).filter_map(Field::group)) {
            let child = self.define(id, &nested.name, Definition::Message(nested), source)?;
            self.scope_mut(child).entry_types = nested.entry_types();
            self.add_members(child, nested, source, features)?;
        }
        for nested in &message.enums {
            let child = self.define(id, &nested.name, Definition::Enum(nested), source)?;
            self.scope_mut(child).features = features.with(&nested.options, &nested.name)?;
        }
        Ok(())
    }

    /// Returns all packages and types.
    pub fn all(&self) -> impl Iterator<Item = ScopeId> + use<> {
        (0..self.0.len()).map(ScopeId)
    }

    /// Returns the error for a name that a scope has twice.
    pub fn twice(&self, scope: ScopeId, name: &str) -> SchemaError {
        SchemaError::new(format!("{} is defined twice", self.qualified(scope, name)))
    }

    /// Returns the scope that a path of names leads to, or `from` if there is none. It is for names that were declared there.
    pub fn declared(&self, from: ScopeId, path: &str) -> ScopeId {
        self.descend(from, path).unwrap_or(from)
    }

    fn descend(&self, from: ScopeId, path: &str) -> Option<ScopeId> {
        let mut parts = path.split('.').filter(|part| !part.is_empty());
        parts.try_fold(from, |id, part| self.scope(id).children.get(part).copied())
    }

    fn outward(&self, from: ScopeId) -> impl Iterator<Item = ScopeId> {
        std::iter::successors(Some(from), |id| self.scope(*id).parent)
    }

    /// Returns the scopes that can have the last part of a name, the innermost first, and that part.
    fn candidates<'n>(&self, from: ScopeId, name: &'n str) -> (impl Iterator<Item = ScopeId>, &'n str) {
        let (path, last) = name.rsplit_once('.').unwrap_or(("", name));
        let from = if name.starts_with('.') { ScopeId::default() } else { from };
        (self.outward(from).filter_map(move |id| self.descend(id, path)), last)
    }

    /// Finds a message or an enum.
    pub fn find_type(&self, from: ScopeId, name: &str) -> Result<(ScopeId, Definition<'a>, &'a Source), SchemaError> {
        let (mut scopes, last) = self.candidates(from, name);
        let found = scopes.find_map(|scope| {
            let id = *self.scope(scope).children.get(last)?;
            self.scope(id).definition.map(|(definition, source)| (id, definition, source))
        });
        found.ok_or_else(|| {
            let place = Some(self.full_name(from)).filter(|it| !it.is_empty());
            let place = place.as_deref().unwrap_or("the file");
            SchemaError::new(format!(
                "{place} uses the type {name}, which is not defined; if another file has it, give that file as a reference"
            ))
        })
    }

    /// Finds an extension, and the scope that declares it.
    pub fn find_extension(&self, from: ScopeId, name: &str) -> Option<(ScopeId, &'a Field)> {
        let (mut scopes, last) = self.candidates(from, name);
        scopes.find_map(|scope| Some((scope, *self.scope(scope).extensions.get(last)?)))
    }

    /// Returns true if protoc would not search for a full name from the top, because its first part also names something nearer.
    pub fn is_shadowed(&self, from: ScopeId, full_name: &str) -> bool {
        let first = full_name.split('.').next().unwrap_or_default();
        let mut inner = self.outward(from).filter(|id| *id != ScopeId::default()).map(|id| self.scope(id));
        inner.any(|scope| scope.children.contains_key(first) || scope.extensions.contains_key(first))
    }

    /// Returns the name with its package, and without a leading dot.
    pub fn full_name(&self, id: ScopeId) -> String {
        let mut parts: Vec<_> = self.outward(id).map(|id| self.scope(id).name).filter(|it| !it.is_empty()).collect();
        parts.reverse();
        parts.join(".")
    }

    /// Returns the full name of a member of a scope.
    pub fn qualified(&self, scope: ScopeId, name: &str) -> String {
        if scope == ScopeId::default() { name.to_owned() } else { format!("{}.{name}", self.full_name(scope)) }
    }
}
