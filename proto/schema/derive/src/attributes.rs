//! Reads a struct, with its `#[api(..)]` attributes and doc comments.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::{
    Attribute, Data, DeriveInput, Error, Expr, ExprLit, Generics, Ident, Lit, LitStr, Meta, Result, Type,
};

/// A struct that derives `Request` or `Response`.
pub struct Declaration {
    pub ident: Ident,
    pub generics: Generics,
    pub fields: Vec<Field>,
    pub ignored: Option<Expr>,
    pub is_settings: bool,
    pub is_for_clients: bool,
}

pub struct Field {
    pub ident: Ident,
    pub ty: Type,
    /// The field's name on the wire.
    pub name: String,
    pub help: String,
    pub options: Options,
}

/// The options in a field's `#[api(..)]`. The documentation of `conclave_schema` explains them.
#[derive(Default)]
pub struct Options {
    rename: Option<LitStr>,
    /// A type in `conclave_schema::input`.
    pub format: Option<TokenStream>,
    /// A variant of `conclave_schema::field::Type`.
    pub kind: Option<TokenStream>,
    pub with: Option<Expr>,
    pub members: Option<Expr>,
    pub default: Option<Expr>,
    pub bytes_max: Option<Expr>,
    pub only_for: Option<Ident>,
    pub required: bool,
    pub null_is_default: bool,
    pub flatten: bool,
    pub omit_empty: bool,
    pub not_in_request: bool,
    pub not_in_response: bool,
}

impl Declaration {
    pub fn parse(input: DeriveInput) -> Result<Self> {
        let Data::Struct(data) = input.data else {
            return Err(Error::new(input.ident.span(), "requests and responses are structs"));
        };

        let mut declaration = Self {
            ident: input.ident,
            generics: input.generics,
            fields: data.fields.into_iter().map(Field::parse).collect::<Result<_>>()?,
            ignored: None,
            is_settings: false,
            is_for_clients: false,
        };
        for_each_option(&input.attrs, |name, meta| {
            match name {
                "ignored" => declaration.ignored = Some(meta.value()?.parse()?),
                "settings" => declaration.is_settings = true,
                "client" => declaration.is_for_clients = true,
                _ => return Err(meta.error("expected `ignored`, `settings` or `client`")),
            }
            Ok(())
        })?;
        Ok(declaration)
    }
}

impl Field {
    fn parse(field: syn::Field) -> Result<Self> {
        let ident = field.ident.ok_or_else(|| Error::new_spanned(&field.ty, "a field needs a name"))?;
        let mut options = Options::default();
        for_each_option(&field.attrs, |name, meta| options.set(name, meta))?;
        let name = options.rename.as_ref().map_or_else(|| ident.unraw().to_string(), LitStr::value);
        Ok(Self { ident, ty: field.ty, name, help: help(&field.attrs), options })
    }

    pub fn is_boolean_or_list(&self) -> bool {
        let Type::Path(ty) = &self.ty else { return false };
        ty.path.segments.last().is_some_and(|name| name.ident == "bool" || name.ident == "Vec")
    }

    pub fn is_duration(&self) -> bool {
        self.options.format.as_ref().is_some_and(|format| format.to_string() == "Duration")
    }
}

impl Options {
    fn set(&mut self, name: &str, meta: &ParseNestedMeta<'_>) -> Result<()> {
        match name {
            "rename" => self.rename = Some(meta.value()?.parse()?),

            // How a request's field is read.
            "duration" => self.format = Some(quote!(Duration)),
            "time" => self.format = Some(quote!(Time)),
            "drop_blanks" => self.format = Some(quote!(DropBlanks)),
            "paths" => self.format = Some(quote!(Paths)),
            "null_is_default" => self.null_is_default = true,

            // Which type the field's description names.
            "kind" => {
                let kind: Ident = meta.value()?.parse()?;
                self.kind = Some(quote!(#kind));
            }
            "secret" => self.kind = Some(quote!(Secret)),
            "hidden" => self.kind = Some(quote!(Ignored)),

            // Defaults, limits and requirements.
            "members" => self.members = Some(meta.value()?.parse()?),
            "with" => self.with = Some(meta.value()?.parse()?),
            "default" => self.default = Some(meta.value()?.parse()?),
            "bytes_max" => self.bytes_max = Some(meta.value()?.parse()?),
            "only_for" => self.only_for = Some(meta.value()?.parse()?),
            "required" => self.required = true,

            // Where the field appears.
            "flatten" => self.flatten = true,
            "omit_empty" => self.omit_empty = true,
            "read_only" => self.not_in_request = true,
            "write_only" => self.not_in_response = true,
            "skip" => {
                self.not_in_request = true;
                self.not_in_response = true;
            }
            _ => return Err(meta.error("unknown option: the documentation of `conclave_schema` lists them")),
        }
        Ok(())
    }
}

/// Calls `take` with the name of each option in the `#[api(..)]` attributes.
pub fn for_each_option(
    attributes: &[Attribute],
    mut take: impl FnMut(&str, &ParseNestedMeta<'_>) -> Result<()>,
) -> Result<()> {
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("api")) {
        attribute.parse_nested_meta(|meta| take(&meta.path.require_ident()?.to_string(), &meta))?;
    }
    Ok(())
}

/// Returns the first paragraph of the doc comment, as one line.
fn help(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(doc) if doc.path.is_ident("doc") => match &doc.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value().trim().to_owned()),
            _ => None,
        },
        _ => None,
    });
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}
