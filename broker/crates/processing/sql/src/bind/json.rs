//! `JSON_OBJECT` and `JSON_ARRAY`, as the standard defines them.

use super::walk::BindError;
use super::{Binder, Builder, Typed, data_type};
use crate::syntax::{Call, CallPart};
use sql_expr::{Operation, Type, Value};
use sqlparser::ast::JsonNullClause;

impl Binder<'_> {
    /// Binds either of them. The names and the values of an object are arguments in turn.
    pub fn json_constructor(&mut self, call: &Call) -> Result<Typed, BindError> {
        let values = self.bind_all(call.values(&[CallPart::OnNull, CallPart::Returning])?)?;
        let values: Vec<_> = values.into_iter().map(Typed::resolved).collect();
        let is_object = call.name == "json_object";
        let skips_nulls = match call.on_null {
            None => !is_object,
            Some(JsonNullClause::AbsentOnNull) => true,
            Some(JsonNullClause::NullOnNull) => false,
        };
        let builder = self.builder();
        let json =
            if is_object { builder.json_object(values, skips_nulls) } else { builder.json_array(values, skips_nulls) }?;
        match call.returned.map(data_type).transpose()? {
            None | Some(Type::Json) => Ok(json),
            Some(Type::Text) if call.returned.and_then(super::type_name::limit).is_none() => {
                Ok(builder.cast(json, &Type::Text)?)
            }
            Some(_) => Err(BindError::unsupported("RETURNING another type than JSON or TEXT")),
        }
    }
}

impl Builder<'_> {
    fn json_object(self, values: Vec<Typed>, skips_nulls: bool) -> Result<Typed, String> {
        let (pairs, rest) = values.as_chunks::<2>();
        let is_array = |name: &Typed| {
            let literal = name.expr.as_constant().and_then(Value::as_text);
            matches!(name.ty, Type::Array(_))
                || literal.is_some_and(|text| text.starts_with('{') && text.ends_with('}'))
        };
        if !rest.is_empty() || pairs.iter().any(|[name, _]| is_array(name)) {
            let usage = "JSON_OBJECT('name' VALUE value, …)";
            return Err(format!(
                "json_object is supported only with a value for each name, and not with arrays; write {usage}"
            ));
        }
        if !skips_nulls || pairs.is_empty() {
            return self.call("jsonb_build_object", values);
        }
        let empty = self.call("jsonb_build_object", Vec::new())?;
        let mut objects = Vec::new();
        for [name, value] in pairs {
            let is_null = self.test(Operation::IsNull, vec![value.clone()])?;
            let object = self.call("jsonb_build_object", vec![name.clone(), value.clone()])?;
            objects.push(self.apply(Operation::Case, vec![is_null, empty.clone(), object], Type::Json)?);
        }
        self.call("merge_objects", vec![self.array(objects)?])
    }

    fn json_array(self, values: Vec<Typed>, skips_nulls: bool) -> Result<Typed, String> {
        if !skips_nulls || values.is_empty() {
            return self.call("jsonb_build_array", values);
        }
        let elements = values.into_iter().map(|value| self.call("to_jsonb", vec![value])).collect::<Result<_, _>>()?;
        let elements = self.call("array_remove", vec![self.array(elements)?, Typed::null()])?;
        self.call("to_jsonb", vec![elements])
    }
}
