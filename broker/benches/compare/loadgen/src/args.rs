//! `--name value` command line options.

use crate::wire::Res;
use std::collections::BTreeMap;
use std::str::FromStr;

/// Options that take no value.
const FLAGS: [&str; 1] = ["verify"];

pub struct Args(BTreeMap<String, String>);

impl Args {
    pub fn parse(words: Vec<String>) -> Res<Args> {
        let mut map = BTreeMap::new();
        let mut words = words.into_iter();
        while let Some(word) = words.next() {
            let name = word.strip_prefix("--").ok_or_else(|| format!("unexpected argument '{word}'"))?;
            let value = if FLAGS.contains(&name) {
                String::new()
            } else {
                words.next().ok_or_else(|| format!("--{name} needs a value"))?
            };
            map.insert(name.to_string(), value);
        }
        Ok(Args(map))
    }

    /// Takes an option that may be absent.
    pub fn opt<T: FromStr>(&mut self, name: &str) -> Res<Option<T>> {
        match self.0.remove(name) {
            None => Ok(None),
            Some(text) => match text.parse() {
                Ok(value) => Ok(Some(value)),
                Err(_) => Err(format!("--{name}: cannot read '{text}'").into()),
            },
        }
    }

    pub fn get<T: FromStr>(&mut self, name: &str, default: T) -> Res<T> {
        Ok(self.opt(name)?.unwrap_or(default))
    }

    pub fn need<T: FromStr>(&mut self, name: &str) -> Res<T> {
        self.opt(name)?.ok_or_else(|| format!("--{name} is required").into())
    }

    /// A number of bytes: plain, or with k, m or g for powers of 1024.
    pub fn size(&mut self, name: &str) -> Res<Option<u64>> {
        let Some(text) = self.opt::<String>(name)? else {
            return Ok(None);
        };
        let (digits, unit) = match text.to_ascii_lowercase().chars().last() {
            Some('k') => (&text[..text.len() - 1], 1u64 << 10),
            Some('m') => (&text[..text.len() - 1], 1 << 20),
            Some('g') => (&text[..text.len() - 1], 1 << 30),
            _ => (&text[..], 1),
        };
        match digits.parse::<f64>() {
            Ok(n) if n >= 0.0 => Ok(Some((n * unit as f64) as u64)),
            _ => Err(format!("--{name}: cannot read '{text}' as a size").into()),
        }
    }

    pub fn flag(&mut self, name: &str) -> bool {
        self.0.remove(name).is_some()
    }

    /// `--acks all|1`, as the number that goes on the wire.
    pub fn acks(&mut self) -> Res<i16> {
        match self.get("acks", "all".to_string())?.as_str() {
            "all" | "-1" => Ok(-1),
            "1" => Ok(1),
            other => Err(format!("--acks: '{other}' is neither all nor 1").into()),
        }
    }

    /// Called once all options are taken: what is left was not understood.
    pub fn done(self) -> Res<()> {
        match self.0.keys().next() {
            Some(name) => Err(format!("unknown option --{name}").into()),
            None => Ok(()),
        }
    }
}
