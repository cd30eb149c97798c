//! Values that an executable contains only if it has code that requires them.
//!
//! A process looks up its role and its classes before `main`. A plain reference from that lookup would link the whole node into each
//! program. So a pointer to each such value lies in a linker section of its own, and the lookup finds it through the bounds of the
//! section. Only `require` refers to the pointer. LLD drops the pointer and the value if no reachable code calls `require`. Other
//! linkers and systems keep them, which only makes the executable larger.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicPtr, Ordering};

/// Defines a type with the functions `require()` and `get()` for a constant value. `$section` must be a unique C identifier.
#[macro_export]
macro_rules! linked_on_use {
    ($(#[$doc:meta])* $vis:vis $name:ident in $section:literal: $kind:ty = $value:expr) => {
        $(#[$doc])*
        $vis struct $name;

        #[allow(unsafe_code)]
        const _: () = {
            use ::std::{ptr, sync::atomic::AtomicPtr};

            static VALUE: $kind = $value;
            // SAFETY: the section holds only these two pointers.
            #[cfg_attr(target_os = "linux", unsafe(link_section = $section))]
            static ENTRY: AtomicPtr<$kind> = AtomicPtr::new(ptr::from_ref(&VALUE).cast_mut());
            // SAFETY: as above. `EMPTY` makes the section exist in each executable.
            #[cfg_attr(target_os = "linux", unsafe(link_section = $section))]
            #[used]
            static EMPTY: AtomicPtr<$kind> = AtomicPtr::new(ptr::null_mut());

            impl $name {
                $vis fn require() {
                    ::std::hint::black_box(&ENTRY);
                }

                #[cfg(target_os = "linux")]
                $vis fn get() -> Option<&'static $kind> {
                    unsafe extern "C" {
                        #[link_name = concat!("__start_", $section)]
                        static START: [usize; 0];
                        #[link_name = concat!("__stop_", $section)]
                        static STOP: [usize; 0];
                    }
                    // SAFETY: the linker puts these symbols around the section.
                    unsafe { $crate::linked_on_use::find(&raw const START as usize, &raw const STOP as usize) }
                }

                #[cfg(not(target_os = "linux"))]
                $vis fn get() -> Option<&'static $kind> {
                    Some(&VALUE)
                }
            }
        };
    };
}

/// The value behind the first non-null pointer in the table from `start` to `stop`.
///
/// # Safety
/// The addresses must enclose a table of `AtomicPtr<T>`, each of which is null or points to a static.
#[must_use]
pub unsafe fn find<T>(start: usize, stop: usize) -> Option<&'static T> {
    // SAFETY: the caller guarantees both the table and its contents.
    let value_at = |at| unsafe { (*(at as *const AtomicPtr<T>)).load(Ordering::Relaxed).as_ref() };
    (start..stop).step_by(size_of::<usize>()).find_map(value_at)
}
