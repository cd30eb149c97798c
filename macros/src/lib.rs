//! The attributes of Actinic: `#[remote]`, `#[remote_message]` and `#[actinic::test]`.
//!
//! Do not depend on this crate. Its generated code refers to `actinic`, so use the attributes through `actinic`, `actinic-service` or
//! `actinic-core`. The documentation of those crates has whole programs, and the options of `#[remote]`.
//!
//! - On a function, `#[remote]` generates a value with the name of the function, which has the methods `remote(..)`, `options()`
//!   and `call(..)`.
//! - On a struct or enum, it generates a handle and options, with the visibility of the type.
//! - On the type's `impl` block, it generates `remote(..)`, `options()` and the methods of the handle.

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

/// Use this attribute through the crate `actinic`, `actinic-service` or `actinic-core`, not through `actinic-macros`.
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

/// Use this attribute through the crate `actinic`, `actinic-service` or `actinic-core`, not through `actinic-macros`.
#[proc_macro_attribute]
pub fn remote_message(attributes: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = match parse_macro_input!(item as Item) {
        Item::Impl(handler) => message::expand(&attributes.into(), &handler),
        other => Err(syn::Error::new_spanned(
            other,
            "#[remote_message] goes on `impl Handler<Message> for Actor { … }`: it registers that actor for that message",
        )),
    };
    expanded.unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Runs `async fn name(sim: Simulation)` as a test on simulated replicas, once for each seed. Needs the feature `simulation`.
///
/// Write it as `#[actinic::test(seeds = 1000)]`. The module `actinic::simulation` has a whole test.
///
/// | option | meaning |
/// |---|---|
/// | `seeds = 1000` | the number of runs, 100 by default. The variable `ACTINIC_SIM_SEEDS` replaces it, and `ACTINIC_SIM_SEED` replays one run |
/// | `replicas = 5` | the number of replicas, from 1 to 128. The default is 3 |
/// | `strict = false` | lets a run pass in which code panics, or uses something that cannot be simulated |
/// | `ordinary_days = true` | adds further faults: clients that are away for days or repeat a request, and steps of the wall clock |
#[proc_macro_attribute]
pub fn simulated_test(attributes: TokenStream, item: TokenStream) -> TokenStream {
    let settings = parse_macro_input!(attributes with simulated::Settings::parse_terminated);
    let function = parse_macro_input!(item);
    let expanded = simulated::expand(&settings, function);
    expanded.unwrap_or_else(syn::Error::into_compile_error).into()
}
