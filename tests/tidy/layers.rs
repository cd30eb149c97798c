//! Checks the layers of `src` and within the engine's crates: a folder imports only from folders below it.

use std::collections::{BTreeMap, BTreeSet};

use super::{code_of, first_word, report, rust_files, File};

/// The folders and files of the engine's crates, the highest first. Those in one line do not import each other.
const ENGINE: [&[&str]; 13] = [
    &["interleavings"],
    &["node", "core_worker", "entities"],
    &["runtime", "autoscaler"],
    &["state"],
    &["protocol"],
    &["gcs"],
    &["net"],
    &["options", "label_page"],
    &["store", "placement", "supervision"],
    &["error"],
    &["data"],
    &["event_queue", "panics", "log_rate", "environment", "random_cases", "recent", "type_names"],
    &[
        "before_main",
        "format",
        "gpus",
        "log_target",
        "reply",
        "sorted",
        "spawn",
        "sync",
        "text",
        "thread_safe",
        "ticks",
    ],
];

/// The same for `src`.
const API: [&[&str]; 15] = [
    &["bin", "web", "collective", "metrics", "service", "simulation"],
    &["builder"],
    &["dashboard"],
    &["cluster", "topic", "workflow"],
    &["state"],
    &["entity", "message"],
    &["storage"],
    &["util", "options"],
    &["actor", "stream"],
    &["chaos", "telemetry"],
    &["task"],
    &["runtime"],
    &["object_ref"],
    &["data"],
    &["error"],
];

/// Imports of `src` against the order: the importing file, and the imported folders. This list may only shrink.
const API_EXCEPTIONS: &[(&str, &[&str])] = &[
    // A handle can stand for an entity.
    ("src/actor.rs", &["entity"]),
    ("src/actor/call.rs", &["entity"]),
    ("src/actor/method.rs", &["entity"]),
    ("src/actor/place.rs", &["entity"]),
    ("src/actor/remote.rs", &["entity"]),
    // A runtime or a node starts and owns these parts.
    ("src/cluster/local.rs", &["dashboard"]),
    ("src/cluster/role.rs", &["builder"]),
    ("src/runtime.rs", &["builder", "dashboard"]),
    ("src/runtime/services.rs", &["entity", "message"]),
    // `Error` has a variant for each of their errors.
    ("src/error.rs", &["cluster", "collective", "entity", "message", "state", "storage", "topic", "util"]),
    // Wrappers of a body, and errors that contain a `TaskError`.
    ("src/task/task_cell/life.rs", &["chaos", "telemetry"]),
    ("src/task/task_cell/errors.rs", &["topic", "util"]),
    ("src/task/trace.rs", &["telemetry"]),
];

/// The module of the crate in `folder` to which a file belongs.
fn module<'a>(folder: &str, path: &'a str) -> Option<&'a str> {
    let name = path.strip_prefix(folder)?.split('/').next()?.trim_end_matches(".rs");
    (name != "lib").then_some(name)
}

/// The modules of the items that the root of a crate exports, so that `crate::Runtime` counts as an import of `runtime`.
fn exports(root: &File) -> BTreeMap<String, String> {
    let mut modules = BTreeMap::new();
    for group in root.text.split("pub use self::{\n").skip(1) {
        for line in group.lines().take_while(|line| *line != "};") {
            let Some((module, items)) = line.trim().split_once("::") else { continue };
            let items = items.split(',').filter_map(|item| first_word(item.rsplit([':', '{', ' ']).next()?));
            modules.extend(items.map(|item| (item, module.to_owned())));
        }
    }
    modules
}

/// The modules of this crate that a file imports or names by a path from the crate root.
fn imports(file: &File) -> BTreeSet<String> {
    let code: String = file.code().map(|(_, line)| code_of(&line) + " ").collect();
    let mut found = BTreeSet::new();
    for (at, root) in code.match_indices("crate::") {
        let rest = &code[at + root.len()..];
        let Some(group) = rest.strip_prefix('{') else {
            found.extend(first_word(rest));
            continue;
        };
        let mut depth = 0;
        let mut begins = true;
        for (at, letter) in group.char_indices() {
            match letter {
                '{' => depth += 1,
                '}' if depth == 0 => break,
                '}' => depth -= 1,
                ',' if depth == 0 => begins = true,
                _ if letter.is_whitespace() => {}
                _ if begins => {
                    found.extend(first_word(&group[at..]));
                    begins = false;
                }
                _ => {}
            }
        }
    }
    found
}

fn check(folder: &str, layers: &[&[&str]], exceptions: &[(&str, &[&str])]) {
    let height: BTreeMap<&str, usize> =
        layers.iter().rev().enumerate().flat_map(|(at, layer)| layer.iter().map(move |name| (*name, at))).collect();
    let mut faults = Vec::new();
    let files = rust_files();
    let exports = exports(files.iter().find(|file| file.path == format!("{folder}lib.rs")).unwrap());
    let mut exceptions: BTreeSet<(&str, &str)> =
        exceptions.iter().flat_map(|(path, names)| names.iter().map(move |name| (*path, *name))).collect();
    for file in files.iter().filter(|file| !file.is_test()) {
        let Some(from) = module(folder, &file.path) else { continue };
        let Some(own) = height.get(from) else {
            faults.push(format!("{}: `{from}` is not in the table of layers", file.path));
            continue;
        };
        let layer_of = |name: String| height.get_key_value(exports.get(&name).unwrap_or(&name).as_str());
        for (to, other) in imports(file).into_iter().filter_map(layer_of).collect::<BTreeSet<_>>() {
            if *to != from && other >= own && !exceptions.remove(&(&file.path, to)) {
                faults.push(format!("{}: `{from}` imports `{to}`", file.path));
            }
        }
    }
    faults
        .extend(exceptions.iter().map(|(path, name)| format!("{path}: `{name}` is no exception any more; delete it")));
    report(&format!("a folder of {folder} imports only from lower layers"), &faults);
}

#[test]
fn folders_of_the_engine_import_only_from_lower_layers() {
    for name in ["base", "engine", "entities", "node", "wire", "worker"] {
        check(&format!("actors/{name}/src/"), &ENGINE, &[]);
    }
}

#[test]
fn no_crate_is_too_large() {
    const LINES_MAX: usize = 45_000;
    let mut lines = BTreeMap::<String, usize>::new();
    // The command is a crate of its own.
    for file in rust_files().iter().filter(|file| !file.path.starts_with("src/bin/")) {
        if let Some((package, _)) = file.path.split_once("src/") {
            *lines.entry(format!("{package}src")).or_default() += file.text.lines().count();
        }
    }
    let large: Vec<_> =
        lines.iter().filter(|(_, lines)| **lines > LINES_MAX).map(|large| format!("{large:?}")).collect();
    report(&format!("a crate has at most {LINES_MAX} lines, so that an edit compiles quickly"), &large);
}

#[test]
fn folders_of_the_api_import_only_from_lower_layers() {
    check("src/", &API, API_EXCEPTIONS);
}
