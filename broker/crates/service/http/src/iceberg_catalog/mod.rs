//! What the port knows of Iceberg's REST catalog: its paths, its errors and its login. The other routes are in
//! `control-connectors/routes/catalog/`.

mod error;
mod tokens;

pub(crate) use error::IcebergErrorBody;
pub use error::RestError;
pub(crate) use tokens::{TOKENS, route, session_of};

type Answer = Result<axum::response::Response, RestError>;

/// The beginning of all its paths.
pub const ROOT: &str = "/iceberg";
/// Why there is no other route.
pub(crate) const READ_ONLY: &str = "this catalog only lists and loads the tables that connectors write; to change a \
                                    table with another engine, give its connector a REST catalog";

/// Returns true for the paths of this API, also if they do not exist.
pub(crate) fn serves(path: &str) -> bool {
    path.strip_prefix(ROOT).is_some_and(|rest| rest.starts_with('/'))
}
