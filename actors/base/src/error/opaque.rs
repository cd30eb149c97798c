//! *Opaque errors*, such as those of `anyhow` and `eyre`, which can contain an error of any type.
//!
//! When such an error converts itself into a `Box<dyn Error>`, the box hides the type of the contained error.

use std::{error::Error, fmt, marker::PhantomData};

type AnyError = dyn Error + Send + Sync;

pub(super) struct OpaqueError(Box<dyn AsRef<AnyError> + Send + Sync>);

impl OpaqueError {
    pub(super) fn of_text(text: String) -> Self {
        Self(Box::new(Box::<AnyError>::from(text)))
    }

    fn inner(&self) -> &AnyError {
        (*self.0).as_ref()
    }
}

impl fmt::Debug for OpaqueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.inner(), f)
    }
}

impl fmt::Display for OpaqueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.inner(), f)
    }
}

impl Error for OpaqueError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.inner().source()
    }
}

/// The values that a downcast can find: `error` itself, or the whole chain of an opaque error.
pub(super) fn typed_parts(error: &AnyError) -> impl Iterator<Item = &(dyn Error + 'static)> {
    let opaque = error.downcast_ref::<OpaqueError>();
    let is_opaque = opaque.is_some();
    let outermost: &(dyn Error + 'static) = match opaque {
        Some(opaque) => opaque.inner(),
        None => error,
    };
    let parts = std::iter::successors(Some(outermost), move |part| if is_opaque { (*part).source() } else { None });
    parts.take(1 + super::SOURCES_MAX)
}

/// Boxes an error of the type `E`. Method resolution picks the inherent `box_error` for opaque errors, and the trait's for all others.
pub struct ErrorBoxer<E>(PhantomData<E>);

impl<E> ErrorBoxer<E> {
    #[inline]
    pub fn of(_error: &E) -> Self {
        Self(PhantomData)
    }
}

// This impl is for opaque errors. A `Box` or an `Arc` implements only one of the two `AsRef`s, so it does not match.
impl<E: AsRef<AnyError> + AsRef<dyn Error> + Send + Sync + 'static> ErrorBoxer<E> {
    pub fn box_error(self, error: E) -> Box<AnyError> {
        Box::new(OpaqueError(Box::new(error)))
    }
}

/// Provides `box_error` for all errors that are not opaque.
pub trait BoxesAnyError: Sized {
    #[inline]
    fn box_error(self, error: impl Into<Box<AnyError>>) -> Box<AnyError> {
        error.into()
    }
}

impl<E> BoxesAnyError for ErrorBoxer<E> {}
