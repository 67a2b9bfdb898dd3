//! Extracts the data for a response's audit record from the answer itself.

use conclave_kernel::Reply;
use conclave_kernel::cloud_apis::VERSION_HEADER;
use conclave_runtime::clock::wall_clock_ns;
use conclave_system::audit::{self, AuditedResponse, Record, Salt};

use crate::pipeline::answer::{Answer, Body, JSON};
use crate::pipeline::envelope::{self, Shape};

/// The data for the audit record of a response.
pub(super) struct Response<'a> {
    answer: &'a Answer,
    /// The secrets that the request has reached besides the one at its path, as JSON.
    targets: Option<&'a str>,
    contents: Contents<'a>,
    refusal: Option<String>,
    made_ns: i128,
}

impl<'a> Response<'a> {
    /// Extracts the data for the record. Unless `with_data` is set, the answer's own data is marked as omitted.
    pub(super) fn from_answer(answer: &'a Answer, targets: Option<&'a str>, with_data: bool) -> Self {
        let (mut contents, errors) = match &answer.body {
            Body::Reply(reply, shape) => (Contents::from_reply(reply, *shape), None),
            Body::Failure(failure) => (Contents::default(), Some(failure.messages())),
            Body::Whole(_) if answer.content_type != JSON => (Contents::default(), None),
            Body::Whole(body) => match envelope::errors(answer.status, body) {
                None => (Contents::from_json(body), None),
                errors => (Contents::default(), errors),
            },
            // Streams are recorded without contents. A backup is as large as the state, and sealed. The
            // changes behind events have audit records of their own.
            Body::Stream(_) | Body::Events(_) => (Contents::default(), None),
        };

        if !with_data && contents.data.is_some() {
            contents.data = Some(audit::OMITTED);
        }

        // A path with nothing at it is not a refusal: its answer has no error message.
        let refusal = errors.filter(|errors| !errors.is_empty()).map(|errors| errors.join("; "));
        Self { answer, targets, contents, refusal, made_ns: wall_clock_ns() }
    }

    /// Records `data` for an answer that has none of its own.
    pub(super) fn or_data(mut self, data: Option<&'a [u8]>) -> Self {
        self.contents.data = self.contents.data.or(data);
        self
    }

    /// Appends the response's audit record to `out`. `record` is the record of its request, and `plain` names the
    /// fields of the data that are not hashed.
    pub(super) fn record(
        &self,
        record: &Record,
        salt: Option<&Salt>,
        plain: &[String],
        is_login: bool,
        out: &mut Vec<u8>,
    ) {
        let Contents { data, auth, lease_id, wrap_info, warnings } = &self.contents;
        let version = self.answer.headers.iter().find(|(name, _)| name == VERSION_HEADER);
        let answered = AuditedResponse {
            status: self.answer.status,
            index: self.answer.index,
            secret_version: version.and_then(|(_, number)| number.parse().ok()),
            references: self.targets,
            data: *data,
            // The answer to a repeated request has no `granted`, only the `auth` that its client gets.
            auth: self.answer.granted.as_deref().or(*auth),
            lease_id: lease_id.as_deref(),
            wrap_info: *wrap_info,
            warnings,
            refusal: self.refusal.as_deref(),
            is_login,
        };
        record.response(self.made_ns, salt, plain, &answered, out);
    }
}

/// The parts of an answer.
#[derive(Default)]
struct Contents<'a> {
    /// The `data` of the envelope, or the whole body if there is no envelope.
    data: Option<&'a [u8]>,
    /// The token that the answer issues.
    auth: Option<&'a [u8]>,
    /// The lease's ID, as a JSON string.
    lease_id: Option<Vec<u8>>,
    /// The wrapping token.
    wrap_info: Option<&'a [u8]>,
    warnings: Vec<String>,
}

impl<'a> Contents<'a> {
    fn from_reply(reply: &'a Reply, shape: Shape) -> Self {
        let [data, auth, wrap_info] =
            [&reply.data, &reply.auth, &reply.wrap_info].map(|part| part.as_deref().map(Vec::as_slice));
        if shape == Shape::Bare {
            return Self::from_json(data.unwrap_or_default());
        }
        let lease_id =
            Some(&reply.lease.id).filter(|id| !id.is_empty()).and_then(|id| serde_json::to_vec(id).ok());
        Self { data: data.or(Some(b"null")), auth, lease_id, wrap_info, warnings: reply.warnings.clone() }
    }

    /// Finds the parts in a rendered body. A JSON object without an envelope counts as data.
    fn from_json(body: &'a [u8]) -> Self {
        let body = body.trim_ascii();
        if !body.starts_with(b"{") {
            return Self::default();
        }

        let names = ["request_id", "errors", "data", "auth", "lease_id", "wrap_info", "warnings"];
        let [id, errors, data, auth, lease_id, wrap_info, warnings] = audit::members(body, names);
        if id.is_none() && errors.is_none() {
            return Self { data: Some(body), ..Self::default() };
        }

        let is_set = |part: &&[u8]| part.trim_ascii() != b"null";
        let warnings = warnings.filter(is_set).and_then(|list| serde_json::from_slice(list).ok());
        Self {
            data,
            auth: auth.filter(is_set),
            lease_id: lease_id.filter(|id| id.trim_ascii() != b"\"\"").map(<[u8]>::to_vec),
            wrap_info: wrap_info.filter(is_set),
            warnings: warnings.unwrap_or_default(),
        }
    }
}
