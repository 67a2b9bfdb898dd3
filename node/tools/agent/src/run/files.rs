//! The keys that a command gets as private files.

/// A key that becomes a file, and the variable that gets the file's path.
#[derive(Clone)]
pub struct FileKey {
    pub variable: String,
    pub key: String,
}

impl FileKey {
    /// Parses `KEY` or `VARIABLE=KEY`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (variable, key) = text.split_once('=').unwrap_or((text, text));
        // The variable is also the file's name.
        let is_valid = variable.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_valid || variable.is_empty() || key.is_empty() {
            return Err("give KEY or VARIABLE=KEY, where the variable has only letters, digits and _");
        }
        Ok(Self { variable: variable.to_owned(), key: key.to_owned() })
    }
}
