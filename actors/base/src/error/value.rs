//! The error values that remote functions return, kept for `downcast_ref`.
//!
//! Within a process the value is kept unchanged. It is sent to other processes if its type supports serde and is the error type of
//! a remote function, or if it is an `io::Error`. Otherwise only its text is sent.
//!
//! Invariant: panics in the error type's own code are caught. That code never runs while the receiving process handles a message.

use std::{
    error::Error,
    io,
    marker::PhantomData,
    sync::{Arc, Once, OnceLock},
};

use serde::{de::DeserializeOwned, Deserialize, Deserializer, Serialize, Serializer};

use super::{
    opaque::{typed_parts, OpaqueError},
    public,
};
use crate::{data::codec, panics, report, sorted::SortedMap, type_names::type_name};

type AnyError = dyn Error + Send + Sync;

/// The maximum size of an encoded value. Errors are messages between processes, not objects.
const ENCODED_BYTES_MAX: usize = 256 << 10;

/// The error type of a remote function, collected at link time.
pub struct RegisteredError {
    /// The codec. `None` if the type does not support serde.
    pub codec: fn() -> Option<ErrorCodec>,
}

inventory::collect!(RegisteredError);

/// Encodes an error. Returns `None` for a value of another type.
type EncodeError = fn(&(dyn Error + 'static)) -> Option<Result<Vec<u8>, codec::CodecError>>;

/// Encodes and decodes an error type.
pub struct ErrorCodec {
    type_name: &'static str,
    encode: EncodeError,
    decode: fn(&[u8]) -> Option<Box<AnyError>>,
    warning: Once,
}

impl ErrorCodec {
    /// The codec of `E`.
    #[must_use]
    pub fn of<E: Error + Serialize + DeserializeOwned + Send + Sync + 'static>() -> Self {
        Self {
            type_name: type_name::<E>(),
            encode: |error| error.downcast_ref::<E>().map(codec::to_vec),
            decode: |bytes| {
                let error = codec::from_slice::<E>(bytes).ok()?;
                Some(Box::new(error))
            },
            warning: Once::new(),
        }
    }

    /// The codec of `io::Error`, which lacks serde. It keeps the kind, the code of the system and the text.
    fn of_io() -> Self {
        Self {
            type_name: type_name::<io::Error>(),
            encode: |error| {
                let error = error.downcast_ref::<io::Error>()?;
                Some(codec::to_vec(&(error.raw_os_error(), format!("{:?}", error.kind()), error.to_string())))
            },
            decode: |bytes| {
                let (code, kind, text) = codec::from_slice::<(Option<i32>, String, String)>(bytes).ok()?;
                let error = code.map_or_else(|| io::Error::new(io_kind(&kind), text), io::Error::from_raw_os_error);
                Some(Box::new(error))
            },
            warning: Once::new(),
        }
    }

    /// `None` if the error has another type, or cannot be sent. `prefix` is put before the type name in the result.
    fn try_encode(&self, error: &(dyn Error + 'static), prefix: &str) -> Option<Encoded> {
        let encoded = (self.encode)(error)?;
        match encoded {
            Ok(bytes) if bytes.len() <= ENCODED_BYTES_MAX => {
                return Some(Encoded { type_name: [prefix, self.type_name].concat(), bytes });
            }
            Ok(_) => self.warn(&format!("it has over {ENCODED_BYTES_MAX} bytes")),
            Err(error) => self.warn(&error.to_string()),
        }
        None
    }

    /// Warns once that this type is sent as text only. The warning is printed rather than logged: a worker has no `tracing` subscriber,
    /// but the worker's error output appears at the driver.
    fn warn(&self, why: &str) {
        self.warning.call_once(|| {
            eprintln!(
                "actinic: an error of the type {} reaches other processes as text only, so `downcast_ref` fails there \
                 ({why}); return references and large values in a result instead",
                self.type_name
            );
        });
    }
}

/// The kind with this name. The codes of the system give most kinds.
fn io_kind(name: &str) -> io::ErrorKind {
    use io::ErrorKind::{InvalidData, Other, UnexpectedEof, WriteZero};
    const CODES_MAX: i32 = 255;
    let of_system = (1..=CODES_MAX).map(|code| io::Error::from_raw_os_error(code).kind());
    [InvalidData, UnexpectedEof, WriteZero]
        .into_iter()
        .chain(of_system)
        .find(|kind| format!("{kind:?}") == name)
        .unwrap_or(Other)
}

/// Detects at compile time whether `E` supports serde, by the order of method resolution.
pub struct ErrorProbe<E>(PhantomData<fn() -> E>);

impl<E> ErrorProbe<E> {
    #[must_use]
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

/// Error types that can be sent.
pub trait Portable {
    /// The codec of the type.
    fn codec(&self) -> Option<ErrorCodec>;
}

impl<E: Error + Serialize + DeserializeOwned + Send + Sync + 'static> Portable for ErrorProbe<E> {
    fn codec(&self) -> Option<ErrorCodec> {
        Some(ErrorCodec::of::<E>())
    }
}

/// Error types of which only the text is sent.
pub trait TextOnly {
    /// Always `None`.
    fn codec(&self) -> Option<ErrorCodec> {
        None
    }
}

impl<E> TextOnly for &ErrorProbe<E> {}

/// The error type of a `Result`.
pub trait ErrorOf {
    type Error;
}

impl<T, E> ErrorOf for Result<T, E> {
    type Error = E;
}

fn codecs() -> &'static SortedMap<&'static str, ErrorCodec> {
    static CODECS: OnceLock<SortedMap<&'static str, ErrorCodec>> = OnceLock::new();
    CODECS.get_or_init(|| {
        let codecs = inventory::iter::<RegisteredError>.into_iter().filter_map(|registered| (registered.codec)());
        codecs.chain([ErrorCodec::of_io()]).map(|codec| (codec.type_name, codec)).collect()
    })
}

/// The prefix of the type name of an encoded opaque error. The name after the prefix is empty if no part of the error can be encoded.
const OPAQUE: &str = "opaque ";
/// As [`OPAQUE`], for any other error that is not [`public`].
const PRIVATE: &str = "private ";

/// An encoded error value.
#[derive(Clone, Serialize, Deserialize)]
struct Encoded {
    type_name: String,
    bytes: Vec<u8>,
}

/// An error value, plain or encoded. Each form is computed from the other when it is first needed.
pub(super) struct ErrorValue {
    value: OnceLock<Option<Box<AnyError>>>,
    encoded: OnceLock<Option<Encoded>>,
}

impl ErrorValue {
    pub(super) fn new(error: Box<AnyError>) -> Arc<Self> {
        Arc::new(Self { value: OnceLock::from(Some(error)), encoded: OnceLock::new() })
    }

    pub(super) fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        let value = self.value.get_or_init(|| self.encoded_form()?.decode()).as_deref();
        self.warn_if_unregistered(value, type_name::<E>());
        typed_parts(value?).find_map(|part| part.downcast_ref::<E>())
    }

    /// The plain value, if it exists already.
    fn plain_form(&self) -> Option<&AnyError> {
        self.value.get()?.as_deref()
    }

    /// The encoded value, if it exists already.
    fn encoded_form(&self) -> Option<&Encoded> {
        self.encoded.get()?.as_ref()
    }

    /// Warns if an opaque error comes from another process, and `downcast_ref` cannot find the type `sought` because it has no codec.
    fn warn_if_unregistered(&self, value: Option<&AnyError>, sought: &str) {
        let is_original = value.is_some_and(|value| value.is::<OpaqueError>());
        let was_sent = self.is_opaque() && !is_original;
        let needs_registration = was_sent && !codecs().contains_key(sought) && !report::is_built_in(sought);
        if needs_registration {
            report::warn_once(&format!("`downcast_ref` cannot find `{sought}` in an error from another process; add `actinic::register_error!` for it"));
        }
    }

    pub(super) fn is_opaque(&self) -> bool {
        if self.plain_form().is_some_and(|value| value.is::<OpaqueError>()) {
            return true;
        }
        self.encoded_form().is_some_and(|encoded| encoded.type_name.starts_with(OPAQUE))
    }

    pub(super) fn is_public(&self) -> bool {
        match self.encoded.get() {
            Some(Some(Encoded { type_name, .. })) => !type_name.starts_with(OPAQUE) && !type_name.starts_with(PRIVATE),
            Some(None) => true,
            None => self.plain_form().is_some_and(|value| prefix_of(value).is_empty()),
        }
    }

    pub(super) fn encode(&self) {
        self.encoded.get_or_init(|| {
            let value = self.plain_form()?;
            let prefix = prefix_of(value);
            match panics::catch(|| encode_first_part(value, prefix)) {
                Ok(Some(encoded)) => Some(encoded),
                _ if prefix.is_empty() => None,
                _ => Some(Encoded { type_name: prefix.to_owned(), bytes: Vec::new() }),
            }
        });
    }
}

fn prefix_of(error: &AnyError) -> &'static str {
    if error.is::<OpaqueError>() {
        OPAQUE
    } else if panics::catch(|| public::is_public(error)).unwrap_or(false) {
        ""
    } else {
        PRIVATE
    }
}

/// Encodes the first part of `error` that a registered codec accepts.
fn encode_first_part(error: &AnyError, prefix: &str) -> Option<Encoded> {
    for part in typed_parts(error) {
        for codec in codecs().values() {
            if let Some(encoded) = codec.try_encode(part, prefix) {
                return Some(encoded);
            }
        }
    }
    None
}

impl Encoded {
    fn decode(&self) -> Option<Box<AnyError>> {
        let codec = codecs().get(self.type_name.trim_start_matches(OPAQUE).trim_start_matches(PRIVATE))?;
        panics::catch(|| (codec.decode)(&self.bytes)).ok().flatten()
    }
}

impl Drop for ErrorValue {
    fn drop(&mut self) {
        panics::contain_drop(self.value.take());
    }
}

impl Serialize for ErrorValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encode();
        self.encoded_form().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ErrorValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Option::<Encoded>::deserialize(deserializer)?;
        Ok(Self { value: OnceLock::new(), encoded: OnceLock::from(encoded) })
    }
}
