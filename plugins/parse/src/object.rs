//! Builds JSON objects for the formats in which a name can occur several times.

use std::collections::BTreeMap;
use toolkit::{push_plain_name, push_string};

/// An object whose fields keep the order in which their names first occur. A repeated name gets an array.
#[derive(Default)]
pub struct Object {
    fields: Vec<Field>,
    positions: BTreeMap<String, usize>,
}

struct Field {
    name: String,
    /// JSON values with commas between them.
    values: Vec<u8>,
    is_array: bool,
}

impl Object {
    /// Adds a JSON value. With `is_array`, the field is an array even if it gets no further value.
    pub fn add(&mut self, name: &str, value: Vec<u8>, is_array: bool) {
        if let Some(&position) = self.positions.get(name) {
            let field = &mut self.fields[position];
            field.values.push(b',');
            field.values.extend(value);
            field.is_array = true;
            return;
        }
        self.positions.insert(name.to_owned(), self.fields.len());
        self.fields.push(Field { name: name.to_owned(), values: value, is_array });
    }

    pub fn name_count(&self) -> usize {
        self.fields.len()
    }

    pub fn into_json(self) -> Vec<u8> {
        let mut out = vec![b'{'];
        for field in self.fields {
            push_plain_name(&mut out, &field.name);
            if field.is_array {
                out.push(b'[');
            }
            out.extend(field.values);
            if field.is_array {
                out.push(b']');
            }
        }
        out.push(b'}');
        out
    }
}

pub fn json_string(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 2);
    push_string(&mut out, text);
    out
}
