//! The paths of modules and items as constants in generated code. Ids derive from them.

use proc_macro2::TokenStream;
use quote::{quote, ToTokens};

/// Gives an item of `actinic-core` the path under which `actinic` exports it, since stored data and other builds use that path.
fn exported(path: TokenStream) -> TokenStream {
    if std::env::var("CARGO_CRATE_NAME").is_ok_and(|name| name == "actinic_core") {
        return quote!(::actinic::__private::exported_path!(#path));
    }
    path
}

pub(crate) fn of_module() -> TokenStream {
    exported(quote!(::std::module_path!()))
}

pub(crate) fn of_item(name: &impl ToTokens) -> TokenStream {
    exported(quote!(::std::concat!(::std::module_path!(), "::", #name)))
}
