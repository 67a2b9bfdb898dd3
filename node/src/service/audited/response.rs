//! The data that an answer's record has, read from the answer itself.

use conclave_core::audit::{self, Answered, Record, Salt};
use conclave_runtime::clock::wall_clock_ns;
use serde::Deserialize;

use crate::service::answer::{Answer, Body};

/// The data that an answer's record has.
pub(super) struct Response<'a> {
    answer: &'a Answer,
    contents: Contents<'a>,
    refusal: Option<String>,
    made_ns: i128,
}

impl<'a> Response<'a> {
    pub(super) fn of(answer: &'a Answer) -> Self {
        let body: &[u8] = match &answer.body {
            Body::Whole(bytes) => bytes,
            // A backup is as large as the state, and sealed. The changes behind events have records of their
            // own.
            Body::Stream(_) | Body::Events(_) => &[],
        };
        let refusal = refusal(answer.status, body);
        let contents = match &answer.data_at {
            _ if refusal.is_some() => Contents::default(),
            Some(range) => Contents { data: body.get(range.clone()), ..Contents::default() },
            None => Contents::of(body),
        };
        Self { answer, contents, refusal, made_ns: wall_clock_ns() }
    }

    pub(super) fn record(
        &self,
        record: &Record,
        salt: Option<&Salt>,
        plain: &[String],
        is_login: bool,
        out: &mut Vec<u8>,
    ) {
        let Contents { data, auth, lease_id, wrap_info, warnings } = &self.contents;
        let answered = Answered {
            status: self.answer.status,
            index: self.answer.index,
            data: *data,
            // An answer that is a repeat has only the parts that its receiver gets.
            auth: self.answer.granted.as_deref().or(*auth),
            lease_id: *lease_id,
            wrap_info: *wrap_info,
            warnings,
            refusal: self.refusal.as_deref(),
            is_login,
        };
        record.response(self.made_ns, salt, plain, &answered, out);
    }
}

/// The error messages of a refusal. A path with nothing there is no refusal: it has no error message.
fn refusal(status: u16, body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<String>,
    }
    if status < 400 {
        return None;
    }
    let Errors { errors } = serde_json::from_slice(body).ok()?;
    (!errors.is_empty()).then(|| errors.join("; "))
}

/// The parts of an answer.
#[derive(Default)]
struct Contents<'a> {
    /// All of it where there is no envelope.
    data: Option<&'a [u8]>,
    /// The token that it hands out.
    auth: Option<&'a [u8]>,
    lease_id: Option<&'a [u8]>,
    /// The wrapping token.
    wrap_info: Option<&'a [u8]>,
    warnings: Vec<String>,
}

impl<'a> Contents<'a> {
    fn of(body: &'a [u8]) -> Self {
        let body = body.trim_ascii();
        if !body.starts_with(b"{") {
            return Self::default();
        }
        let names = ["request_id", "errors", "data", "auth", "lease_id", "wrap_info", "warnings"];
        let [id, errors, data, auth, lease_id, wrap_info, warnings] = audit::members(body, names);
        if id.is_none() && errors.is_none() {
            return Self { data: Some(body), ..Self::default() };
        }
        let given = |part: &&[u8]| part.trim_ascii() != b"null";
        let warnings = warnings.filter(given).and_then(|list| serde_json::from_slice(list).ok());
        Self {
            data,
            auth: auth.filter(given),
            lease_id: lease_id.filter(|id| id.trim_ascii() != b"\"\""),
            wrap_info: wrap_info.filter(given),
            warnings: warnings.unwrap_or_default(),
        }
    }
}
