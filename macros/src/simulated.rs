//! `#[actinic::test]`: a test that runs its `async` body in a simulation.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{punctuated::Punctuated, ItemFn, MetaNameValue, Token};

const OPTIONS: [&str; 4] = ["seeds", "replicas", "strict", "ordinary_days"];

pub(crate) type Settings = Punctuated<MetaNameValue, Token![,]>;

pub(crate) fn expand(settings: &Settings, mut function: ItemFn) -> syn::Result<TokenStream> {
    if function.sig.asyncness.is_none() || function.sig.inputs.len() != 1 {
        return Err(syn::Error::new_spanned(&function.sig, "a simulated test is `async fn name(sim: Simulation)`"));
    }
    for setting in settings {
        let is_known = OPTIONS.iter().any(|name| setting.path.is_ident(name));
        if !is_known {
            let message = "the options are `seeds` and `replicas`, `strict` and `ordinary_days`";
            return Err(syn::Error::new_spanned(&setting.path, message));
        }
    }
    let setters = settings.iter().map(|MetaNameValue { path, value, .. }| quote!(.#path(#value)));
    let attributes = std::mem::take(&mut function.attrs);
    let name = &function.sig.ident;
    Ok(quote! {
        #[::core::prelude::v1::test]
        #(#attributes)*
        fn #name() {
            #function
            ::actinic::simulation::Plan::default() #(#setters)* .run(#name);
        }
    })
}
