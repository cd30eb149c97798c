//! Checks the layers of `actors/src`: a folder imports only from folders below it.

use std::collections::{BTreeMap, BTreeSet};

use super::{code_of, first_word, report, rust_files, File};

/// The folders and files of `actors/src`, the highest first. Those in one line do not import each other.
const LAYERS: [&[&str]; 13] = [
    &["fuzzing", "interleavings"],
    &["node", "core_worker"],
    &["runtime"],
    &["state"],
    &["protocol"],
    &["gcs"],
    &["net"],
    &["options"],
    &["store", "placement", "supervision"],
    &["error"],
    &["data"],
    &["event_queue", "panics", "log_rate", "environment", "random_cases", "recent"],
    &["before_main", "format", "sync", "text"],
];

/// Known imports against the order: the importing file, and the imported folder. This list may only shrink.
const EXCEPTIONS: [(&str, &str); 0] = [];

/// The module of `actors/src` to which a file belongs.
fn module(path: &str) -> Option<&str> {
    let name = path.strip_prefix("actors/src/")?.split('/').next()?.trim_end_matches(".rs");
    (name != "lib").then_some(name)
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

#[test]
fn folders_import_only_from_lower_layers() {
    let height: BTreeMap<&str, usize> =
        LAYERS.iter().rev().enumerate().flat_map(|(at, layer)| layer.iter().map(move |name| (*name, at))).collect();
    let mut faults = Vec::new();
    let mut exceptions: BTreeSet<(&str, &str)> = EXCEPTIONS.into_iter().collect();
    let files = rust_files();
    for file in files.iter().filter(|file| !file.is_test()) {
        let Some(from) = module(&file.path) else { continue };
        let Some(own) = height.get(from) else {
            faults.push(format!("{}: `{from}` is not in the table of layers", file.path));
            continue;
        };
        for to in imports(file).iter().filter(|to| *to != from) {
            let Some(other) = height.get(to.as_str()) else { continue };
            let known = EXCEPTIONS.iter().find(|(path, name)| *path == file.path && name == to);
            match known {
                Some(exception) if other >= own => drop(exceptions.remove(exception)),
                None if other >= own => faults.push(format!("{}: `{from}` imports `{to}`", file.path)),
                _ => {}
            }
        }
    }
    faults
        .extend(exceptions.iter().map(|(path, name)| format!("{path}: `{name}` is no exception any more; delete it")));
    report("a folder of actors/src imports only from lower layers (see LAYERS)", &faults);
}
