//! Fetches all that a schema refers to, and sorts it.

use super::rest::{Link, Rest, context_of};
use futures::{StreamExt, stream};
use millrace_metadata::schemas::qualify;
use millrace_model::IntoOrdered as _;
use millrace_schema::{CatalogError, limits};
use std::collections::{BTreeMap, BTreeSet};

/// The references that are fetched at the same time.
const AT_ONCE: usize = 4;

/// A subject with its context, and a version.
type SubjectVersion = (String, i32);

/// The text of a version, and the names, subjects and versions of its references.
type Fetched = BTreeMap<SubjectVersion, (String, Vec<(String, SubjectVersion)>)>;

fn keyed(context: &str, links: &[Link]) -> Vec<(String, SubjectVersion)> {
    links.iter().map(|link| (link.name.clone(), (qualify(context, &link.subject), link.version))).collect()
}

fn refused(rest: &Rest, what: &str) -> CatalogError {
    CatalogError::Refused(format!("a schema of {rest} cannot be used, because it refers to {what}"))
}

/// Returns the names and the texts, each after those that it uses.
pub(super) async fn resolve(rest: &Rest, context: &str, links: &[Link]) -> Result<Vec<(String, String)>, CatalogError> {
    let direct = keyed(context, links);
    let fetched = fetch(rest, &direct).await?;
    let mut order =
        Order { fetched: &fetched, path: BTreeSet::new(), names: BTreeSet::new(), sorted: Vec::new(), bytes: 0 };
    order.visit(&direct).map_err(|what| refused(rest, &what))?;
    Ok(order.sorted)
}

fn too_many() -> String {
    format!("more than {} schemas or {} bytes", limits::REFERENCES, limits::REFERENCED_BYTES)
}

async fn fetch(rest: &Rest, direct: &[(String, SubjectVersion)]) -> Result<Fetched, CatalogError> {
    let (mut fetched, mut bytes) = (Fetched::new(), 0);
    let mut wanted: BTreeSet<SubjectVersion> = direct.iter().map(|(_, key)| key.clone()).into_set();
    while !wanted.is_empty() {
        if fetched.len() + wanted.len() > limits::REFERENCES {
            return Err(refused(rest, &too_many()));
        }
        let ask = |key: SubjectVersion| async move { (rest.version(&key.0, key.1).await, key) };
        let mut answers = stream::iter(std::mem::take(&mut wanted)).map(ask).buffered(AT_ONCE);
        while let Some((document, (subject, version))) = answers.next().await {
            let missing = || refused(rest, &format!("version {version} of {subject:.250?}, which does not exist"));
            let document = document?.ok_or_else(missing)?;
            let links = keyed(context_of(&subject), document.links());
            bytes += document.schema.len()
                + links.iter().map(|(name, (subject, _))| name.len() + subject.len()).sum::<usize>();
            if bytes > limits::REFERENCED_BYTES || links.len() > limits::REFERENCES {
                return Err(refused(rest, &too_many()));
            }
            wanted.extend(links.iter().map(|(_, key)| key.clone()));
            fetched.insert((subject, version), (document.schema, links));
        }
        wanted.retain(|key| !fetched.contains_key(key));
    }
    Ok(fetched)
}

struct Order<'a> {
    fetched: &'a Fetched,
    /// The versions that lead to the present one.
    path: BTreeSet<&'a SubjectVersion>,
    names: BTreeSet<&'a str>,
    sorted: Vec<(String, String)>,
    bytes: usize,
}

impl<'a> Order<'a> {
    /// Of several references with one name, the first counts, as in Confluent's registry. The depth is at most the number of versions.
    fn visit(&mut self, links: &'a [(String, SubjectVersion)]) -> Result<(), String> {
        for (name, key) in links {
            if self.path.contains(key) {
                return Err(format!("version {} of {:.250?}, which refers to itself in a circle", key.1, key.0));
            }
            let Some((text, inner)) = self.fetched.get(key).filter(|_| self.names.insert(name)) else { continue };
            self.bytes += text.len();
            if self.names.len() > limits::REFERENCES || self.bytes > limits::REFERENCED_BYTES {
                return Err(too_many());
            }
            self.path.insert(key);
            self.visit(inner)?;
            self.path.remove(key);
            self.sorted.push((name.clone(), text.clone()));
        }
        Ok(())
    }
}
