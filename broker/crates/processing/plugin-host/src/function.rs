//! Runs a function as a step among other plugins (`wit/evaluate.wit`).
//!
//! ```text
//! headers millrace.arguments ─gather─▶ lines ─guest─▶ lines ─answer─▶ headers millrace.results
//! ```
//!
//! The answer has the form of a transform's, so stages, limits and fault policies treat both kinds alike. The guest gets
//! only valid JSON, and the next step gets exactly one valid result for each call. Numbers are copied as text.

use crate::answer::{Answer, Rejection};
use crate::apply::{AS_IT_WAS, KEEP, RECORD, REJECT};
use crate::records::WORDS;
use crate::varint::Cursor;
use json_scan::{Json, Kind, Scanner};
use millrace_model::record::write_varlong;
use millrace_plugin_types::Fault;
use std::ops::Range;
use wasmtime::component::{ComponentType, Lift};

const ARGUMENTS: &str = "millrace.arguments";
const RESULTS: &str = "millrace.results";

/// The answer of a function.
#[derive(Debug, Default, ComponentType, Lift)]
#[component(record)]
pub(crate) struct Results {
    values: String,
    rejected: Vec<Rejection>,
}

/// What one record asks of the function.
enum Request<'a> {
    Nothing,
    Malformed,
    /// The record's encoded headers, and the positions of its calls in the batch.
    Calls(&'a [u8], Range<usize>),
}

/// The calls of a range of records.
#[derive(Default)]
pub(crate) struct Calls<'a> {
    /// The argument for the guest. If it is empty, the guest must not be called.
    pub lines: String,
    count: usize,
    requests: Vec<Request<'a>>,
}

impl<'a> Calls<'a> {
    /// Reads the calls from the headers of records. If a record has the header twice, the last one counts.
    pub(crate) fn gather(data: &'a [u8], index: &[u32]) -> Self {
        let mut calls = Self::default();
        for [_, _, _, _, at, len, ..] in index.as_chunks::<WORDS>().0 {
            let encoded = part(data, (*at, *len));
            let length = calls.lines.len();
            let first = calls.count;
            let arguments = headers(encoded).filter(|header| header.name == ARGUMENTS.as_bytes()).last();
            let request = match arguments.map(|header| calls.add(header.value)) {
                None => Request::Nothing,
                Some(Some(())) => Request::Calls(encoded, first..calls.count),
                Some(None) => {
                    calls.lines.truncate(length);
                    calls.count = first;
                    Request::Malformed
                }
            };
            calls.requests.push(request);
        }
        calls
    }

    /// Adds the calls in a header. Returns `None` if it is not a JSON array of arrays.
    fn add(&mut self, header: &[u8]) -> Option<()> {
        let mut scanner = Scanner::new(header).ok()?;
        scanner.kind().ok().filter(|kind| *kind == Kind::Array)?;
        scanner.enter().ok()?;
        while scanner.next_element().ok()? {
            let call = scanner.value().ok().filter(|call| call.kind == Kind::Array)?;
            // In valid JSON, a line feed can only be white space.
            self.lines.extend(str::from_utf8(call.text).ok()?.split('\n'));
            self.lines.push('\n');
            self.count += 1;
        }
        scanner.end().ok()
    }

    /// Returns the position of the record that has made a call.
    pub(crate) fn record_of(&self, call: usize) -> Option<usize> {
        self.requests.iter().position(|request| matches!(request, Request::Calls(_, own) if own.contains(&call)))
    }

    /// Checks the results of the guest, and returns the changes that give them to their records.
    pub(crate) fn answer(&self, results: &Results) -> Result<Answer, Fault> {
        let values = self.check(results).map_err(|reason| Fault::Answer(reason.into()))?;
        if self.requests.iter().all(|request| matches!(request, Request::Nothing)) {
            return Ok(Answer::UNCHANGED);
        }
        let mut verdicts = Vec::new();
        let mut data = Vec::new();
        let mut spans = Vec::new();
        let mut rejected = Vec::new();
        for (index, request) in (0..).zip(&self.requests) {
            let verdict = match request {
                Request::Nothing => Ok(KEEP),
                Request::Malformed => Err(format!("the header {ARGUMENTS} is not a JSON array of arrays")),
                Request::Calls(encoded, own) => array(values.get(own.clone()).unwrap_or_default()).map(|array| {
                    let start = data.len();
                    write_headers(encoded, &array, &mut data);
                    let at = start as u32;
                    let len = (data.len() - start) as u32;
                    // The last two words are the timestamp -2^63, which means no change.
                    spans.extend([0, AS_IT_WAS, 0, AS_IT_WAS, at, len, 0, 1 << 31]);
                    RECORD
                }),
            };
            verdicts.push(verdict.unwrap_or_else(|reason| {
                rejected.push(Rejection { index, reason });
                REJECT
            }));
        }
        Ok(Answer::changes(verdicts, data, spans, rejected))
    }

    /// Returns the JSON of each call's result, or the reason why the call has failed.
    fn check<'r>(&self, results: &'r Results) -> Result<Vec<Result<&'r str, &'r str>>, String> {
        let mut lines = results.values.split_terminator('\n');
        let mut rejected = results.rejected.iter().peekable();
        let mut values = Vec::with_capacity(self.count);
        for call in 0..self.count {
            let line = lines.next().ok_or_else(|| format!("{call} results for {} calls", self.count))?;
            if let Some(rejection) = rejected.next_if(|rejection| rejection.index as usize == call) {
                values.push(Err(rejection.reason.as_str()));
            } else {
                Json::parse(line.as_bytes()).map_err(|_| format!("the result of call {call} is not valid JSON"))?;
                values.push(Ok(line));
            }
        }
        match (lines.next(), rejected.next()) {
            (Some(_), _) => Err(format!("it has more results than the {} calls", self.count)),
            (_, Some(Rejection { index, .. })) => Err(format!("the failed call {index} is unknown or out of order")),
            (None, None) => Ok(values),
        }
    }
}

/// Returns the results of one record as a JSON array, or the reason of its first failed call.
fn array(values: &[Result<&str, &str>]) -> Result<String, String> {
    let mut array = String::from("[");
    for (at, value) in values.iter().enumerate() {
        array.extend([if at == 0 { "" } else { "," }, (*value)?]);
    }
    array.push(']');
    Ok(array)
}

/// Appends the headers of a record with its results, in place of its arguments and of any earlier results.
fn write_headers(encoded: &[u8], results: &str, out: &mut Vec<u8>) {
    for header in headers(encoded).filter(|it| it.name != ARGUMENTS.as_bytes() && it.name != RESULTS.as_bytes()) {
        out.extend_from_slice(header.encoded);
    }
    for text in [RESULTS, results] {
        write_varlong(out, text.len() as i64);
        out.extend_from_slice(text.as_bytes());
    }
}

struct Header<'a> {
    name: &'a [u8],
    /// It is empty if the value is null.
    value: &'a [u8],
    encoded: &'a [u8],
}

fn headers(encoded: &[u8]) -> impl Iterator<Item = Header<'_>> {
    let mut cursor = Cursor::new(encoded, 0);
    std::iter::from_fn(move || {
        let start = cursor.at();
        let name = part(encoded, cursor.span()??);
        let value = part(encoded, cursor.span()?.unwrap_or_default());
        Some(Header { name, value, encoded: encoded.get(start..cursor.at())? })
    })
}

fn part(data: &[u8], (at, len): (u32, u32)) -> &[u8] {
    data.get(at as usize..at as usize + len as usize).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(names_and_values: &[&str]) -> Vec<u8> {
        let mut encoded = Vec::new();
        for text in names_and_values {
            write_varlong(&mut encoded, text.len() as i64);
            encoded.extend_from_slice(text.as_bytes());
        }
        encoded
    }

    /// Returns the data and the index of records that have only headers.
    fn batch(records: &[&[&str]]) -> (Vec<u8>, Vec<u32>) {
        let (mut data, mut index) = (Vec::new(), Vec::new());
        for encoded in records.iter().map(|headers| encode(headers)) {
            index.extend([0, 0, 0, 0, data.len() as u32, encoded.len() as u32, 0, 0]);
            data.extend(encoded);
        }
        (data, index)
    }

    fn results(values: &str, failed: &[u32]) -> Results {
        let rejected = failed.iter().map(|index| Rejection { index: *index, reason: format!("call {index}") });
        Results { values: values.to_owned(), rejected: rejected.collect() }
    }

    #[test]
    fn each_record_gets_the_results_of_its_own_calls() {
        let (data, index) = batch(&[
            &[ARGUMENTS, "[[0], 0]"],
            &[ARGUMENTS, "[[1],[2],[3]]"],
            &["other", "[[0]]"],
            &[RESULTS, "[0]", ARGUMENTS, "[[0]]", "other", "stays", ARGUMENTS, " [[4,\n\"\\n\"], []]"],
        ]);
        let calls = Calls::gather(&data, &index);
        assert_eq!(calls.lines, "[1]\n[2]\n[3]\n[4,\"\\n\"]\n[]\n");
        assert_eq!([2, 3, 5].map(|call| calls.record_of(call)), [Some(1), Some(3), None]);

        let new = encode(&["other", "stays", RESULTS, "[0.10000000000000000001,null]"]);
        let spans = vec![0, AS_IT_WAS, 0, AS_IT_WAS, 0, new.len() as u32, 0, 1 << 31];
        let rejected = [(0, "the header millrace.arguments is not a JSON array of arrays"), (1, "call 1")];
        let rejected = rejected.map(|(index, reason)| Rejection { index, reason: reason.to_owned() });
        let expected = Answer::changes(vec![REJECT, REJECT, KEEP, RECORD], new, spans, rejected.into());
        assert_eq!(calls.answer(&results("1\n\n\n0.10000000000000000001\nnull\n", &[1, 2])), Ok(expected));
    }

    #[test]
    fn an_answer_without_one_valid_result_for_each_call_is_a_fault() {
        let (data, index) = batch(&[&[ARGUMENTS, "[[],[]]"]]);
        for (answer, fault) in [
            (results("1\n", &[]), "1 results for 2 calls"),
            (results("1\n2\n3\n", &[]), "it has more results than the 2 calls"),
            (results("1\n2,3\n", &[]), "the result of call 1 is not valid JSON"),
            (results("\n2\n", &[1]), "the result of call 0 is not valid JSON"),
            (results("1\n2\n", &[1, 0]), "the failed call 0 is unknown or out of order"),
            (results("1\n2\n", &[2]), "the failed call 2 is unknown or out of order"),
        ] {
            assert_eq!(Calls::gather(&data, &index).answer(&answer), Err(Fault::Answer(fault.into())));
        }
    }
}
