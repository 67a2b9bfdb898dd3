//! Escapes values as `conclave env` prints them. The search uses the same functions, so that it knows these
//! spellings.

/// Escapes a value for single quotes in sh.
pub fn escape_for_sh(value: &str) -> String {
    value.replace('\'', r"'\''")
}

/// Escapes a value for double quotes in a file of Docker Compose.
pub fn escape_for_compose(value: &str) -> String {
    let mut escaped = String::new();
    for sign in value.chars() {
        match sign {
            '\\' | '"' => escaped.extend(['\\', sign]),
            '$' => escaped.push_str("$$"),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            _ => escaped.push(sign),
        }
    }
    escaped
}

/// Escapes a value for double quotes in PowerShell. The result is one line of ASCII.
pub fn escape_for_powershell(value: &str) -> String {
    let mut escaped = String::new();
    for unit in value.encode_utf16() {
        match u8::try_from(unit).map(char::from) {
            Ok(sign @ ('`' | '"' | '$')) => escaped.extend(['`', sign]),
            Ok('\n') => escaped.push_str("`n"),
            Ok(sign @ ' '..='~') => escaped.push(sign),
            _ => escaped.push_str(&format!("$([char]0x{unit:04x})")),
        }
    }
    escaped
}
