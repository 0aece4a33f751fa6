//! Tests of the planning of ad hoc queries.

use crate::bounds;
use crate::plan::TopicColumns;
use crate::planning::ParsedRequest;
use millrace_api::QUERY_PLACE;
use millrace_api::SqlRequest;
use millrace_control::ControlError;
use millrace_model::Timestamp;
use std::collections::BTreeMap;

fn request(query: &str) -> SqlRequest {
    SqlRequest { query: query.to_owned(), ..SqlRequest::default() }
}

#[test]
fn the_declared_columns_of_a_request_reach_its_plan() {
    let columns = [("orders".to_owned(), "amount BIGINT".to_owned())].into();
    let mut parsed = ParsedRequest::new(SqlRequest { columns, ..request("SELECT amount FROM orders") }).unwrap();
    assert_eq!(parsed.topics, ["orders"]);
    parsed.sources.insert("orders".to_owned(), TopicColumns::plain(&BTreeMap::new()));
    let (_, description, _) = parsed.plan(Timestamp::new(0)).unwrap();
    let column = &description.columns[0];
    assert_eq!((column.name.as_str(), column.sql_type.as_str()), ("amount", "BIGINT"));
}

#[test]
fn a_syntax_error_has_its_place_in_the_query() {
    let Err(ControlError::Query(problem)) = ParsedRequest::new(request("SELEKT 1")) else { panic!("it is parsed") };
    assert!(problem.to_string().starts_with(QUERY_PLACE), "{problem}");
}

#[test]
fn a_query_that_follows_has_no_end_and_no_default_timeout() {
    let following = SqlRequest { follow: true, ..request("SELECT * FROM orders") };
    assert_eq!(bounds(&following).unwrap().1, None);
    assert!(bounds(&SqlRequest { until: Some(5), ..following }).is_err());
}
