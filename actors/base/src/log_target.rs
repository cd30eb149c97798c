//! Log events with the path under which `actinic-actors` exports their module.
//!
//! A program's filter, such as `actinic_actors::node=debug`, must not depend on the crate that contains the module.

/// `log!(warn, ..)` is `tracing::warn!(..)` with that target.
#[macro_export]
macro_rules! log {
    ($level:ident, $($event:tt)+) => {
        ::tracing::$level!(target: $crate::log_target!(), $($event)+)
    };
}

/// The target of the current module, as a constant.
#[macro_export]
macro_rules! log_target {
    () => {{
        const PATH: &str = module_path!();
        const TARGET: &str = $crate::log_target::text(&$crate::log_target::padded::<{ PATH.len() }>(PATH));
        TARGET
    }};
}

/// `path`, with `actinic_actors` as the name of its crate, and spaces up to its former length.
#[must_use]
pub const fn padded<const LEN: usize>(path: &str) -> [u8; LEN] {
    let (engine, mut module) = path.as_bytes().split_at("actinic_actors".len());
    while let [b'_' | b'a'..=b'z', rest @ ..] = module {
        module = rest;
    }
    let mut bytes = [b' '; LEN];
    let (start, rest) = bytes.split_at_mut(engine.len());
    start.copy_from_slice(engine);
    rest.split_at_mut(module.len()).0.copy_from_slice(module);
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
    }
}
