//! The operators and functions of PostgreSQL's `jsonb`. Indexes count from 0, or from -1 at the end.

use super::Kind::{AsJson, Boolean, Int, Json as Jsonb, Text, TextArray};
use super::call::{Call, Compiled, Outcome, boolean, check_elements, check_size, count, text};
use super::{Function, fallible, infallible};
use crate::{Error, Json, Value};
use json_scan::MAX_DEPTH;

/// Maximum number of values that are looked up in an array without sorting it.
const FEW: usize = 8;

pub(super) const FUNCTIONS: &[Function] = &[
    infallible("->", &[Jsonb, Text], Jsonb, |call| as_json(call.json(0).get(call.text(1)))).doc(
        "A field of an object, or an element of an array, which counts from 0.",
        r#"'{"a": [1, 2]}'::jsonb -> 'a'"#,
    ),
    infallible("->", &[Jsonb, Int], Jsonb, |call| as_json(element(call))),
    infallible("->>", &[Jsonb, Text], Text, |call| as_text(call.json(0).get(call.text(1))))
        .doc("The same as text.", r#"'["a", "b"]'::jsonb ->> 1"#),
    infallible("->>", &[Jsonb, Int], Text, |call| as_text(element(call))),
    infallible("#>", &[Jsonb, TextArray], Jsonb, |call| as_json(at_path(call.json(0), call.array(1))))
        .doc("The value at a path.", r#"'{"a": ["x"]}'::jsonb #> '{a,0}'"#),
    infallible("jsonb_extract_path", &[Jsonb, Text], Jsonb, |call| as_json(at_path(call.json(0), &call.rest())))
        .variadic(),
    infallible("#>>", &[Jsonb, TextArray], Text, |call| as_text(at_path(call.json(0), call.array(1))))
        .doc("The same as text.", r#"'{"a": ["x"]}'::jsonb #>> '{a,0}'"#),
    infallible("jsonb_extract_path_text", &[Jsonb, Text], Text, |call| as_text(at_path(call.json(0), &call.rest())))
        .variadic(),
    infallible("@>", &[Jsonb, Jsonb], Boolean, |call| contains(call.json(0), call.json(1)))
        .doc("Whether the value at the `@` contains the other.", r#"'{"a": 1, "b": 2}'::jsonb @> '{"b": 2}'"#),
    infallible("<@", &[Jsonb, Jsonb], Boolean, |call| contains(call.json(1), call.json(0))),
    infallible("?", &[Jsonb, Text], Boolean, |call| boolean(has(call.json(0), call.text(1))))
        .doc("Whether an object has a field, or an array a string.", r#"'{"a": null}'::jsonb ? 'a'"#),
    infallible("?|", &[Jsonb, TextArray], Boolean, |call| boolean(names(call.array(1)).any(has_name(call.json(0)))))
        .doc("Whether it has any of them.", r#"'{"a": 1}'::jsonb ?| ARRAY['a', 'b']"#),
    infallible("?&", &[Jsonb, TextArray], Boolean, |call| boolean(names(call.array(1)).all(has_name(call.json(0)))))
        .doc("Whether it has all of them.", r#"'{"a": 1}'::jsonb ?& ARRAY['a', 'b']"#),
    fallible("||", &[Jsonb, Jsonb], Jsonb, concatenate)
        .doc("Merges two objects, or joins arrays.", r#"'{"a": 1}'::jsonb || '{"b": 2}'"#),
    fallible("-", &[Jsonb, Text], Jsonb, |call| remove_names(call.json(0), &call.rest()))
        .doc("Removes fields, strings of an array, or the element at an index.", r#"'{"a": 1, "b": 2}'::jsonb - 'a'"#),
    fallible("-", &[Jsonb, TextArray], Jsonb, |call| remove_names(call.json(0), call.array(1))),
    fallible("-", &[Jsonb, Int], Jsonb, remove_element),
    fallible("#-", &[Jsonb, TextArray], Jsonb, |call| edit(call, Edit::Remove))
        .doc("Removes the value at a path.", r#"'{"a": [1, 2]}'::jsonb #- '{a,0}'"#),
    fallible("jsonb_set", &[Jsonb, TextArray, Jsonb], Jsonb, set).doc(
        "Sets the value at a path. Adds the path's last step if it is missing, unless the fourth argument is false.",
        r#"jsonb_set('{"a": {}}', '{a,b}', '1')"#,
    ),
    fallible("jsonb_set", &[Jsonb, TextArray, Jsonb, Boolean], Jsonb, set),
    infallible("jsonb_strip_nulls", &[Jsonb], Jsonb, |call| Ok(Value::Json(strip_nulls(call.json(0)))))
        .doc("Removes the fields that are null, at all levels.", r#"jsonb_strip_nulls('{"a": 1, "b": null}')"#),
    infallible("jsonb_typeof", &[Jsonb], Text, |call| text(call.json(0).kind_name()))
        .doc("`object`, `array`, `string`, `number`, `boolean` or `null`.", "jsonb_typeof('1.5')"),
    fallible("jsonb_array_length", &[Jsonb], Int, |call| count(array(call)?.len()))
        .doc("The number of elements.", "jsonb_array_length('[7, 8]')"),
    infallible("to_jsonb", &[AsJson], Jsonb, |call| Ok(call.value(0).clone())).doc(
        "Converts a value to JSON. A text becomes a string, whereas a cast parses it.",
        "to_jsonb(ARRAY['a', 'b'])",
    ),
    fallible("jsonb_build_object", &[AsJson], Jsonb, build_object)
        .compiles(&[], check_pairs)
        .variadic()
        .takes_nulls()
        .doc("An object from names and values in turn.", "jsonb_build_object('id', 7, 'paid', true)"),
    infallible("jsonb_build_object", &[], Jsonb, build_object),
    fallible("jsonb_build_array", &[AsJson], Jsonb, build_array)
        .variadic()
        .takes_nulls()
        .doc("An array of the values.", "jsonb_build_array(7, 'a', NULL)"),
    infallible("jsonb_build_array", &[], Jsonb, build_array),
];

fn as_json(json: Option<&Json>) -> Outcome {
    Ok(json.cloned().map_or(Value::Null, Value::Json))
}

fn as_text(json: Option<&Json>) -> Outcome {
    Ok(json.map_or(Value::Null, Json::to_text))
}

/// Returns a new value unless it is too large. Values share their parts, so a small one in memory can be huge as text.
pub(super) fn bounded(json: Json) -> Outcome {
    fn visit(json: &Json, depth: u32, elements: &mut usize, bytes: &mut usize) -> Result<(), Error> {
        *elements += 1;
        check_elements(*elements)?;
        match json {
            Json::Array(_) | Json::Object(_) if depth >= MAX_DEPTH => {
                return Err(Error::new(format!("the JSON has more than {MAX_DEPTH} levels")));
            }
            Json::Array(items) => items.iter().try_for_each(|item| visit(item, depth + 1, elements, bytes))?,
            Json::Object(fields) => {
                for (name, value) in fields.iter() {
                    *bytes += name.as_bytes().len();
                    visit(value, depth + 1, elements, bytes)?;
                }
            }
            Json::String(text) => *bytes += text.as_bytes().len(),
            _ => {}
        }
        check_size(*bytes)
    }
    visit(&json, 0, &mut 0, &mut 0)?;
    Ok(Value::Json(json))
}

fn is_scalar(json: &Json) -> bool {
    !matches!(json, Json::Array(_) | Json::Object(_))
}

fn is_string(json: &Json, wanted: &str) -> bool {
    matches!(json, Json::String(text) if text.as_bytes() == wanted.as_bytes())
}

/// Several operators take a value that is no array as an array of one element.
fn elements(json: &Json) -> &[Json] {
    if let Json::Array(elements) = json { elements } else { std::slice::from_ref(json) }
}

fn array<'a>(call: &'a Call) -> Result<&'a [Json], Error> {
    if let Json::Array(elements) = call.json(0) { Ok(elements) } else { Err(Error::new("the JSON is not an array")) }
}

fn names(values: &[Value]) -> impl Iterator<Item = &str> {
    values.iter().filter_map(Value::as_text)
}

fn position(elements: &[Json], index: i64) -> Option<usize> {
    usize::try_from(if index < 0 { index + elements.len() as i64 } else { index })
        .ok()
        .filter(|it| *it < elements.len())
}

fn parse_index(step: &str) -> Option<i64> {
    step.trim_ascii_start().parse::<i32>().ok().map(i64::from)
}

fn element<'a>(call: &'a Call) -> Option<&'a Json> {
    let elements = if let Json::Object(_) = call.json(0) { &[] } else { elements(call.json(0)) };
    elements.get(position(elements, call.int(1))?)
}

fn at_path<'a>(json: &'a Json, path: &[Value]) -> Option<&'a Json> {
    path.iter().try_fold(json, |json, step| match json {
        Json::Array(_) => json.element(parse_index(step.as_text()?)?),
        _ => json.get(step.as_text()?),
    })
}

fn has(json: &Json, name: &str) -> bool {
    json.get(name).is_some() || elements(json).iter().any(|element| is_string(element, name))
}

/// Like [`has`], for many names.
fn has_name(json: &Json) -> impl Fn(&str) -> bool {
    let strings = elements(json).iter().filter_map(|element| match element {
        Json::String(text) => Some(&**text),
        _ => None,
    });
    let is_string = is_among(strings.collect());
    move |name| json.get(name).is_some() || is_string(name)
}

/// Sorts first, so that two long lists do not take quadratic time.
fn is_among(mut texts: Vec<&str>) -> impl Fn(&str) -> bool {
    texts.sort_unstable();
    move |wanted| texts.binary_search_by(|text| (*text).cmp(wanted)).is_ok()
}

fn contains(whole: &Json, part: &Json) -> Outcome {
    // Only at the top does an array contain a scalar.
    boolean(if is_scalar(part) { elements(whole).iter().any(|it| covers(it, part)) } else { covers(whole, part) })
}

fn covers(whole: &Json, part: &Json) -> bool {
    match (whole, part) {
        (Json::Object(_), Json::Object(fields)) => {
            fields.iter().all(|(name, part)| whole.get(name).is_some_and(|it| covers(it, part)))
        }
        (Json::Array(whole), Json::Array(parts)) if parts.len() > FEW => covers_many(whole, parts),
        (Json::Array(whole), Json::Array(parts)) => parts.iter().all(|part| whole.iter().any(|it| covers(it, part))),
        _ => whole.compare(part).is_eq(),
    }
}

/// Finds each part that is an element by a binary search. Only an array or an object can be covered by one that differs.
fn covers_many(whole: &[Json], parts: &[Json]) -> bool {
    let mut sorted = Vec::from_iter(whole);
    sorted.sort_unstable_by(|one, other| one.compare(other));
    parts.iter().all(|part| {
        let is_element = sorted.binary_search_by(|element| element.compare(part)).is_ok();
        is_element || (!is_scalar(part) && whole.iter().any(|element| covers(element, part)))
    })
}

fn concatenate(call: &Call) -> Outcome {
    bounded(match (call.json(0), call.json(1)) {
        (Json::Object(first), Json::Object(second)) => Json::object([&**first, second].concat()),
        (first, second) => Json::Array([elements(first), elements(second)].concat().into()),
    })
}

fn no_container() -> Error {
    Error::new("the JSON is neither an object nor an array")
}

fn remove_names(json: &Json, removed: &[Value]) -> Outcome {
    let is_removed = is_among(names(removed).collect());
    Ok(Value::Json(match json {
        Json::Object(fields) => Json::Object(fields.iter().filter(|(name, _)| !is_removed(name)).cloned().collect()),
        Json::Array(elements) => {
            let is_kept = |element: &&Json| !matches!(element, Json::String(text) if is_removed(text));
            Json::Array(elements.iter().filter(is_kept).cloned().collect())
        }
        _ => return Err(no_container()),
    }))
}

fn remove_element(call: &Call) -> Outcome {
    let mut elements = array(call)?.to_vec();
    if let Some(position) = position(&elements, call.int(1)) {
        elements.remove(position);
    }
    Ok(Value::Json(Json::Array(elements.into())))
}

/// What happens to the value at the end of a path.
#[derive(Clone, Copy)]
enum Edit<'a> {
    Remove,
    Replace(&'a Json),
    ReplaceOrAdd(&'a Json),
}

impl Edit<'_> {
    /// Returns the edited value. `None` stands for one that is missing.
    fn apply(self, json: Option<&Json>, path: &[Value]) -> Result<Option<Json>, Error> {
        let Some((step, rest)) = path.split_first() else {
            return Ok(match self {
                Self::Remove => None,
                Self::Replace(new) => json.and(Some(new.clone())),
                Self::ReplaceOrAdd(new) => Some(new.clone()),
            });
        };
        let Some(json) = json else { return Ok(None) };
        let step = step.as_text().ok_or_else(|| Error::new("a step of the path is null"))?;
        Ok(Some(match json {
            Json::Object(fields) => {
                let mut fields = fields.to_vec();
                fields.retain(|(name, _)| &**name != step);
                fields.extend(self.apply(json.get(step), rest)?.map(|new| (step.into(), new)));
                Json::object(fields)
            }
            Json::Array(elements) => {
                let index = parse_index(step).ok_or_else(|| Error::new("a step into an array is not an integer"))?;
                let edge = if index < 0 { 0 } else { elements.len() };
                let (start, end) = position(elements, index).map_or((edge, edge), |at| (at, at + 1));
                let new = self.apply(elements[start..end].first(), rest)?;
                Json::Array([&elements[..start], new.as_slice(), &elements[end..]].concat().into())
            }
            scalar => scalar.clone(),
        }))
    }
}

fn edit(call: &Call, edit: Edit) -> Outcome {
    let is_empty = match call.json(0) {
        Json::Array(elements) => elements.is_empty(),
        Json::Object(fields) => fields.is_empty(),
        _ => return Err(no_container()),
    };
    if call.array(1).is_empty() || is_empty && !matches!(edit, Edit::ReplaceOrAdd(_)) {
        return Ok(call.value(0).clone());
    }
    bounded(edit.apply(Some(call.json(0)), call.array(1))?.unwrap_or(Json::Null))
}

fn set(call: &Call) -> Outcome {
    let new = call.json(2);
    edit(
        call,
        if matches!(call.value(3), Value::Boolean(false)) { Edit::Replace(new) } else { Edit::ReplaceOrAdd(new) },
    )
}

fn strip_nulls(json: &Json) -> Json {
    match json {
        Json::Array(elements) => Json::Array(elements.iter().map(strip_nulls).collect()),
        Json::Object(fields) => {
            let kept = fields.iter().filter(|(_, value)| !matches!(value, Json::Null));
            Json::Object(kept.map(|(name, value)| (name.clone(), strip_nulls(value))).collect())
        }
        scalar => scalar.clone(),
    }
}

fn check_pairs(call: &Call) -> Result<Compiled, Error> {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(Error::new("jsonb_build_object needs a value for each name"));
    }
    Ok(Compiled::Checked)
}

fn build_object(call: &Call) -> Outcome {
    let mut fields = Vec::new();
    for position in (0..call.arguments.len()).step_by(2) {
        match call.json(position).to_text() {
            Value::Text(name) if is_scalar(call.json(position)) => fields.push((name, call.json(position + 1).clone())),
            _ => return Err(Error::new("the name of a field must not be null, an array or an object")),
        }
    }
    bounded(Json::object(fields))
}

fn build_array(call: &Call) -> Outcome {
    bounded(Json::Array((0..call.arguments.len()).map(|position| call.json(position).clone()).collect()))
}
