//! Notices a record that lacks a field to hide, but has it in another spelling, such as `E-Mail` for `email`.
//!
//! That field stays as it is, because a changed value cannot be restored, and it may be another field. The search reads the record again, so
//! callers make it only for a record that lacks a field.

use crate::{Kind, Path, Scanner, ValueError};
use millrace::Level;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The fields that an object should have.
#[derive(Debug, Default)]
pub struct Lookalikes(Vec<Field>);

#[derive(Debug)]
struct Field {
    name: String,
    /// The name without case, spaces and punctuation.
    folded: String,
    /// The first path that has this field.
    path: String,
    below: Lookalikes,
    is_reported: AtomicBool,
}

/// Gets a path, and the other spelling of one of its names.
type Found<'a> = &'a mut dyn FnMut(&str, &str);

fn fold(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|next| next.is_alphanumeric()).flat_map(char::to_lowercase)
}

impl Lookalikes {
    /// Watches the fields of these paths.
    pub fn new(paths: &[Path]) -> Self {
        let mut root = Self::default();
        for path in paths {
            path.names.iter().fold(&mut root, |fields, name| fields.below(name, path));
        }
        root
    }

    fn below(&mut self, name: &str, path: &Path) -> &mut Self {
        let at = self.0.iter().position(|field| field.name == name).unwrap_or_else(|| {
            let (name, folded, path) = (name.to_owned(), fold(name).collect(), path.text.clone());
            self.0.push(Field { name, folded, path, below: Self::default(), is_reported: false.into() });
            self.0.len() - 1
        });
        &mut self.0[at].below
    }

    /// Warns of each field that a JSON text has only in another spelling, once, and makes the broker list it as a problem.
    #[cold]
    pub fn report(&self, text: &[u8]) {
        let warn: Found = &mut |path, name| {
            let cause = format!("a record lacks the field {path}, but has \"{name:.80}\", which stays in clear text");
            millrace::log(Level::Warn, &format!("{cause}; add a path with that spelling to the config"));
            // No record has a field with this description, so the broker keeps it in the list
            // (`json_scan::hiding::SeenPaths`).
            millrace::log(Level::Trace, &format!("field to hide not found: {path} (where it is spelt \"{name:.80}\")"));
        };
        // The caller has read the text, and has answered its errors.
        drop(Scanner::new(text).and_then(|mut scanner| self.search(&mut scanner, warn)));
    }

    fn search(&self, scanner: &mut Scanner, found: Found) -> Result<(), ValueError> {
        match scanner.kind()? {
            Kind::Object if !self.0.is_empty() => self.search_object(scanner, found),
            Kind::Array if !self.0.is_empty() => {
                scanner.enter()?;
                while scanner.next_element()? {
                    self.search(scanner, found)?;
                }
                Ok(())
            }
            _ => scanner.skip(),
        }
    }

    fn search_object(&self, scanner: &mut Scanner, found: Found) -> Result<(), ValueError> {
        let (mut present, mut similar) = (Vec::new(), Vec::new());
        scanner.enter()?;
        while let Some(name) = scanner.next_field()? {
            if let Some(field) = self.0.iter().find(|field| *field.name.as_bytes() == *name.plain) {
                present.push(&field.name);
                field.below.search(scanner, found)?;
                continue;
            }
            let (name, has_fields) =
                (String::from_utf8_lossy(&name.plain), matches!(scanner.kind()?, Kind::Object | Kind::Array));
            let first = fold(&name).next();
            let is_similar = |field: &&Field| {
                first.is_some_and(|first| field.folded.starts_with(first))
                    && !field.is_reported.load(Relaxed)
                    && (has_fields || field.below.0.is_empty())
                    && fold(&name).eq(field.folded.chars())
            };
            similar.extend(self.0.iter().filter(is_similar).map(|field| (field, name.to_string())));
            scanner.skip()?;
        }
        for (field, name) in similar {
            if !present.contains(&&field.name) && !field.is_reported.swap(true, Relaxed) {
                found(&field.path, &name);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_spelling_is_found_once_and_only_in_an_object_that_lacks_the_field() {
        let paths = ["email", "user.größe", "id", "ID"].map(|text| Path::try_from(text.to_owned()).unwrap());
        for (text, expected) in [
            (r#"{"Email":1}"#, "email: Email"),
            (r#"{" email":1,"E-Mail":1}"#, "email:  email"),
            (r#"{"\u0045_MAIL":1}"#, "email: E_MAIL"),
            (r#"{"user":[{"größe":1},{"GRÖßE":1}]}"#, "user.größe: GRÖßE"),
            (r#"{"User":{"größe":1}}"#, "user.größe: User"),
            (r#"{"Email":1,"email":null}"#, ""),
            (r#"{"User":"ada","emails":1,"other":{"Email":1},"ID":1,"-":1}"#, ""),
        ] {
            let (lookalikes, mut all) = (Lookalikes::new(&paths), String::new());
            for _ in 0..2 {
                let mut scanner = Scanner::new(text.as_bytes()).unwrap();
                lookalikes.search(&mut scanner, &mut |path, name| all += &format!("{path}: {name}")).unwrap();
            }
            assert_eq!(all, expected, "{text}");
        }
    }
}
