//! A transform that posts each value to the config's `url`, follows one redirect, and replaces the value by the status and the body of the
//! response. It drops the record after a 404. `tests/guests/languages/ask.*` do the same.

use millrace::http::{Error, Request};
use millrace::{Change, Record};

#[derive(millrace::serde::Deserialize)]
#[serde(crate = "millrace::serde", deny_unknown_fields)]
struct Config {
    url: String,
    token: String,
}

#[millrace::transform]
async fn ask(record: &Record<'_>, config: &Config) -> Result<Change, Error> {
    let post = |url: &str| Request::post(url, record.value().unwrap_or_default()).header("x-token", &config.token);
    let mut response = post(&config.url).send().await?;
    if let Some(location) = response.header("location") {
        response = post(location).send().await?;
    }
    Ok(match response.status {
        404 => Change::Drop,
        status => Change::Value([format!("{status} ").into_bytes(), response.body].concat()),
    })
}
