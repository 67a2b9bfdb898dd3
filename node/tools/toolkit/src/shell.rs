//! Quotes words for commands that people paste into a shell.

/// PowerShell also ends a string at the typographic forms of a single quote.
const POWERSHELL_QUOTES: [char; 5] = ['\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}'];

fn is_plain(word: &str, signs: &str) -> bool {
    !word.is_empty() && word.chars().all(|sign| sign.is_alphanumeric() || signs.contains(sign))
}

/// Quotes `word` if `sh` would not take it literally.
pub fn quote_for_sh(word: &str) -> String {
    if is_plain(word, "/._-@:+,=") {
        return word.to_owned();
    }
    format!("'{}'", conclave_scan::quoting::escape_for_sh(word))
}

/// Quotes `word` if PowerShell would not take it literally.
pub fn quote_for_powershell(word: &str) -> String {
    // PowerShell splits an argument such as `-flag=a.b` at its dot, and a word may follow a flag.
    if is_plain(word, "/\\_-+=") {
        return word.to_owned();
    }

    let mut quoted = String::from("'");
    for sign in word.chars() {
        if POWERSHELL_QUOTES.contains(&sign) {
            quoted.push(sign);
        }
        quoted.push(sign);
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powershell_takes_a_quoted_word_literally() {
        let words = ["a/b-1", "", "a.b", "@a", "a,b", "it's $(b)", "it\u{2019}s"];
        let quoted = ["a/b-1", "''", "'a.b'", "'@a'", "'a,b'", "'it''s $(b)'", "'it\u{2019}\u{2019}s'"];
        assert_eq!(words.map(quote_for_powershell), quoted);
    }
}
