//! The files of a schema: its own, its references, and the built-in ones.

use super::tree::File;
use super::{built_in, descriptor, text};
use crate::{Reference, SchemaError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;
use std::sync::LazyLock;

static BUILT_IN: LazyLock<Vec<Source>> = LazyLock::new(|| {
    let standard = descriptor::standard_files().into_iter().map(|(name, bytes)| (name, descriptor::read(&bytes)));
    let others = built_in::files().map(|(name, text)| (name, text::parse(&text)));
    standard.chain(others).filter_map(|(name, file)| Some(Source { name, file: file.ok()? })).collect()
});

pub type Parse = fn(&str) -> Result<File, SchemaError>;

pub struct Source {
    /// The path by which it is imported. It is empty for the schema itself.
    pub name: String,
    pub file: File,
}

pub struct Sources {
    pub main: Source,
    /// Whether the schema was given as a descriptor.
    pub is_descriptor: bool,
    references: Vec<Source>,
}

impl Sources {
    /// `parse` reads the schema itself, if it is text.
    pub fn read(text: &str, references: &[Reference<'_>], parse: Parse) -> Result<Self, SchemaError> {
        let main = Source { name: String::new(), file: read_file(text, parse)? };
        let read = |Reference { name, text }: &Reference<'_>| match read_file(text, text::parse) {
            Ok(file) => Ok(Source { name: (*name).to_owned(), file }),
            Err(error) => Err(SchemaError::new(format!("in the reference {name:.200}: {error}"))),
        };
        let references = references.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let mut unvisited = references.iter().map(|it| (it.name.as_str(), &it.file)).into_map();
        references.iter().try_for_each(|it| refuse_circles(&it.name, &mut unvisited, &mut Vec::new()))?;
        Ok(Self { main, is_descriptor: descriptor_in(text).is_some(), references })
    }

    /// Returns all files. If two of them define a name, the later one counts. A reference replaces the built-in file of its name.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Source> {
        let built_in = BUILT_IN.iter().filter(|it| self.references.iter().all(|reference| reference.name != it.name));
        built_in.chain(&self.references).chain([&self.main])
    }

    /// Returns the file whose messages the indexes count. A file that consists of one `import public` stands for the imported one.
    pub fn indexed(&self) -> &File {
        let File { imports, public_imports, top, services, .. } = &self.main.file;
        let has_types = !top.messages.is_empty() || !top.enums.is_empty();
        match public_imports.as_slice() {
            [only] if !has_types && imports.is_empty() && top.extends.is_empty() && services.is_empty() => {
                &self.all().rfind(|source| source.name == *only).unwrap_or(&self.main).file
            }
            _ => &self.main.file,
        }
    }
}

/// Reads the text of a file, or its descriptor in Base64.
fn read_file(text: &str, parse: Parse) -> Result<File, SchemaError> {
    match descriptor_in(text) {
        Some(bytes) => descriptor::read(&bytes),
        None => parse(text),
    }
}

/// No declaration is Base64, because it has a semicolon or a brace. A comment can be.
fn descriptor_in(text: &str) -> Option<Vec<u8>> {
    let text = Some(text.trim()).filter(|text| !text.is_empty() && !text.starts_with("//"))?;
    STANDARD_PAD_INDIFFERENT.decode(text).ok()
}

/// Follows the imports of a file. `path` has the files that lead to it, so the limit of references bounds the recursion.
fn refuse_circles<'a>(
    name: &'a str,
    unvisited: &mut BTreeMap<&'a str, &'a File>,
    path: &mut Vec<&'a str>,
) -> Result<(), SchemaError> {
    if let Some(file) = unvisited.get(name).copied() {
        if path.contains(&name) {
            let circle: Vec<_> = path.iter().copied().skip_while(|it| *it != name).chain([name]).collect();
            return Err(SchemaError::new(format!("the imports form a circle: {:.500}", circle.join(" imports "))));
        }
        path.push(name);
        for import in file.all_imports() {
            refuse_circles(import, unvisited, path)?;
        }
        path.pop();
        unvisited.remove(name);
    }
    Ok(())
}
