//! Generates the code of `#[derive(Response)]`.

use proc_macro2::TokenStream;
use quote::quote;

use crate::attributes::{Declaration, Field};

pub fn expand(declaration: &Declaration) -> TokenStream {
    let ident = &declaration.ident;
    let mut generics = declaration.generics.clone();
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(syn::parse_quote!(::conclave_schema::Response));
    }
    let (parameters, arguments, _) = generics.split_for_impl();

    // A generic struct gets no path, because one name would not tell its instances apart.
    let path = match generics.type_params().next() {
        Some(_) => quote!(None),
        None => quote!(Some(concat!(module_path!(), "::", stringify!(#ident)))),
    };

    let sent = || declaration.fields.iter().filter(|field| !field.options.not_in_response);
    let count = sent().count();
    let additions = sent().map(addition);
    let descriptions = sent().map(description);
    let idents = declaration.fields.iter().map(|field| &field.ident);
    let values = declaration.fields.iter().map(value);

    quote! {
        impl #parameters ::conclave_schema::Encode for #ident #arguments {
            fn view(&self) -> ::conclave_schema::encode::View<'_> {
                let mut members = ::conclave_schema::encode::Members::with_capacity(#count);
                #(#additions)*
                members.into_view()
            }
        }

        impl #parameters ::conclave_schema::Response for #ident #arguments {
            const SCHEMA: &'static ::conclave_schema::response::Schema =
                &::conclave_schema::response::Schema::Struct { path: #path, members: &[#(#descriptions),*] };

            // Inlined, so that it is compiled only for the responses that a client reads.
            #[inline]
            fn from_json(json: &::conclave_schema::Value) -> ::core::result::Result<Self, ::conclave_schema::Mismatch> {
                ::conclave_schema::response::expect_object(json)?;
                Ok(Self { #(#idents: #values),* })
            }
        }
    }
}

/// Generates the statement that adds a field to `members`.
fn addition(Field { ident, name, options, .. }: &Field) -> TokenStream {
    if options.flatten {
        quote!(members.flatten(&self.#ident);)
    } else if options.omit_empty {
        quote!(members.add_unless_empty(#name, &self.#ident);)
    } else {
        quote!(members.add(#name, &self.#ident);)
    }
}

/// Generates a field's entry in the schema.
fn description(Field { name, help, ty, options, .. }: &Field) -> TokenStream {
    let presence = if options.flatten {
        quote!(Flattened)
    } else if options.omit_empty {
        quote!(UnlessEmpty)
    } else {
        quote!(Always)
    };
    quote! {
        ::conclave_schema::response::Member {
            name: #name,
            help: #help,
            schema: <#ty as ::conclave_schema::Response>::SCHEMA,
            presence: ::conclave_schema::response::Presence::#presence,
        }
    }
}

/// Generates the expression that reads a field's value from `json`.
fn value(Field { name, options, .. }: &Field) -> TokenStream {
    if options.not_in_response {
        quote!(Default::default())
    } else if options.flatten {
        quote!(::conclave_schema::response::flattened(json)?)
    } else {
        quote!(::conclave_schema::response::member(json, #name)?)
    }
}
