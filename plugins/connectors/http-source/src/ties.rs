//! Records with the same cursor under `pagination = "cursor"`.
//!
//! A request names only a cursor. So if more records have one cursor than a page holds, no request gets the rest: the server responds with the same
//! page again, or with the records after all of them. A response does not say that it is full. The size in the URL shows that, or a later record
//! that the server has and leaves out.

use crate::HttpSource;
use crate::config::{CursorMode, Pagination};
use crate::order::{self, Mark};
use crate::page::Page;
use http_client::{Transport, Url, excerpt};
use millrace::Level;
use millrace::connector::Error;
use std::cmp::Ordering;
use std::time::Duration;

/// The usual names of the query parameter for the size of a page, without case and punctuation.
const SIZE_NAMES: [&str; 7] = ["limit", "pagelimit", "pagesize", "perpage", "maxresults", "maxrecords", "top"];
/// The time for each of the two further requests. With the longest timeout, a poll then stays within the default of `limits.wait`.
const LONGEST_CHECK: Duration = Duration::from_secs(25);
const ADVICE: &str = "ask for larger pages in `url`, use a cursor that is unique, or use another `pagination`";

/// What a task knows about the number of records that fill a page.
pub struct PageSize {
    /// The size in the URL. A server may have a lower limit.
    requested: Option<usize>,
    /// The most records that a page has had.
    largest: usize,
    /// The last cursor about which the log has a warning.
    warned_of: Option<String>,
}

impl PageSize {
    pub fn new(url: &str) -> Self {
        let size = |parameter: &str| {
            let (name, value) = parameter.split_once('=')?;
            let name = name.to_ascii_lowercase().replace("%5b", "").replace("%5d", "").replace("%24", "");
            let name = name.replace(|letter: char| !letter.is_ascii_alphabetic(), "");
            value.parse().ok().filter(|_| SIZE_NAMES.contains(&name.as_str()))
        };
        Self { requested: url.split(['?', '&', '#']).skip(1).find_map(size), largest: 0, warned_of: None }
    }

    /// Notes the number of records of a page. Returns true if the page may be full.
    fn note(&mut self, records: usize) -> bool {
        self.largest = self.largest.max(records);
        records > 0 && records == self.largest
    }
}

impl HttpSource {
    /// Returns the number of records at the end of a page that have the same cursor, if the next page may lack further such records.
    ///
    /// # Errors
    /// Fails if the page is full of records with one cursor.
    pub fn check_ties(&self, transport: Transport<'_>, requested: &Url, page: &Page<'_>) -> Result<usize, Error> {
        let (count, current) = (page.records.len(), self.position.cursor.value.as_deref());
        let mut size = self.page_size.borrow_mut();
        if self.config.pagination != Pagination::Cursor || !size.note(count) {
            return Ok(0);
        }
        let is_full = size.requested == Some(count);
        if self.config.cursor_mode == CursorMode::Body {
            let is_stuck = is_full && current.is_some() && page.body_cursor()?.as_deref() == current;
            return if is_stuck { Err(full(count, current.unwrap_or_default())) } else { Ok(0) };
        }
        let Some((last, tied)) = page.last_cursor() else { return Ok(0) };
        if tied < count {
            // A server that returns the records with the requested cursor sends the rest of them in the next page.
            let is_inclusive = page.cursors().next().is_some_and(|first| Some(&*first.text) == current);
            return Ok(if is_inclusive || self.config.cursor_mode == CursorMode::Last { 0 } else { tied });
        }
        // A single record shows no tie. It only leads nowhere if the server sends it again.
        let is_stuck = match count {
            1 => is_full && current == Some(&last.text) && self.leaves_out_later(transport, requested, &last, 1),
            _ => is_full || self.leaves_out_later(transport, requested, &last, count),
        };
        if is_stuck {
            return Err(full(count, &last.text));
        }
        if count > 1 && size.warned_of.as_deref() != Some(&last.text) {
            let cursor = excerpt(last.text.as_bytes());
            let cause = format!("all {count} records of the largest page so far have the cursor {cursor:?}");
            millrace::log(Level::Warn, &format!("{cause}; if that page is full, further ones are not read; {ADVICE}"));
            size.warned_of = Some(last.text.into_owned());
        }
        Ok(0)
    }

    /// Returns true if the server has a record after a cursor, and still responds to `requested` with `count` records that all have the cursor.
    /// The page is requested again, because that record may have just arrived.
    fn leaves_out_later(&self, transport: Transport<'_>, requested: &Url, cursor: &Mark<'_>, count: usize) -> bool {
        let mut holds = |url: &Url, test: &dyn Fn(&Page<'_>) -> bool| {
            let response = self.get(transport, url, self.timeout.min(LONGEST_CHECK));
            response.is_ok_and(|(_, it)| it.status < 300 && Page::parse(&self.config, &it).is_ok_and(|it| test(&it)))
        };
        let is_later = |other: Mark<'_>| order::compare(&other, &cursor.text) == Some(Ordering::Greater);
        let is_same = |(last, tied): (Mark<'_>, usize)| last.text == cursor.text && tied == count;
        // The cursor itself leads on if the server leaves out the records that have it.
        let next = order::successor(cursor);
        let urls = [next.as_deref(), Some(&*cursor.text)].into_iter().flatten();
        let mut urls = urls.filter_map(|it| self.config.page_url(Some(it), None).ok()).filter(|url| url != requested);
        urls.any(|url| holds(&url, &|page| page.cursors().any(is_later)))
            && holds(requested, &|page| page.records.len() == count && page.last_cursor().is_some_and(is_same))
    }
}

fn full(count: usize, cursor: &str) -> Error {
    let cursor = excerpt(cursor.as_bytes());
    Error::fatal(format!(
        "the page is full with {count} records that all have the cursor {cursor:?}, so no request can get further records with this \
         cursor; {ADVICE}"
    ))
}
