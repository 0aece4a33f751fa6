//! The settings.

use http_client::ClientConfig;
use http_client::tls::TlsConfig;
use millrace::connector::Field;

pub const FIELDS: &[Field] = &[
    Field::text("http.api.url", "The URL.").required(),
    Field::text("request.method", "`POST`, `PUT` or `PATCH`.").default("POST"),
    http_client::HEADER,
    http_client::SECRET_HEADER,
    http_client::TOKEN,
    http_client::USER,
    http_client::PASSWORD,
    http_client::TIMEOUT,
    http_client::tls::CA,
    http_client::tls::CERTIFICATE,
    http_client::tls::KEY,
    http_client::tls::KEY_PASSWORD,
    Field::text("request.body.format", "`value` for one record in each request, `json-array` or `json-lines`.")
        .default("value"),
    Field::integer("batch.max.size", "The most records of a request with `json-array` or `json-lines`.").default("100"),
    Field::integer("batch.max.bytes", "The most bytes of a body with several records.").default("1048576"),
    Field::text("behavior.on.null.values", "`ignore` skips a tombstone, and `fail` rejects it.").default("ignore"),
    Field::password("signing.secret", "The secret for signatures of Standard Webhooks, or several with commas."),
    Field::text(
        "errors.tolerance",
        "The setting of the broker. Unless it is `all`, nothing is sent after a rejected record.",
    ),
    Field::integer(
        "errors.retry.timeout",
        "The setting of the broker. With 0, the sink leaves no records for a later call.",
    ),
];

#[derive(Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    Value,
    JsonArray,
    JsonLines,
}

#[derive(Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NullValues {
    Ignore,
    Fail,
}

#[derive(serde::Deserialize)]
pub struct Config {
    pub http_api_url: String,
    pub request_method: String,
    #[serde(flatten)]
    pub client: ClientConfig,
    #[serde(flatten)]
    pub tls: TlsConfig,
    pub request_body_format: Format,
    pub batch_max_size: i64,
    pub batch_max_bytes: i64,
    pub behavior_on_null_values: NullValues,
    pub signing_secret: Option<String>,
    pub errors_tolerance: Option<String>,
    pub errors_retry_timeout: Option<i64>,
}
