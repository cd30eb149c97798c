//! `map` and `map_unordered` of a remote function.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use crate::signature::{Kind, Param, Returned};

/// The items of three `impl` blocks. They are empty for a function without parameters, or with a stream.
#[derive(Default)]
pub(crate) struct MapItems {
    pub(crate) of_trait: TokenStream,
    pub(crate) of_function: TokenStream,
    pub(crate) of_options: TokenStream,
}

pub(crate) fn items(params: &[Param], returned: &Returned, is_async: bool) -> MapItems {
    let mut items = MapItems::default();
    let output = match &returned.kind {
        Kind::Single(of) => quote!(#of),
        Kind::Tuple(all) if !is_async => quote!((#(#all),*)),
        _ => return items,
    };
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    let (pattern, input) = match params {
        [] => return items,
        [Param { name, of }] => (quote!(#name), quote!(#of)),
        _ => (quote!((#(#names),*)), quote!((#(#types),*))),
    };
    if !is_async {
        let given = returned.given(&quote!(__body(#(#names),*)));
        items.of_trait = quote! {
            const RUN_CHUNK: ::std::option::Option<::actinic::__private::ChunkRunner> = ::std::option::Option::Some(|__inputs| {
                ::actinic::__private::run_chunk::<#input, #output>(__inputs, |#pattern| #given)
            });
        };
    }
    for (method, is_ordered, order) in [("map", true, "in their order"), ("map_unordered", false, "as they are ready")]
    {
        let method = format_ident!("{method}");
        let about = format!("Calls the function for each input in parallel, and returns the results {order}.");
        // Calls that wait overlap only as tasks of their own.
        let (results, body) = match is_async {
            true => (
                quote!(::actinic::__private::Mapped<__I::IntoIter, #output, ::actinic::__private::Submit<#input, #output>>),
                quote! {
                    let __submit: ::actinic::__private::Submit<#input, #output> =
                        ::std::boxed::Box::new(move |#pattern| ::std::clone::Clone::clone(&self).remote(#(#names),*));
                    ::actinic::util::#method(__inputs, __submit, ::actinic::util::Progress::Hidden)
                },
            ),
            false => (
                quote!(::actinic::Map<__I::IntoIter, #output>),
                quote!(::actinic::Map::new(&__REMOTE.registered, self.options, __inputs.into_iter(), #is_ordered)),
            ),
        };
        let clause = is_async.then(|| returned.data_clause(params));
        let head = quote!(#[doc = #about] #[allow(clippy::type_complexity)] pub fn #method<__I: ::std::iter::IntoIterator<Item = #input>>);
        items.of_options.extend(quote!(#head(self, __inputs: __I) -> #results #clause { #body }));
        items
            .of_function
            .extend(quote!(#head(&self, __inputs: __I) -> #results #clause { self.options().#method(__inputs) }));
    }
    items
}
