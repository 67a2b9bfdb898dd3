//! Name constraints (RFC 5280, 4.2.1.10). An authority's constraints apply to every certificate below it,
//! whether they are marked critical or not.
//!
//! A constraint binds the `subjectAltName`, the subject, and the e-mail addresses in the subject. The subject of an
//! intermediate is exempt if it is that of its issuer. Case counts only before the `@` of an address, and outside
//! ASCII.
//!
//! | kind | constraint | covers |
//! |---|---|---|
//! | DNS | `shop.example` | that host and all below it; as an exclusion, also `*.example` |
//! | URI, e-mail | `shop.example` | that host; as an exclusion, also all below it |
//! | DNS, URI, e-mail | `.shop.example` | only the hosts below it |
//! | e-mail | `ann@shop.example` | that mailbox |
//! | IP | `10.0.0.0/8` | that network. If only IPv4 networks are permitted, no IPv6 address is |
//! | directory | `O=Shop` | names that begin so |
//!
//! A name that cannot be compared, such as an IPv4 address written as IPv6 or a Windows principal, is refused if its
//! kind is constrained.

use std::fmt;
use std::net::IpAddr;

use rustls::CertificateError::{self, BadEncoding};

use crate::certificate::{Certificate, NAME_CONSTRAINTS, OID, Reader, SEQUENCE, SUBJECT_ALT_NAME};
use crate::explain::broken_limit;

const OTHER: u8 = 0xa0;
const EMAIL: u8 = 0x81;
pub const DNS: u8 = 0x82;
const DIRECTORY: u8 = 0xa4;
const URI: u8 = 0x86;
pub const IP: u8 = 0x87;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const EMAIL_ADDRESS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
const UTF8_MAILBOX: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 8, 9];
const IPV4_IN_IPV6: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];
const SHOWN_CHARACTERS_MAX: usize = 100;

/// How strictly a path is validated.
///
/// Go overlooks some faults that OpenSSL refuses, and certificates that work with Vault rely on that. But Go
/// refuses some name constraints that OpenSSL understands. A path must not pass by combining what each of
/// them allows.
#[derive(Clone, Copy, PartialEq)]
pub enum Strictness {
    Lenient,
    /// Go could not validate the path's names, so no fault is overlooked for compatibility with Go.
    Strict,
}

/// The bytes that may still be compared, on all paths of a chain together.
pub struct Budget(usize);

impl Budget {
    /// Creates a budget that is enough to compare a thousand names with a thousand constraints.
    pub fn new() -> Self {
        Self(32 << 20)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), CertificateError> {
        let rest = self.0.checked_sub(bytes);
        self.0 =
            rest.ok_or_else(|| broken_limit("its chain has too many names and name constraints to compare"))?;
        Ok(())
    }
}

/// Checks the names of each certificate against the constraints of all authorities above it, and returns how
/// strictly the path must be validated. `path` runs from the trusted authority to the leaf.
pub fn check(path: &[&Certificate<'_>], budget: &mut Budget) -> Result<Strictness, CertificateError> {
    let mut constraints_above = Vec::<Constraints<'_>>::new();
    let mut strictness = Strictness::Lenient;
    for (at, certificate) in path.iter().enumerate() {
        if !constraints_above.is_empty() {
            let is_leaf = at + 1 == path.len();
            let mut names = alternative_names(certificate).ok_or(BadEncoding)?;
            let has_unparsed_name =
                names.iter().any(|name| matches!(name.kind.tag, DNS | EMAIL | URI) && name.value.is_none());
            if has_unparsed_name {
                strictness = Strictness::Strict;
            }

            // The subject of a self-issued intermediate is exempt (RFC 5280, 6.1.3), because an authority
            // keeps its name when it certifies its own next key.
            if is_leaf || certificate.subject != certificate.issuer {
                let has_dns_name = names.iter().any(|name| name.kind.tag == DNS);
                let checks_common_name = is_leaf && strictness == Strictness::Strict && !has_dns_name;
                names.extend(subject_names(certificate, checks_common_name).ok_or(BadEncoding)?);
            }

            for constraints in &constraints_above {
                budget.spend(names.len() * constraints.bytes)?;
                names.iter().try_for_each(|name| constraints.check(name))?;
            }
        }

        // This certificate's own constraints apply to the certificates below it.
        if let Some(value) = certificate.extension(NAME_CONSTRAINTS) {
            let constraints = Constraints::read(certificate, value).ok_or(BadEncoding)?;
            let mut bases = constraints.permitted.iter().chain(&constraints.excluded);
            let has_kind_unknown_to_go = bases.any(|base| !matches!(base.kind.tag, DNS | EMAIL | URI | IP));
            if has_kind_unknown_to_go && certificate.is_critical(NAME_CONSTRAINTS) {
                strictness = Strictness::Strict;
            }
            constraints_above.push(constraints);
        }
    }
    Ok(strictness)
}

/// Formats the certificate's subject for error messages.
pub fn subject(certificate: &Certificate<'_>) -> String {
    Name::read(DIRECTORY, certificate.subject).to_string()
}

fn alternative_names<'a>(certificate: &Certificate<'a>) -> Option<Vec<Name<'a>>> {
    let Some(value) = certificate.extension(SUBJECT_ALT_NAME) else { return Some(Vec::new()) };
    Some(value.last(SEQUENCE)?.all()?.into_iter().map(|(tag, name)| Name::read(tag, name.0)).collect())
}

/// Returns the subject, and the e-mail addresses in it, as names to check. With `checks_common_name`, also
/// returns each common name that looks like a host name.
fn subject_names<'a>(certificate: &Certificate<'a>, checks_common_name: bool) -> Option<Vec<Name<'a>>> {
    let attributes = attributes(certificate.subject)?.concat();
    let mut names = Vec::new();
    if !attributes.is_empty() {
        names.push(Name::read(DIRECTORY, certificate.subject));
    }

    for Attribute { id, value, .. } in attributes {
        if id == EMAIL_ADDRESS {
            names.push(Name::read(EMAIL, value));
        } else if id == COMMON_NAME && checks_common_name && looks_like_host_name(value) {
            names.push(Name::read(DNS, value));
        }
    }
    Some(names)
}

/// Whether a common name consists of at least two labels of a host name.
fn looks_like_host_name(name: &[u8]) -> bool {
    let is_label = |label: &[u8]| {
        !label.is_empty() && label.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
    };
    name.contains(&b'.') && name.split(|byte| *byte == b'.').all(is_label)
}

/// The name constraints of one authority.
struct Constraints<'a> {
    authority: &'a Certificate<'a>,
    permitted: Vec<Name<'a>>,
    excluded: Vec<Name<'a>>,
    /// The size of the extension. Checking one name costs this much of the [`Budget`].
    bytes: usize,
}

impl<'a> Constraints<'a> {
    fn read(authority: &'a Certificate<'a>, value: Reader<'a>) -> Option<Self> {
        let mut lists = value.last(SEQUENCE)?;
        let permitted = Self::read_subtrees(&mut lists, PERMITTED)?;
        let excluded = Self::read_subtrees(&mut lists, EXCLUDED)?;

        let is_empty = permitted.is_empty() && excluded.is_empty();
        if is_empty || !lists.0.is_empty() {
            return None;
        }
        Some(Self { authority, permitted, excluded, bytes: value.0.len() })
    }

    /// Reads the bases of the optional list of subtrees with `list_tag`. Returns `None` if one is malformed.
    fn read_subtrees(lists: &mut Reader<'a>, list_tag: u8) -> Option<Vec<Name<'a>>> {
        let Some(list) = lists.content(list_tag) else { return Some(Vec::new()) };
        let mut bases = Vec::new();
        for (tag, subtree) in list.all()? {
            if tag != SEQUENCE {
                return None;
            }
            bases.push(Name::read_base(subtree)?);
        }
        Some(bases)
    }

    /// Checks one name against the constraints of its kind. It must match no excluded subtree, and one of the
    /// permitted subtrees if there are any.
    fn check(&self, name: &Name<'_>) -> Result<(), CertificateError> {
        // Returns, for each base of the name's kind, whether it covers the name. Returns `None` if any of them
        // cannot be compared with the name.
        let covering = |bases: &[Name<'_>], excludes| -> Option<Vec<bool>> {
            bases
                .iter()
                .filter(|base| base.kind == name.kind)
                .map(|base| base.covers(name, excludes))
                .collect()
        };

        let fault = match covering(&self.permitted, false).zip(covering(&self.excluded, true)) {
            None => "cannot be compared with",
            Some((_, excluded)) if excluded.contains(&true) => "is excluded by",
            Some((permitted, _)) if !permitted.is_empty() && !permitted.contains(&true) => {
                "is not permitted by"
            }
            Some(_) => return Ok(()),
        };
        Err(broken_limit(format!(
            "its certificate, or one of its chain, has a name that its authority may not certify: {name} {fault} the name \
             constraints of {}",
            subject(self.authority)
        )))
    }
}

/// A name of a certificate, or the base of a constraint.
struct Name<'a> {
    kind: Kind<'a>,
    content: &'a [u8],
    /// The name in comparable form. `None`: the name is malformed, or no rule says how to compare it.
    value: Option<Value<'a>>,
}

/// The kind of a name. A constraint applies only to names of its own kind.
#[derive(PartialEq)]
struct Kind<'a> {
    tag: u8,
    /// The OID of an `otherName`, or empty for any other tag.
    other_id: &'a [u8],
}

enum Value<'a> {
    /// A host or a domain. For a mailbox, the first field is the part before the `@`.
    Host(Option<&'a str>, &'a str),
    /// An IP address. In a constraint, the network mask follows the address.
    Address(&'a [u8]),
    Directory(Vec<Vec<(&'a [u8], String)>>),
}

impl<'a> Name<'a> {
    fn read(tag: u8, content: &'a [u8]) -> Self {
        let mut other = Reader(content);
        let mut other_id: &[u8] = &[];
        if tag == OTHER
            && let Some(id) = other.content(OID)
        {
            other_id = id.0;
        }

        // An internationalized mailbox is encoded as an `otherName`, but is constrained like any other mailbox.
        if other_id == UTF8_MAILBOX {
            let address = other.last(OTHER).and_then(|mut value| value.any());
            return Self::read(EMAIL, address.map_or(&[], |(_, text)| text.0));
        }

        let text = str::from_utf8(content).ok();
        let value = match tag {
            DNS => text.filter(|host| is_domain(host)).map(|host| Value::Host(None, host)),
            EMAIL => text.and_then(mailbox),
            URI => text.and_then(uri_host).map(|host| Value::Host(None, host)),
            // An IPv4 address that is mapped into IPv6 would slip past an exclusion.
            IP if content.starts_with(IPV4_IN_IPV6) => None,
            IP => matches!(content.len(), 4 | 16).then_some(Value::Address(content)),
            DIRECTORY => directory(content),
            _ => None,
        };
        Self { kind: Kind { tag, other_id }, content, value }
    }

    /// Parses the base of a constraint from the content of a `GeneralSubtree`. Returns `None` if it is
    /// malformed.
    fn read_base(mut subtree: Reader<'a>) -> Option<Self> {
        let (tag, Reader(content)) = subtree.any()?;
        let mut base = Self::read(tag, content);
        match tag {
            EMAIL if content.contains(&b'@') => base.value = Some(base.value?),
            DNS | EMAIL | URI => {
                // A leading dot restricts the base to subdomains.
                let domain = str::from_utf8(content).ok()?;
                if domain == "." || !is_domain(domain.trim_prefix('.')) {
                    return None;
                }
                base.value = Some(Value::Host(None, domain));
            }
            IP if matches!(content.len(), 8 | 32) => base.value = Some(Value::Address(content)),
            IP => return None,
            _ => {}
        }

        // The minimum depth must be 0, and there must be no maximum.
        if !matches!(subtree.0, [] | [0x80, 1, 0]) {
            base.value = None;
        }
        Some(base)
    }

    /// Whether `name` lies within this base of a constraint. Returns `None` if the two cannot be compared.
    /// `excludes` says that the base is an excluded subtree.
    ///
    /// Where verifiers disagree about the extent of a base, this function permits the least and excludes the
    /// most.
    fn covers(&self, name: &Name<'_>, excludes: bool) -> Option<bool> {
        let has_subdomains = self.kind.tag == DNS || excludes;
        Some(match (self.value.as_ref()?, name.value.as_ref()?) {
            // An empty base stands for the root of all domains.
            (Value::Host(None, ""), _) => has_subdomains,
            (Value::Host(None, base), Value::Host(_, host)) => {
                is_in_domain(host, base, has_subdomains) || (excludes && is_wildcard_for(host, base))
            }
            (Value::Host(owner, base), Value::Host(user, host)) => {
                owner == user && base.eq_ignore_ascii_case(host)
            }
            (Value::Address(base), Value::Address(address)) => {
                let (network, mask) = base.split_at(base.len() / 2);
                address.len() == mask.len()
                    && (0..mask.len()).all(|at| (address[at] ^ network[at]) & mask[at] == 0)
            }
            (Value::Directory(base), Value::Directory(name)) => name.starts_with(base),
            _ => return None,
        })
    }
}

/// Whether `host` is `base`, or lies below it. A host below `base` counts only with `has_subdomains`, or if
/// `base` begins with a dot.
fn is_in_domain(host: &str, base: &str, has_subdomains: bool) -> bool {
    let (start, end) = host.split_at(host.len().saturating_sub(base.len()));
    let is_at_label = start.is_empty() || base.starts_with('.') || (has_subdomains && start.ends_with('.'));
    is_at_label && end.eq_ignore_ascii_case(base)
}

/// Whether `pattern` is a wildcard name, such as `*.example.com`, that stands for `host`.
fn is_wildcard_for(pattern: &str, host: &str) -> bool {
    let Some(domain) = pattern.strip_prefix("*.") else { return false };
    host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain))
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.kind.tag {
            DNS | EMAIL | URI => Some(String::from_utf8_lossy(self.content).into_owned()),
            IP => parse_address(self.content).map(|address| address.to_string()),
            DIRECTORY => attributes(self.content)
                .map(|all| all.iter().flatten().map(Attribute::text).collect::<Vec<_>>().join(", ")),
            _ => None,
        };
        match text {
            Some(text) => {
                write!(formatter, "{:?}", text.chars().take(SHOWN_CHARACTERS_MAX).collect::<String>())
            }
            None => formatter.write_str("a name of an unknown form"),
        }
    }
}

/// Parses the 4 or 16 bytes of an IP address.
pub fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    short.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Whether the text is empty, or is printable ASCII without an empty label. With a dot at its end, a name
/// would slip past an exclusion.
fn is_domain(text: &str) -> bool {
    text.is_empty() || text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.split('.').any(str::is_empty)
}

/// Parses a plain mailbox. Quotes and escapes are refused, because they give one mailbox many spellings.
fn mailbox(text: &str) -> Option<Value<'_>> {
    let (user, host) = text.split_once('@')?;
    let is_plain = !user.is_empty() && !user.contains(['"', '\\', ' ', '\0']) && !host.contains('@');
    (is_plain && is_domain(host)).then_some(Value::Host(Some(user), host))
}

/// Returns the host of a URI. Returns `None` if the URI has no host, has an IP address instead, or is written
/// in a way that parsers read differently.
fn uri_host(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host_and_port = authority.rsplit('@').next()?;
    let (host, port) = host_and_port.split_once(':').unwrap_or((host_and_port, ""));

    let is_plain = !scheme.contains([':', '/', '?', '#'])
        && !authority.contains('\\')
        && !host.contains(['%', '['])
        && port.bytes().all(|byte| byte.is_ascii_digit());
    (is_plain && !host.is_empty() && is_domain(host) && host.parse::<IpAddr>().is_err()).then_some(host)
}

/// Normalizes a distinguished name for comparison. The types of strings, extra spaces, the case of ASCII
/// letters and the order within a set are ignored.
fn directory(der: &[u8]) -> Option<Value<'_>> {
    let fold =
        |text: String| text.split_ascii_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    let sets = attributes(der)?.into_iter().map(|set| {
        let mut set: Vec<_> = set.iter().map(|attribute| (attribute.id, fold(attribute.text()))).collect();
        set.sort();
        set
    });
    Some(Value::Directory(sets.collect()))
}

#[derive(Clone)]
struct Attribute<'a> {
    id: &'a [u8],
    tag: u8,
    value: &'a [u8],
}

/// Parses a distinguished name into its sets of attributes. An empty set is left out, because it would hide
/// the following sets from an exclusion.
fn attributes<'a>(der: &'a [u8]) -> Option<Vec<Vec<Attribute<'a>>>> {
    let attribute = |(_, mut parts): (u8, Reader<'a>)| {
        let Reader(id) = parts.content(OID)?;
        let (tag, Reader(value)) = parts.any()?;
        Some(Attribute { id, tag, value })
    };
    let sets = Reader(der).last(SEQUENCE)?.all()?.into_iter().filter(|(_, set)| !set.0.is_empty());
    sets.map(|(_, set)| set.all()?.into_iter().map(attribute).collect()).collect()
}

impl Attribute<'_> {
    /// Decodes the value by its string type.
    fn text(&self) -> String {
        const UTF8_STRING: u8 = 0x0c;
        const UNIVERSAL_STRING: u8 = 0x1c;
        const BMP_STRING: u8 = 0x1e;

        let width = match self.tag {
            UTF8_STRING => return String::from_utf8_lossy(self.value).into_owned(),
            UNIVERSAL_STRING => 4,
            BMP_STRING => 2,
            _ => 1,
        };
        let codes = self
            .value
            .chunks(width)
            .map(|bytes| bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte)));
        codes.map(|code| char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    }
}
