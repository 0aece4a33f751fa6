//! The types of `types.txt`, and the arrays and domains over them.

use super::author::Kind;
use super::debezium::losses;
use super::dice::Dice;
use super::session::literal;

/// The types that each schema defines for itself.
pub const OWN_TYPES: &str = r#"CREATE TYPE mood AS ENUM ('glad', 'it''s, "so"', 'NULL', '1');
CREATE TYPE pair AS (a int, b text, c timestamptz)"#;

/// 9,600 characters that PostgreSQL does not compress. `@` makes them differ from those of other values.
const LARGE: &str = "(SELECT string_agg(md5(g || '-@'), '') FROM generate_series(1, 300) g)";

/// A type with values as SQL.
#[derive(Clone, Debug)]
pub struct Type {
    /// The name, as a cast has it.
    pub name: String,
    /// The type of the list that it is made of.
    pub base: String,
    /// The clause `COLLATE`, or nothing.
    pub collation: String,
    pub values: Vec<String>,
    /// The values for the elements of an array.
    elements: Vec<String>,
    key: Option<String>,
    large: Option<String>,
}

impl Type {
    /// Returns the types of the list, with the values that the events of a source can carry.
    pub fn all(kind: Kind) -> Vec<Self> {
        let lines = include_str!("types.txt").lines().filter(|line| !line.starts_with('#'));
        let all = lines.map(|line| Self::parse(line, kind == Kind::Debezium));
        all.filter(|it| kind == Kind::Ours || !losses::TYPES.contains(&it.name.as_str())).collect()
    }

    fn parse(line: &str, is_for_debezium: bool) -> Self {
        let mut fields = line.split(" ¦ ");
        let declared = fields.next().unwrap();
        let (name, collation) = declared.split_at(declared.find(" COLLATE").unwrap_or(declared.len()));
        let mut this = Self {
            name: name.into(),
            base: name.into(),
            collation: collation.into(),
            values: Vec::new(),
            elements: Vec::new(),
            key: None,
            large: None,
        };
        for field in fields.filter(|field| !(is_for_debezium && field.starts_with('!'))) {
            let is_element = !(is_for_debezium && field.starts_with('?'));
            let field = field.strip_prefix(['!', '?']).unwrap_or(field);
            let known = this.values.len();
            match field.split_once(':') {
                Some(("key", sql)) => this.key = Some(sql.into()),
                Some(("large", sql)) => this.large = Some(sql.replace('#', LARGE)),
                Some(("sql", sql)) => this.values.push(sql.into()),
                _ => {
                    let text =
                        field.replace(r"\n", "\n").replace(r"\r", "\r").replace(r"\t", "\t").replace(r"\1", "\x01");
                    this.values.push(format!("{}::{name}", literal(&text)));
                }
            }
            this.elements.extend(this.values.get(known).filter(|_| is_element).cloned());
        }
        this
    }

    /// Returns the type of an array.
    pub fn array(&self, dice: &mut Dice, kind: Kind) -> Self {
        let [first, second] = [(); 2].map(|()| dice.pick(&self.elements));
        let (is_ours, base) = (kind == Kind::Ours, self.base.as_str());
        let mut values = vec!["'{}'".to_owned(), format!("ARRAY[{first}]"), format!("ARRAY[{second}, {first}]")];
        if is_ours || losses::NULL_ELEMENTS_SURVIVE.contains(&base) {
            values.push(format!("ARRAY[{second}, NULL, {first}]"));
        }
        if is_ours {
            values.push(format!("array_fill({first}, ARRAY[2, 2])"));
            values.push(format!("array_fill({second}, ARRAY[2], ARRAY[0])"));
        }
        let name = format!("{}[]", self.name);
        let values = values.into_iter().map(|value| format!("{value}::{name}")).collect();
        let can_be_large = is_ours || losses::LARGE_ARRAYS_SURVIVE.contains(&base);
        let large = can_be_large.then(|| format!("array_fill({second}, ARRAY[600 + @])"));
        Self { name, values, elements: Vec::new(), key: None, large, ..self.clone() }
    }

    /// Returns a domain over this type, and the statement that creates it.
    pub fn domain(&self, name: String) -> (Self, String) {
        let statement = format!("CREATE DOMAIN {name} AS {}{}", self.name, self.collation);
        let values: Vec<_> = self.values.iter().map(|value| format!("{value}::{name}")).collect();
        (Self { name, collation: String::new(), elements: values.clone(), values, ..self.clone() }, statement)
    }

    /// Returns true if arrays of this type exist. The vectors of the catalog are arrays themselves.
    pub fn has_array(&self, kind: Kind) -> bool {
        let name = self.name.as_str();
        !["int2vector", "oidvector"].contains(&name) && (kind == Kind::Ours || !losses::ARRAYS.contains(&name))
    }

    pub const fn can_be_key(&self) -> bool {
        self.key.is_some()
    }

    pub const fn can_be_large(&self) -> bool {
        self.large.is_some()
    }

    /// Returns the value that stands for an integer expression in a key.
    pub fn key(&self, integer: &str) -> String {
        format!("({})::{}", self.key.as_ref().unwrap().replace('#', &format!("({integer})")), self.name)
    }

    /// Returns a value that is not null. It is often large if the type allows that.
    pub fn value(&self, dice: &mut Dice) -> String {
        match &self.large {
            Some(large) if dice.one_in(2) => {
                format!("({})::{}", large.replace('@', &dice.below(10).to_string()), self.name)
            }
            _ => dice.pick(&self.values),
        }
    }
}
