//! Takes the script that `make` has bundled, or an empty one: `cargo install` must work without npm.

use std::io::{Error, ErrorKind};
use std::path::Path;

fn main() -> Result<(), Error> {
    // The folder, which always exists: for a file that is missing, cargo would run this at every build.
    println!("cargo:rerun-if-changed=dist");
    let script = match std::fs::read("dist/console.js.gz") {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let folder = std::env::var_os("OUT_DIR").ok_or_else(|| Error::other("OUT_DIR is not set"))?;
    std::fs::write(Path::new(&folder).join("console.js.gz"), script)
}
