//! Generates the code of `#[derive(Request)]`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::Type;

use crate::attributes::{Declaration, Field};

pub fn expand(declaration: &Declaration) -> TokenStream {
    let Declaration { ident, generics, .. } = declaration;
    let fields: Vec<&Field> =
        declaration.fields.iter().filter(|field| !field.options.not_in_request).collect();
    let descriptions = descriptions(declaration, &fields);
    let parser = if declaration.is_settings { settings_parser(&fields) } else { parser(declaration) };
    let writer = declaration.is_for_clients.then(|| writer(&fields));
    let payload = payload_traits(declaration);

    quote! {
        impl #generics #ident #generics {
            pub const FIELDS: &'static [::conclave_schema::field::Field] = #descriptions;
            #parser
            #writer
        }

        #payload
    }
}

/// Implements `FieldGroup`, `Parse` and, for settings, `Settings`, so that the struct can be a handler's payload.
fn payload_traits(declaration: &Declaration) -> TokenStream {
    let Declaration { ident, generics, .. } = declaration;
    let body = generics.lifetimes().next().map_or_else(|| quote!('body), |lifetime| quote!(#lifetime));
    let result = quote!(::core::result::Result<Self, ::conclave_schema::Invalid>);

    let mut traits = quote! {
        impl #generics ::conclave_schema::payload::FieldGroup for #ident #generics {
            const FIELDS: &'static [::conclave_schema::field::Field] = Self::FIELDS;
        }

        impl<#body> ::conclave_schema::payload::Parse<#body> for #ident #generics {
            #[inline]
            fn parse_body(body: &#body ::conclave_schema::Object) -> #result {
                Self::parse(body)
            }
        }
    };
    if declaration.is_settings {
        traits.extend(quote! {
            impl ::conclave_schema::payload::Settings for #ident {
                #[inline]
                fn update_from(self, body: &::conclave_schema::Object) -> #result {
                    self.updated(body)
                }
            }
        });
    }
    traits
}

/// Generates the value of `FIELDS`.
fn descriptions(declaration: &Declaration, fields: &[&Field]) -> TokenStream {
    let ignored = declaration.ignored.iter().map(|names| quote!(::conclave_schema::field::ignored(#names)));
    if !fields.iter().any(|field| field.options.flatten) {
        let described = fields.iter().map(|field| description(field)).chain(ignored);
        return quote!(&[#(#described),*]);
    }

    // The descriptions of flattened fields are constants of other types, so they are joined at compile time.
    let mut groups = Vec::new();
    let mut counts = Vec::new();
    for field in fields {
        if field.options.flatten {
            let ty = without_lifetime(&field.ty);
            groups.push(quote!(#ty::FIELDS));
            counts.push(quote!(#ty::FIELDS.len()));
        } else {
            let described = description(field);
            groups.push(quote!(&[#described]));
        }
    }
    groups.extend(ignored.map(|ignored| quote!(&[#ignored])));
    let own_count = groups.len() - counts.len();
    quote!(&::conclave_schema::field::concat::<{ #own_count #(+ #counts)* }>(&[#(#groups),*]))
}

/// Strips the generic arguments from a type, because the length of an array cannot name a lifetime.
fn without_lifetime(ty: &Type) -> TokenStream {
    let Type::Path(ty) = ty else { return quote!(#ty) };
    let segments = ty.path.segments.iter().map(|segment| &segment.ident);
    quote!(#(#segments)::*)
}

/// Generates a field's entry in `FIELDS`.
fn description(field: &Field) -> TokenStream {
    let Field { name, help, options, .. } = field;
    let input = input(field);
    let (kind, members) = match &options.kind {
        Some(kind) => (quote!(::conclave_schema::field::Type::#kind), quote!(&[])),
        None => (quote!(#input::TYPE), quote!(#input::MEMBERS)),
    };
    let members = options.members.as_ref().map_or(members, |named| quote!(#named));
    let required = options.required.then(|| quote!(.required()));
    let only_for = options
        .only_for
        .as_ref()
        .map(|operation| quote!(.only_for(::conclave_schema::Operation::#operation)));
    quote!(::conclave_schema::field::Field::new(#name, #kind, #help).with_members(#members) #required #only_for)
}

/// Generates the path of the `Input` implementation that reads a field.
fn input(field: &Field) -> TokenStream {
    let ty = &field.ty;
    let format = field.options.format.clone().unwrap_or_else(|| quote!(Plain));
    quote!(<#ty as ::conclave_schema::input::Input<::conclave_schema::input::#format>>)
}

/// Generates the expression that reads the field's value from `body`.
fn value(field: &Field) -> TokenStream {
    let Field { name, ty, options, .. } = field;
    if options.not_in_request {
        return quote!(Default::default());
    }
    if options.flatten {
        return quote!(<#ty>::parse(body)?);
    }

    let input = input(field);
    let mut value = match (&options.with, &options.default) {
        (Some(with), _) => quote!(#with(body, #name)?),
        (None, Some(default)) => quote!(#input::read(body, #name)?.unwrap_or(#default)),
        (None, None) => quote!(#input::read(body, #name)?.unwrap_or_default()),
    };
    if let Some(bytes_max) = &options.bytes_max {
        value = quote!(::conclave_schema::input::bounded(#value, #name, #bytes_max)?);
    }
    value
}

/// Generates `parse` for a struct without `#[api(settings)]`.
fn parser(declaration: &Declaration) -> TokenStream {
    let lifetime = declaration.generics.lifetimes().next();
    let idents = declaration.fields.iter().map(|field| &field.ident);
    let values = declaration.fields.iter().map(value);
    quote! {
        pub fn parse(body: &#lifetime ::conclave_schema::Object) -> ::core::result::Result<Self, ::conclave_schema::Invalid> {
            Ok(Self { #(#idents: #values),* })
        }
    }
}

/// Generates `parse` and `updated` for a struct with `#[api(settings)]`.
fn settings_parser(fields: &[&Field]) -> TokenStream {
    let updates = fields.iter().map(|field| {
        let Field { ident, name, options, .. } = field;
        if options.default.is_some() {
            return quote_spanned!(ident.span() => compile_error!("settings take their defaults from `Default`"););
        }
        if options.flatten {
            return quote!(self.#ident.update_with_defaults(body, &defaults.#ident)?;);
        }

        // As in Vault, `null` empties a boolean or a list, keeps a duration, and resets any other field.
        let value = value(field);
        let on_null = if field.is_boolean_or_list() && !options.null_is_default {
            quote!(self.#ident = Default::default())
        } else if field.is_duration() && !options.null_is_default {
            quote!({})
        } else {
            quote!(self.#ident = Clone::clone(&defaults.#ident))
        };
        quote! {
            match body.get(#name) {
                None => {}
                Some(::conclave_schema::Value::Null) => #on_null,
                Some(_) => self.#ident = #value,
            }
        }
    });

    quote! {
        pub fn parse(body: &::conclave_schema::Object) -> ::core::result::Result<Self, ::conclave_schema::Invalid> {
            Self::default().updated(body)
        }

        pub fn updated(mut self, body: &::conclave_schema::Object) -> ::core::result::Result<Self, ::conclave_schema::Invalid> {
            self.update_with_defaults(body, &Self::default())?;
            Ok(self)
        }

        #[doc(hidden)]
        pub fn update_with_defaults(
            &mut self,
            body: &::conclave_schema::Object,
            #[allow(unused_variables, reason = "booleans, lists and durations need no default")] defaults: &Self,
        ) -> ::core::result::Result<(), ::conclave_schema::Invalid> {
            #(#updates)*
            Ok(())
        }
    }
}

/// Generates `to_body` for a struct with `#[api(client)]`.
fn writer(fields: &[&Field]) -> TokenStream {
    let additions = fields.iter().map(|Field { ident, name, options, .. }| {
        if options.flatten {
            return quote!(self.#ident.add_to(members););
        }
        // Leaving out an empty value would select the default.
        if options.default.is_some() {
            return quote!(members.add(#name, &self.#ident););
        }
        quote!(members.add_unless_empty(#name, &self.#ident);)
    });

    quote! {
        pub fn to_body(&self) -> ::conclave_schema::Value {
            let mut members = ::conclave_schema::encode::Members::default();
            self.add_to(&mut members);
            members.into_json()
        }

        #[doc(hidden)]
        pub fn add_to<'members>(&'members self, members: &mut ::conclave_schema::encode::Members<'members>) {
            #(#additions)*
        }
    }
}
