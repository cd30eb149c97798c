//! `#[remote]` on the type of an actor's state: its handle and its options, with the visibility of the type.
//!
//! The `impl` block needs the attribute, too: the handle has the block's methods, and an attribute macro receives only one item.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::{spanned::Spanned, Error, Generics, Ident, Item, Result, Visibility};

use crate::arguments::{Arguments, OF_ACTIVATIONS, OF_ACTORS, OF_DURABLE, OF_ENTITIES};

pub(crate) fn handle_name(class: &Ident) -> Ident {
    format_ident!("{class}Handle")
}

pub(crate) fn options_name(class: &Ident) -> Ident {
    format_ident!("__actinic_{class}_options")
}

pub(crate) fn sender_name(class: &Ident) -> Ident {
    format_ident!("__actinic_{class}_sender")
}

pub(crate) fn state(
    arguments: &Arguments,
    state: &Item,
    vis: &Visibility,
    name: &Ident,
    generics: &Generics,
) -> Result<TokenStream> {
    arguments.without_num_returns()?;
    let is_durable = arguments.find("durable").is_some();
    let is_entity = is_durable || arguments.find("entity").is_some();
    let has_only_type_params = generics.type_params().count() == generics.params.len();
    let is_generic = !generics.params.is_empty();
    if !has_only_type_params || (is_entity && is_generic) {
        return Err(Error::new_spanned(
            generics,
            "an actor class can have only type parameters, and an entity class none",
        ));
    }
    let (setters, entity) = if is_entity {
        let of_this_kind = if is_durable { OF_DURABLE } else { &["movable"] };
        let known = [&["entity", "durable", "arbiter"], OF_ENTITIES, of_this_kind, OF_ACTIVATIONS].concat();
        arguments.refuse_unknown(&known)?;
        let entity = entity(arguments, name, is_durable, has_skipped_fields(state))?;
        (arguments.calls_of(OF_ACTIVATIONS), Some(entity))
    } else {
        arguments.refuse_unknown(&[OF_ACTORS, &["arbiter", "movable"]].concat())?;
        (arguments.calls_of(OF_ACTORS), None)
    };
    let handle = handle_name(name);
    let options = options_name(name);
    let sender = sender_name(name);
    let (_, types, _) = generics.split_for_impl();
    let class = quote!(#name #types);
    let mut generics = generics.clone();
    if is_generic {
        generics.make_where_clause().predicates.push(syn::parse_quote!(#class: Send + Sync + 'static));
    }
    let (params, _, bounds) = generics.split_for_impl();
    let about_handle = format!("A handle to an actor of class [`{name}`]: each method gives a reference at once.");
    let about_options = format!("Options of an actor of class [`{name}`].");
    let check = if is_generic {
        TokenStream::new()
    } else {
        quote_spanned! {name.span()=>
            const _: ::std::option::Option<::actinic::__private::CheckedState<#name>> = ::std::option::Option::None;
        }
    };
    let traits = handle_traits(&handle, &generics);
    let properties = properties(arguments, is_entity, has_skipped_fields(state));
    Ok(quote! {
        #state

        #check

        #[doc = #about_handle]
        #[allow(dead_code)]
        #vis struct #handle #params (::actinic::__private::ActorHandle<#class>) #bounds;

        #traits

        impl #params #handle #types #bounds {
            #properties
        }

        #[doc = #about_options]
        #[allow(non_camel_case_types, dead_code)]
        #[must_use = "nothing is made before remote(..)"]
        #vis struct #options #params #bounds {
            creation: ::actinic::__private::Creation<#class>,
        }

        impl #params #options #types #bounds {
            #[doc(hidden)]
            #[allow(dead_code, clippy::should_implement_trait)]
            fn __of_type() -> Self {
                Self { creation: ::std::default::Default::default() } #setters
            }
        }

        ::actinic::__actor_options!([#params] #options #types, #class, [#bounds]);

        #[doc(hidden)]
        #[allow(non_camel_case_types, dead_code)]
        #[must_use = "nothing is sent before a method of the class is called on it"]
        #vis struct #sender #params (::actinic::__private::Sender, ::std::marker::PhantomData<#class>) #bounds;

        #entity
    })
}

/// The items of the handle through which the `impl` blocks read the options of the type.
fn properties(arguments: &Arguments, is_entity: bool, has_skipped_fields: bool) -> TokenStream {
    let has_arbiter = arguments.find("arbiter").is_some();
    let is_movable = arguments.find("movable").is_some();
    let (bound, boxed) = if has_arbiter {
        (quote!(), quote!(::actinic::__private::bound_to_thread(::std::boxed::Box::pin(__future))))
    } else {
        (quote!(+ ::std::marker::Send), quote!(::std::boxed::Box::pin(__future)))
    };
    quote! {
        #[allow(dead_code)]
        const __IS_ENTITY: bool = #is_entity;
        #[allow(dead_code)]
        const __HAS_SKIPPED_FIELDS: bool = #has_skipped_fields;
        #[allow(dead_code)]
        const __IS_MOVABLE: bool = #is_movable;
        #[allow(dead_code)]
        const __HAS_ARBITER: bool = #has_arbiter;

        // The compiler shows this name if the future of a method is not `Send`.
        #[allow(dead_code)]
        fn __send_unless_the_class_has_the_option_arbiter<__Value: 'static>(
            __future: impl ::std::future::Future<Output = __Value> #bound + 'static,
        ) -> ::actinic::__private::BoxFuture<'static, __Value> {
            #boxed
        }
    }
}

/// Implements `Clone`, `Debug`, `Eq` and `Hash` for the handle. A derive would require these traits of the type parameters, too.
fn handle_traits(handle: &Ident, generics: &Generics) -> TokenStream {
    let (params, types, bounds) = generics.split_for_impl();
    let shown = handle.to_string();
    quote! {
        impl #params ::std::clone::Clone for #handle #types #bounds {
            fn clone(&self) -> Self {
                Self(::std::clone::Clone::clone(&self.0))
            }
        }

        impl #params ::std::fmt::Debug for #handle #types #bounds {
            fn fmt(&self, __f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                __f.debug_tuple(#shown).field(&self.0).finish()
            }
        }

        impl #params ::std::cmp::PartialEq for #handle #types #bounds {
            fn eq(&self, __other: &Self) -> bool {
                self.0 == __other.0
            }
        }

        impl #params ::std::cmp::Eq for #handle #types #bounds {}

        impl #params ::std::hash::Hash for #handle #types #bounds {
            fn hash<__H: ::std::hash::Hasher>(&self, __state: &mut __H) {
                ::std::hash::Hash::hash(&self.0, __state);
            }
        }
    }
}

/// Whether a field has an attribute such as `#[serde(skip)]`.
fn has_skipped_fields(state: &Item) -> bool {
    let fields: Vec<&syn::Field> = match state {
        Item::Struct(state) => state.fields.iter().collect(),
        Item::Enum(state) => state.variants.iter().flat_map(|variant| &variant.fields).collect(),
        _ => Vec::new(),
    };
    fields.into_iter().flat_map(|field| &field.attrs).any(is_serde_skip)
}

fn is_serde_skip(attribute: &syn::Attribute) -> bool {
    let syn::Meta::List(list) = &attribute.meta else { return false };
    if !list.path.is_ident("serde") {
        return false;
    }
    let mut words = list.tokens.clone().into_iter().map(|word| word.to_string());
    words.any(|word| matches!(word.as_str(), "skip" | "skip_serializing" | "skip_deserializing"))
}

/// The function `of(key)` of an entity class, the class's traits, and its registration.
fn entity(arguments: &Arguments, name: &Ident, is_durable: bool, has_skipped_fields: bool) -> Result<TokenStream> {
    let handle = handle_name(name);
    let options = options_name(name);
    let sender = sender_name(name);
    let entity_name = arguments.text("entity_name")?;
    let stored_name = entity_name.unwrap_or_else(|| name.to_string());
    let state_handling = if is_durable {
        quote_spanned!(name.span()=> .durable::<#name>(#has_skipped_fields))
    } else if let Some(option) = arguments.find("movable") {
        quote_spanned!(option.span()=> .movable::<#name>())
    } else {
        quote!(.carried_if_safe({
            #[allow(unused_imports)]
            use ::actinic::__private::LacksTrait as _;
            type __Probe = ::actinic::__private::StateProbe<#name>;
            (__Probe::CODEC, __Probe::HAS_DROP, #has_skipped_fields)
        }))
    };
    let upcast = arguments.value("upcast").map(|upcast| {
        quote_spanned!(upcast.span()=> .upcast::<#name>(|__stored| #upcast(__stored).map_err(::std::convert::Into::into)))
    });
    let upcast_event = arguments.value("upcast_event").map(|upcast| {
        quote_spanned! {upcast.span()=>
            .upcast_event::<#name>(|__state, __stored| #upcast(__state, __stored).map_err(::std::convert::Into::into))
        }
    });
    let table = arguments.value("table").map(|table| quote_spanned!(table.span()=> .table::<#name>(#table)));
    let setters = arguments.calls_of(&["idle_timeout", "version", "atomic", "keep_events", "set_aside_retention"]);
    Ok(quote! {
        #[allow(private_interfaces, dead_code, unreachable_pub)]
        const _: () = {
            impl ::actinic::__private::EntityClass for #name {
                type Key = <<Self as ::actinic::__private::ActorClass>::Args as ::actinic::__private::EntityKey>::Key;
                type Sender = #sender;

                fn entity_type() -> &'static ::actinic::__private::EntityType {
                    static __TYPE: ::actinic::__private::EntityType =
                        ::actinic::__private::EntityType::of::<#name>(#stored_name, ::std::module_path!(), || {
                            ::actinic::__private::EntitySettings::new(#options::__of_type().creation.options)
                                #state_handling #setters #upcast #upcast_event #table
                        });
                    &__TYPE
                }

                fn sender(__sender: ::actinic::__private::Sender) -> #sender {
                    #sender(__sender, ::std::marker::PhantomData)
                }
            }

            impl #name {
                /// A handle to the entity with this key. Its first call activates the entity.
                pub fn of(
                    key_: impl ::actinic::__private::IntoArg<<Self as ::actinic::__private::EntityClass>::Key>,
                ) -> #handle {
                    ::actinic::__private::entity_of::<Self>(::actinic::__private::IntoArg::into_arg(key_))
                }
            }

            ::actinic::__private::inventory::submit! {
                ::actinic::__private::RegisteredEntity(<#name as ::actinic::__private::EntityClass>::entity_type)
            }
        };
    })
}
