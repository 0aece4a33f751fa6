//! The plugin `project-fields`: keeps or removes fields of JSON objects. `README.md` is its reference.

use millrace::describe::{Action, Description, Help, OtherFields, Property};
use millrace::{Change, Record};
use toolkit::{Fallbacks, Kind, Node, Paths, Scanner, Table, ValueError, push_name, separate};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Paths,
    /// True if the fields are kept, false if they are removed.
    keeps: bool,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["keep", "remove", "missing", "invalid", "tombstones"])?;
        let (fields, keeps) = match (table.take("keep"), table.take("remove")) {
            (Some(fields), None) => (fields.paths()?, true),
            (None, Some(fields)) => (fields.paths()?.in_both_rows(), false),
            _ => return Err("give either `keep` or `remove`".to_owned()),
        };
        Ok(Self { fields, keeps, fallbacks: Fallbacks::take(&mut table)? })
    }
}

fn describe(config: &Config) -> Description {
    Description {
        fields: config.fields.described(if config.keeps { &Action::Reads } else { &Action::Removes }),
        other_fields: if config.keeps { OtherFields::Removed } else { OtherFields::Kept },
        ..Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::KeepsTypes])
    }
}

fn help() -> Help {
    let example = r#"config = { keep = ["FIELD"] }"#;
    Help::new("Keeps or removes fields.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn project(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_fields(record, &config.fields, &|scanner| {
        let mut out = Vec::with_capacity(scanner.text().len());
        config.write(scanner, Some(config.fields.root_for(scanner.text())), &mut out)?;
        Ok(Change::Value(out))
    })
}

impl Config {
    /// Returns true if any part of the next value remains. `node` is its place among the paths.
    fn remains(&self, scanner: &mut Scanner, node: Option<&Node>) -> Result<bool, ValueError> {
        let kind = scanner.kind()?;
        Ok(match node {
            Some(node) if node.is_leaf() => self.keeps,
            Some(_) if matches!(kind, Kind::Object | Kind::Array | Kind::Null) || scanner.is_at_unavailable() => true,
            _ => !self.keeps,
        })
    }

    fn write(&self, scanner: &mut Scanner, node: Option<&Node>, out: &mut Vec<u8>) -> Result<(), ValueError> {
        match (scanner.kind()?, node.filter(|node| !node.is_leaf() && !scanner.is_at_unavailable())) {
            (Kind::Object, Some(node)) => {
                out.push(b'{');
                scanner.enter()?;
                while let Some(name) = scanner.next_field()? {
                    let child = node.child(&name.plain);
                    if self.remains(scanner, child)? {
                        push_name(out, name.written);
                        self.write(scanner, child, out)?;
                    } else {
                        scanner.skip()?;
                    }
                }
                out.push(b'}');
            }
            (Kind::Array, Some(_)) => {
                out.push(b'[');
                scanner.enter()?;
                while scanner.next_element()? {
                    if self.remains(scanner, node)? {
                        separate(out);
                        self.write(scanner, node, out)?;
                    } else {
                        scanner.skip()?;
                    }
                }
                out.push(b']');
            }
            _ => out.extend_from_slice(scanner.value()?.text),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(project).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_removed_from_awkward_values() {
        for config in [r#"{ remove = ["a", "b.c"] }"#, r#"{ keep = ["n", "b.b", "a.b"] }"#] {
            Tested(project).check_awkward(config, |result| result.starts_with('{') && !result.contains(CONTENT));
        }
    }
}
