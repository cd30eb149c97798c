//! The key under which a run stores a step: `KIND NAME NUMBER`, or `KIND NAME SCOPE#NUMBER` if the program gave the step a key.
//!
//! The number counts the steps with the same kind, name and scope, from 1. A name can contain spaces, and a scope cannot.

/// A key without its number.
#[must_use]
pub fn stem(kind: &str, name: &str, scope: &str) -> String {
    if scope.is_empty() {
        format!("{kind} {name} ")
    } else {
        format!("{kind} {name} {scope}#")
    }
}

/// Returns the scope that results when the program gives steps the key `key` inside the scope `outer`.
#[must_use]
pub fn scope_within(outer: &str, key: &str) -> String {
    let escaped = key.replace('%', "%25").replace(' ', "%20").replace('/', "%2F");
    format!("{outer}/{escaped}")
}

/// The keys that the program gave to a step, the outermost first.
#[must_use]
pub fn keys_of(step: &str) -> Vec<String> {
    let Some((_, last)) = step.rsplit_once(' ') else { return Vec::new() };
    let Some((scope, _)) = last.rsplit_once('#') else { return Vec::new() };
    let unescape = |key: &str| key.replace("%2F", "/").replace("%20", " ").replace("%25", "%");
    // A scope begins with `/`, so its first part is empty.
    scope.split('/').skip(1).map(unescape).collect()
}

#[must_use]
pub fn kind_and_name(step: &str) -> (&str, &str) {
    let (kind, rest) = step.split_once(' ').unwrap_or_default();
    let (name, _) = rest.rsplit_once(' ').unwrap_or_default();
    (kind, name)
}

#[must_use]
pub fn has_effects(step: &str) -> bool {
    let (kind, _) = kind_and_name(step);
    matches!(kind, "run" | "child")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_is_a_key() {
        let keys = ["", "a b", "7#1", "%2F/%20"];
        let scope = keys.iter().fold(String::new(), |outer, key| scope_within(&outer, key));
        let step = stem("run", "send mail", &scope) + "12";
        assert_eq!(kind_and_name(&step), ("run", "send mail"));
        assert_eq!(keys_of(&step), keys);
        assert!(keys_of("run a#b/c 1").is_empty());
    }
}
