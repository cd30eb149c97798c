//! Person words: software is named by its component, not by a pronoun for people.

use super::{collect, document, report, root, rust_files, says, File};

/// Words for people. Joined here from two parts, so that this file has none.
const WORDS: [&str; 16] = [
    concat!("w", "ho"),
    concat!("w", "hom"),
    concat!("w", "hose"),
    concat!("w", "hoever"),
    concat!("w", "homever"),
    concat!("h", "e"),
    concat!("h", "im"),
    concat!("h", "is"),
    concat!("sh", "e"),
    concat!("h", "er"),
    concat!("no", "body"),
    concat!("some", "body"),
    concat!("any", "body"),
    concat!("every", "body"),
    concat!("some", "one"),
    concat!("every", "one"),
];

#[test]
fn no_text_has_person_words() {
    let mut files = rust_files();
    for folder in ["docs", "scripts", "benches"] {
        collect(&root().join(folder), &[".md", ".sh"], &mut files);
    }
    for path in ["README.md", "CHANGELOG.md", "Cargo.toml", "Makefile"] {
        files.push(File { path: path.to_owned(), text: document(path) });
    }
    let mut faults = Vec::new();
    for file in &files {
        for (at, line) in file.text.lines().enumerate() {
            let line = line.to_lowercase().replace('_', " ");
            let found = WORDS.iter().filter(|word| says(&line, word));
            faults.extend(found.map(|word| format!("{}:{}: {word}", file.path, at + 1)));
        }
    }
    report("name the component instead of a person", &faults);
}
