//! Topics as Iceberg tables, judged by the readers and the catalog of other projects.

mod catalogs;
mod drivers;
mod faults;
mod files;
mod support;
