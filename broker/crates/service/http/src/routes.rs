//! Puts the routes, the guard and the console together.

use crate::error::ApiError;
use crate::table::{Api, Route};
use crate::{HttpContext, connect, connections, console, guard, iceberg_catalog, schemas, table, uploads};
use axum::extract::{Request, State};
use axum::http::{Method, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Router, middleware};
use futures::future::BoxFuture;
use millrace_api::ErrorKind;
use millrace_control::ControlError;
use millrace_model::message;
use millrace_shares::Pool;
use std::sync::Arc;
use std::time::Duration;

/// The result of a route of Millrace's own API.
pub type Answer = Result<Response, ApiError>;

/// The time after which a request that compiles or starts plugins fails. `millrace plan` and the other commands wait
/// for 600 s, so their users get the cause and not a timeout of the connection.
const PLUGIN_LIMIT: Duration = Duration::from_secs(580);

/// Returns the routes that are about the port itself.
fn own_routes() -> Vec<Route> {
    let mut all = crate::probes::routes();
    all.extend(crate::session::routes());
    all.extend(crate::openapi::routes());
    all.extend(connect::routes());
    all.push(iceberg_catalog::route());
    all
}

pub(super) fn router(mut context: HttpContext) -> Router {
    context.routes.extend(own_routes());
    let context = Arc::new(context);
    let state = (console::assets(context.console), guard::Guard::new(Arc::clone(&context)), uploads::budget());
    table::router(&context.routes, Api::Millrace, |path| vec![path.to_owned()])
        .merge(connect::router(&context.routes))
        .merge(schemas::router(&context.routes))
        .merge(table::router(&context.routes, Api::Iceberg, |path| vec![path.to_owned()]))
        .fallback(nothing_here)
        .method_not_allowed_fallback(other_method)
        .layer(middleware::from_fn_with_state(state, before_route))
        .with_state(context)
}

/// Passes a request through the console, the guard and the limits of its body. They are one layer, because axum clones
/// everything within a layer for each request.
async fn before_route(
    State((assets, guard, budget)): State<(console::Assets, Arc<guard::Guard>, Pool)>,
    request: Request,
    next: Next,
) -> Response {
    let route = move |request: Request| next.run(connections::limit_body(request));
    let counted = move |request: Request| uploads::limit(budget, request, route);
    let guarded = |request: Request| guard::check(Arc::clone(&guard), request, counted);
    console::serve(assets, guard.admission(), request, guarded).await
}

async fn nothing_here(uri: Uri) -> Response {
    if schemas::serves(uri.path()) {
        return schemas::not_found(uri.path());
    }
    if iceberg_catalog::serves(uri.path()) {
        let error = message!("this path does not exist: {}", iceberg_catalog::READ_ONLY);
        return ApiError::new(ErrorKind::NotFound, error).for_path(uri.path());
    }
    match connect::not_found(uri.path()) {
        Some(error) => error.into_response(),
        None => ApiError::new(ErrorKind::NotFound, "this path does not exist").into_response(),
    }
}

/// axum adds the header `Allow`. The paths of Kafka Connect keep their own fallback.
async fn other_method(method: Method, uri: Uri) -> Response {
    if iceberg_catalog::serves(uri.path()) {
        return ApiError::new(ErrorKind::MethodNotAllowed, iceberg_catalog::READ_ONLY).for_path(uri.path());
    }
    let error = message!("{} does not have the method {method}; the header Allow lists its methods", uri.path());
    ApiError::new(ErrorKind::MethodNotAllowed, error).into_response()
}

/// Waits for a request that compiles or starts plugins.
///
/// # Errors
/// Fails like the request, or with [`ErrorKind::TimedOut`] after [`PLUGIN_LIMIT`].
pub async fn within_limit<T>(request: BoxFuture<'_, Result<T, ControlError>>) -> Result<T, ApiError> {
    match tokio::time::timeout(PLUGIN_LIMIT, request).await {
        Ok(outcome) => outcome.map_err(Into::into),
        Err(_) => Err(timed_out()),
    }
}

fn timed_out() -> ApiError {
    let limit = PLUGIN_LIMIT.as_secs();
    let error = message!(
        "the request was not completed within {limit} s, because plugins keep the broker's processors busy: a plugin was \
                 still being compiled or started, or another change was under way; the request may still take effect"
    );
    ApiError::new(ErrorKind::TimedOut, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_waits_for_busy_plugins_fails_with_the_cause_before_its_client_gives_up() {
        let request = std::future::pending::<Result<(), ControlError>>();
        let answer = tokio::time::timeout(Duration::from_secs(600), within_limit(request.boxed())).await;
        let error = answer.expect("an answer within the client's time").unwrap_err().0;
        assert_eq!(error.kind, ErrorKind::TimedOut);
        assert!(error.error.contains("plugins keep the broker's processors busy"), "{}", error.error);
    }
}
