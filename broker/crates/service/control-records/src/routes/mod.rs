//! The routes that store, read and search records, hand out jobs, and try plugins.

mod ingest;
mod jobs;
mod json_lines;
mod pages;
mod read;
mod trial;

use crate::RecordService;
use millrace_http::Route;
use std::sync::Arc;

impl RecordService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        [ingest::routes(self), read::routes(self), jobs::routes(self)].into_iter().flatten().collect()
    }
}
