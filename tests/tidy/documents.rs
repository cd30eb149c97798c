//! Checks the Markdown pages for their paths, links and code blocks, and the guarantees for the tests that they name.

use std::{collections::BTreeSet, fs};

use super::{collect, document, report, root, rust_files, says, File, SOURCES};

/// The top-level folders besides [`SOURCES`].
const OTHER_FOLDERS: [&str; 4] = ["docs", "scripts", "deploy", ".ci"];

/// Its blocks are lines of an example, and no doctests.
const PIPELINE: &str = "docs/guide/pipeline.md";

/// All Markdown pages of the repository.
fn pages() -> Vec<File> {
    let names = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
    let mut pages: Vec<File> =
        names.filter(|name| name.ends_with(".md")).map(|path| File { text: document(&path), path }).collect();
    for folder in SOURCES.iter().chain(&OTHER_FOLDERS) {
        collect(&root().join(folder), &[".md"], &mut pages);
    }
    assert!(pages.len() > 40, "only {} pages were found", pages.len());
    pages
}

/// The text outside of code blocks.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The code blocks, each with the words after its fence, such as `rust,no_run`.
fn fenced(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// The targets of the relative links and pictures.
fn links(text: &str) -> Vec<String> {
    let text: String = prose(text).split('`').step_by(2).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).map(str::to_owned).collect()
}

/// The anchors that mdBook derives from the headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.replace(|c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_'), "")
    };
    prose(text).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

#[test]
fn every_relative_link_resolves() {
    let book = root().join("docs").canonicalize().unwrap();
    let mut broken = Vec::new();
    for page in pages() {
        let source = root().join(&page.path);
        for link in links(&page.text) {
            let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if path.is_empty() { source.clone() } else { source.parent().unwrap().join(path) };
            let fault = match target.canonicalize() {
                Err(_) => "no such file",
                Ok(target) if page.path.starts_with("docs/") && !target.starts_with(&book) => {
                    "outside of the book; name the path in backquotes"
                }
                Ok(target)
                    if !anchor.is_empty()
                        && !anchors(&fs::read_to_string(&target).unwrap_or_default()).contains(anchor) =>
                {
                    "no such heading"
                }
                Ok(_) => continue,
            };
            broken.push(format!("{}: {link}: {fault}", page.path));
        }
    }
    report("links must lead to existing pages and headings", &broken);
}

#[test]
fn every_page_of_the_book_is_in_the_summary() {
    let listed = links(&document("docs/SUMMARY.md"));
    let names = pages().into_iter().filter_map(|page| page.path.strip_prefix("docs/").map(str::to_owned));
    let missing: Vec<String> = names.filter(|name| name != "SUMMARY.md" && !listed.contains(name)).collect();
    report("docs/SUMMARY.md lists each page of docs/", &missing);
}

#[test]
fn every_rust_block_is_a_doctest() {
    let registered = document("tests/guide/src/lib.rs");
    let mut faults = Vec::new();
    for page in pages().into_iter().filter(|page| page.path != PIPELINE) {
        for (fence, code) in fenced(&page.text).filter(|(fence, _)| says(fence, "rust")) {
            if !registered.contains(&format!("\"../../../{}\"", page.path)) {
                faults.push(format!("{}: add the page to tests/guide/src/lib.rs", page.path));
            }
            if says(fence, "ignore") {
                faults.push(format!("{}: a block is ignored", page.path));
            }
            let has_entities = code.contains("#[remote(entity") || code.contains("#[remote(durable");
            if has_entities && !says(fence, "standalone_crate") {
                faults.push(format!("{}: an entity class needs the fence `rust,standalone_crate`", page.path));
            }
        }
    }
    faults.dedup();
    report("each Rust block is a doctest", &faults);
}

/// The parts of `text` in backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The names of all test functions.
fn test_names() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for file in rust_files() {
        let lines: Vec<&str> = file.text.lines().map(str::trim).collect();
        let uses_both = file.text.contains("both! {");
        for (at, line) in lines.iter().enumerate() {
            let function = line.trim_start_matches("pub ").trim_start_matches("async ").strip_prefix("fn ");
            let attributes =
                lines[..at].iter().rev().take_while(|line| line.starts_with("#[") || line.starts_with("//"));
            // The macros `both!` and `on_each_database!` make tests of the functions with these parameters.
            let is_in_both =
                (uses_both && line.ends_with("rt: Runtime) {")) || line.ends_with("(database: &Database) {");
            if is_in_both || attributes.into_iter().any(|line| line.starts_with("#[") && says(line, "test")) {
                names.extend(function.and_then(|rest| rest.split(['(', '<']).next()).map(str::to_owned));
            }
        }
    }
    names
}

#[test]
fn every_test_that_a_guarantee_names_exists() {
    let tests = test_names();
    let mut missing = Vec::new();
    let mut named = 0;
    for file in rust_files() {
        for (at, _) in file.text.match_indices(concat!("// Also ", "tested by ")) {
            let (list, _) = file.text[at..].split_once(".\n").unwrap();
            for name in quoted(list) {
                named += 1;
                if !tests.contains(name) {
                    missing.push(format!("{}: no test `{name}`", file.path));
                }
            }
        }
    }
    assert!(named > 100, "the guarantees were not found");
    report("a guarantee must name existing tests", &missing);
}

#[test]
fn every_path_named_in_the_documents_exists() {
    let mut missing = Vec::new();
    for File { path: name, text } in pages() {
        for path in quoted(&text).filter(|path| path.contains('/') && !path.contains([' ', '\n', '*', '<', '{', ':'])) {
            let ours = SOURCES.iter().chain(&OTHER_FOLDERS).any(|top| path.starts_with(&format!("{top}/")));
            // `COMMIT` is a placeholder for the name of a release.
            if ours && !says(path, "COMMIT") && !root().join(path).exists() {
                missing.push(format!("{name}: `{path}`"));
            }
        }
    }
    report("documents must name existing files", &missing);
}

#[test]
fn every_crate_of_the_runtime_is_in_the_code_map() {
    let map = document("docs/design/code-map.md");
    let named: BTreeSet<&str> = quoted(&map).collect();
    let roots = rust_files().into_iter().filter_map(|file| file.path.strip_suffix("src/lib.rs").map(str::to_owned));
    let is_of_runtime = |folder: &String| ["actors/", "gcs/", "macros/"].iter().any(|top| folder.starts_with(top));
    let missing: Vec<String> = roots.filter(is_of_runtime).filter(|folder| !named.contains(folder.as_str())).collect();
    report("the code map in docs/design/code-map.md has a line for each crate", &missing);
}

#[test]
fn the_guide_shows_the_quickstart_as_it_is() {
    let page = document("docs/guide/from-ray.md");
    let example = document("examples/quickstart.rs");
    let code: Vec<&str> = example.lines().skip_while(|line| line.is_empty() || line.starts_with("//!")).collect();
    let shown = page.contains(&format!("```rust\n{}\n```", code.join("\n")));
    assert!(shown, "docs/guide/from-ray.md differs from examples/quickstart.rs; copy it over, without its header");
}

#[test]
fn the_pipeline_of_the_guide_has_the_lines_of_its_example() {
    let page = document(PIPELINE);
    let example = document("examples/flights/src/main.rs");
    let lines: BTreeSet<&str> = example.lines().map(str::trim).collect();
    let shown = blocks(&page, "rust,ignore").into_iter().flat_map(str::lines).map(str::trim);
    let missing: Vec<String> = shown.filter(|line| !lines.contains(line)).map(str::to_owned).collect();
    report("examples/flights lacks these lines of the guide", &missing);
}

/// The contents of the code blocks of this language.
fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    fenced(text).filter(|(fence, _)| *fence == language).map(|(_, code)| code).collect()
}

#[test]
fn the_readme_lists_the_crates_of_its_first_example() {
    let readme = document("README.md");
    let example = blocks(&readme, "rust")[0];
    let dependencies = blocks(&readme, "toml")[0];
    let crates = example.match_indices("::").filter_map(|(at, _)| {
        let start = example[..at].rfind(|c: char| !c.is_alphanumeric() && c != '_').map_or(0, |before| before + 1);
        let name = &example[start..at];
        (name.starts_with(char::is_lowercase) && !example[..start].ends_with("::")).then_some(name)
    });
    let crates: BTreeSet<&str> = crates.filter(|name| !matches!(*name, "std" | "crate" | "self" | "super")).collect();
    assert!(crates.contains("actinic_supervise"), "the crates were not found: {crates:?}");
    let listed = |name: &str| dependencies.lines().any(|line| line.replace('-', "_").starts_with(&format!("{name} =")));
    let missing: Vec<String> = crates.into_iter().filter(|name| !listed(name)).map(str::to_owned).collect();
    report("the README's dependencies lack crates of its first example", &missing);
}

#[test]
fn documented_builds_work_without_libclang() {
    let mut found = Vec::new();
    for File { path: name, text } in pages() {
        for block in blocks(&text, "sh").into_iter().filter(|block| !block.contains("make setup")) {
            let builds = block.lines().filter(|line| line.contains("cargo ") && line.contains("-p actinic "));
            let unprepared = builds.filter(|line| !line.contains("--no-default-features"));
            found.extend(unprepared.map(|line| format!("{name}: {line}")));
        }
    }
    report("a build with RocksDB needs `make setup` before it; others need `--no-default-features`", &found);
}

#[test]
fn the_readme_lists_each_example() {
    let readme = document("README.md");
    let table = readme.split("\n## ").find(|part| part.starts_with("Examples")).expect("the section Examples");
    let listed: BTreeSet<&str> = table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    let mut files = Vec::new();
    collect(&root().join("examples"), &[".rs"], &mut files);
    let names = files.iter().filter_map(|file| file.path.strip_prefix("examples/")?.strip_suffix(".rs"));
    let names = names.map(|name| name.strip_suffix("/src/main").unwrap_or(name));
    let present: BTreeSet<&str> = names.filter(|name| !name.contains('/')).collect();
    let differ: Vec<String> = listed.symmetric_difference(&present).map(|name| (*name).to_owned()).collect();
    report("the README's table of examples and the folder differ in", &differ);
}
