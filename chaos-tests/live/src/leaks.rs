//! Searches the answers that any client of this harness gets for the value of the guarded key.

use parking_lot::Mutex;

/// The value of the guarded key. It is a constant, so that each client can search for it.
pub const GUARDED_VALUE: &str = "canary-guarded-5c1e0b7a94d2";

/// The source of the first answer that had the value.
static LEAKED_BY: Mutex<Option<String>> = Mutex::new(None);

/// Searches an answer from `source`.
pub fn search_answer(source: &str, answer: &[u8]) {
    if memchr::memmem::find(answer, GUARDED_VALUE.as_bytes()).is_some() {
        LEAKED_BY.lock().get_or_insert_with(|| source.to_owned());
    }
}

/// Returns the source of the first answer that had the value, since the last call.
pub fn take_first() -> Option<String> {
    LEAKED_BY.lock().take()
}
