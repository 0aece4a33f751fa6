//! Fields, subscripts and slices.

use super::walk::BindError;
use super::{Binder, Builder, Typed, result_tags};
use crate::SqlError;
use crate::columns::{field_tags, merged_tags};
use crate::error::{Locate, suggestion};
use crate::syntax::ALL_FIELDS_QUOTE;
use sql_expr::{Operation, Type};
use sqlparser::ast::{AccessExpr, Expr as Ast, Ident, Subscript};

impl Binder<'_> {
    /// Binds a column and its fields, such as `o.address.city`.
    pub fn path(&mut self, names: &[Ident]) -> Result<Typed, BindError> {
        let (column, consumed) = self.scope.column(names)?;
        names.iter().skip(consumed).try_fold(column, |value, name| self.field(value, name))
    }

    pub fn access(&mut self, root: &Ast, chain: &[AccessExpr]) -> Result<Typed, BindError> {
        // The first names can be those of a topic and a column, so the scope gets them together.
        let mut path = Vec::new();
        if let Ast::Identifier(first) = root {
            path.extend([first].into_iter().chain(chain.iter().map_while(field_name)).cloned());
        }
        let consumed = path.len().saturating_sub(1);
        let start = if consumed == 0 { self.bind(root)? } else { self.bind(&Ast::CompoundIdentifier(path))? };
        chain.iter().skip(consumed).try_fold(start, |value, step| self.step(value, step))
    }

    fn step(&mut self, value: Typed, step: &AccessExpr) -> Result<Typed, BindError> {
        match step {
            AccessExpr::Dot(Ast::Identifier(name)) => self.field(value, name),
            AccessExpr::Subscript(Subscript::Index { index }) => {
                let index = self.bind(index)?;
                Ok(self.builder().subscript(value, index)?)
            }
            AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, stride: None }) => {
                let first = lower_bound.as_ref().map_or(Ok(Typed::integer(1)), |bound| self.bind(bound))?;
                let last = upper_bound.as_ref().map_or(Ok(Typed::integer(i32::MAX)), |bound| self.bind(bound))?;
                Ok(self.builder().slice(value, first, last)?)
            }
            _ => Err(BindError::unsupported(&format!("`{:.200}`", step.to_string()))),
        }
    }

    fn field(&self, value: Typed, name: &Ident) -> Result<Typed, BindError> {
        let has_any_case = name.quote_style.is_none() && !self.scope.is_exact(&name.value);
        Ok(self.builder().field(value, name, has_any_case).at(name.span)?)
    }

    /// Binds `a -> name`, where `name` is a column. In ksqlDB it is a field, and an undeclared column would be null
    /// silently.
    pub fn arrow(&mut self, left: &Ast, name: &Ident) -> Result<Typed, BindError> {
        let value = self.bind(left)?;
        match self.bind(&Ast::Identifier(name.clone())) {
            Ok(key) if key.ty != Type::Any && !matches!(value.ty, Type::Row(_)) => {
                Ok(self.builder().call("->", vec![value, key])?)
            }
            _ => {
                let message = format!("write `.{name}` for a field, or `[{name}]` if the column `{name}` has the key");
                Err(SqlError::at(name.span, format!("`->{name}` is not supported; {message}")).into())
            }
        }
    }
}

fn field_name(step: &AccessExpr) -> Option<&Ident> {
    if let AccessExpr::Dot(Ast::Identifier(name)) = step { Some(name) } else { None }
}

impl Builder<'_> {
    fn field(self, value: Typed, name: &Ident, has_any_case: bool) -> Result<Typed, String> {
        if name.quote_style == Some(ALL_FIELDS_QUOTE) {
            return Err("`.*` is supported only as a result of SELECT, without AS".to_owned());
        }
        let fields = match &value.ty {
            Type::Row(fields) => fields,
            Type::Any if has_any_case => {
                return self.apply(Operation::Member, vec![value, Typed::text(&name.value)], Type::Any);
            }
            Type::Json if has_any_case => {
                return self.apply(Operation::JsonMember, vec![value, Typed::text(&name.value)], Type::Json);
            }
            Type::Any | Type::Json | Type::Map(_) => return self.subscript(value, Typed::text(&name.value)),
            other => return Err(format!("a value of the type {other} has no field `{}`", name.value)),
        };
        let mut found: Vec<_> =
            fields.iter().enumerate().filter(|(_, field)| crate::syntax::refers_to(name, &field.0)).collect();
        // Among fields that differ only in case, the exact spelling decides.
        if let [(_, (one, _)), (_, (other, _)), ..] = *found.as_slice() {
            found.retain(|(_, field)| field.0 == name.value);
            if found.is_empty() {
                return Err(format!("the field `{}` is ambiguous; write `{one}` or `{other}`", name.value));
            }
        }
        let [(position, (declared, ty))] = *found.as_slice() else {
            let nearest = suggestion(&name.value, fields.iter().map(|(name, _)| name.as_str()));
            return Err(format!("the row has no field `{}`{nearest}", name.value));
        };
        let tags = field_tags(&value.tags, declared);
        let ty = ty.clone();
        Ok(Typed { tags, ..self.apply(Operation::Field(position), vec![value], ty)? })
    }

    fn subscript(self, value: Typed, key: Typed) -> Result<Typed, String> {
        let (key, ty) = match value.ty.clone() {
            Type::Json => return self.call("->", vec![value, key]),
            Type::Array(element) => return self.elements(Operation::Subscript, value, vec![key], *element),
            Type::Map(ty) => (self.coerce(key, &Type::Text)?, *ty),
            Type::Any if matches!(key.ty, Type::Unknown | Type::Text | Type::Any) => (key, Type::Any),
            Type::Any => (self.position(key)?, Type::Any),
            other => return Err(format!("a value of the type {other} cannot have a subscript")),
        };
        self.apply(Operation::Subscript, vec![value, key], ty)
    }

    fn slice(self, value: Typed, first: Typed, last: Typed) -> Result<Typed, String> {
        let ty = match &value.ty {
            Type::Array(_) => value.ty.clone(),
            Type::Any => Type::array(Type::Any),
            other => return Err(format!("a value of the type {other} cannot have a slice")),
        };
        self.elements(Operation::Slice, self.cast(value, &ty)?, vec![first, last], ty)
    }

    /// Selects elements of an array. They keep the paths of their tags, because those pass through arrays.
    fn elements(self, operation: Operation, array: Typed, positions: Vec<Typed>, ty: Type) -> Result<Typed, String> {
        let tags = merged_tags([&array.tags, &result_tags(&positions)]);
        let operands = [Ok(array)].into_iter().chain(positions.into_iter().map(|position| self.position(position)));
        Ok(Typed { tags, ..self.apply(operation, operands.collect::<Result<_, _>>()?, ty)? })
    }

    /// Converts a subscript to an `INTEGER`. Any number will do, although no implicit cast narrows one.
    fn position(self, value: Typed) -> Result<Typed, String> {
        if value.ty.is_number() { self.cast(value, &Type::Integer) } else { self.coerce(value, &Type::Integer) }
    }
}
