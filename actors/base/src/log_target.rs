//! The public paths of modules, as `actinic-actors` or `actinic` exports them. Log targets and names use these paths.
//!
//! Neither a program's log filter, such as `actinic_actors::node=debug`, nor an id may depend on the crate that contains the module.

/// `log!(warn, ..)` is `tracing::warn!(..)` with the exported path of the current module as its target.
#[macro_export]
macro_rules! log {
    ($level:ident, $($event:tt)+) => {
        ::tracing::$level!(target: $crate::log_target!(), $($event)+)
    };
}

/// The target of the current module, as a constant.
#[macro_export]
macro_rules! log_target {
    () => {
        $crate::exported_path!(module_path!())
    };
}

/// Replaces the crate name in a constant path with the name of the crate that exports the path.
#[macro_export]
macro_rules! exported_path {
    ($path:expr) => {{
        const PATH: &str = $path;
        const EXPORTED: &str = $crate::log_target::text(&$crate::log_target::padded::<{ PATH.len() }>(PATH));
        EXPORTED
    }};
}

const fn starts_with_ignoring_case(text: &str, start: &str) -> bool {
    match text.as_bytes().split_at_checked(start.len()) {
        Some((first, _)) => first.eq_ignore_ascii_case(start.as_bytes()),
        None => false,
    }
}

/// The name under which the crate of a path is exported, and the rest of the path. For any other crate: no name, and the whole path.
const fn split(path: &str) -> (&str, &[u8]) {
    let exported = if starts_with_ignoring_case(path, "actinic_core") {
        "actinic"
    } else if starts_with_ignoring_case(path, "actinic_actors") {
        "actinic_actors"
    } else {
        return ("", path.as_bytes());
    };
    // Skips the name of the crate.
    let mut rest = path.as_bytes();
    while let [b'_' | b'a'..=b'z', later @ ..] = rest {
        rest = later;
    }
    (exported, rest)
}

/// The exported form of `path`, padded with spaces to the length of `path`.
#[must_use]
pub const fn padded<const LEN: usize>(path: &str) -> [u8; LEN] {
    let (name, module) = split(path);
    let mut bytes = [b' '; LEN];
    let (name_bytes, rest) = bytes.split_at_mut(name.len());
    let (module_bytes, _padding) = rest.split_at_mut(module.len());
    name_bytes.copy_from_slice(name.as_bytes());
    module_bytes.copy_from_slice(module);
    bytes
}

#[must_use]
pub const fn text(padded: &[u8]) -> &str {
    let Ok(text) = std::str::from_utf8(padded) else { panic!("invariant: a path is cut between its characters") };
    text.trim_ascii_end()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_target_is_the_exported_path_of_its_module() {
        assert_eq!(log_target!(), "actinic_actors::log_target::tests");
        assert_eq!(exported_path!("actinic_core::util::Queue"), "actinic::util::Queue");
        assert_eq!(exported_path!("shop::Cart"), "shop::Cart");
    }
}
