//! The server's configuration files, in each of their languages.

use conclave_server::config::check_text;

use crate::canary;

/// Fuzzes the configuration's parsers. Every error message must name the file and the line, and none may
/// repeat a secret that is appended to the input.
pub fn file(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let with_secret = format!("{text}\njoin_token = \"{}\"\n", canary::CANARY);
    for name in ["a.hcl", "a.toml"] {
        let messages = |text: &str| check_text(name, text).unwrap_or_else(|error| vec![error.to_string()]);
        for message in messages(&text) {
            let place =
                message.strip_prefix(&format!("configuration file {name}, line ")).expect("names its file");
            let line = place.split(':').next().and_then(|line| line.parse::<usize>().ok());
            assert!(line.is_some_and(|line| (1..=text.lines().count() + 1).contains(&line)), "{message}");
        }

        if !text.contains(canary::CANARY) {
            messages(&with_secret).iter().for_each(|message| canary::assert_absent(message));
        }
    }
}
