//! `#[remote]` on a function.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::{ItemFn, Result, Type};

use crate::{
    arguments::{self, Arguments},
    map::{self, MapItems},
    paths,
    signature::{self, Kind, Param},
};

pub(crate) fn expand(arguments: &Arguments, function: ItemFn) -> Result<TokenStream> {
    match arguments.find("for_types") {
        Some(option) => generic(arguments, option, function),
        None => concrete(arguments, &function.sig.ident.to_string(), function),
    }
}

/// One remote function for each listed type, and a plain function that selects among them: `name::<T>()`.
///
/// Each remote function has a copy of the body, in which the type parameters are aliases. So the body can submit generic functions,
/// including its own function.
fn generic(arguments: &Arguments, option: &syn::Ident, mut function: ItemFn) -> Result<TokenStream> {
    let generics = std::mem::take(&mut function.sig.generics);
    let name = std::mem::replace(&mut function.sig.ident, format_ident!("__Instance"));
    let params: Vec<_> = generics.type_params().map(|param| &param.ident).collect();
    let has_only_type_params = params.len() == generics.params.len();
    if params.is_empty() || !has_only_type_params || arguments.types.is_empty() {
        let message = "it lists the types of a generic function, which has neither lifetimes nor constants";
        return Err(syn::Error::new_spanned(option, message));
    }
    let docs: Vec<_> = function.attrs.extract_if(.., |attribute| attribute.path().is_ident("doc")).collect();
    let listed = format_ident!("__actinic_{}_types", name);
    let mut instances = TokenStream::new();
    for (aliases, types) in arguments.instances(&params)? {
        let instance = concrete(arguments, &format!("{name}{types}"), function.clone())?;
        instances.extend(quote! {
            #[allow(unreachable_pub)]
            const _: () = {
                #aliases
                #instance
                impl #listed for (#(#params,)*) {
                    type Function = __Instance;
                    const FUNCTION: __Instance = __Instance;
                }
            };
        });
    }
    let vis = &function.vis;
    let bounds = generics.where_clause.as_ref().map(|clause| &clause.predicates);
    let message = format!("`{name}` does not list these types in `for_types`");
    Ok(quote! {
        #[doc(hidden)]
        #[allow(non_camel_case_types)]
        #[diagnostic::on_unimplemented(message = #message)]
        #vis trait #listed {
            type Function;
            const FUNCTION: Self::Function;
        }

        #(#docs)*
        #[must_use]
        #vis fn #name #generics() -> <(#(#params,)*) as #listed>::Function where (#(#params,)*): #listed, #bounds {
            <(#(#params,)*) as #listed>::FUNCTION
        }

        #instances
    })
}

fn concrete(arguments: &Arguments, shown: &str, function: ItemFn) -> Result<TokenStream> {
    let ItemFn { attrs, vis, sig, block, .. } = function;
    signature::check(&sig)?;
    let params = signature::params(&sig)?;
    if sig.receiver().is_some() {
        return Err(syn::Error::new_spanned(&sig, "put #[remote] on the impl block to make methods remote"));
    }
    let returned = signature::returned(&arguments.resolved(&sig.output), arguments.single())?;
    let setters = arguments.calls(arguments::OF_FUNCTIONS)?;
    let identity = paths::of_function(shown, arguments.text(paths::OPTION)?.as_deref(), &signature::text(&sig));
    let name = &sig.ident;
    let options_name = format_ident!("__actinic_{}_options", name);
    let (docs, other_attrs): (Vec<_>, Vec<_>) = attrs.into_iter().partition(|attr| attr.path().is_ident("doc"));
    let mut body_sig = sig.clone();
    body_sig.ident = format_ident!("__body");
    let MapItems { of_trait, of_function, of_options } = map::items(&params, &returned, sig.asyncness.is_some());
    let implementation = implementation(&sig, &identity, &params, &returned, &of_trait);
    let refs = returned.refs();
    let declared_options = match &setters {
        None => quote!(::std::option::Option::None),
        Some(_) => quote!({
            static __OPTIONS: ::std::sync::OnceLock<::std::sync::Arc<::actinic::__private::TaskOptions>> =
                ::std::sync::OnceLock::new();
            ::std::option::Option::Some(::std::clone::Clone::clone(
                __OPTIONS.get_or_init(|| ::std::sync::Arc::new(self.options().options)),
            ))
        }),
    };
    let remote = remote_method(&params, &refs, &quote!(&self), &declared_options);
    let with_options = quote! {
        ::std::option::Option::Some(::std::sync::Arc::new(self.options))
    };
    let remote_with_options = remote_method(&params, &refs, &quote!(self), &with_options);
    let split = split(
        &identity,
        &vis,
        name,
        &options_name,
        &params,
        &returned.kind,
        returned.fallible,
        sig.asyncness.is_some(),
    );
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    let entry = entry(name, &types, &refs);
    let output = &sig.output;
    let error = returned.registered_error(output);
    let (asyncness, wait) = match sig.asyncness {
        Some(asyncness) => (quote!(#asyncness), quote!(.await)),
        None => (quote!(), quote!()),
    };
    let about = format!("Options of a call of `{shown}`.");
    Ok(quote! {
        #(#docs)*
        #[allow(non_camel_case_types, missing_docs)]
        #[derive(Clone, Copy, Debug)]
        #vis struct #name;

        #[doc = #about]
        #[allow(non_camel_case_types, dead_code)]
        #[derive(Clone, Default)]
        #[must_use = "nothing is called before remote(..)"]
        #vis struct #options_name {
            options: ::actinic::__private::TaskOptions,
        }

        ::actinic::__task_options!(#options_name);

        #split

        const _: () = {
            #(#other_attrs)*
            #[allow(clippy::unused_async)]
            #body_sig #block

            #implementation

            #entry

            ::actinic::__private::inventory::submit! {{
                #[allow(unused_imports)]
                use ::actinic::__private::NoRunner as _;
                ::actinic::__private::RegisteredMap(__REMOTE.registered.id, ::actinic::__private::RunnerOf::<#name>::RUNNER)
            }}

            #error

            #[allow(dead_code, unreachable_pub, clippy::too_many_arguments)]
            impl #name {
                /// Submits a call and returns references to its results at once.
                #remote

                #of_function

                /// Options for one call.
                pub fn options(&self) -> #options_name {
                    #options_name::default() #setters
                }

                /// Calls the function directly, without a task.
                pub #asyncness fn call(&self, #(#names: #types),*) #output {
                    __body(#(#names),*)#wait
                }
            }

            #[allow(dead_code, unreachable_pub, clippy::too_many_arguments)]
            impl #options_name {
                /// Submits the call with these options.
                #remote_with_options

                #of_options
            }

        };
    })
}

/// Defines `__REMOTE`, the only place where generated code uses the function's `Function` implementation.
fn entry(function: &syn::Ident, types: &[&Type], refs: &TokenStream) -> TokenStream {
    let checked = quote_spanned!(function.span()=> ::actinic::__private::RemoteFunction::of::<#function>());
    quote! {
        const __REMOTE: ::actinic::__private::RemoteFunction<(#(::actinic::__private::Arg<#types>,)*), #refs> = #checked;

        ::actinic::__private::inventory::submit! { __REMOTE.registered }
    }
}

fn remote_method(params: &[Param], refs: &TokenStream, receiver: &TokenStream, options: &TokenStream) -> TokenStream {
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    quote! {
        pub fn remote(
            #receiver,
            #(#names: impl ::actinic::__private::IntoArg<#types>),*
        ) -> #refs {
            (__REMOTE.submit)(
                (#(::actinic::__private::IntoArg::<#types>::into_arg(#names),)*),
                #options,
            )
        }
    }
}

fn implementation(
    sig: &syn::Signature,
    identity: &TokenStream,
    params: &[Param],
    returned: &signature::Returned,
    run_chunk: &TokenStream,
) -> TokenStream {
    let name = &sig.ident;
    let is_async = sig.asyncness.is_some();
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    let output = returned.output();

    let run = if is_async || returned.is_stream() {
        let wait = if is_async { quote!(.await) } else { quote!() };
        let given = returned.given(&quote!(__body(#(#names),*)#wait));
        quote!(::actinic::__private::Body::Later(::std::boxed::Box::pin(async move { #given })))
    } else {
        let given = returned.given(&quote!(__body(#(#names),*)));
        match returned.kind {
            // The task is suspended while its stream has no room.
            Kind::Iter(_) => {
                quote!(::actinic::__private::Body::Later(::std::boxed::Box::pin(::std::future::ready(#given))))
            }
            _ => quote!(::actinic::__private::Body::Now(#given)),
        }
    };
    let computes_async = match returned.kind {
        Kind::Iter(_) => false,
        Kind::Stream(_) => true,
        _ => is_async,
    };
    let id = known_id(&quote!(function_id));
    let clause = returned.data_clause(params);
    quote! {
        #[allow(trivial_bounds)]
        impl ::actinic::__private::Function for #name #clause {
            type Args = (#(::actinic::__private::Arg<#types>,)*);
            type Out = #output;
            #identity
            const IS_ASYNC: bool = #computes_async;
            #run_chunk

            #id

            fn run(
                (#(#names,)*): <Self::Args as ::actinic::__private::ArgSet>::Params,
            ) -> ::actinic::__private::Body<<Self::Out as ::actinic::__private::Output>::Value> {
                #run
            }
        }
    }
}

/// The function `id` of a generated trait implementation. It calls `id_function` once, and caches the result.
pub(crate) fn known_id(id_function: &TokenStream) -> TokenStream {
    quote! {
        fn id() -> ::actinic::__private::FunctionId {
            static ID: ::std::sync::OnceLock<::actinic::__private::FunctionId> = ::std::sync::OnceLock::new();
            ::actinic::__private::cached_id(&ID, ::actinic::__private::#id_function::<Self>)
        }
    }
}

/// For a function that returns a vector: `options().num_returns(n)`. A call with these options returns `n` references.
#[allow(clippy::too_many_arguments)]
fn split(
    identity: &TokenStream,
    vis: &syn::Visibility,
    name: &syn::Ident,
    options_name: &syn::Ident,
    params: &[Param],
    kind: &Kind,
    fallible: bool,
    is_async: bool,
) -> TokenStream {
    let Kind::Single(value) = kind else { return quote!() };
    let Some(item) = signature::inside_vec(value) else { return quote!() };
    let many = format_ident!("__actinic_{}_many", name);

    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    let output: Type = syn::parse_quote!(::actinic::__private::Many<#item>);
    let wait = if is_async { quote!(.await) } else { quote!() };
    let called = quote!(#name.call(#(#names),*)#wait);
    let given = if fallible {
        quote!(#called.map_err(::std::convert::Into::into))
    } else {
        quote!(::std::result::Result::Ok(#called))
    };
    let run = if is_async {
        quote!(::actinic::__private::Body::Later(::std::boxed::Box::pin(async move { #given })))
    } else {
        quote!(::actinic::__private::Body::Now(#given))
    };
    let refs = quote!(::std::vec::Vec<::actinic::ObjectRef<#item>>);
    let entry = entry(&many, &types, &refs);
    let remote = remote_method(
        params,
        &refs,
        &quote!(self),
        &quote!(::std::option::Option::Some(::std::sync::Arc::new(self.options))),
    );
    quote! {
        #[doc(hidden)]
        #[allow(non_camel_case_types, dead_code, missing_docs)]
        #[derive(Clone, Default)]
        #[must_use = "nothing is called before remote(..)"]
        #vis struct #many {
            options: ::actinic::__private::TaskOptions,
        }

        ::actinic::__task_options!(#many);

        const _: () = {
            #[allow(dead_code, unreachable_pub)]
            impl #options_name {
                /// Splits the vector into `count_` objects. The vector must have exactly that length.
                pub fn num_returns(mut self, count_: usize) -> #many {
                    self.options.num_returns = ::std::option::Option::Some(count_);
                    #many { options: self.options }
                }
            }

            #entry

            #[allow(trivial_bounds)]
            impl ::actinic::__private::Function for #many
            where
                #(for<'__any> #types: ::actinic::Data,)*
                for<'__any> #item: ::actinic::Data,
            {
                type Args = (#(::actinic::__private::Arg<#types>,)*);
                type Out = #output;
                #identity
                const SPLITS: bool = true;
                const IS_ASYNC: bool = #is_async;

                fn run(
                    (#(#names,)*): <Self::Args as ::actinic::__private::ArgSet>::Params,
                ) -> ::actinic::__private::Body<<Self::Out as ::actinic::__private::Output>::Value> {
                    #run
                }
            }

            #[allow(dead_code, unreachable_pub, clippy::too_many_arguments)]
            impl #many {
                /// Submits the call.
                #remote
            }
        };
    }
}
