//! The request headers that audit records contain.

use conclave_system::audit::AuditedHeader;
use hyper::HeaderMap;

use super::Devices;

impl Devices {
    /// Returns the headers of a request that operators have configured to be recorded. Costs nothing if none
    /// are configured.
    pub fn recorded_headers<'a>(&'a self, request_headers: &HeaderMap) -> Vec<AuditedHeader<'a>> {
        let of = |(name, settings): (&'a String, _)| {
            let values = request_headers.get_all(name).iter();
            let values: Vec<_> =
                values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect();
            (!values.is_empty()).then_some((name, settings, values))
        };
        let recorded = self.headers.iter().filter_map(of);
        recorded.map(|(name, settings, values)| AuditedHeader { name, hmac: settings.hmac, values }).collect()
    }
}
