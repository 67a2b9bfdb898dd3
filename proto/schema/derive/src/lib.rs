//! The derive macros of `conclave-schema`, which documents them.

mod attributes;
mod choice;
mod request;
mod response;

use proc_macro::TokenStream;

use crate::attributes::Declaration;

#[proc_macro_derive(Request, attributes(api))]
pub fn request(input: TokenStream) -> TokenStream {
    derive(input, request::expand)
}

#[proc_macro_derive(Response, attributes(api))]
pub fn response(input: TokenStream) -> TokenStream {
    derive(input, response::expand)
}

#[proc_macro_derive(Choice, attributes(api))]
pub fn choice(input: TokenStream) -> TokenStream {
    syn::parse(input).and_then(choice::expand).unwrap_or_else(syn::Error::into_compile_error).into()
}

fn derive(input: TokenStream, expand: fn(&Declaration) -> proc_macro2::TokenStream) -> TokenStream {
    match syn::parse(input).and_then(Declaration::parse) {
        Ok(declaration) => expand(&declaration).into(),
        Err(error) => error.into_compile_error().into(),
    }
}
