//! Proves once that a large struct is `Send` and `Sync`.
//!
//! The engine's types refer to thousands of other types, in cycles. Without an explicit impl, rustc walks all of them again for nearly
//! every handle, closure and future, even in the programs of users. That would take half of the compile time of those programs.

/// Implements `Send` and `Sync` for a struct. The macro compiles only if all fields are listed, and each field has both traits.
///
/// ```
/// struct Counter { name: String, count: std::sync::atomic::AtomicU64 }
/// actinic_actors_base::thread_safe!(Counter { name, count });
/// ```
///
/// ```compile_fail,E0277
/// struct Counter { name: String, count: std::cell::Cell<u64> }
/// actinic_actors_base::thread_safe!(Counter { name, count });
/// ```
///
/// ```compile_fail
/// struct Counter { name: String, count: std::cell::Cell<u64> }
/// actinic_actors_base::thread_safe!(Counter { name });
/// ```
#[macro_export]
#[doc(hidden)]
macro_rules! thread_safe {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        const _: fn($name) = |value| {
            fn check<T: ::core::marker::Send + ::core::marker::Sync>(_field: &T) {}
            let $name { $($field),+ } = &value;
            $(check($field);)+
        };
        // SAFETY: the pattern above names each field, and each is checked. That is the rule by which rustc derives both traits.
        #[allow(unsafe_code)]
        unsafe impl ::core::marker::Send for $name {}
        // SAFETY: as above.
        #[allow(unsafe_code)]
        unsafe impl ::core::marker::Sync for $name {}
    };
}
