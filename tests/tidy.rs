//! Project rules that are not checked by rustc or clippy. Each message contains the place and the reason.
#![allow(clippy::unwrap_used)]

use std::{
    fs,
    path::{Path, PathBuf},
};

#[path = "tidy/documents.rs"]
mod documents;
#[path = "tidy/layers.rs"]
mod layers;

/// The files that may contain `unsafe`, each block with a `// SAFETY:` line.
const UNSAFE_ALLOWED: [&str; 15] = [
    "actors/base/src/at_exit.rs",
    "actors/base/src/environment.rs",
    "actors/base/src/linked_on_use.rs",
    "actors/node/src/node/worker_pool/start.rs",
    "actors/wire/src/net/foreign_socket.rs",
    "actors/base/src/thread_safe.rs",
    "actors/base/src/store/copy.rs",
    "actors/worker/src/core_worker/poller/ring.rs",
    "src/core/collective/window.rs",
    "actors/base/src/before_main.rs",
    "actors/base/src/store/page.rs",
    "actors/base/src/store/shm.rs",
    "benches/src/floors/memory.rs",
    "examples/models/src/main.rs",
    "src/bin/actinic/run/step.rs",
];

/// Names that must not appear in a core.
const SHELL_WORDS: [&str; 7] = ["actix", "tokio", "rocksdb", "rand", "SystemTime", "HashMap", "HashSet"];
const SHELL_PATHS: [&str; 3] = ["Instant::now", "thread::", "std::net"];

/// Folders with source files.
const SOURCES: [&str; 8] = ["src", "actors", "gcs", "macros", "libraries", "examples", "tests", "benches"];

/// A file with its path from the root of the repository.
struct File {
    path: String,
    text: String,
}

impl File {
    fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap();
        self.path.starts_with("tests/")
            || self.path.contains("/tests/")
            || matches!(name, "tests.rs" | "testing.rs" | "suite.rs")
    }

    /// Whether the file belongs to a core: `core.rs` and the files below it, and modules that are cores as a whole.
    fn is_core(&self) -> bool {
        // That folder is the crate `actinic-core`.
        let path = &self.path.replace("src/core/", "src/");
        let whole = [
            "actors/base/src/placement",
            "actors/base/src/supervision",
            "actors/supervision/src",
            "actors/engine/src/runtime/chunking",
            "gcs/src/shard",
            "gcs/src/tables",
            "gcs/src/spec",
        ];
        let core = path.ends_with("/core.rs")
            || path.contains("/core/")
            || path.ends_with("/mailbox.rs")
            || path.ends_with("/threads/leader.rs")
            || path.ends_with("/node/placement_groups.rs")
            || path.ends_with("/reference_counter.rs")
            || whole.iter().any(|module| *path == format!("{module}.rs") || path.starts_with(&format!("{module}/")));
        core && !self.is_test()
    }

    /// Numbered lines of code without comments and strings, and without a test module at the end of the file.
    fn code(&self) -> impl Iterator<Item = (usize, String)> + '_ {
        let lines: Vec<&str> = self.text.lines().collect();
        let tests = lines.windows(2).position(|pair| pair[0] == "#[cfg(test)]" && pair[1].starts_with("mod tests {"));
        let end = tests.unwrap_or(lines.len());
        lines.into_iter().take(end).enumerate().map(|(at, line)| (at + 1, code_of(line)))
    }
}

/// The line without strings and comments. This works for lines as rustfmt formats them.
fn code_of(line: &str) -> String {
    let line = line.replace("\\\"", "").replace("'\"'", "");
    let code: Vec<&str> = line.split('"').step_by(2).collect();
    let code = code.join("\"\"");
    code.split("//").next().unwrap().trim().to_owned()
}

/// Whether `line` contains `word` as a whole word.
fn says(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| !line[..at].ends_with(part) && !line[at + word.len()..].starts_with(part))
}

/// The name with which `text` begins.
fn first_word(text: &str) -> Option<String> {
    let word = text.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
    (!word.is_empty()).then(|| word.to_owned())
}

fn root() -> PathBuf {
    // Set by Cargo at run time, since a shared target folder may contain a binary of another checkout.
    std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from)
}

fn collect(folder: &Path, endings: &[&str], files: &mut Vec<File>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    for path in paths {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            if !matches!(name.as_str(), "target" | ".git" | "node_modules") {
                collect(&path, endings, files);
            }
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            // Binary files are ignored.
            let Ok(text) = fs::read_to_string(&path) else { continue };
            let path = path.strip_prefix(root()).unwrap().to_string_lossy().replace('\\', "/");
            files.push(File { path, text });
        }
    }
}

fn rust_files() -> Vec<File> {
    let mut files = Vec::new();
    for folder in SOURCES {
        collect(&root().join(folder), &[".rs"], &mut files);
    }
    assert!(files.len() > 100, "only {} sources were found", files.len());
    files
}

fn document(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn report(rule: &str, faults: &[String]) {
    assert!(faults.is_empty(), "{rule}\n  {}\n", faults.join("\n  "));
}

/// Lines of code for which `is_fault` returns true, in files for which `concerns` does.
fn faults(concerns: impl Fn(&File) -> bool, is_fault: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for file in rust_files().iter().filter(|file| concerns(file)) {
        for (number, line) in file.code().filter(|(_, line)| is_fault(line)) {
            found.push(format!("{}:{number}: {line}", file.path));
        }
    }
    found
}

#[test]
fn every_file_starts_with_a_module_comment() {
    let silent: Vec<String> = rust_files().into_iter().filter(|f| !f.text.starts_with("//!")).map(|f| f.path).collect();
    report("every file starts with a module comment (`//!`)", &silent);
}

#[test]
fn cores_use_no_clocks_threads_or_runtimes() {
    let files = rust_files();
    assert!(files.iter().filter(|file| file.is_core()).count() > 20, "the cores were not found");
    let shells = faults(File::is_core, |line| {
        SHELL_WORDS.iter().any(|word| says(line, word)) || SHELL_PATHS.iter().any(|path| line.contains(path))
    });
    report("a core names no runtime, clock, thread, socket, random generator or randomly ordered map", &shells);
}

#[test]
fn unsafe_code_stays_in_the_allowed_files() {
    let found = faults(|file| !UNSAFE_ALLOWED.contains(&file.path.as_str()), |line| says(line, concat!("uns", "afe")));
    report("unsafe code is allowed only in these modules", &found);
}

#[test]
fn built_in_classes_and_functions_state_their_ids() {
    let is_built_in = |file: &&File| {
        let is_source =
            file.path.starts_with("src/") || file.path.starts_with("libraries/") && file.path.contains("/src/");
        is_source && !file.is_test()
    };
    let mut found = Vec::new();
    for file in rust_files().iter().filter(is_built_in) {
        let lines: Vec<_> = file.text.lines().collect();
        for (at, [attribute, item]) in lines.array_windows().enumerate() {
            let needs_id = attribute.starts_with("#[remote") && (item.starts_with("impl ") || says(item, "fn"));
            if needs_id && !attribute.contains("id = ") {
                found.push(format!("{}:{}", file.path, at + 1));
            }
        }
    }
    report("give it `#[remote(id = \"its::whole::Name\")]`, so that it can move without changing stored ids", &found);
}

#[test]
fn libraries_use_only_the_public_api() {
    let is_inner = |line: &str| line.contains("actinic_actors") || line.contains("actinic::__private");
    let found = faults(|file| file.path.starts_with("libraries/"), is_inner);
    report("a library needs only what any user has; add what it lacks to `actinic::library`", &found);
}

#[test]
fn no_unwrap_outside_of_tests() {
    let found = faults(|file| !file.is_test(), |line| line.contains(concat!(".unw", "rap()")));
    report("return errors; explain infallible calls in `expect(\"invariant: …\")`", &found);
}

#[test]
fn no_comment_marks_unfinished_work() {
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("X", "XX")];
    let mut found = Vec::new();
    for file in rust_files() {
        for (at, line) in file.text.lines().enumerate().filter(|(_, line)| marks.iter().any(|mark| says(line, mark))) {
            found.push(format!("{}:{}: {}", file.path, at + 1, line.trim()));
        }
    }
    report("open work belongs in the README, not in a comment", &found);
}

#[test]
fn no_file_contains_a_path_of_one_machine() {
    let homes = [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/Us", "ers/"), concat!("/wo", "rk/")];
    let mut files = rust_files();
    let endings = [".md", ".toml", ".sh", ".py", ".yml", "Makefile", "run"];
    for folder in [".ci", "docs", "scripts", "actors", "gcs", "macros", "libraries", "benches", "examples", "tests"] {
        collect(&root().join(folder), &endings, &mut files);
    }
    for name in ["README.md", "CHANGELOG.md", "Makefile", "Cargo.toml", "deny.toml"] {
        files.push(File { path: name.to_owned(), text: document(name) });
    }
    let mut found = Vec::new();
    for file in files {
        for (at, line) in file.text.lines().enumerate().filter(|(_, line)| homes.iter().any(|home| line.contains(home)))
        {
            found.push(format!("{}:{}: {}", file.path, at + 1, line.trim()));
        }
    }
    report("paths of one machine do not exist on others", &found);
}
