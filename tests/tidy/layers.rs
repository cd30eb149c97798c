//! Checks the layers of `src/core` and within the engine's crates: a folder imports only from folders below it.

use std::collections::{BTreeMap, BTreeSet};

use super::{code_of, first_word, report, rust_files, File};

/// The folders and files of the engine's crates, the highest first. Those in one line do not import each other.
const ENGINE: [&[&str]; 14] = [
    &["interleavings"],
    &["node", "core_worker", "entities"],
    &["runtime", "autoscaler"],
    &["state"],
    &["protocol"],
    &["gcs"],
    &["net"],
    &["options", "label_page"],
    &["store", "placement", "supervision", "collective"],
    &["error"],
    &["data", "report"],
    &["event_queue", "panics", "log_rate", "environment", "random_cases", "recent", "type_names"],
    &["bounds"],
    &[
        "at_exit",
        "before_main",
        "call_policy",
        "fair_queue",
        "file_lock",
        "format",
        "gpus",
        "linked_on_use",
        "process_tree",
        "replace",
        "reply",
        "spawn",
        "sync",
        "text",
        "thread_safe",
        "ticks",
        "tracing_copies",
        "worker_process",
    ],
];

/// The same for `src/core`.
const API: [&[&str]; 18] = [
    &["dependency", "library"],
    &["async_hooks", "web", "collective", "service", "simulation"],
    &["cluster"],
    &["builder"],
    &["dashboard"],
    &["workflow"],
    &["topic", "metrics"],
    &["state"],
    &["entity", "message"],
    &["storage"],
    &["util", "options"],
    &["actor", "stream"],
    &["task"],
    &["chaos", "telemetry", "work"],
    &["runtime"],
    &["object_ref"],
    &["data"],
    &["error"],
];

/// The same for the core worker. Modules that are joined by `+` form one part, and may import each other.
const CORE_WORKER: [&[&str]; 15] = [
    &["dispatch", "events"],
    &["idle_monitor", "query_answers", "relayed", "stuck", "checkpoints"],
    &["actors+held_answers+task_receiver+task_replies+task_runner", "links", "withdrawn_calls"],
    &["actor_client"],
    &["streams+submitted_task+task_submitter"],
    &["ended_parents"],
    &["lineage"],
    &["queries"],
    &["serialize"],
    &["objects", "reference_table"],
    &["fingerprints", "neighbours"],
    &["peer_connections+ports+remote_connections", "job_outcome", "placement_groups", "user_code"],
    &["connect+log_output+node_link+shard_links"],
    &["poller"],
    &["blocked_detector", "next_work", "reference_counter", "task_class"],
];

/// The same for entities.
const ENTITIES: [&[&str]; 8] =
    [&["handle"], &["route"], &["host"], &["store"], &["class"], &["record"], &["warning"], &["pace"]];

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

/// The names that follow `root` in the paths of a file.
fn imports(file: &File, root: &str) -> BTreeSet<String> {
    let code: String = file.code().map(|(_, line)| code_of(&line) + " ").collect();
    let mut found = BTreeSet::new();
    for (at, root) in code.match_indices(root) {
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

/// `imports` gives the modules of `folder` that a file imports.
fn check(folder: &str, layers: &[&[&str]], imports: impl Fn(&File) -> BTreeSet<String>) {
    let mut places = BTreeMap::new();
    for (height, layer) in layers.iter().rev().enumerate() {
        places.extend(layer.iter().flat_map(|part| part.split('+').map(move |name| (name, (height, part)))));
    }
    let mut faults = Vec::new();
    for file in rust_files().iter().filter(|file| !file.is_test()) {
        let Some(from) = module(folder, &file.path) else { continue };
        let Some(own) = places.get(from) else {
            faults.push(format!("{}: `{from}` is not in the table of layers", file.path));
            continue;
        };
        let is_above = |to: &String| places.get(to.as_str()).is_some_and(|other| other != own && other.0 >= own.0);
        faults.extend(
            imports(file).into_iter().filter(is_above).map(|to| format!("{}: `{from}` imports `{to}`", file.path)),
        );
    }
    report(&format!("a folder of {folder} imports only from lower layers"), &faults);
}

fn check_crate(folder: &str, layers: &[&[&str]]) {
    let exports = exports(rust_files().iter().find(|file| file.path == format!("{folder}lib.rs")).unwrap());
    let module_of = |name| exports.get(&name).cloned().unwrap_or(name);
    check(folder, layers, |file| imports(file, "crate::").into_iter().map(module_of).collect());
}

#[test]
fn parts_of_the_core_worker_import_only_from_lower_layers() {
    const FOLDER: &str = "actors/worker/src/core_worker/";
    check(FOLDER, &CORE_WORKER, |file| {
        let up = "super::".repeat(file.path[FOLDER.len()..].split('/').count());
        &imports(file, &up) | &imports(file, "core_worker::")
    });
}

#[test]
fn parts_of_entities_import_only_from_lower_layers() {
    const FOLDER: &str = "src/core/entity/";
    check(FOLDER, &ENTITIES, |file| {
        let up = "super::".repeat(file.path[FOLDER.len()..].split('/').count());
        &imports(file, &up) | &imports(file, "entity::")
    });
}

#[test]
fn folders_of_the_engine_import_only_from_lower_layers() {
    for name in ["base", "engine", "entities", "node", "wire", "worker"] {
        check_crate(&format!("actors/{name}/src/"), &ENGINE);
    }
}

#[test]
fn folders_of_the_api_import_only_from_lower_layers() {
    check_crate("src/core/", &API);
}
