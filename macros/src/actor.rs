//! `#[remote]` on a type and on its `impl` block: actor classes.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned};
use syn::{Attribute, Error, Ident, ImplItem, ImplItemFn, ItemImpl, LitStr, Result, ReturnType, Type};

use crate::{
    arguments::{self, Arguments},
    signature::{self, Param, Returned},
};

struct RemoteMethod {
    name: Ident,
    docs: Vec<Attribute>,
    /// Its `#[cfg(..)]` attributes, for everything that is generated for it.
    conditions: Vec<Attribute>,
    params: Vec<Param>,
    returned: Returned,
    output: ReturnType,
    exclusive: bool,
    is_async: bool,
    group: Option<String>,
}

impl RemoteMethod {
    /// An expression that tells whether the method is compiled.
    fn is_compiled(&self) -> TokenStream {
        let conditions = self.conditions.iter().filter_map(|attribute| attribute.meta.require_list().ok());
        let conditions = conditions.map(|condition| &condition.tokens);
        quote!(::std::cfg!(all(#(#conditions),*)))
    }
}

struct Constructor {
    /// Its `cfg` attributes.
    conditions: Vec<Attribute>,
    params: Vec<Param>,
    fallible: bool,
}

pub(crate) fn expand(arguments: &Arguments, mut class: ItemImpl) -> Result<TokenStream> {
    arguments.without_num_returns()?;
    if arguments.calls(&[]).is_err() {
        let message = "options of a class go on its type: `#[remote(max_restarts = 3)] struct ..`";
        return Err(Error::new_spanned(&class.self_ty, message));
    }
    if let Some((_, path, _)) = &class.trait_ {
        return Err(Error::new_spanned(path, "#[remote] goes on the type's own impl block, not on a trait's"));
    }
    if !class.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &class.generics,
            "a class of actors cannot be generic: each needs a name of its own",
        ));
    }
    let name = class_name(&class.self_ty)?;
    let mut methods = Vec::new();
    let mut constructors = Vec::new();
    for item in &mut class.items {
        let ImplItem::Fn(function) = item else { continue };
        let local = take_attribute(function, "local").is_some();
        let mut group = take_attribute(function, "concurrency_group")
            .map(|attribute| attribute.parse_args::<LitStr>().map(|text| text.value()))
            .transpose()?;
        let single = take_attribute(function, "remote")
            .map(|attribute| {
                let arguments = attribute.parse_args::<Arguments>()?;
                arguments.calls(arguments::OF_METHODS)?;
                group = arguments.text("concurrency_group")?.or(group.take());
                Ok::<bool, Error>(arguments.single())
            })
            .transpose()?;
        if local {
            continue;
        }
        if function.sig.receiver().is_some() {
            methods.push(method(function, &class.self_ty, group, single.unwrap_or(false))?);
        } else if function.sig.ident == "new" {
            constructors.push(constructor_of(function, &class.self_ty)?);
        }
    }
    if constructors.is_empty() {
        return Err(Error::new_spanned(
            &class.self_ty,
            "a class of actors needs `fn new(..) -> Self`, or `-> Result<Self, E>`",
        ));
    }
    let handle = handle(&name, &class.self_ty, &methods);
    let creations = constructors.iter().map(|constructor| creation(&name, &class.self_ty, constructor, &methods));
    let options = format_ident!("__actinic_{name}_options");
    let of = &class.self_ty;
    Ok(quote! {
        #class
        #(#creations)*
        #handle
        ::actinic::__actor_options!(#options, #of);
    })
}

/// `#[remote]` on the type of the state: generates its handle and options, with the visibility of the type.
pub(crate) fn state(
    arguments: &Arguments,
    state: &syn::Item,
    vis: &syn::Visibility,
    name: &Ident,
    generics: &syn::Generics,
) -> Result<TokenStream> {
    if !generics.params.is_empty() {
        return Err(Error::new_spanned(generics, "a class of actors cannot be generic: each needs a name of its own"));
    }
    arguments.without_num_returns()?;
    let set = arguments.calls(arguments::OF_ACTORS)?;
    let handle = format_ident!("{name}Handle");
    let options = format_ident!("__actinic_{name}_options");
    let about_handle = format!("A handle to an actor of class [`{name}`]: each method gives a reference at once.");
    let about_options = format!("Options of an actor of class [`{name}`].");
    Ok(quote! {
        #state

        #[doc = #about_handle]
        #[allow(dead_code)]
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #vis struct #handle(::actinic::__private::ActorHandle<#name>);

        #[doc = #about_options]
        #[allow(non_camel_case_types, dead_code)]
        #[must_use = "nothing is made before remote(..)"]
        #vis struct #options {
            creation: ::actinic::__private::Creation<#name>,
        }

        impl #options {
            #[doc(hidden)]
            #[allow(dead_code, clippy::should_implement_trait)]
            fn __of_type() -> Self {
                Self { creation: ::std::default::Default::default() } #set
            }
        }
    })
}

fn class_name(of: &Type) -> Result<Ident> {
    match of {
        Type::Path(path) => match path.path.segments.last() {
            Some(last) if last.arguments.is_empty() => Ok(last.ident.clone()),
            _ => Err(Error::new_spanned(of, "a class of actors cannot be generic")),
        },
        _ => Err(Error::new_spanned(of, "a class of actors is a type of this crate")),
    }
}

fn take_attribute(function: &mut ImplItemFn, name: &str) -> Option<Attribute> {
    let at = function.attrs.iter().position(|attribute| attribute.path().is_ident(name))?;
    Some(function.attrs.remove(at))
}

/// Replaces `Self` by the class. The generated code uses the types of the signature outside of the class.
fn without_self(tokens: TokenStream, class: &Type) -> TokenStream {
    let replace = |token: TokenTree| match token {
        TokenTree::Ident(ident) if ident == "Self" => quote_spanned!(ident.span()=> #class),
        TokenTree::Group(group) => {
            let mut inner = Group::new(group.delimiter(), without_self(group.stream(), class));
            inner.set_span(group.span());
            TokenTree::Group(inner).into()
        }
        other => other.into(),
    };
    tokens.into_iter().flat_map(replace).collect()
}

fn method(function: &ImplItemFn, class: &Type, group: Option<String>, single: bool) -> Result<RemoteMethod> {
    let mut function = function.clone();
    let signature = function.sig;
    function.sig = syn::parse2(without_self(quote!(#signature), class))?;
    signature::check(&function.sig)?;
    let Some(receiver) = function.sig.receiver() else {
        return Err(Error::new_spanned(&function.sig, "a method takes &self or &mut self"));
    };
    if receiver.reference.is_none() {
        return Err(Error::new_spanned(receiver, "a remote method takes &self or &mut self; mark others #[local]"));
    }
    let attributes =
        |name: &str| function.attrs.iter().filter(|attribute| attribute.path().is_ident(name)).cloned().collect();
    let returned = signature::returned(&function.sig.output, single)?;
    if matches!(returned.kind, signature::Kind::Iter(_) | signature::Kind::Stream(_)) {
        return Err(Error::new_spanned(
            &function.sig.output,
            "a method cannot stream: its state would be lent out; give a Vec, or push into a Queue",
        ));
    }
    Ok(RemoteMethod {
        name: function.sig.ident.clone(),
        docs: attributes("doc"),
        conditions: attributes("cfg"),
        params: signature::params(&function.sig)?,
        returned,
        output: function.sig.output.clone(),
        exclusive: receiver.mutability.is_some(),
        is_async: function.sig.asyncness.is_some(),
        group,
    })
}

fn constructor_of(function: &ImplItemFn, class: &Type) -> Result<Constructor> {
    signature::check(&function.sig)?;
    if let Some(asyncness) = &function.sig.asyncness {
        return Err(Error::new_spanned(
            asyncness,
            "a constructor cannot be async; it may block, on a worker of its own",
        ));
    }
    let fallible = match &function.sig.output {
        ReturnType::Type(_, of) => signature::inside_result(of).is_some(),
        ReturnType::Default => return Err(Error::new_spanned(&function.sig, "`new` gives Self, or Result<Self, E>")),
    };
    let conditions = function.attrs.iter().filter(|attribute| attribute.path().is_ident("cfg")).cloned().collect();
    let sig = &function.sig;
    let params = signature::params(&syn::parse2(without_self(quote!(#sig), class))?)?;
    Ok(Constructor { conditions, params, fallible })
}

fn creation(name: &Ident, class: &Type, constructor: &Constructor, methods: &[RemoteMethod]) -> TokenStream {
    let handle = format_ident!("{name}Handle");
    let options = format_ident!("__actinic_{name}_options");
    let async_readers =
        methods.iter().filter(|method| method.is_async && !method.exclusive).map(RemoteMethod::is_compiled);
    let groups = methods.iter().filter_map(|RemoteMethod { conditions, group, .. }| {
        let group = group.as_ref()?;
        Some(quote!(#(#conditions)* #group))
    });
    let (names, types): (Vec<_>, Vec<_>) = constructor.params.iter().map(|param| (&param.name, &param.of)).unzip();
    let shown = name.to_string();
    let build = if constructor.fallible {
        quote!(<#class>::new(#(#names),*).map_err(::std::convert::Into::into))
    } else {
        quote!(::std::result::Result::Ok(<#class>::new(#(#names),*)))
    };
    let args = quote!((#(::actinic::__private::IntoArg::<#types>::into_arg(#names),)*));
    let conditions = &constructor.conditions;
    quote! {
        #(#conditions)*
        #[allow(private_interfaces, dead_code, unreachable_pub)]
        const _: () = {
            impl ::actinic::__private::ActorClass for #class {
                type Args = (#(::actinic::__private::Arg<#types>,)*);
                type Handle = #handle;
                const NAME: &'static str = ::std::concat!(::std::module_path!(), "::", #shown);
                const HAS_ASYNC_READERS: bool = false #(|| #async_readers)*;
                const GROUPS: &'static [&'static str] = &[#(#groups),*];

                fn build(
                    (#(#names,)*): <Self::Args as ::actinic::__private::ArgSet>::Params,
                ) -> ::actinic::__private::Given<Self> {
                    #build
                }

                fn checkpoints(
                    __every: u64,
                ) -> ::std::option::Option<::actinic::__private::CheckpointFns<Self>> {
                    #[allow(unused_imports)]
                    use ::actinic::__private::{NotSaved as _, Saved as _};
                    (&::actinic::__private::Probe::<#class>::new()).fns(__every)
                }
            }

            #[allow(clippy::too_many_arguments)]
            impl #class {
                /// Creates an actor of this class and returns its handle at once.
                pub fn remote(#(#names: impl ::actinic::__private::IntoArg<#types>),*) -> #handle {
                    Self::options().remote(#(#names),*)
                }

                /// Options for one actor.
                pub fn options() -> #options {
                    #options::__of_type()
                }
            }

            #[allow(clippy::too_many_arguments)]
            impl #options {
                /// Creates the actor. If that fails, its calls return the error.
                pub fn remote(self, #(#names: impl ::actinic::__private::IntoArg<#types>),*) -> #handle {
                    ::actinic::__private::create::<#class>(#args, self.creation)
                }

                /// Creates the actor.
                ///
                /// # Errors
                /// If the name is taken, the demand can never be met, or no runtime is running.
                pub fn try_remote(
                    self,
                    #(#names: impl ::actinic::__private::IntoArg<#types>),*
                ) -> ::std::result::Result<#handle, ::actinic::Error> {
                    ::actinic::__private::try_create::<#class>(#args, self.creation)
                }
            }
        };
    }
}

fn handle(name: &Ident, class: &Type, methods: &[RemoteMethod]) -> TokenStream {
    let handle = format_ident!("{name}Handle");
    let calls = methods.iter().map(|method| call(name, method));
    let markers = methods.iter().map(|method| marker(name, class, method));
    let entries = methods.iter().map(|method| {
        let (conditions, entry) = (&method.conditions, entry_name(name, method));
        quote!(#(#conditions)* #entry.registered)
    });
    let errors = methods.iter().map(|method| {
        let (conditions, error) = (&method.conditions, method.returned.registered_error(&method.output));
        if error.is_empty() {
            error
        } else {
            quote!(#(#conditions)* #error)
        }
    });
    quote! {
        #[allow(private_interfaces, dead_code, unreachable_pub, clippy::too_many_arguments)]
        const _: () = {
            impl ::actinic::__private::Handle for #handle {
                type Actor = #class;
                fn raw(&self) -> &::actinic::__private::ActorHandle<#class> {
                    &self.0
                }
                fn from_raw(__raw: ::actinic::__private::ActorHandle<#class>) -> Self {
                    Self(__raw)
                }
            }

            impl ::std::ops::Deref for #handle {
                type Target = ::actinic::__private::ActorHandle<#class>;
                fn deref(&self) -> &Self::Target {
                    &self.0
                }
            }

            impl ::actinic::__private::Serialize for #handle {
                fn serialize<S: ::actinic::__private::Serializer>(
                    &self,
                    __serializer: S,
                ) -> ::std::result::Result<S::Ok, S::Error> {
                    ::actinic::__private::Serialize::serialize(&self.0, __serializer)
                }
            }

            impl<'de> ::actinic::__private::Deserialize<'de> for #handle {
                fn deserialize<D: ::actinic::__private::Deserializer<'de>>(
                    __deserializer: D,
                ) -> ::std::result::Result<Self, D::Error> {
                    ::actinic::__private::Deserialize::deserialize(__deserializer).map(Self)
                }
            }

            impl #handle {
                #(#calls)*
            }

            #(#markers)*

            #(#errors)*

            ::actinic::__private::inventory::submit! {
                ::actinic::__private::RegisteredClass {
                    id: ::actinic::__private::class_id::<#class>,
                    import: ::actinic::__private::import_actor::<#class>,
                    methods: &[#(#entries),*],
                }
            }
        };
    }
}

fn marker_name(class: &Ident, method: &RemoteMethod) -> Ident {
    format_ident!("__{}_{}", class, method.name)
}

fn entry_name(class: &Ident, method: &RemoteMethod) -> Ident {
    format_ident!("__CALL_{}_{}", class, method.name)
}

fn call(class: &Ident, method: &RemoteMethod) -> TokenStream {
    let RemoteMethod { name, docs, conditions, params, returned, .. } = method;
    let entry = entry_name(class, method);
    let refs = returned.refs();
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    quote! {
        #(#conditions)*
        #(#docs)*
        #[allow(missing_docs)]
        pub fn #name(
            &self,
            #(#names: impl ::actinic::__private::IntoArg<#types>),*
        ) -> #refs {
            (#entry.call)(
                &self.0,
                (#(::actinic::__private::IntoArg::<#types>::into_arg(#names),)*),
            )
        }
    }
}

fn marker(class_name: &Ident, class: &Type, method: &RemoteMethod) -> TokenStream {
    let RemoteMethod { name, conditions, params, returned, exclusive, is_async, group, .. } = method;
    let marker = marker_name(class_name, method);
    let output = returned.output();
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    let shown = format!("{class_name}.{name}");
    let group = match group {
        Some(group) => quote!(::std::option::Option::Some(#group)),
        None => quote!(::std::option::Option::None),
    };
    let params_type = quote!(<Self::Args as ::actinic::__private::ArgSet>::Params);
    let value_type = quote!(<Self::Out as ::actinic::__private::Output>::Value);
    let never = quote! {
        let _ = (__state, __params);
        ::actinic::__private::Body::Now(::std::result::Result::Err("this method is not called this way".into()))
    };
    let now = {
        let given = returned.given(&quote!(<#class>::#name(__state, #(#names),*)));
        quote! {
            let (#(#names,)*) = __params;
            ::actinic::__private::Body::Now(#given)
        }
    };
    let (run, run_shared) = match (is_async, exclusive) {
        (true, _) => (never.clone(), never.clone()),
        (false, true) => (now, never.clone()),
        (false, false) => (now.clone(), now),
    };
    let start = if *is_async {
        let given = returned.given(&quote!(<#class>::#name(__state, #(#names),*).await));
        let lock = if *exclusive {
            quote! {
                let mut __guard = __state.write_arc();
                let ::std::option::Option::Some(__state) = __guard.as_mut() else { return __gone(); };
            }
        } else {
            quote! {
                let __guard = __state.read_arc();
                let ::std::option::Option::Some(__state) = __guard.as_ref() else { return __gone(); };
            }
        };
        quote! {
            let (#(#names,)*) = __params;
            ::std::boxed::Box::pin(async move {
                fn __gone<T>() -> ::actinic::__private::Given<T> {
                    ::std::result::Result::Err("the actor's state is gone".into())
                }
                #lock
                #given
            })
        }
    } else {
        quote! {
            let _ = (__state, __params);
            ::std::boxed::Box::pin(::std::future::ready(::std::result::Result::Err(
                "this method is not async".into(),
            )))
        }
    };
    let id = crate::function::known_id(&quote!(method_id));
    let clause = returned.data_clause(params);
    let (entry, refs) = (entry_name(class_name, method), returned.refs());
    let checked = quote_spanned!(name.span()=> ::actinic::__private::RemoteMethod::of::<#marker>());
    quote! {
        #(#conditions)*
        #[allow(non_camel_case_types)]
        struct #marker;

        #(#conditions)*
        #[allow(non_upper_case_globals)]
        const #entry: ::actinic::__private::RemoteMethod<#class, (#(::actinic::__private::Arg<#types>,)*), #refs> =
            #checked;

        #(#conditions)*
        #[allow(trivial_bounds)]
        impl ::actinic::__private::Method for #marker #clause {
            type Actor = #class;
            type Args = (#(::actinic::__private::Arg<#types>,)*);
            type Out = #output;
            const INFO: &'static ::actinic::__private::MethodInfo = &::actinic::__private::MethodInfo {
                name: #shown,
                group: #group,
                exclusive: #exclusive,
                is_async: #is_async,
            };

            #id

            fn run(__state: &mut #class, __params: #params_type) -> ::actinic::__private::Body<#value_type> {
                #run
            }

            fn run_shared(__state: &#class, __params: #params_type) -> ::actinic::__private::Body<#value_type> {
                #run_shared
            }

            fn start(
                __state: ::actinic::__private::StateLock<#class>,
                __params: #params_type,
            ) -> ::actinic::__private::BoxFuture<'static, ::actinic::__private::Given<#value_type>> {
                #start
            }
        }
    }
}
