//! Finds the lines of a released listing that the current one lacks.
//!
//! An item of an internal crate counts only if programs can reach it through another crate.

use std::collections::BTreeSet;

const INTERNAL: [&str; 2] = ["actinic_actors", "actinic_gcs"];

/// Hidden items that only connected the library to its engine. Their signatures have types of the engine, and a program could not
/// create a cell. So no program has used them, and a fact that names one is no promise.
const MACHINERY: [&str; 7] = ["TaskCell", "Invoke", "AfterAnswer", "FunctionCall", "MethodCall", "RemoteCall", "SEAL"];

/// Items that have moved between the internal crates: a released path, and the present one. Programs reach them as before.
const MOVED: [(&str, &str); 9] = [
    ("::core_worker::received_args::", "::runtime::received::"),
    ("::core_worker::serialize::ReceivedTask", "::runtime::received::ReceivedTask"),
    ("::core_worker::Importer", "::runtime::received::Importer"),
    ("::entities::core::policy::", "::call_policy::"),
    ("::node::address::own_address", "::net::own_address::own_address"),
    ("::node::own_address", "::net::own_address::own_address"),
    ("::node::detect::machine_memory", "::store::machine_memory::machine_memory"),
    ("::node::machine_memory", "::store::machine_memory::machine_memory"),
    ("::replica::ReplicaId", "::ids::ReplicaId"),
];

fn is_of_machinery(item: &str, fact: &str) -> bool {
    let mut words = [item, fact].into_iter().flat_map(|text| text.split(|c: char| !c.is_alphanumeric()));
    item.starts_with("actinic::") && words.any(|word| MACHINERY.contains(&word))
}

fn facts(listing: &str) -> impl Iterator<Item = (&str, &str)> {
    listing.lines().filter_map(|line| line.split_once('\t'))
}

/// The paths into internal crates that a text contains.
fn internal_paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    words.filter(|word| INTERNAL.iter().any(|name| word.starts_with(name))).map(|word| word.trim_end_matches(':'))
}

/// Whether a signature passes a part of the engine to the code that macros generate. Programs cannot name those types.
fn is_for_macros(fact: &str) -> bool {
    let is_of_engine = |path: &str| matches!(path.split("::").nth(1), Some("runtime" | "core_worker"));
    !fact.starts_with("pub use ") && internal_paths(fact).any(|path| is_of_engine(path) && !path.ends_with("Error"))
}

/// The items of the public crates, and all that their signatures lead to.
fn reachable(listing: &str) -> BTreeSet<&str> {
    let mut items = BTreeSet::new();
    let mut named = BTreeSet::new();
    loop {
        let before = (items.len(), named.len());
        for (item, fact) in facts(listing) {
            // An item is also named by its module, and by a path under which it is exported.
            let is_declaration = ["pub struct ", "pub enum ", "pub trait "].iter().any(|kind| fact.contains(kind));
            let exported = internal_paths(fact).next().filter(|_| is_declaration);
            let module = item.rsplit_once("::").map(|(module, _)| module);
            let is_named = [Some(item), module, exported].iter().flatten().any(|path| named.contains(path));
            if is_named || items.contains(item) || internal_paths(item).next().is_none() {
                items.insert(item);
                // A conversion is listed with both of its types, but gives no access to the other one.
                if !fact.starts_with("impl") && !fact.contains("::from(") && !is_for_macros(fact) {
                    named.extend(internal_paths(fact));
                }
            }
        }
        if before == (items.len(), named.len()) {
            return items;
        }
    }
}

/// Shortens `actinic::a::b::Type` to `actinic::Type` if that module is private. No program notices the move of such a type.
fn without_private_modules(listing: &str) -> String {
    let public: BTreeSet<&str> = facts(listing).filter_map(|(_, fact)| fact.strip_prefix("pub mod ")).collect();
    let shortened = |word: &str| match word.find(char::is_uppercase).map(|at| word.split_at(at)) {
        Some((module, name)) if module.starts_with("actinic::") && !public.contains(module.trim_end_matches(':')) => {
            format!("actinic::{name}")
        }
        _ => word.to_owned(),
    };
    listing.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').map(shortened).collect()
}

/// Removes the differences that no program notices: [`MOVED`], the order of `Send` and `Sync`, and the fields of a struct if all are
/// private.
fn canonical(listing: &str) -> String {
    let listing =
        MOVED.iter().fold(listing.to_owned(), |listing, (released, present)| listing.replace(released, present));
    let listing = without_private_modules(&listing).replace("std::Sync + std::Send", "std::Send + std::Sync");
    let lines = listing.lines().map(|line| match line.rsplit_once("(_") {
        Some((name, rest)) if name.contains("pub struct ") && rest.trim_start_matches(", _") == ")" => name,
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Shortens `actinic_actors::net::error::NetError` to `actinic_actors::net::NetError`, except where a fact declares that path.
/// Rustdoc names a type of its own crate by an exported path, and a type of another crate by the place of its definition.
fn with_short_types(fact: &str) -> String {
    if ["pub struct ", "pub enum ", "pub trait "].iter().any(|kind| fact.contains(kind)) {
        return fact.to_owned();
    }
    let shortened = |word: &str| match word.find(char::is_uppercase).map(|at| word.split_at(at)) {
        Some((module, name)) if module.starts_with("actinic_actors::") => {
            module.split_inclusive("::").take(2).chain([name]).collect()
        }
        Some((module, name)) if module.starts_with("actinic::") && name.contains("Error") => format!("actinic::{name}"),
        // Rustdoc names a hidden type by its import.
        Some((module, name)) if module.starts_with("crate::") => name.to_owned(),
        _ => word.to_owned(),
    };
    fact.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').map(shortened).collect()
}

/// A released fact as it reads after the changes that accept the same programs:
/// - `GetFuture` is an alias of `ObjectRef`, which gets `IntoFuture` from its `Future`;
/// - each handler of `Guarded` is a `RemoteHandler`.
fn equivalent(fact: &str) -> String {
    const OF_REF: &str = "actinic::object_ref::ObjectRef<T>";
    let is_conversion = [
        format!("std::IntoFuture for {OF_REF}"),
        format!("type {OF_REF}::IntoFuture"),
        format!("fn {OF_REF}::into_future"),
    ];
    if is_conversion.iter().any(|part| fact.contains(part)) || fact == "pub struct actinic::object_ref::GetFuture<T>" {
        return format!("pub type actinic::object_ref::GetFuture<T> = {OF_REF}");
    }
    // A call with `&mut Steps` fits a method on `&self`.
    if fact.starts_with("pub async fn actinic::workflow::Steps::") {
        return fact.replace("(&mut self", "(&self");
    }
    // `use<..>` needs a name for the type of the closure.
    if let Some(rest) = fact.strip_prefix("pub fn actinic_tune::reporting(&str, impl ")
        && let Some((bound, returned)) = rest.rsplit_once(") -> impl ")
    {
        return format!("pub fn actinic_tune::reporting<F: {bound}>(&str, F) -> impl {returned} + use<F>");
    }
    fact.replace("GetFuture<", "ObjectRef<")
        .replace("actix::handler::Handler<actinic::message::Guarded<A, M>>", "actinic::message::RemoteHandler<M>")
}

/// A derived method as today's compiler writes it: with `Self`, where that of the releases has the name of the type.
fn as_derived(fact: &str) -> Option<String> {
    const DERIVED: [(&str, &str); 5] = [
        ("::clone(&self) -> ", "Self"),
        ("::default() -> ", "Self"),
        ("::eq(&self, &", "Self) -> bool"),
        ("::cmp(&self, &", "Self) -> std::Ordering"),
        ("::partial_cmp(&self, &", "Self) -> std::Option<std::Ordering>"),
    ];
    DERIVED.iter().find_map(|(start, end)| Some(format!("{}{start}{end}", fact.split_once(start)?.0)))
}

/// A fact without its `use<..>`. In edition 2021, which the releases have, an `impl Trait` borrows no argument by default.
fn without_captures(fact: &str) -> Option<String> {
    let (before, captures) = fact.split_once(" + use<")?;
    let (_, after) = captures.split_once('>')?;
    Some(format!("{before}{after}"))
}

/// Adds the facts of each type that has moved into an internal crate, under the released path at which it is still exported.
fn with_moved_types(released: &str, current: &str) -> String {
    let exports = facts(current).filter_map(|(_, fact)| fact.strip_prefix("pub use ")?.split_once(" = "));
    let was_declared = |path: &str| {
        facts(released)
            .any(|(_, fact)| ["pub struct ", "pub enum "].iter().any(|kind| fact.ends_with(&format!("{kind}{path}"))))
    };
    let mut all = current.to_owned();
    for (path, place) in exports.filter(|(path, place)| internal_paths(place).next().is_some() && was_declared(path)) {
        let moved = current.lines().filter(|line| line.contains(place));
        all.extend(moved.map(|line| format!("\n{}", line.replace(place, path))));
    }
    all
}

/// For an exported function of an internal crate: its released signature, under the exported path. A wrapper with it is no break.
fn as_wrapper(released: &str, fact: &str) -> Option<String> {
    let (path, place) = fact.strip_prefix("pub use ")?.split_once(" = ")?;
    let declaration = format!("pub fn {place}(");
    let signature = facts(released).find_map(|(_, fact)| fact.strip_prefix(&declaration))?;
    Some(format!("pub fn {path}({signature}"))
}

pub(crate) fn faults(released: &str, current: &str) -> Vec<String> {
    let current = &canonical(&with_moved_types(released, current));
    let released = &canonical(released);
    let mut current: BTreeSet<String> = facts(current).map(|(_, fact)| with_short_types(fact)).collect();
    let plain: Vec<String> = current.iter().filter_map(|fact| without_captures(fact)).collect();
    current.extend(plain);
    let lost: BTreeSet<(&str, &str)> = facts(released)
        .filter(|(item, fact)| !current.contains(&with_short_types(fact)) && !is_of_machinery(item, fact))
        .filter(|(_, fact)| !current.contains(&with_short_types(&equivalent(fact))))
        .filter(|(_, fact)| !as_derived(fact).is_some_and(|derived| current.contains(&with_short_types(&derived))))
        .filter(|(_, fact)| {
            !as_wrapper(released, fact).is_some_and(|wrapper| current.contains(&with_short_types(&wrapper)))
        })
        .collect();
    let reachable = reachable(released);
    let breaks = lost.into_iter().filter(|(item, _)| reachable.contains(item));
    breaks.map(|(item, fact)| format!("{item} breaks programs; restore: {fact}")).collect()
}
