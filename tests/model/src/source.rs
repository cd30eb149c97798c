//! Items of the library as text, for printed programs.

use std::collections::BTreeSet;

const LIBRARY: &str = concat!(
    include_str!("library.rs"),
    "\n",
    include_str!("library/situations.rs"),
    "\n",
    include_str!("library/handovers.rs"),
    "\n",
    include_str!("library/bursts.rs")
);

/// The items with these names, in the order of the library.
pub(crate) fn items(names: &BTreeSet<&str>) -> String {
    let mut items: Vec<String> = Vec::new();
    for part in LIBRARY.split("\n\n").map(str::trim_end) {
        match items.last_mut() {
            // A blank line within an item.
            Some(last) if part.starts_with(' ') => *last += &format!("\n\n{part}"),
            _ => items.push(part.to_owned()),
        }
    }
    let is_wanted = |item: &&String| {
        let head = item.lines().find(|line| !line.starts_with(['#', '/', ' '])).unwrap_or_default();
        let words = head.split(|c: char| !c.is_alphanumeric() && c != '_');
        let name = words.skip_while(|word| !["fn", "struct", "enum", "impl"].contains(word)).nth(1);
        name.is_some_and(|name| names.contains(name))
    };
    items.iter().filter(is_wanted).map(|item| format!("{}\n\n", item.replace("pub(crate) ", ""))).collect()
}
