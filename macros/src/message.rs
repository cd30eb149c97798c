//! `#[remote_message]` on `impl Handler<M> for A`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{parse_quote, Error, GenericArgument, ImplItem, ImplItemFn, ItemImpl, PathArguments, Result, Type};

pub(crate) fn expand(options: &TokenStream, handler: &ItemImpl) -> Result<TokenStream> {
    if !handler.generics.params.is_empty() {
        let message = "a handler with type parameters cannot be registered: write one `impl Handler` for each type, \
                       or omit the attribute and start the actor with `actinic::supervise`";
        return Err(Error::new_spanned(&handler.generics, message));
    }
    if handler.items.iter().any(has_sync_context) {
        let message =
            "an actor with a `SyncContext` cannot be supervised: use `Context` with `SpawnOptions::own_thread`, \
                       or omit the attribute and keep its `SyncArbiter`";
        return Err(Error::new_spanned(&handler.self_ty, message));
    }
    let actor = &handler.self_ty;
    let message = message_of(handler)?;
    let mut handler = handler.clone();
    for item in &mut handler.items {
        if let ImplItem::Fn(handle) = item {
            let body = &handle.block;
            let return_type = &handle.sig.output;
            handle.block =
                parse_quote!({ ::actinic::__private::track_response::<Self, #message, _>(|| #return_type #body) });
        }
    }
    let probes = quote! {
        #[allow(unused_imports)]
        use ::actinic::__private::{NotPortableMessage as _, PortableMessage as _};
    };
    if !options.is_empty() {
        return Err(Error::new_spanned(options, "#[remote_message] has no options"));
    }
    Ok(quote! {

        #handler

        impl ::actinic::__private::actix::Handler<::actinic::__private::Guarded<#actor, #message>> for #actor {
            type Result = ::actinic::__private::GuardedReply<#actor, #message>;

            fn handle(
                &mut self,
                __message: ::actinic::__private::Guarded<#actor, #message>,
                __ctx: &mut Self::Context,
            ) -> Self::Result {
                __message.handle(self, __ctx)
            }
        }

        ::actinic::__private::inventory::submit! {
            ::actinic::__private::RegisteredMessage {
                actor: || ::actinic::__private::type_name::<#actor>(),
                message: || ::actinic::__private::type_name::<#message>(),
                start: || {
                    #probes
                    (&::actinic::__private::MessageProbe::<(#actor,)>::new()).codec()
                },
                codec: || {
                    #probes
                    (&::actinic::__private::MessageProbe::<(#actor, #message)>::new()).codec()
                },
            }
        }
    })
}

fn has_sync_context(item: &ImplItem) -> bool {
    let ImplItem::Fn(ImplItemFn { sig, .. }) = item else { return false };
    let text = quote!(#sig).to_string();
    text.split(|letter: char| !letter.is_alphanumeric()).any(|word| word == "SyncContext")
}

fn message_of(handler: &ItemImpl) -> Result<Type> {
    let misplaced = || {
        Error::new_spanned(
            &handler.self_ty,
            "#[remote_message] goes on `impl Handler<Message> for Actor { … }`: it registers that actor for that message",
        )
    };
    let (path, _) = handler.trait_.as_ref().ok_or_else(misplaced)?;
    let last = path.segments.last().ok_or_else(misplaced)?;
    if last.ident != "Handler" {
        return Err(misplaced());
    }
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return Err(misplaced()) };
    match arguments.args.first() {
        Some(GenericArgument::Type(message)) => Ok(message.clone()),
        _ => Err(misplaced()),
    }
}
