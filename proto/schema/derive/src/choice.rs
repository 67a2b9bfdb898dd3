//! Generates the code of `#[derive(Choice)]`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Error, LitStr, Result, Variant};

use crate::attributes::for_each_option;

pub fn expand(input: DeriveInput) -> Result<TokenStream> {
    let ident = &input.ident;
    let Data::Enum(data) = &input.data else {
        return Err(Error::new(ident.span(), "a choice is an enum"));
    };

    let variants: Vec<_> = data.variants.iter().map(|variant| &variant.ident).collect();
    let names = data.variants.iter().map(wire_name).collect::<Result<Vec<_>>>()?;
    let all_names = names.join(" ");

    Ok(quote! {
        impl ::conclave_schema::Choice for #ident {
            const ALL: &'static [Self] = &[#(Self::#variants),*];
            const NAMES: &'static str = #all_names;

            fn name(self) -> &'static str {
                match self {
                    #(Self::#variants => #names),*
                }
            }
        }

        impl ::core::fmt::Display for #ident {
            fn fmt(&self, formatter: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                formatter.pad(::conclave_schema::Choice::name(*self))
            }
        }
    })
}

/// Returns the name that `rename` gives the variant, or else its Rust name in snake case.
fn wire_name(variant: &Variant) -> Result<String> {
    let mut name = snake_case(&variant.ident.to_string());
    for_each_option(&variant.attrs, |option, meta| {
        if option != "rename" {
            return Err(meta.error("expected `rename`"));
        }
        name = meta.value()?.parse::<LitStr>()?.value();
        Ok(())
    })?;
    Ok(name)
}

fn snake_case(name: &str) -> String {
    let mut result = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !result.is_empty() {
            result.push('_');
        }
        result.push(letter.to_ascii_lowercase());
    }
    result
}
