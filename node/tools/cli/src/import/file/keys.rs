//! Reads the files of an import from this machine, and reports on their keys.

use conclave_proto::{key_name, text_file};
use conclave_toolkit::failure::{CODE_REFUSED, Failure};
use conclave_toolkit::key_file::destination::Provenance;
use conclave_toolkit::key_file::import::{Keys, Source};

use crate::command::common::change;
use crate::command::key::write::looks_like_reference;
use crate::input::INPUT_BYTES_MAX;
use crate::output::Report;

/// `-` is standard input.
pub fn read(path: &str) -> Result<Source, Failure> {
    let text = match path {
        "-" => text_file::read_from(std::io::stdin(), INPUT_BYTES_MAX),
        _ => text_file::read(path),
    };
    Source::parse(Provenance::of(path), text)
}

/// Refuses a value that is written as one of Conclave's references, because it would be stored as text.
pub fn refuse_references(source: &Source) -> Result<(), Failure> {
    let Some((name, _)) = source.values().find(|(_, value)| looks_like_reference(value)) else {
        return Ok(());
    };
    Err(source.from.fault(&format!(
            "{} looks like a reference, but readers would get it as text. Take it out of the file, and write it with \
             'conclave set -references'. To keep the text, add -force",
            key_name::quoted(name)
        )))
}

pub fn report_nothing(keys: Keys) -> Report {
    add_to_report(keys, change::nothing("Nothing changed: there is no value to import"))
}

/// Adds the notes to the report of the write. The exit code is 2 if a key is lacking.
pub fn add_to_report(keys: Keys, mut report: Report) -> Report {
    keys.notes.into_iter().for_each(|note| report.warn(note));
    if keys.lacking.is_empty() {
        return report;
    }

    report.warn(format!(
        "Not imported, because the file has no value for them or for a key that they refer to: {}. Give each its value with \
         'conclave set KEY', and import again",
        key_name::list(&keys.lacking)
    ));
    report.with_code(CODE_REFUSED)
}
