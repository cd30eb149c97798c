//! `#[remote]` on an `impl` block of an actor class: its constructor, its hooks and the methods of its handle.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned, ToTokens};
use syn::{
    Attribute, Error, Ident, ImplItem, ImplItemFn, ItemImpl, LitStr, PathArguments, ReceiverKind, Result, ReturnType,
    Type,
};

use crate::{
    arguments::{self, Arguments},
    class, paths,
    signature::{self, Param, Returned},
};

struct RemoteMethod {
    name: Ident,
    docs: Vec<Attribute>,
    /// The method's `#[cfg(..)]` attributes, which also go on every item that is generated for the method.
    conditions: Vec<Attribute>,
    params: Vec<Param>,
    returned: Returned,
    output: ReturnType,
    /// Whether the method takes `&mut self`.
    exclusive: bool,
    is_async: bool,
    group: Option<String>,
    is_inline: bool,
    is_event: bool,
    /// Whether the last parameter is a `Reply`. That parameter is not in `params`.
    has_reply: bool,
    max_task_retries: Option<syn::Expr>,
    retry_exceptions: Option<syn::Expr>,
    /// The setter calls that build the method's `CallPolicy`.
    policy: TokenStream,
    /// The body of an event method. White space is removed, since it differs between compilers.
    event_code: String,
}

struct Constructor {
    /// The constructor's `cfg` attributes.
    conditions: Vec<Attribute>,
    params: Vec<Param>,
    fallible: bool,
    is_async: bool,
}

struct Hook {
    name: Ident,
    /// The hook's `cfg` attributes.
    conditions: Vec<Attribute>,
    is_async: bool,
}

/// The names of the methods that can be hooks.
const HOOKS: [&str; 3] = ["started", "stopping", "on_child_death"];

/// The items of an `impl` block.
#[derive(Default)]
struct Block {
    methods: Vec<RemoteMethod>,
    constructors: Vec<Constructor>,
    hooks: Vec<Hook>,
}

/// A class without type parameters, or a generic one with concrete types.
struct Class {
    name: Ident,
    /// The type of the state.
    state: Type,
    /// The type arguments of the state. The generated types have the same arguments.
    type_arguments: PathArguments,
    /// The path by which the methods of the block are called.
    owner: TokenStream,
    /// The name with its type arguments.
    shown: String,
    /// The name of the linker section of a built-in class. Such a class is linked only if it is used.
    section: Option<TokenStream>,
    /// See [`paths::OPTION`].
    id: Option<String>,
}

impl Class {
    /// A type that `#[remote]` has generated for the state.
    fn generated(&self, ident: &Ident) -> TokenStream {
        let type_arguments = &self.type_arguments;
        quote!(#ident #type_arguments)
    }

    /// The type arguments in a form that is valid in an identifier. The id of a method derives from this text.
    fn instance_name(&self) -> String {
        let name_len = self.name.to_string().len();
        let type_arguments = &self.shown[name_len..];
        type_arguments.chars().map(|letter| if letter.is_alphanumeric() { letter } else { '_' }).collect()
    }

    fn handle(&self) -> TokenStream {
        self.generated(&class::handle_name(&self.name))
    }
}

pub(crate) fn expand(arguments: &Arguments, mut item: ItemImpl) -> Result<TokenStream> {
    arguments.without_num_returns()?;
    let is_built_in = arguments.find("built_in").is_some();
    if !is_built_in && arguments.refuse_unknown(arguments::OF_BLOCKS).is_err() {
        let message = "options of a class go on its type: `#[remote(max_restarts = 3)] struct ..`";
        return Err(Error::new_spanned(&item.self_ty, message));
    }
    let (name, type_arguments) = class_name(&item.self_ty)?;
    let block = block_of(&mut item)?;
    let extends = item.trait_.is_some() || arguments.find("extends").is_some();
    if block.constructors.is_empty() && !extends {
        let message = "a class of actors needs `fn new(..) -> Self`, or `-> Result<Self, E>`; \
                       mark a further block of methods `#[remote(extends)]`";
        return Err(Error::new_spanned(&item.self_ty, message));
    }
    if let Some(Hook { name: hook, .. }) = block.hooks.first()
        && block.constructors.is_empty()
    {
        return Err(Error::new_spanned(hook, "a hook belongs into the block with the constructor"));
    }
    let section = if is_built_in {
        let section = format!("actinic_{name}");
        Some(quote!(#section))
    } else {
        None
    };
    let owner = owner_of(&item);
    let mut expanded = quote!(#item);
    for (aliases, shown_types) in instances(arguments, &item)? {
        let class = Class {
            shown: format!("{name}{shown_types}"),
            name: name.clone(),
            state: item.self_ty.as_ref().clone(),
            type_arguments: type_arguments.clone(),
            owner: owner.clone(),
            section: section.clone(),
            id: arguments.text(paths::OPTION)?,
        };
        let creations = block.constructors.iter().map(|constructor| creation(&class, constructor, &block.hooks));
        let conversions = if block.constructors.is_empty() { None } else { Some(conversions(&class)) };
        let methods = methods(&class, &block);
        expanded.extend(quote! {
            #[allow(private_interfaces, dead_code, unreachable_pub, clippy::too_many_arguments)]
            const _: () = {
                #aliases
                #(#creations)*
                #conversions
                #methods
            };
        });
    }
    Ok(expanded)
}

/// The path by which the items of the block are called.
fn owner_of(item: &ItemImpl) -> TokenStream {
    let state = &item.self_ty;
    match &item.trait_ {
        Some((trait_path, _)) => quote!(<#state as #trait_path>),
        None => quote!(<#state>),
    }
}

/// Each instance of the block, as a pair: the aliases that bind the block's type parameters, and the type arguments as text.
fn instances(arguments: &Arguments, item: &ItemImpl) -> Result<Vec<(TokenStream, String)>> {
    let params: Vec<&Ident> = item.generics.type_params().map(|param| &param.ident).collect();
    if item.generics.params.is_empty() {
        let (_, type_arguments) = class_name(&item.self_ty)?;
        let shown = type_arguments.to_token_stream().to_string().replace(' ', "");
        return Ok(vec![(TokenStream::new(), shown)]);
    }
    let has_only_type_params = params.len() == item.generics.params.len();
    if arguments.types.is_empty() || !has_only_type_params {
        let message = "a generic class lists its types, since a worker finds each by name: \
                       `#[remote(for_types(u32, String))]`, with a tuple for several parameters";
        return Err(Error::new_spanned(&item.generics, message));
    }
    arguments.instances(&params)
}

/// Finds the remote items of a block, and removes their attributes.
fn block_of(item: &mut ItemImpl) -> Result<Block> {
    let mut block = Block::default();
    let owner = owner_of(item);
    for member in &mut item.items {
        let ImplItem::Fn(function) = member else { continue };
        let is_local = take_attribute(function, "local").is_some();
        let is_hook = take_attribute(function, "hook").is_some();
        let group = match take_attribute(function, "concurrency_group") {
            Some(attribute) => {
                let text: LitStr = attribute.parse_args()?;
                Some(text.value())
            }
            None => None,
        };
        let arguments = match take_attribute(function, "remote") {
            Some(attribute) => attribute.parse_args()?,
            None => Arguments::default(),
        };
        arguments.refuse_unknown(arguments::OF_METHODS)?;
        let name = &function.sig.ident;
        if is_hook && !HOOKS.iter().any(|hook| name == hook) {
            let message = "the hooks are `fn started(&mut self)`, `fn stopping(&mut self)` and \
                           `fn on_child_death(&mut self, child: ActorId, exit: Exit)`";
            return Err(Error::new_spanned(name, message));
        }
        if is_hook {
            block.hooks.push(Hook {
                name: name.clone(),
                conditions: attributes_named(function, "cfg"),
                is_async: function.sig.asyncness.is_some(),
            });
        }
        // The runtime calls `on_child_death` through the mailbox, like any method.
        let is_direct_hook = is_hook && name != "on_child_death";
        if is_local || is_direct_hook {
            continue;
        }
        if function.sig.receiver().is_some() {
            let signature = &function.sig;
            let mut function = function.clone();
            function.sig = syn::parse2(qualified(quote!(#signature), &owner))?;
            let method = method(&function, &item.self_ty, group, &arguments)?;
            block.methods.push(method);
        } else if name == "new" && item.trait_.is_none() {
            let constructor = constructor_of(function, &item.self_ty)?;
            block.constructors.push(constructor);
        }
    }
    Ok(block)
}

fn class_name(state: &Type) -> Result<(Ident, PathArguments)> {
    let last_segment = match state {
        Type::Path(path) if path.qself.is_none() => path.path.segments.last(),
        _ => None,
    };
    let Some(last) = last_segment else {
        return Err(Error::new_spanned(state, "a class of actors is a type of this crate"));
    };
    Ok((last.ident.clone(), last.arguments.clone()))
}

fn attributes_named(function: &ImplItemFn, name: &str) -> Vec<Attribute> {
    function.attrs.iter().filter(|attribute| attribute.path().is_ident(name)).cloned().collect()
}

fn take_attribute(function: &mut ImplItemFn, name: &str) -> Option<Attribute> {
    let at = function.attrs.iter().position(|attribute| attribute.path().is_ident(name))?;
    Some(function.attrs.remove(at))
}

/// Replaces `Self` by `owner` in paths such as `Self::Output`. `owner` names the trait that the item belongs to.
fn qualified(tokens: TokenStream, owner: &TokenStream) -> TokenStream {
    let mut tokens = tokens.into_iter().peekable();
    let mut replaced = TokenStream::new();
    while let Some(token) = tokens.next() {
        let is_path = matches!(tokens.peek(), Some(TokenTree::Punct(next)) if next.as_char() == ':');
        match token {
            TokenTree::Ident(ident) if ident == "Self" && is_path => replaced.extend(owner.clone()),
            TokenTree::Group(group) => {
                let mut inner = Group::new(group.delimiter(), qualified(group.stream(), owner));
                inner.set_span(group.span());
                replaced.extend([TokenTree::Group(inner)]);
            }
            other => replaced.extend([other]),
        }
    }
    replaced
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

fn method(function: &ImplItemFn, class: &Type, group: Option<String>, arguments: &Arguments) -> Result<RemoteMethod> {
    let mut function = function.clone();
    let signature = function.sig;
    function.sig = syn::parse2(without_self(quote!(#signature), class))?;
    signature::check(&function.sig)?;
    let Some(receiver) = function.sig.receiver() else {
        return Err(Error::new_spanned(&function.sig, "a method takes &self or &mut self"));
    };
    let ReceiverKind::Reference(_, _, mutability) = &receiver.kind else {
        return Err(Error::new_spanned(receiver, "a remote method takes &self or &mut self; mark others #[local]"));
    };
    let mut params = signature::params(&function.sig)?;
    let reply = params.last().and_then(|last| signature::inside(&last.of, "Reply"));
    let exclusive = mutability.is_some();
    let is_async = function.sig.asyncness.is_some();
    let returned = match &reply {
        None => signature::returned(&arguments.resolved(&function.sig.output), arguments.single())?,
        Some(_) if is_async || !matches!(function.sig.output, ReturnType::Default) => {
            return Err(Error::new_spanned(
                &function.sig,
                "a method with a `Reply` is not async, and has no return type",
            ));
        }
        Some(value) => {
            let single = true;
            let returned = signature::returned(&syn::parse_quote!(-> #value), single)?;
            // The value of a `Reply<Result<T, E>>` is the whole `Result`, not `T`.
            let kind = if returned.fallible { signature::Kind::Single(value.clone()) } else { returned.kind };
            Returned { fallible: false, kind }
        }
    };
    let has_reply = reply.is_some();
    if has_reply {
        params.pop();
    }
    let event = arguments.find("event");
    let inline = arguments.find("inline");
    if let Some(event) = event
        && (is_async || !exclusive || has_reply)
    {
        return Err(Error::new_spanned(event, "an event is a synchronous method on `&mut self` without a `Reply`"));
    }
    if let Some(inline) = inline
        && is_async
    {
        return Err(Error::new_spanned(inline, "only a synchronous method can run inline"));
    }
    if let Some(option) = inline.or(event)
        && returned.streams()
    {
        return Err(Error::new_spanned(option, "a streaming method is neither inline nor an event"));
    }
    if let Some(option) = arguments.find("max_task_retries")
        && inline.is_some()
    {
        return Err(Error::new_spanned(option, "an inline method has no retries of its own"));
    }
    if let Some(option) = arguments.find("retry_exceptions") {
        if arguments.find("max_task_retries").is_none() {
            return Err(Error::new_spanned(
                option,
                "give the number of retries beside it, as in `max_task_retries = 3`",
            ));
        }
        if has_reply || returned.streams() {
            return Err(Error::new_spanned(
                option,
                "a method that streams or takes a `Reply` cannot run again after an error",
            ));
        }
    }
    if let Some(option) = arguments.find("time_limit")
        && !is_async
    {
        return Err(Error::new_spanned(option, "only an `async` method can have a time limit"));
    }
    let group_option = arguments.text("concurrency_group")?;
    let event_code = if event.is_some() {
        function.block.to_token_stream().to_string().split_whitespace().collect()
    } else {
        String::new()
    };
    Ok(RemoteMethod {
        name: function.sig.ident.clone(),
        docs: attributes_named(&function, "doc"),
        conditions: attributes_named(&function, "cfg"),
        params,
        returned,
        output: function.sig.output.clone(),
        exclusive,
        is_async,
        group: group_option.or(group),
        is_inline: inline.is_some(),
        is_event: event.is_some(),
        has_reply,
        max_task_retries: arguments.value("max_task_retries").cloned(),
        retry_exceptions: arguments.value("retry_exceptions").cloned(),
        policy: arguments.calls_of(arguments::OF_DURABLE_METHODS),
        event_code,
    })
}

fn constructor_of(function: &ImplItemFn, class: &Type) -> Result<Constructor> {
    signature::check(&function.sig)?;
    let fallible = match &function.sig.output {
        ReturnType::Type(_, output) => signature::inside_result(output).is_some(),
        ReturnType::Default => return Err(Error::new_spanned(&function.sig, "`new` gives Self, or Result<Self, E>")),
    };
    let conditions = attributes_named(function, "cfg");
    let sig = &function.sig;
    let outside_of_class = syn::parse2(without_self(quote!(#sig), class))?;
    let params = signature::params(&outside_of_class)?;
    Ok(Constructor { conditions, params, fallible, is_async: sig.asyncness.is_some() })
}

/// The expression for the result of `call`, a call of a constructor or hook. An `async` call is run to its end.
fn finished(class: &Class, call: TokenStream, is_async: bool) -> TokenStream {
    if !is_async {
        return call;
    }
    let handle = class.handle();
    let refusal = "with the option `arbiter`, a constructor or hook cannot be `async`: use `actix::spawn` in it";
    quote!({
        const _: () = ::std::assert!(!<#handle>::__HAS_ARBITER, #refusal);
        ::actinic::__private::finish_hook(#call)
    })
}

/// The value of `ActorClass::HOOKS`.
fn hooks(class: &Class, hooks: &[Hook]) -> TokenStream {
    let state = &class.state;
    let assignments = hooks.iter().map(|Hook { name: hook, conditions, is_async }| {
        let function = if hook == "on_child_death" {
            quote_spanned! {hook.span()=>
                |__parent| ::actinic::__private::child_watcher::<#state>(__parent, |__me, __child, __exit| {
                    ::std::mem::drop(__me.#hook(__child, __exit))
                })
            }
        } else {
            let call = finished(class, quote_spanned!(hook.span()=> <#state>::#hook(__state)), *is_async);
            quote_spanned!(hook.span()=> |__state| #call)
        };
        quote!(#(#conditions)* #[allow(clippy::redundant_closure)] { __hooks.#hook = ::std::option::Option::Some(#function); })
    });
    quote!({
        #[allow(unused_mut)]
        let mut __hooks = ::actinic::__private::Hooks::<#state>::NONE;
        #(#assignments)*
        __hooks
    })
}

fn creation(class: &Class, constructor: &Constructor, block_hooks: &[Hook]) -> TokenStream {
    let require = if class.section.is_some() { quote!(__Linked::require();) } else { TokenStream::new() };
    let state = &class.state;
    let handle = class.handle();
    let shown = &class.shown;
    let options = class.generated(&class::options_name(&class.name));
    let hooks = hooks(class, block_hooks);
    let is_in_process = constructor.params.iter().any(|param| signature::mentions_local(&param.of));
    let (names, types): (Vec<_>, Vec<_>) = constructor.params.iter().map(|param| (&param.name, &param.of)).unzip();
    let new = finished(class, quote!(<#state>::new(#(#names),*)), constructor.is_async);
    let build = if constructor.fallible {
        quote!(#new.map_err(::std::convert::Into::into))
    } else {
        quote!(::std::result::Result::Ok(#new))
    };
    let args = quote!((#(::actinic::__private::IntoArg::<#types>::into_arg(#names),)*));
    let conditions = &constructor.conditions;
    let path = paths::shown(shown, class.id.as_deref());
    let stored_name = class.id.as_deref().map(paths::of_class);
    quote! {
        #(#conditions)*
        #[allow(private_interfaces, dead_code, unreachable_pub)]
        const _: () = {
            impl ::actinic::__private::ActorClass for #state {
                type Args = (#(::actinic::__private::Arg<#types>,)*);
                type Handle = #handle;
                const NAME: &'static str = #path;
                #stored_name
                const IS_ENTITY: bool = <#handle>::__IS_ENTITY;
                const HAS_ARBITER: bool = <#handle>::__HAS_ARBITER;
                const IS_IN_PROCESS: bool = #is_in_process;
                const HOOKS: ::actinic::__private::Hooks<Self> = ::actinic::__private::Hooks {
                    has_skipped_fields: <#handle>::__HAS_SKIPPED_FIELDS,
                    is_movable: <#handle>::__IS_MOVABLE,
                    ..#hooks
                };

                fn methods() -> &'static ::actinic::__private::ClassMethods {
                    #require
                    static __METHODS: ::std::sync::OnceLock<::actinic::__private::ClassMethods> =
                        ::std::sync::OnceLock::new();
                    __METHODS.get_or_init(|| ::actinic::__private::ClassMethods::of(::std::any::TypeId::of::<Self>()))
                }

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
                    (&::actinic::__private::Probe::<#state>::new()).fns(__every)
                }
            }

            #[allow(clippy::too_many_arguments)]
            impl #state {
                /// Creates an actor of this class and returns its handle at once.
                pub fn remote(#(#names: impl ::actinic::__private::IntoArg<#types>),*) -> #handle {
                    Self::options().remote(#(#names),*)
                }

                /// Options for one actor.
                pub fn options() -> #options {
                    <#options>::__of_type()
                }
            }

            #[allow(clippy::too_many_arguments)]
            impl #options {
                /// Creates the actor. If that fails, its calls return the error.
                pub fn remote(self, #(#names: impl ::actinic::__private::IntoArg<#types>),*) -> #handle {
                    ::actinic::__private::create::<#state>(#args, self.creation)
                }

                /// Creates the actor.
                ///
                /// # Errors
                /// If the name is taken, the demand can never be met, or no runtime is running.
                pub fn try_remote(
                    self,
                    #(#names: impl ::actinic::__private::IntoArg<#types>),*
                ) -> ::std::result::Result<#handle, ::actinic::Error> {
                    ::actinic::__private::try_create::<#state>(#args, self.creation)
                }
            }
        };
    }
}

/// The traits of the handle, and the registration of the class.
fn conversions(class: &Class) -> TokenStream {
    let state = &class.state;
    let handle = class.handle();
    quote! {
        const _: () = {
            impl ::actinic::__private::Handle for #handle {
                type Actor = #state;
                fn raw(&self) -> &::actinic::__private::ActorHandle<#state> {
                    &self.0
                }
                fn from_raw(__raw: ::actinic::__private::ActorHandle<#state>) -> Self {
                    Self(__raw)
                }
            }

            impl ::std::ops::Deref for #handle {
                type Target = ::actinic::__private::ActorHandle<#state>;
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
        };
    }
}

/// The methods of the handle and of the sender, and their registration.
fn methods(class: &Class, block: &Block) -> TokenStream {
    let methods = &block.methods;
    let handle = class.handle();
    let sender = class.generated(&class::sender_name(&class.name));
    let calls = methods.iter().map(|method| call(class, method));
    let sends = methods.iter().map(|method| send(class, method));
    let markers = methods.iter().map(|method| marker(class, method));
    let registration = registration(class, block);
    let errors = methods.iter().map(|method| {
        let conditions = &method.conditions;
        let error = method.returned.registered_error(&method.output);
        // Without an item after them, the `cfg` attributes would apply to the next item.
        if error.is_empty() {
            TokenStream::new()
        } else {
            quote!(#(#conditions)* #error)
        }
    });
    quote! {
        impl #handle {
            #(#calls)*
        }

        impl #sender {
            #(#sends)*
        }

        #(#markers)*

        #(#errors)*

        #registration
    }
}

/// Registers the methods, so that other processes of this executable find them. A block with the constructor also registers the class.
fn registration(class: &Class, block: &Block) -> TokenStream {
    let state = &class.state;
    let entries = block.methods.iter().map(|method| {
        let conditions = &method.conditions;
        let entry = entry_name(class, method);
        quote!(#(#conditions)* #entry.registered)
    });
    let registered_class = quote! {
        ::actinic::__private::RegisteredClass {
            id: ::actinic::__private::class_id::<#state>,
            import: ::actinic::__private::import_actor::<#state>,
        }
    };
    let registered_methods = quote! {
        ::actinic::__private::RegisteredMethods { class: ::std::any::TypeId::of::<#state>, methods: &[#(#entries),*] }
    };
    if let Some(section) = &class.section {
        return quote! {
            ::actinic_actors::linked_on_use!(
                __Linked in #section: crate::actor::remote::BuiltIn = (#registered_class, #registered_methods)
            );
            ::inventory::submit!(crate::actor::remote::IfLinked(__Linked::get));
        };
    }
    let submitted = if block.constructors.is_empty() {
        vec![registered_methods]
    } else {
        vec![registered_class, registered_methods]
    };
    quote!(#(::actinic::__private::inventory::submit! { #submitted })*)
}

fn marker_name(class: &Class, method: &RemoteMethod) -> Ident {
    format_ident!("__{}{}_{}", class.name, class.instance_name(), method.name)
}

fn entry_name(class: &Class, method: &RemoteMethod) -> Ident {
    format_ident!("__CALL_{}_{}", class.name, method.name)
}

/// The method of the sender, which stores the call as a message.
fn send(class: &Class, method: &RemoteMethod) -> TokenStream {
    let RemoteMethod { name, conditions, params, .. } = method;
    let entry = entry_name(class, method);
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    quote! {
        #(#conditions)*
        #[allow(missing_docs)]
        pub fn #name(self, #(#names: impl ::actinic::__private::MessageArg<#types>),*) -> ::actinic::ObjectRef<()> {
            (#entry.send)(self.0, (#(::actinic::__private::IntoArg::<#types>::into_arg(#names),)*))
        }
    }
}

fn call(class: &Class, method: &RemoteMethod) -> TokenStream {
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

/// The future of an `async` or streaming method, which holds the lock of the state.
fn future(class: &Class, method: &RemoteMethod) -> TokenStream {
    let RemoteMethod { name, params, returned, exclusive, is_async, .. } = method;
    let names: Vec<_> = params.iter().map(|param| &param.name).collect();
    let owner = &class.owner;
    let wait = if *is_async { quote!(.await) } else { TokenStream::new() };
    let called = quote!(#owner::#name(__state, #(#names),*) #wait);
    let (take_guard, state) = if *exclusive {
        (quote!(let mut __guard = __state.write_arc();), quote!(__guard.as_mut()))
    } else {
        (quote!(let __guard = __state.read_arc();), quote!(__guard.as_ref()))
    };
    let lock = quote! {
        fn __gone<T>() -> ::actinic::__private::Given<T> {
            ::std::result::Result::Err("the actor's state is gone".into())
        }
        #take_guard
        let ::std::option::Option::Some(__state) = #state else { return __gone(); };
    };
    let future = if returned.streams() {
        let question_mark = if returned.fallible { quote!(?) } else { TokenStream::new() };
        let yield_all = if returned.is_stream() {
            quote!(stream(::std::boxed::Box::pin(#called #question_mark)))
        } else {
            quote!(iterator(::std::boxed::Box::new(#called #question_mark)))
        };
        quote! {
            ::actinic::__private::StreamSource::of_method(move |__yielder| async move {
                #lock
                let __all = __yielder.#yield_all;
                __all.await;
                ::std::result::Result::Ok(())
            })
        }
    } else {
        let given = returned.given(&called);
        let handle = class.handle();
        quote!(<#handle>::__send_unless_the_class_has_the_option_arbiter(async move { #lock #given }))
    };
    quote! {
        let (#(#names,)*) = __params;
        #future
    }
}

/// The type that stands for a method: its implementation of `Method`, and the constant through which the handle calls it.
fn marker(class: &Class, method: &RemoteMethod) -> TokenStream {
    let RemoteMethod { name, conditions, params, returned, exclusive, is_async, group, is_inline, is_event, .. } =
        method;
    let state = &class.state;
    let owner = &class.owner;
    let handle = class.handle();
    let marker = marker_name(class, method);
    let output = returned.output();
    let (names, types): (Vec<_>, Vec<_>) = params.iter().map(|param| (&param.name, &param.of)).unzip();
    let shown = format!("{}.{name}", class.shown);
    let group = match group {
        Some(group) => quote!(::std::option::Option::Some(#group)),
        None => quote!(::std::option::Option::None),
    };
    let params_type = quote!(<Self::Args as ::actinic::__private::ArgSet>::Params);
    let value_type = quote!(<Self::Out as ::actinic::__private::Output>::Value);
    let refusal = quote! {
        let _ = (__state, __params);
        ::actinic::__private::Body::Now(::std::result::Result::Err("this method is not called this way".into()))
    };
    let has_reply = method.has_reply;
    let is_fallible = returned.fallible;
    let is_err = returned.possible_alias().filter(|_| !has_reply).map(|value| {
        quote! {
            const IS_ERR: ::std::option::Option<fn(&dyn ::std::any::Any) -> bool> = {
                #[allow(unused_imports)]
                use ::actinic::__private::NoResult as _;
                <::actinic::__private::ResultProbe<#value>>::IS_ERR
            };
        }
    });
    let direct_call = if has_reply {
        quote! {
            let (#(#names,)*) = __params;
            let (__reply, __deferred) = ::actinic::Reply::pair();
            #owner::#name(__state, #(#names,)* __reply);
            ::actinic::__private::Body::Deferred(__deferred)
        }
    } else {
        let given = returned.given(&quote!(#owner::#name(__state, #(#names),*)));
        quote! {
            let (#(#names,)*) = __params;
            ::actinic::__private::Body::Now(#given)
        }
    };
    // A streaming method counts as `async`, since it is suspended while its stream has no room.
    let is_async = *is_async || returned.streams();
    let run = if is_async { &refusal } else { &direct_call };
    let run_shared = if is_async || *exclusive { &refusal } else { &direct_call };
    let start = if is_async {
        future(class, method)
    } else {
        quote! {
            let _ = (__state, __params);
            ::std::boxed::Box::pin(::std::future::ready(::std::result::Result::Err(
                "this method is not async".into(),
            )))
        }
    };
    let id = crate::function::known_id(&quote!(method_id));
    let stream_check = if returned.streams() {
        let message = "a method of an entity cannot stream: return a Vec, or publish to a Topic";
        quote_spanned!(name.span()=> #(#conditions)* const _: () = ::std::assert!(!<#handle>::__IS_ENTITY, #message);)
    } else {
        TokenStream::new()
    };
    let stored_name = class.id.as_deref().map(|id| paths::of_method(id, &marker));
    let retries = retries(&handle, method);
    let source = source(method);
    let clause = returned.data_clause(params);
    let entry = entry_name(class, method);
    let refs = returned.refs();
    let checked = quote_spanned!(name.span()=> ::actinic::__private::RemoteMethod::of::<#marker>());
    quote! {
        #stream_check

        #(#conditions)*
        #[allow(non_camel_case_types)]
        struct #marker;

        #(#conditions)*
        #[allow(non_upper_case_globals)]
        const #entry: ::actinic::__private::RemoteMethod<#state, (#(::actinic::__private::Arg<#types>,)*), #refs> =
            #checked;

        #(#conditions)*
        #[allow(trivial_bounds)]
        impl ::actinic::__private::Method for #marker #clause {
            type Actor = #state;
            type Args = (#(::actinic::__private::Arg<#types>,)*);
            type Out = #output;
            const INFO: &'static ::actinic::__private::MethodInfo = &::actinic::__private::MethodInfo {
                name: #shown,
                group: #group,
                exclusive: #exclusive,
                is_async: #is_async,
            };

            #stored_name
            const IS_OF_ENTITY: bool = <#handle>::__IS_ENTITY;
            const IS_EVENT: bool = #is_event;
            const SOURCE: (&'static str, u64) = #source;
            const IS_INLINE: bool = #is_inline;
            const HAS_REPLY: bool = #has_reply;
            const IS_FALLIBLE: bool = #is_fallible;
            #is_err

            #id

            #retries

            fn run(__state: &mut #state, __params: #params_type) -> ::actinic::__private::Body<#value_type> {
                #run
            }

            fn run_shared(__state: &#state, __params: #params_type) -> ::actinic::__private::Body<#value_type> {
                #run_shared
            }

            fn start(
                __state: ::actinic::__private::StateLock<#state>,
                __params: #params_type,
            ) -> ::actinic::__private::BoxFuture<'static, ::actinic::__private::Given<#value_type>> {
                #start
            }
        }
    }
}

/// The functions of `Method` for the options that concern failures.
fn retries(handle: &TokenStream, method: &RemoteMethod) -> TokenStream {
    let RemoteMethod { name, policy, .. } = method;
    let retries = method.max_task_retries.as_ref().map(|times| {
        quote_spanned! {name.span()=>
            fn max_task_retries() -> ::std::option::Option<u32> {
                const _: () = ::std::assert!(!<#handle>::__IS_ENTITY, "a method of an entity has no `max_task_retries`");
                ::std::option::Option::Some(::actinic::__private::retry_limit(#times))
            }
        }
    });
    let policy = if policy.is_empty() {
        TokenStream::new()
    } else {
        quote_spanned! {name.span()=>
            fn policy() -> ::actinic::__private::CallPolicy {
                const _: () = ::std::assert!(<#handle>::__IS_ENTITY, "only a method of a durable entity has this option");
                ::actinic::__private::CallPolicy::default() #policy
            }
        }
    };
    let predicate = method.retry_exceptions.as_ref().map(|decide| {
        quote_spanned! {name.span()=>
            const RETRY_EXCEPTIONS: ::std::option::Option<fn(&::actinic::TaskError) -> bool> = ::std::option::Option::Some(#decide);
        }
    });
    quote!(#retries #predicate #policy)
}

/// The value of `Method::SOURCE`: the names of the parameters, and the FNV-1a hash of an event method's body.
fn source(method: &RemoteMethod) -> TokenStream {
    const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x100_0000_01b3;
    let names: Vec<String> =
        method.params.iter().map(|param| param.name.to_string().trim_start_matches('_').to_owned()).collect();
    let names = names.join(" ");
    let mut hash = FNV_OFFSET_BASIS;
    for byte in method.event_code.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    }
    quote!((#names, #hash))
}
