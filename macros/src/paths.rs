//! The names of remote functions and classes. Ids derive from them, and stored data contains those ids.

use proc_macro2::TokenStream;
use quote::quote;

/// The internal option by which an item of Actinic states its whole name. Such an item can move without changing its id.
pub(crate) const OPTION: &str = "id";

/// The name that users see for the item `name`, which may have an `id`.
pub(crate) fn shown(name: &str, id: Option<&str>) -> TokenStream {
    match id {
        Some(id) => {
            let without_anonymous_scopes = id.replace("::_", "");
            quote!(#without_anonymous_scopes)
        }
        None => quote!(::std::concat!(::std::module_path!(), "::", #name)),
    }
}

/// The constant `STORED_NAME` of a class with this `id`.
pub(crate) fn of_class(id: &str) -> TokenStream {
    quote!(const STORED_NAME: ::std::option::Option<&'static str> = ::std::option::Option::Some(#id);)
}

/// The constant `STORED_NAME` of a method: the type name that the method's `marker` has beside a class with the path `class_id`.
pub(crate) fn of_method(class_id: &str, marker: &syn::Ident) -> TokenStream {
    let module = class_id.rsplit_once("::").map_or("", |(module, _)| module);
    of_class(&format!("{module}::_::{marker}"))
}

/// The constants from which the id of a function derives. Its place in the source counts only if it has no `id`.
pub(crate) fn of_function(name: &str, id: Option<&str>, signature: &str) -> TokenStream {
    let path = shown(name, id);
    let place = match id {
        Some(_) => quote!(""),
        None => quote!(::std::concat!(::std::file!(), ":", ::std::line!(), ":", ::std::column!())),
    };
    quote! {
        const NAME: &'static str = #path;
        const SIGNATURE: &'static str = #signature;
        const PLACE: &'static str = #place;
    }
}
