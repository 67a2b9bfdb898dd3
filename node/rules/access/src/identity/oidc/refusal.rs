//! OAuth 2.0 errors: a code for programs, and a message for people.

use conclave_kernel::{Plan, Reply};
use conclave_schema::Response;

/// Codes of RFC 6749 and OpenID Connect, with the status of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    InvalidRequest,
    InvalidClient,
    InvalidGrant,
    UnauthorizedClient,
    UnsupportedGrantType,
    UnsupportedResponseType,
    AccessDenied,
    InvalidToken,
    LoginRequired,
    // OpenBao's codes for errors after which a user must not be redirected.
    InvalidClientId,
    InvalidRedirectUri,
    MaxAgeViolation,
    RequestNotSupported,
    RequestUriNotSupported,
}

impl Code {
    fn name(self) -> &'static str {
        match self {
            Self::InvalidRequest => "invalid_request",
            Self::InvalidClient => "invalid_client",
            Self::InvalidGrant => "invalid_grant",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::UnsupportedGrantType => "unsupported_grant_type",
            Self::UnsupportedResponseType => "unsupported_response_type",
            Self::AccessDenied => "access_denied",
            Self::InvalidToken => "invalid_token",
            Self::LoginRequired => "login_required",
            Self::InvalidClientId => "invalid_client_id",
            Self::InvalidRedirectUri => "invalid_redirect_uri",
            Self::MaxAgeViolation => "max_age_violation",
            Self::RequestNotSupported => "request_not_supported",
            Self::RequestUriNotSupported => "request_uri_not_supported",
        }
    }
}

#[derive(Response)]
pub struct ErrorResponse {
    error: String,
    error_description: String,
    #[api(omit_empty)]
    state: Option<String>,
}

/// An error of an endpoint.
#[derive(Debug)]
pub struct Refusal {
    code: Code,
    message: String,
}

impl Refusal {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Whether the refusal is about the user, and not about the client's request.
    pub fn is_about_user(&self) -> bool {
        self.code == Code::AccessDenied
    }

    /// Returns the error's fields, as a redirect to the client has them.
    pub fn members(&self) -> ErrorResponse {
        ErrorResponse {
            error: self.code.name().to_owned(),
            error_description: self.message.clone(),
            state: None,
        }
    }

    /// Builds the error response of the token endpoint and of the UserInfo endpoint.
    pub fn answer<T>(&self) -> Plan<T> {
        let status = match self.code {
            Code::InvalidClient | Code::InvalidToken => 401,
            Code::AccessDenied => 403,
            _ => 400,
        };
        let mut plan = self.reply(status, None);
        plan.reply.headers.extend(self.challenge().map(|value| ("www-authenticate".to_owned(), value)));
        plan
    }

    /// Returns the `WWW-Authenticate` challenge that a 401 must have (RFC 6749, 5.2, and RFC 6750, 3).
    fn challenge(&self) -> Option<String> {
        match self.code {
            Code::InvalidClient => Some("Basic".to_owned()),
            Code::InvalidToken => {
                Some(format!("Bearer error={:?},error_description={:?}", self.code.name(), self.message))
            }
            _ => None,
        }
    }

    /// Builds the error response of the authorization endpoint, which repeats the client's `state`.
    pub fn answer_with<T>(&self, state: &str) -> Plan<T> {
        self.reply(400, Some(state))
    }

    /// Builds an error response. `T` is the handler's successful response, which this one takes the place of.
    fn reply<T>(&self, status: u16, state: Option<&str>) -> Plan<T> {
        let data = ErrorResponse { state: state.map(str::to_owned), ..self.members() };
        Reply { data: Reply::of(&data).data, ..Reply::empty(status) }.into()
    }
}
