//! The plugin `rename-fields`: renames fields of JSON objects. `README.md` is its reference.

use millrace::describe::{Action, Description, Help, Layout, Property, Relocation};
use millrace::{Change, Record};
use toolkit::{
    Fallbacks, Kind, Node, Paths, Retyping, Scanner, Table, ValueError, check_growth, push_name, push_plain_name,
    separate,
};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Paths,
    /// The new name of each field.
    names: Vec<String>,
    retyping: Retyping,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["fields", "invalid", "tombstones"])?;
        let (paths, settings) = table.require("fields")?.by_path()?;
        let (mut names, mut targets) = (Vec::new(), Vec::new());
        for (path, setting) in paths.iter().zip(&settings) {
            let [name] = &setting.path()?.names[..] else {
                return Err(setting.error("expected a name, not a path: a field stays in its object"));
            };
            if name == path.name() {
                return Err(setting.error("the field already has this name"));
            }
            let target = (&path.names[..path.names.len() - 1], name.clone());
            if targets.contains(&target) {
                return Err(setting.error("another field of the object gets the same name"));
            }
            targets.push(target);
            names.push(name.clone());
        }
        Ok(Self {
            fields: Paths::new(paths)?,
            names,
            retyping: Retyping::default(),
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

fn describe(config: &Config) -> Description {
    let relocation = |old: &Vec<String>| {
        let mut new = old.clone();
        config.rename(&mut new).then(|| Relocation { old: old.clone(), new })
    };
    Description {
        layout: Layout::Moved(config.fields.list.iter().filter_map(|path| relocation(&path.names)).collect()),
        fields: config.fields.described(&Action::Reads),
        ..Description::new(&[Property::ReadsJson, Property::KeepsKeys, Property::Reshapes])
    }
}

fn help() -> Help {
    let example = r#"config = { fields = { FIELD = "renamed" } }"#;
    Help::new("Renames fields.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn rename(record: &Record, config: &Config) -> Change {
    let change = config.fallbacks.with_object(record, &|scanner| {
        let mut out = Vec::with_capacity(scanner.text().len() + 64);
        config.write(scanner, Some(&config.fields.root), &mut out)?;
        Ok(Change::Value(out))
    });
    config.retyping.apply(record, change, &|types| types.value.retain_mut(|field| config.rename(&mut field.path)))
}

impl Config {
    /// Gives a path the new names. Returns false if it is that of a field whose name another one gets.
    fn rename(&self, path: &mut [String]) -> bool {
        let old = path.to_vec();
        let renamed = || self.fields.list.iter().map(|it| &it.names).zip(&self.names);
        for (depth, name) in path.iter_mut().enumerate() {
            let siblings = || renamed().filter(|(from, _)| from[..from.len() - 1] == old[..depth]);
            match siblings().find(|(from, _)| from[depth] == *name) {
                Some((_, new)) => name.clone_from(new),
                None if siblings().any(|(_, new)| new == name) => return false,
                None => {}
            }
        }
        true
    }

    fn write(&self, scanner: &mut Scanner, node: Option<&Node>, out: &mut Vec<u8>) -> Result<(), ValueError> {
        match (scanner.kind()?, node.filter(|node| !node.is_leaf())) {
            (Kind::Object, Some(node)) => self.write_object(scanner, node, out)?,
            (Kind::Array, Some(_)) => {
                out.push(b'[');
                scanner.enter()?;
                while scanner.next_element()? {
                    separate(out);
                    self.write(scanner, node, out)?;
                }
                out.push(b']');
            }
            _ => out.extend_from_slice(scanner.value()?.text),
        }
        check_growth(scanner.text(), out)
    }

    fn write_object(&self, scanner: &mut Scanner, node: &Node, out: &mut Vec<u8>) -> Result<(), ValueError> {
        // For each new name: whether a field gets it, and whether a field keeps it.
        let mut uses = vec![(false, false); self.names.len()];
        out.push(b'{');
        scanner.enter()?;
        while let Some(name) = scanner.next_field()? {
            let child = node.child(&name.plain);
            if let Some(at) = child.and_then(|child| child.entry) {
                uses[at].0 = true;
                push_plain_name(out, &self.names[at]);
            } else {
                for (new, (_, is_kept)) in self.names.iter().zip(&mut uses) {
                    *is_kept |= *new.as_bytes() == *name.plain;
                }
                push_name(out, name.written);
            }
            self.write(scanner, child, out)?;
        }
        out.push(b'}');
        match uses.iter().position(|uses| *uses == (true, true)) {
            Some(at) => Err(self.fields.list[at].rejects("cannot be renamed: another field has the new name")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(rename).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_renamed_in_awkward_values() {
        Tested(rename).check_awkward(r#"{ fields = { a = "z", "b.b" = "c" } }"#, |result| {
            result.starts_with(&format!(r#"{{"z":"{CONTENT}""#)) && !result.contains(r#""a""#)
        });
    }
}
