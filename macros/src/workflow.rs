//! `#[remote(workflow)]` on a function.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, ItemFn, Result, ReturnType};

use crate::{arguments::Arguments, signature};

pub(crate) fn expand(arguments: &Arguments, function: ItemFn) -> Result<TokenStream> {
    let ItemFn { attrs, vis, mut sig, block, .. } = function;
    arguments.without_num_returns()?;
    arguments.calls(&["workflow", "name", "max_running", "version", "retention"])?;
    signature::check(&sig)?;
    let output = match &sig.output {
        ReturnType::Type(_, declared) if sig.asyncness.is_some() => signature::inside_result(declared),
        _ => None,
    };
    let wrong_signature =
        || Error::new_spanned(&sig, "a workflow is `async fn name(mut steps: Steps, input: I) -> Result<T, E>`");
    let output = output.ok_or_else(wrong_signature)?;
    let params = signature::params(&sig).map_err(|_| wrong_signature())?;
    let [_steps, input] = params.as_slice() else { return Err(wrong_signature()) };
    let input = &input.of;
    let name = std::mem::replace(&mut sig.ident, format_ident!("__body"));
    let name_option = arguments.text("name")?;
    let stored_name = name_option.unwrap_or_else(|| name.to_string());
    let (docs, other_attrs): (Vec<_>, Vec<_>) = attrs.into_iter().partition(|attr| attr.path().is_ident("doc"));
    let limit = arguments.value("max_running");
    let queue = if limit.is_some() {
        quote!(::actinic::__private::inventory::submit! { ::actinic::workflow::Definition::QUEUE })
    } else {
        TokenStream::new()
    };
    let max_running = match limit {
        Some(limit) => quote!(::std::option::Option::Some(#limit)),
        None => quote!(::std::option::Option::None),
    };
    let retention = arguments.value("retention").map(|retention| {
        quote!(::actinic::__private::inventory::submit! { ::actinic::workflow::Retention(#stored_name, || #retention) })
    });
    let version = match arguments.value("version") {
        Some(version) => quote!({
            const VERSION: u32 = #version;
            assert!(VERSION > 0, "the first version of a workflow is 1");
            VERSION
        }),
        None => quote!(0),
    };
    Ok(quote! {
        #(#docs)*
        #[allow(dead_code)]
        #vis fn #name(id_: impl ::std::convert::Into<::std::string::String>) -> ::actinic::workflow::Run<#input, #output> {
            ::actinic::workflow::Run::__new(#stored_name, id_.into())
        }

        const _: () = {
            #(#other_attrs)*
            #[allow(unused_mut)]
            #sig #block

            #queue
            #retention

            ::actinic::__private::inventory::submit! { ::actinic::workflow::Definition::CLASS }
            ::actinic::__private::inventory::submit! {
                ::actinic::workflow::Definition {
                    name: #stored_name,
                    max_running: || #max_running,
                    version: #version,
                    start: |__steps, __input| ::actinic::workflow::Definition::call(__body, __steps, __input),
                }
            }
        };
    })
}
