//! The routes for the plugin store, for attached plugins, and for previews.

mod attached;
mod components;

use crate::PluginService;
use millrace_http::Route;
use std::sync::Arc;

impl PluginService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        [attached::routes(self), components::routes(self)].into_iter().flatten().collect()
    }
}
