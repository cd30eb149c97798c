//! Decides which errors were written for web clients. The text of any other error may name a server or a password.

use std::{borrow::Cow, error::Error};

use super::opaque::OpaqueError;

type AnyError = dyn Error + Send + Sync;

/// An error type that `public_error!` has named, collected at link time.
pub struct PublicErrorType {
    /// The name of the type, if all its values are public.
    pub name: Option<fn() -> &'static str>,
    /// Whether a value has this type, and is public.
    pub admits: fn(&AnyError) -> bool,
}

inventory::collect!(PublicErrorType);

impl PublicErrorType {
    /// Whether each value of `E` is public. This is for code in which `E` only implements `Display`.
    #[must_use]
    pub fn includes<E>() -> bool {
        use std::any::type_name;
        let texts = [type_name::<String>(), type_name::<&str>(), type_name::<Box<str>>(), type_name::<Cow<'_, str>>()];
        let mut named = inventory::iter::<Self>.into_iter().filter_map(|public| public.name);
        texts.contains(&type_name::<E>()) || named.any(|name| name() == type_name::<E>())
    }
}

/// Runs user code.
pub(super) fn is_public(error: &AnyError) -> bool {
    if error.is::<OpaqueError>() {
        return false;
    }
    inventory::iter::<PublicErrorType>.into_iter().any(|public| (public.admits)(error)) || is_plain_text(error)
}

/// The standard library boxes a text as a private type. That type shows in its `Debug`, which is that of a string.
fn is_plain_text(error: &AnyError) -> bool {
    format!("{error:?}") == format!("{:?}", error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_text_is_public_by_itself() {
        assert!(is_public(&*Box::<AnyError>::from("sold \"out\"")));
        assert!(!is_public(&std::io::Error::other("db-7")));
        assert!(!is_public(&OpaqueError::of_text("db-7".to_owned())));
        assert!(PublicErrorType::includes::<&'static str>() && !PublicErrorType::includes::<std::io::Error>());
    }
}
