//! Describes the fields that a request may have: the name, type and help of each.
//!
//! OpenAPI, `path-help`, the reference, the console's form and the warnings about unknown fields are made from these
//! descriptions. Requests are parsed by [`crate::lenient`], which, like Vault, accepts more spellings than
//! the types here name.

use crate::operation::Operation;

/// The query parameters of a paginated list.
pub const PAGE: &[Field] = &[
    text("after", "List only the names that sort after this one."),
    integer("limit", "List at most this many names. Default: all."),
];

/// The body of a write.
#[derive(Debug, Clone, Copy)]
pub enum Body {
    /// No body is declared. This is correct only for an endpoint without writes, which the tests of the
    /// tables check.
    Undeclared,
    /// The handler reads no field.
    Empty,
    /// The body has these fields. The server warns of any other field, or refuses it if the client asks for
    /// that.
    Checked(Fields),
    /// The body has these fields. Other fields are left to the handler, which may check, keep or skip them.
    Unchecked(Fields),
    /// The client chooses the names, as in a KV v1 secret.
    Any,
    /// Bytes of this media type, which are not parsed as JSON.
    Raw(&'static str),
}

impl Body {
    pub fn fields(self) -> Fields {
        match self {
            Self::Checked(fields) | Self::Unchecked(fields) => fields,
            Self::Undeclared | Self::Empty | Self::Any | Self::Raw(_) => Fields::NONE,
        }
    }

    /// Returns the same body, but with its other fields left to the handler.
    pub const fn unchecked(self) -> Self {
        let Self::Checked(fields) = self else { panic!("only a body with declared fields is checked") };
        Self::Unchecked(fields)
    }

    /// Returns the fields that the server must check a request against, or `None` if it does not check.
    pub fn checked(self) -> Option<Fields> {
        if let Self::Checked(fields) = self { Some(fields) } else { None }
    }
}

/// A list of fields, kept in groups so that endpoints can share them.
#[derive(Debug, Clone, Copy)]
pub struct Fields(pub Groups);

pub type Groups = &'static [&'static [Field]];

impl Fields {
    pub const NONE: Self = Self(&[]);

    /// Returns all fields except the [`ignored`] ones.
    pub fn described(self) -> impl Iterator<Item = &'static Field> {
        self.0.iter().copied().flatten().filter(|field| field.kind != Type::Ignored)
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        self.0.iter().copied().flatten().flat_map(|field| field.name.split(' '))
    }

    pub fn has(self, name: &str) -> bool {
        // Every write calls this, mostly for described fields. Those are tried first, because their names
        // need no splitting.
        self.described().any(|field| field.name == name) || self.names().any(|known| known == name)
    }
}

/// A member of a body, or a parameter in a query or a path.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    pub name: &'static str,
    pub kind: Type,
    /// The help text: one line that ends in a full stop. It names the default, unless that is empty, 0 or
    /// false.
    pub help: &'static str,
    pub is_required: bool,
    /// The only operation that reads this query parameter, or `None` if it is not limited to one.
    pub operation: Option<Operation>,
    /// The known members of a field that is an object.
    pub members: &'static [Field],
}

impl Field {
    pub const fn new(name: &'static str, kind: Type, help: &'static str) -> Self {
        Self { name, kind, help, is_required: false, operation: None, members: &[] }
    }

    /// Marks the field as required. Use this only if no request succeeds without the field, not even an
    /// update, because generated clients will not send a request that lacks it.
    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub const fn with_members(self, members: &'static [Field]) -> Self {
        Self { members, ..self }
    }

    pub const fn only_for(self, operation: Operation) -> Self {
        Self { operation: Some(operation), ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Text,
    /// Text that a form should hide.
    Secret,
    /// One of these values, which are separated by spaces.
    Choice(&'static str),
    Integer,
    /// A number that may have a fraction.
    Number,
    Boolean,
    /// Seconds, or text such as `1h30m`.
    Duration,
    /// A point in time, in the format of RFC 3339.
    Time,
    Texts,
    Integers,
    /// An object whose values are strings.
    Pairs,
    Object,
    Objects,
    Ignored,
}

impl Type {
    /// Returns the type's name as users read it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Text | Self::Secret | Self::Choice(_) => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::Duration => "duration",
            Self::Time => "time",
            Self::Texts => "list of strings",
            Self::Integers => "list of integers",
            Self::Pairs => "map of strings",
            Self::Object => "object",
            Self::Objects => "list of objects",
            Self::Ignored => "ignored",
        }
    }
}

pub const fn text(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Text, help)
}

pub const fn secret(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Secret, help)
}

/// Describes a field that takes one of `values`, which are separated by spaces.
pub const fn choice(name: &'static str, values: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Choice(values), help)
}

pub const fn integer(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Integer, help)
}

pub const fn boolean(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Boolean, help)
}

pub const fn duration(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Duration, help)
}

pub const fn texts(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Texts, help)
}

pub const fn pairs(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Pairs, help)
}

pub const fn object(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Type::Object, help)
}

/// Declares fields that Vault's or OpenBao's clients send, and that set nothing here. They are copies of the
/// path's parameters, or settings of features that this server lacks. A handler may still refuse a request that
/// turns such a feature on. `names` is separated by spaces. These fields cause no warning and have no
/// description.
pub const fn ignored(names: &'static str) -> Field {
    Field::new(names, Type::Ignored, "")
}

/// Joins groups of fields at compile time, for `#[api(flatten)]`. `N` is the total number of fields.
pub const fn concat<const N: usize>(groups: &[&[Field]]) -> [Field; N] {
    let mut all = [ignored(""); N];
    let mut free = all.as_mut_slice();
    let mut groups = groups;
    while let [group, later @ ..] = groups {
        let (place, rest) = free.split_at_mut(group.len());
        place.copy_from_slice(group);
        free = rest;
        groups = later;
    }
    all
}
