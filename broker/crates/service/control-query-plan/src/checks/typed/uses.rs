//! What the config of a first-party plugin does with fields, and where in the stored record those are.

use json_scan::path;
use millrace_config::builtin::Builtin;
use millrace_metadata::Attachment;
use millrace_schema::Part;
use serde_json::Value;

/// The names that lead to a field.
pub(super) type Names = Vec<String>;

/// The plugins that leave every field where it is, with its type unless their config names it.
const IN_PLACE: [&str; 15] = [
    "add-headers",
    "cast-fields",
    "dedupe",
    "encrypt-fields",
    "encrypt-per-person",
    "filter-fields",
    "hash-fields",
    "mask-fields",
    "project-fields",
    "rate-limit",
    "route-by-field",
    "sample",
    "set-key",
    "timestamp",
    "validate-json",
];

/// An attachment with its config.
pub(super) struct Configured<'a> {
    pub attachment: &'a Attachment,
    pub name: &'a str,
    pub config: Value,
    /// False for a component of another release, which may not know the types of fields.
    pub is_current: bool,
}

/// A field that a config names.
pub(super) struct Use {
    pub part: Part,
    pub path: Names,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Reads,
    Converts,
    /// It hides the field, by replacing it with a text, or in a way that fits every type.
    Hides(Option<Text>),
}

/// What a plugin writes into a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Text {
    /// A text like it. There is none if it is as long as the value.
    pub sample: Option<String>,
    /// Whether it replaces the elements of an array, and not the array.
    pub is_for_each: bool,
}

/// Where a field that a plugin gets is in the stored record.
pub(super) struct Origin {
    pub path: Names,
    /// False if an earlier plugin may have made or converted it.
    pub is_certain: bool,
}

impl<'a> Configured<'a> {
    pub fn new(attachment: &'a Attachment, builtins: &[Builtin]) -> Self {
        let is_current = builtins.iter().any(|builtin| builtin.hash == attachment.plugin.hash);
        Self {
            attachment,
            name: &attachment.plugin.name,
            config: serde_json::from_str(&attachment.config).unwrap_or_default(),
            is_current,
        }
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        self.config.get(key)?.as_str()
    }

    /// Returns the paths that a key has: one, a list, or the keys of a table.
    fn paths(&self, key: &str) -> Vec<Names> {
        let texts = match self.config.get(key) {
            Some(Value::Array(all)) => Vec::from_iter(all.iter().filter_map(Value::as_str)),
            Some(Value::Object(table)) => table.keys().map(String::as_str).collect(),
            other => Vec::from_iter(other.and_then(Value::as_str)),
        };
        texts.into_iter().filter_map(|text| path::parse(text).ok()).collect()
    }

    /// Returns what it writes into the fields that it hides, unless they have a mask of their own.
    pub fn written(&self) -> Option<Text> {
        let each = |sample: String| Some(Text { sample: Some(sample), is_for_each: true });
        match self.name {
            "mask-fields" => mask(self.config.get("with").unwrap_or(&Value::Null)),
            "hash-fields" => each("0123456789abcdef".repeat(4)),
            "encrypt-fields" if self.text("mode") != Some("decrypt") => each(format!("enc:v1:1:{}", "A".repeat(40))),
            "encrypt-per-person" if self.text("mode") != Some("decrypt") => {
                each(format!("enc:v1:{}:{}", "A".repeat(12), "A".repeat(40)))
            }
            _ => None,
        }
    }

    /// Returns the fields that it names, apart from those in a condition.
    pub fn uses(&self) -> Vec<Use> {
        let all = |part, key, effect: Effect| {
            Vec::from_iter(self.paths(key).into_iter().map(|path| Use { part, path, effect: effect.clone() }))
        };
        let (of_value, hides) = (|key, effect| all(Part::Value, key, effect), Effect::Hides(self.written()));
        let lists = match self.name {
            "mask-fields" => vec![self.masked()],
            "encrypt-fields" if self.written().is_none() => vec![of_value("fields", Effect::Converts)],
            "encrypt-fields" | "hash-fields" => {
                vec![of_value("fields", hides.clone()), all(Part::Key, "key-fields", hides)]
            }
            "encrypt-per-person" => {
                let effect = if self.written().is_some() { hides } else { Effect::Converts };
                vec![of_value("fields", effect), of_value("person", Effect::Reads)]
            }
            "project-fields" => vec![of_value("remove", hides), of_value("keep", Effect::Reads)],
            "cast-fields" => vec![of_value("fields", Effect::Converts)],
            "timestamp" if self.text("from") == Some("record") => Vec::new(),
            "timestamp" if self.text("to") != Some("record") => vec![of_value("field", Effect::Converts)],
            "enrich" | "enrich-as-of" | "rename-fields" | "route-by-field" | "set-key" | "split" | "timestamp" => {
                vec![of_value("field", Effect::Reads), of_value("fields", Effect::Reads)]
            }
            "sample" => vec![of_value("by", Effect::Reads)],
            "connect-transforms" => vec![self.of_connect()],
            _ => Vec::new(),
        };
        lists.into_iter().flatten().collect()
    }

    fn masked(&self) -> Vec<Use> {
        let one = |field: &Value| {
            let path = path::parse(field.get("path").unwrap_or(field).as_str()?).ok()?;
            Some(Use {
                part: Part::Value,
                path,
                effect: Effect::Hides(field.get("with").map_or_else(|| self.written(), mask)),
            })
        };
        self.config.get("fields").and_then(Value::as_array).into_iter().flatten().filter_map(one).collect()
    }

    /// Returns the class of a transform of Kafka Connect, and the part that it reads.
    fn class(&self) -> (&str, Part) {
        let class = self.text("type").and_then(|class| class.rsplit('.').next()).unwrap_or_default();
        class.strip_suffix("$Key").map_or((class.trim_end_matches("$Value"), Part::Value), |class| (class, Part::Key))
    }

    fn of_connect(&self) -> Vec<Use> {
        let (class, part) = self.class();
        let (keys, effect): (&[&str], _) = match class {
            "MaskField" => (&["fields"], Effect::Hides(None)),
            "ReplaceField" => (&["exclude", "blacklist"], Effect::Hides(None)),
            "TimestampConverter" => (&["field"], Effect::Converts),
            "Cast" if self.text("spec").is_some_and(|spec| spec.contains(':')) => (&["spec"], Effect::Converts),
            "ValueToKey" => (&["fields"], Effect::Reads),
            _ => return Vec::new(),
        };
        let items = keys.iter().filter_map(|key| self.text(key)).flat_map(|list| list.split(','));
        let names = items.filter_map(|item| item.split(':').next()).map(str::trim).filter(|name| !name.is_empty());
        names.map(|name| Use { part, path: vec![name.to_owned()], effect: effect.clone() }).collect()
    }

    /// Returns the path that a field of its result had before, or `None` if that is not known.
    fn earlier_path(&self, part: Part, path: &[String]) -> Option<Names> {
        let changes = |it: &Use| it.part == part && it.effect != Effect::Reads && path.starts_with(&it.path);
        let is_added = self.text("from") == Some("record") && self.paths("field").iter().any(|field| field == path);
        let in_row = || (!path.first()?.starts_with("__")).then(|| [&["after".to_owned()], path].concat());
        match (self.name, part) {
            _ if is_added || self.uses().iter().any(changes) => None,
            ("set-key", Part::Key) => None,
            (name, _) if IN_PLACE.contains(&name) => Some(path.to_vec()),
            ("flatten" | "rename-fields" | "split" | "unwrap-debezium", Part::Key) => Some(path.to_vec()),
            ("rename-fields", _) => Some(self.before_renaming(path)),
            ("split", _) => Some([self.paths("field").concat(), path.to_vec()].concat()),
            ("unwrap-debezium", _) => in_row(),
            ("flatten", _) => {
                let (first, rest) = path.split_first()?;
                let outer = first.split(self.text("delimiter").unwrap_or(".")).map(str::to_owned);
                // Another delimiter can be a part of a name.
                self.text("delimiter")
                    .is_none_or(|it| it == "." || !first.contains(it))
                    .then(|| outer.chain(rest.to_vec()).collect())
            }
            ("connect-transforms", _) => match self.class() {
                ("ExtractNewRecordState" | "UnwrapFromEnvelope", own) if own == part => in_row(),
                ("MaskField" | "TimestampConverter" | "Cast", _) => Some(path.to_vec()),
                _ => None,
            },
            _ => None,
        }
    }

    fn before_renaming(&self, path: &[String]) -> Names {
        let table = self.config.get("fields").and_then(Value::as_object).into_iter().flatten();
        let parse = |text: &str| path::parse(text).ok();
        let renames = Vec::from_iter(table.filter_map(|(old, new)| Some((parse(old)?, parse(new.as_str()?)?.pop()?))));
        path.iter().fold(Vec::new(), |parent, name| {
            let is_it =
                |(old, new): &&(Names, String)| new == name && old.split_last().is_some_and(|it| it.1 == parent);
            renames
                .iter()
                .find(is_it)
                .map_or_else(|| [&parent[..], std::slice::from_ref(name)].concat(), |it| it.0.clone())
        })
    }
}

/// Returns what a mask of mask-fields writes, unless it keeps the type.
fn mask(with: &Value) -> Option<Text> {
    let is_set = |key| with.get(key) == Some(&Value::Bool(true));
    let sample = match with.get("text").and_then(Value::as_str) {
        _ if is_set("zero") => return None,
        _ if with.get("keep-last").is_some() => None,
        _ if with.get("hash").is_some() => Some("0123456789abcdef".repeat(2)),
        text => Some(text.unwrap_or("***").to_owned()),
    };
    Some(Text { sample, is_for_each: is_set("each") })
}

/// Follows a field back through the plugins that have had its record, which are given in their order.
pub(super) fn origin(part: Part, path: &[String], earlier: &[Configured<'_>]) -> Origin {
    earlier.iter().rev().fold(Origin { path: path.to_vec(), is_certain: true }, |origin, plugin| {
        match plugin.earlier_path(part, &origin.path) {
            Some(path) => Origin { path, ..origin },
            None => Origin { is_certain: false, ..origin },
        }
    })
}
