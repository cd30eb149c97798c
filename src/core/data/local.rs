//! Arguments and results that stay in their process: pools, channels, shared settings.

use std::{any::Any, fmt, ops::Deref, sync::Arc};

use actinic_actors::{data::codec, runtime::references::LocalValue};
use parking_lot::Mutex;
use serde::{de, ser, Deserialize, Deserializer, Serialize, Serializer};

/// A shared value that needs no `Serialize` and no `Clone`. It can be an argument or a result within one process.
///
/// An actor with a `Local` or a [`LocalOnce`] parameter in its constructor lives in the process that creates it, also on a cluster. The
/// option `in_process(true)` has the same effect. A call that would take a `Local` to another process fails with the error `Codec`.
///
/// ```
/// use std::sync::mpsc;
///
/// use actinic::prelude::*;
///
/// #[remote]
/// struct Echo {
///     out: Local<mpsc::Sender<String>>,
/// }
///
/// #[remote]
/// impl Echo {
///     fn new(out: Local<mpsc::Sender<String>>) -> Self {
///         Self { out }
///     }
///
///     fn say(&self, text: String) -> bool {
///         self.out.send(text).is_ok()
///     }
/// }
///
/// let _rt = Runtime::init()?;
/// let (sender, receiver) = mpsc::channel();
/// Echo::remote(Local::new(sender)).say("hello");
/// assert_eq!(receiver.recv().unwrap(), "hello");
/// # Ok::<(), actinic::Error>(())
/// ```
pub struct Local<T: ?Sized>(Arc<T>);

impl<T> Local<T> {
    /// Wraps a value. `Local::from` wraps an existing `Arc`, also one of a trait object.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T: ?Sized> Local<T> {
    /// The shared value.
    #[must_use]
    pub fn into_arc(self) -> Arc<T> {
        self.0
    }
}

impl<T: ?Sized> From<Arc<T>> for Local<T> {
    fn from(value: Arc<T>) -> Self {
        Self(value)
    }
}

impl<T: ?Sized> Clone for Local<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> Deref for Local<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: ?Sized> fmt::Debug for Local<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Local<{}>", std::any::type_name::<T>())
    }
}

impl<T: ?Sized + Send + Sync + 'static> Serialize for Local<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let type_name = std::any::type_name::<Self>();
        let local = LocalValue { type_name, value: Arc::new(self.clone()) };
        let Some(index) = codec::encode_ref(Arc::new(local)) else {
            return Err(ser::Error::custom(format_args!(
                "a {type_name} exists only in its process, and cannot be stored"
            )));
        };
        codec::RefIndex(index).serialize(serializer)
    }
}

impl<'de, T: ?Sized + Send + Sync + 'static> Deserialize<'de> for Local<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let codec::RefIndex(index) = Deserialize::deserialize(deserializer)?;
        let downcast = |any: Arc<dyn Any + Send + Sync>| {
            let local = any.downcast_ref::<LocalValue>()?;
            local.value.downcast_ref().cloned()
        };
        let local = codec::decode_ref(index).and_then(downcast);
        local.ok_or_else(|| de::Error::custom("a Local value has left its process"))
    }
}

/// Like [`Local`], but for a value that only one receiver takes, such as the receiving end of a channel. The value needs only `Send`.
///
/// ```
/// use actinic::prelude::*;
/// use tokio::sync::oneshot;
///
/// #[remote]
/// async fn receive(channel: LocalOnce<oneshot::Receiver<u32>>) -> Option<u32> {
///     channel.take()?.await.ok()
/// }
///
/// let rt = Runtime::init()?;
/// let (sender, receiver) = oneshot::channel();
/// let result = receive.remote(LocalOnce::new(receiver));
/// sender.send(7).unwrap();
/// assert_eq!(rt.get(result)?, Some(7));
/// # Ok::<(), actinic::Error>(())
/// ```
pub struct LocalOnce<T>(Local<Mutex<Option<T>>>);

impl<T> LocalOnce<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Self {
        Self(Local::new(Mutex::new(Some(value))))
    }

    /// Takes the value. `None` if it was taken before: by another reader, an earlier attempt, or an earlier life of the actor.
    #[must_use]
    pub fn take(&self) -> Option<T> {
        self.0.lock().take()
    }
}

impl<T> Clone for LocalOnce<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for LocalOnce<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalOnce<{}>", std::any::type_name::<T>())
    }
}

impl<T: Send + 'static> Serialize for LocalOnce<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, T: Send + 'static> Deserialize<'de> for LocalOnce<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Local::deserialize(deserializer).map(Self)
    }
}
