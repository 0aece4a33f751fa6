//! Builds a plugin in Go as a core module, and makes a component of it.

use crate::component::{componentize, module_path};
use crate::tool::{check_version, run};
use crate::{BuildError, Sources};

pub(crate) fn build(sources: &Sources) -> Result<(), BuildError> {
    let install = "install Go 1.27 or later: https://go.dev/dl";
    check_version(sources.command("go").arg("version"), [1, 27], install)?;
    let mut go = sources.command("go");
    let module = module_path()?;
    go.env("GOOS", "wasip1").env("GOARCH", "wasm");
    // The SDK calls a function of Go's runtime by its link name.
    go.args(["build", "-buildmode=c-shared", "-buildvcs=false", "-trimpath", "-ldflags=-checklinkname=0 -s -w"]);
    run(go.arg("-o").arg(&module), install)?;
    componentize(sources, &module)
}
