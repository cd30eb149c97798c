//! `#[actinic::test]`: a test that runs its `async` body in a simulation.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{punctuated::Punctuated, ItemFn, MetaNameValue, Token};

pub(crate) type Settings = Punctuated<MetaNameValue, Token![,]>;

pub(crate) fn expand(settings: &Settings, mut function: ItemFn) -> syn::Result<TokenStream> {
    if function.sig.asyncness.is_none() || function.sig.inputs.len() != 1 {
        return Err(syn::Error::new_spanned(&function.sig, "a simulated test is `async fn name(sim: Simulation)`"));
    }
    if let Some(other) =
        settings.iter().find(|setting| !["seeds", "replicas"].iter().any(|name| setting.path.is_ident(name)))
    {
        return Err(syn::Error::new_spanned(&other.path, "the options are `seeds` and `replicas`"));
    }
    let settings = settings.iter().map(|MetaNameValue { path, value, .. }| quote!(.#path(#value)));
    let (attributes, name) = (std::mem::take(&mut function.attrs), &function.sig.ident);
    Ok(quote! {
        #[::core::prelude::v1::test]
        #(#attributes)*
        fn #name() {
            #function
            ::actinic::simulation::Plan::default() #(#settings)* .run(#name);
        }
    })
}
