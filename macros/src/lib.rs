//! The attributes `#[remote]` and `#[remote_message]`.
//!
//! - On a function, `#[remote]` generates a value with the name of the function, which has the methods `remote(..)`, `options()`
//!   and `call(..)`.
//! - On a struct or enum, it generates a handle and options, with the visibility of the type.
//! - On the type's `impl` block, it generates `remote(..)`, `options()` and the methods of the handle.
//!
//! The documentation of the crate `actinic` explains their use.

use proc_macro::TokenStream;
use syn::{parse_macro_input, Item};

mod actor;
mod arguments;
mod class;
mod function;
mod map;
mod message;
mod paths;
mod signature;
mod simulated;
mod workflow;

/// Makes a function remote, or a type an actor class.
///
/// A generic function lists its types: `#[remote(for_types(u32, String))] fn sort<T: Ord>(..)`, with a tuple for several parameters.
/// Start it with `sort::<u32>().remote(..)`. In its code, `T` is an alias, so import the traits of its bounds, and write
/// `<T as Trait>::Item`.
///
/// The attribute recognises `Result` by its name. For another alias, write `#[remote(fallible)]`. Otherwise, and as the item of a
/// stream, an `Err` is an ordinary value and causes no retry.
///
/// | in a class | how |
/// |---|---|
/// | traits | `#[remote] impl Trait for S` adds the methods of that block to the handle, but no default methods. A further block of the type itself needs `#[remote(extends)]`. Both stand in the module of the type |
/// | generics | `#[remote] struct Stack<T>` with `#[remote(for_types(u32, String))] impl<T> Stack<T>`. Methods cannot have type parameters |
/// | short methods | `#[remote(inline)]` runs a call on the caller's thread if the actor is idle and in this process. The method must not block. The mark has no effect on a durable entity |
/// | `async` start and end | `new`, `started` and `stopping` can be `async`, except with the option `arbiter`. Each keeps a thread while it waits. In a simulation, they must not wait |
#[proc_macro_attribute]
pub fn remote(attributes: TokenStream, item: TokenStream) -> TokenStream {
    let arguments = parse_macro_input!(attributes as arguments::Arguments);
    let expanded = match parse_macro_input!(item as Item) {
        Item::Fn(function) if arguments.find("workflow").is_some() => workflow::expand(&arguments, function),
        Item::Fn(function) => function::expand(&arguments, function),
        Item::Impl(class) => actor::expand(&arguments, class),
        Item::Struct(state) => {
            class::state(&arguments, &Item::Struct(state.clone()), &state.vis, &state.ident, &state.generics)
        }
        Item::Enum(state) => {
            class::state(&arguments, &Item::Enum(state.clone()), &state.vis, &state.ident, &state.generics)
        }
        other => {
            Err(syn::Error::new_spanned(other, "#[remote] goes on a function, a struct, an enum or an impl block"))
        }
    };
    expanded.unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Registers a message handler of a plain Actix actor. Use it on `impl Handler<Message> for Actor`.
#[proc_macro_attribute]
pub fn remote_message(_attributes: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = match parse_macro_input!(item as Item) {
        Item::Impl(handler) => message::expand(&handler),
        other => Err(syn::Error::new_spanned(
            other,
            "#[remote_message] goes on `impl Handler<Message> for Actor { … }`: it registers that actor for that message",
        )),
    };
    expanded.unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Runs `async fn name(sim: Simulation)` as a test on simulated replicas, once for each seed. The options are `seeds` and `replicas`.
#[proc_macro_attribute]
pub fn simulated_test(attributes: TokenStream, item: TokenStream) -> TokenStream {
    let settings = parse_macro_input!(attributes with simulated::Settings::parse_terminated);
    simulated::expand(&settings, parse_macro_input!(item)).unwrap_or_else(syn::Error::into_compile_error).into()
}
