//! `map` of a remote function, and its variants.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use crate::signature::{Kind, Param, Returned};

/// The items for three `impl` blocks of a function. There are no items if the function has no parameters or returns a stream.
#[derive(Default)]
pub(crate) struct MapItems {
    pub(crate) of_trait: TokenStream,
    pub(crate) of_function: TokenStream,
    pub(crate) of_options: TokenStream,
}

/// The pattern and the type of one input for these parameters.
fn input_of(params: &[Param]) -> Option<(TokenStream, TokenStream)> {
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    match params {
        [] => None,
        [Param { name, of }] => Some((quote!(#name), quote!(#of))),
        _ => Some((quote!((#(#names),*)), quote!((#(#types),*)))),
    }
}

/// The constant `RUN_CHUNK`, which calls the function for each input of a chunk. The inputs may share the first argument.
fn runner(params: &[Param], returned: &Returned, output: &TokenStream) -> Option<TokenStream> {
    let (Param { name: shared_name, of: shared_type }, other_params) = params.split_first()?;
    let names = params.iter().map(|param| &param.name);
    let given = returned.given(&quote!(__body(#(#names),*)));
    let with_shared = input_of(other_params).map(|(pattern, input)| {
        quote! {
            if let ::std::option::Option::Some(__shared) = __shared {
                return ::actinic::__private::run_chunk_with::<#shared_type, #input, #output>(
                    __shared, __inputs, |#shared_name, #pattern| #given
                );
            }
        }
    });
    let (pattern, input) = input_of(params)?;
    Some(quote! {
        const RUN_CHUNK: ::std::option::Option<::actinic::__private::ChunkRunner> = ::std::option::Option::Some(|__shared, __inputs| {
            #with_shared
            ::actinic::__private::run_chunk::<#input, #output>(__inputs, |#pattern| #given)
        });
    })
}

pub(crate) fn items(params: &[Param], returned: &Returned, is_async: bool) -> MapItems {
    let mut items = MapItems::default();
    let output = match &returned.kind {
        Kind::Single(value) => quote!(#value),
        Kind::Tuple(elements) if !is_async => quote!((#(#elements),*)),
        _ => return items,
    };
    if !is_async {
        items.of_trait = runner(params, returned, &output).unwrap_or_default();
    }
    let clause = returned.data_clause(params);
    // In the methods whose name ends with `_with`, all calls share the first argument.
    for (shared_len, suffix) in [(0, ""), (1, "_with")] {
        let Some((shared_params, input_params)) = params.split_at_checked(shared_len) else { continue };
        let Some((pattern, input)) = input_of(input_params) else { continue };
        // These two lists have at most one element. So a repetition over them in `quote!` is an optional part.
        let shared_type: Vec<_> = shared_params.iter().map(|param| &param.of).collect();
        let shared = vec![quote!(__shared); shared_len];
        let names: Vec<_> = input_params.iter().map(|param| &param.name).collect();
        for is_ordered in [true, false] {
            let base_name = if is_ordered { format_ident!("map") } else { format_ident!("map_unordered") };
            let method = format_ident!("{base_name}{suffix}");
            let results = if is_async {
                quote!(::actinic::__private::Mapped<__I::IntoIter, #output, ::actinic::__private::Submit<#input, #output>>)
            } else {
                quote!(::actinic::Map<__I::IntoIter, #output>)
            };
            // Calls of an `async` function overlap only if each is a task of its own.
            let body = if is_async {
                quote! {
                    #(let #shared = ::std::clone::Clone::clone(#shared);)*
                    let __submit: ::actinic::__private::Submit<#input, #output> =
                        ::std::boxed::Box::new(move |#pattern| ::std::clone::Clone::clone(&self).remote(#(&#shared,)* #(#names),*));
                    ::actinic::util::#base_name(__inputs, __submit, ::actinic::util::Progress::Hidden)
                }
            } else {
                quote!(::actinic::Map::new(&__REMOTE.registered, self.options, __inputs.into_iter(), #is_ordered)#(.sharing(#shared))*)
            };
            let head = quote! {
                /// Calls the function for each input in parallel; see `actinic::Map`.
                #[allow(clippy::type_complexity)]
                pub fn #method<__I: ::std::iter::IntoIterator<Item = #input>>(
                    self,
                    #(#shared: &::actinic::ObjectRef<#shared_type>,)*
                    __inputs: __I,
                ) -> #results #clause
            };
            items.of_options.extend(quote!(#head { #body }));
            items.of_function.extend(quote!(#head { self.options().#method(#(#shared,)* __inputs) }));
        }
    }
    items
}
