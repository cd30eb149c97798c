//! The listing of one crate: the items that `public-api` finds, and the sets to which nothing can be added.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
};

use public_api::PublicItem;
use serde_json::Value;

/// Traits that stable Rust cannot name. They differ between compilers.
const UNSTABLE: [&str; 4] =
    ["::Freeze for ", "::UnsafeUnpin for ", "::StructuralPartialEq for ", "::TrivialClone for "];

pub(crate) fn lines(file: &str) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let json: Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let api = public_api::Builder::from_rustdoc_json(file).omit_blanket_impls(true).build();
    let format = &json["format_version"];
    let api = api.map_err(|error| format!("{file} has format {format}; update Rust or public-api: {error}"))?;
    let by_id: BTreeMap<u32, &PublicItem> = api.items().map(|item| (item.id().0, item)).collect();
    let mut lines = BTreeSet::new();
    for item in api.items() {
        let text = without_std_modules(item);
        let described = &json["index"][item.id().0.to_string()];
        if UNSTABLE.iter().any(|name| text.contains(name)) || described["inner"]["impl"]["is_negative"] == true {
            continue;
        }
        // Fields, variants, methods and impls belong to their type or trait.
        let mut outwards = std::iter::successors(Some(item), |item| by_id.get(&item.parent_id()?.0).copied());
        let path = outwards.find_map(|item| path_of(&json, &item.id().0.into())).ok_or("an item has no path")?;
        lines.extend(closed_set(&json, described).map(|set| format!("{path}\t{text} {set}")));
        let target = path_of(&json, &described["inner"]["use"]["id"]).map(|target| format!(" = {target}"));
        lines.insert(format!("{path}\t{text}{}", target.unwrap_or_default()));
    }
    Ok(lines.into_iter().map(in_one_engine).collect())
}

/// Names the items of the engine's crates as `actinic-actors` exports them, and those of `actinic-core` as `actinic` does.
fn in_one_engine(line: String) -> String {
    let line = line.replace("actinic_core", "actinic");
    let line = line.replace("actinic_actors_supervision", "actinic_actors::supervision");
    let crates = ["base", "engine", "entities", "node", "wire", "worker"];
    crates.iter().fold(line, |line, name| line.replace(&format!("actinic_actors_{name}"), "actinic_actors"))
}

/// The path at which an item is defined. `None` for a part of another item.
fn path_of(json: &Value, id: &Value) -> Option<String> {
    let summary = &json["paths"][id.to_string()];
    let names = summary["path"].as_array().filter(|_| summary["kind"] != "variant")?;
    Some(names.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("::"))
}

/// The text of an item, with `std::Name` for each type of the standard library. Its private modules differ between compilers.
fn without_std_modules(item: &PublicItem) -> String {
    // A derive calls a type parameter `__D`, and a written impl `D`.
    let text: String = item.tokens().map(|token| token.text().trim_start_matches("__")).collect();
    let shortened = |word: &str| match (word.split_once("::"), word.rsplit_once("::")) {
        (Some(("std" | "core" | "alloc", _)), Some((_, name))) => format!("std::{name}"),
        _ => word.to_owned(),
    };
    text.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').map(shortened).collect()
}

/// The names that a program must give in full: in a `match`, in a struct literal, or in an `impl` of a trait.
fn closed_set(json: &Value, item: &Value) -> Option<String> {
    if item["attrs"].as_array()?.iter().any(|attribute| attribute == "non_exhaustive") {
        return None;
    }
    let (kind, inner) = item["inner"].as_object()?.iter().next()?;
    let ids = match kind.as_str() {
        "enum" if inner["has_stripped_variants"] == false => &inner["variants"],
        "trait" => &inner["items"],
        "struct" | "variant" => match inner["kind"].as_object().and_then(|kind| kind.values().next()) {
            None => return Some("has no fields".to_owned()),
            Some(named) if named["has_stripped_fields"] == false => &named["fields"],
            // The text of a tuple has all its fields.
            Some(_) => return None,
        },
        _ => return None,
    };
    let has_default = |inner: &Value| inner["function"]["has_body"] == true || !inner["assoc_const"]["value"].is_null();
    let parts = ids.as_array()?.iter().map(|id| &json["index"][id.to_string()]);
    let names: BTreeSet<&str> =
        parts.filter(|part| !has_default(&part["inner"])).filter_map(|part| part["name"].as_str()).collect();
    let is_dyn = if inner["is_dyn_compatible"] == true { "is dyn compatible and " } else { "" };
    Some(format!("{is_dyn}needs exactly {{{}}}", Vec::from_iter(names).join(", ")))
}
