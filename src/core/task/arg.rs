//! Arguments of remote calls: values, references to values, and vectors of references. They are checked at compile time.
//!
//! | parameter | allowed arguments |
//! |---|---|
//! | `T` | a `T`, a `&T`, which is cloned, an `ObjectRef<T>`, or a `&ObjectRef<T>` |
//! | `Vec<T>` | also a slice or an array of `T`, and a vector, slice or array of `ObjectRef<T>` |
//! | `String` | also `&str` |
//! | `ObjectRef<T>` | a reference; the task gets the reference and not its value |
//!
//! For an empty `vec![]` the compiler cannot choose between values and references; write `Vec::<T>::new()`.
//!
//! A reference as an argument is a data edge: the task starts when the referenced value is ready. A reference within a structure is no
//! data edge.

use std::borrow::Borrow;
use std::hash::Hash;
use std::sync::Arc;

use actinic_actors::{
    core_worker::FingerprintHasher,
    data::codec::{self, Parts},
    error::{TaskError, TaskErrorKind},
    panics,
    protocol::WireArg,
    runtime::{
        backlog::{Charge, Consumer},
        engine::Engine,
        received::{EncodedArg, ReceivedArg, ReceivedArgs},
        task::{Object, TaskEncoder},
        WireForm,
    },
};
use actinic_gcs::ObjectId;
use serde::{de::DeserializeOwned, Serialize};

use crate::{
    data::Data,
    object_ref::borrowed::RemoteArg,
    object_ref::{codec_error, decode, encode, seal_if_large, ObjectRef, TypedObject},
};

/// An argument, by value or by reference.
#[derive(Clone)]
pub enum Arg<T> {
    /// A value.
    Value(T),
    /// A value from another process.
    Received(EncodedArg),
    /// A reference to an object.
    Ref(ObjectRef<T>),
    /// References to several objects, which form one value.
    Gather(Arc<dyn Gather<T>>),
    /// A value that counts towards the backlog of this process. If the value is in the store, its reference is no data edge.
    Waiting(Box<(Self, Charge)>),
}

/// Several objects that form one argument.
pub trait Gather<T>: Send + Sync {
    /// Passes each object to `visit`.
    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>));
    /// Collects the values.
    ///
    /// # Errors
    /// The error of the first object that has one.
    fn gather(&self) -> Result<T, TaskError>;
    /// The wire form of each value, if one of them is on another node. `None` if all are on this node and can be sent together.
    ///
    /// # Errors
    /// The error of the first object that has one.
    fn portable(&self) -> Result<Option<Vec<WireForm>>, TaskError>;
}

impl<T: Data> Gather<Vec<T>> for Vec<ObjectRef<T>> {
    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        for object in self {
            visit(object.as_object());
        }
    }

    fn gather(&self) -> Result<Vec<T>, TaskError> {
        ObjectRef::get_all(self, None)
    }

    fn portable(&self) -> Result<Option<Vec<WireForm>>, TaskError> {
        let values = self.iter().map(ObjectRef::encoded).collect::<Result<Vec<_>, _>>()?;
        let has_remote = values.iter().any(|value| matches!(value, WireForm::Remote(_)));
        Ok(if has_remote { Some(values) } else { None })
    }
}

/// Values that were received separately. Some of them may still be on another node.
struct Gathered(Vec<Element>);

#[derive(Clone)]
enum Element {
    Here(Parts),
    Away(Arc<RemoteArg<()>>),
}

impl Gathered {
    fn of(values: Vec<WireForm>) -> Arc<Self> {
        let element = |value| match value {
            WireForm::Inline(parts) => Element::Here(parts),
            WireForm::Remote(remote) => Element::Away(Arc::new(RemoteArg::new(remote))),
        };
        Arc::new(Self(values.into_iter().map(element).collect()))
    }

    fn each_object(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        for element in &self.0 {
            if let Element::Away(cell) = element {
                visit(cell.clone());
            }
        }
    }

    fn parts(&self) -> Result<Vec<Parts>, TaskError> {
        let parts_of = |element: &Element| match element {
            Element::Here(parts) => Ok(parts.clone()),
            Element::Away(cell) => crate::object_ref::parts_here(cell.slot()),
        };
        self.0.iter().map(parts_of).collect()
    }

    fn wire_forms(&self) -> Result<Vec<WireForm>, TaskError> {
        let wire_form_of = |element: &Element| match element {
            Element::Here(parts) => Ok(parts.clone().into()),
            Element::Away(cell) => cell.encoded().unwrap_or_else(|| Err(missing())),
        };
        self.0.iter().map(wire_form_of).collect()
    }
}

impl<T: Data> Gather<T> for Gathered {
    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        self.each_object(visit);
    }

    fn gather(&self) -> Result<T, TaskError> {
        let parts = self.parts()?;
        codec::decode_all(&parts).map_err(|error| codec_error::<T>(&error))
    }

    fn portable(&self) -> Result<Option<Vec<WireForm>>, TaskError> {
        self.wire_forms().map(Some)
    }
}

fn missing() -> TaskError {
    TaskErrorKind::ObjectStore { message: "an argument is missing although its task has started".to_owned() }.into()
}

#[inline]
fn charge_of(received: &Parts) -> Option<Charge> {
    let buffer_bytes: usize = received.buffers.iter().map(bytes::Bytes::len).sum();
    Charge::of(received.meta.len() + buffer_bytes)
}

impl<T: Data> Arg<T> {
    #[inline]
    pub(crate) fn resolve(self) -> Result<T, TaskError> {
        if let Self::Value(value) = self {
            Ok(value)
        } else {
            self.read()
        }
    }

    #[inline(never)]
    fn read(self) -> Result<T, TaskError> {
        let decoded = match self {
            Self::Value(value) => return Ok(value),
            Self::Ref(object) => return object.get(),
            Self::Gather(objects) => return objects.gather(),
            Self::Received(encoded) => panics::catch(|| decode(&encoded.into())),
            Self::Waiting(waiting) => {
                let (arg, _charge) = *waiting;
                panics::catch(|| arg.read())
            }
        };
        decoded.unwrap_or_else(|panic| Err(TaskErrorKind::codec(std::any::type_name::<T>(), panic.message)))
    }

    fn import(arg: Option<ReceivedArg>) -> Result<Self, TaskError> {
        match arg {
            Some(ReceivedArg::Value(WireForm::Inline(parts))) => {
                let charge = charge_of(&parts);
                Ok(Self::Received(parts.into()).with_charge(charge))
            }
            Some(ReceivedArg::Value(WireForm::Remote(remote))) => {
                Ok(Self::Ref(ObjectRef::of(Arc::new(RemoteArg::new(remote)))))
            }
            Some(ReceivedArg::Gather(values)) => Ok(Self::Gather(Gathered::of(values))),
            None => Err(TaskErrorKind::codec(
                std::any::type_name::<T>(),
                "the number of arguments does not fit the function".to_owned(),
            )),
        }
    }

    fn promoted(self, engine: &Arc<Engine>, consumer: Consumer) -> Self {
        let Self::Value(value) = self else { return self };
        let (object, charge) = seal_if_large(engine, &value, consumer);
        let Some(object) = object else { return Self::Value(value).with_charge(charge) };
        panics::contain_drop(value);
        Self::Ref(object).with_charge(charge)
    }

    #[inline]
    fn with_charge(self, charge: Option<Charge>) -> Self {
        match charge {
            Some(charge) => Self::Waiting(Box::new((self, charge))),
            None => self,
        }
    }

    #[inline]
    fn may_be_large(&self) -> bool {
        std::mem::needs_drop::<T>() && matches!(self, Self::Value(_))
    }

    fn is_value(&self) -> bool {
        !matches!(self, Self::Ref(_) | Self::Gather(_))
    }
}

/// An [`Arg`] of any type.
trait AnyArg {
    fn is_gather(&self) -> bool;
    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>));
    /// See [`Gather::portable`].
    fn elements(&self) -> Result<Option<Vec<WireForm>>, TaskError>;
    fn wire_form(&self) -> Result<WireForm, TaskError>;
}

impl<T: Data> AnyArg for Arg<T> {
    fn is_gather(&self) -> bool {
        matches!(self, Self::Gather(_))
    }

    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        match self {
            Self::Value(_) | Self::Received(_) | Self::Waiting(_) => {}
            Self::Ref(object) => visit(object.as_object()),
            Self::Gather(objects) => objects.each(visit),
        }
    }

    fn elements(&self) -> Result<Option<Vec<WireForm>>, TaskError> {
        if let Self::Gather(objects) = self {
            objects.portable()
        } else {
            Ok(None)
        }
    }

    fn wire_form(&self) -> Result<WireForm, TaskError> {
        let parts = match self {
            Self::Value(value) => encode(value),
            Self::Received(encoded) => Ok(encoded.clone().into()),
            Self::Ref(object) => return object.encoded(),
            Self::Waiting(waiting) => return waiting.0.wire_form(),
            Self::Gather(objects) => {
                let values = objects.gather()?;
                encode(&values)
            }
        };
        parts.map(WireForm::Inline)
    }
}

fn export_arg(arg: &dyn AnyArg, exporter: &dyn TaskEncoder) -> Result<WireArg, TaskError> {
    let mut edges = Vec::new();
    arg.each(&mut |object| {
        if let Some(edge) = exporter.dependency(&object) {
            edges.push(edge);
        }
    });
    if !edges.is_empty() {
        if arg.is_gather() {
            let values = edges.into_iter().collect::<Result<_, _>>()?;
            return Ok(WireArg::Gather(values));
        }
        return edges.remove(0).map(WireArg::Value);
    }
    if let Some(elements) = arg.elements()? {
        let values = elements.into_iter().map(|value| exporter.value(value)).collect::<Result<_, _>>()?;
        return Ok(WireArg::Gather(values));
    }
    let value = arg.wire_form()?;
    exporter.value(value).map(WireArg::Value)
}

fn export_all(args: &[&dyn AnyArg], exporter: &dyn TaskEncoder) -> Result<Vec<WireArg>, TaskError> {
    let mut exported_args = Vec::with_capacity(args.len());
    for arg in args {
        let exported = export_arg(*arg, exporter)?;
        exported_args.push(exported);
    }
    Ok(exported_args)
}

fn hash_all(args: &[&dyn AnyArg], hasher: &mut FingerprintHasher) -> Option<()> {
    for arg in args {
        let mut objects = Vec::new();
        arg.each(&mut |object| objects.push(object));
        if arg.is_gather() {
            objects.len().hash(hasher);
        } else if objects.is_empty() {
            let value = arg.wire_form().ok()?;
            hasher.add_value(&value)?;
        }
        for object in &objects {
            hasher.add_object(object)?;
        }
    }
    Some(())
}

/// An argument for a parameter of type `T`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be given for an argument of type `{T}`",
    label = "expected `{T}`, or a reference to an object of that type",
    note = "an argument of type `T` takes a `T`, a `&T`, an `ObjectRef<T>` or a `&ObjectRef<T>`"
)]
pub trait IntoArg<T> {
    /// Converts this value into an argument.
    fn into_arg(self) -> Arg<T>;
}

// This impl has no bound `T: Data`, so that a missing trait causes only one error, at the function.
impl<T> IntoArg<T> for T {
    fn into_arg(self) -> Arg<T> {
        Arg::Value(self)
    }
}

impl<T: Clone> IntoArg<T> for &T {
    fn into_arg(self) -> Arg<T> {
        Arg::Value(self.clone())
    }
}

impl<T: Data> IntoArg<T> for ObjectRef<T> {
    fn into_arg(self) -> Arg<T> {
        Arg::Ref(self)
    }
}

impl<T: Data> IntoArg<T> for &ObjectRef<T> {
    fn into_arg(self) -> Arg<T> {
        Arg::Ref(self.clone())
    }
}

macro_rules! vectors {
    ($([$($more_generics:tt)*] $source:ty, $convert:expr;)*) => {
        $(impl<T: Data $($more_generics)*> IntoArg<Vec<T>> for $source {
            fn into_arg(self) -> Arg<Vec<T>> {
                $convert(self)
            }
        })*
    };
}

vectors! {
    [] &[T], |all: &[T]| Arg::Value(all.to_vec());
    [, const N: usize] [T; N], |all: [T; N]| Arg::Value(all.into());
    [, const N: usize] &[T; N], |all: &[T; N]| Arg::Value(all.to_vec());
    [] Vec<ObjectRef<T>>, |all| Arg::Gather(Arc::new(all));
    [] &Vec<ObjectRef<T>>, |all: &Vec<_>| Arg::Gather(Arc::new(all.clone()));
    [] &[ObjectRef<T>], |all: &[_]| Arg::Gather(Arc::new(all.to_vec()));
    [, const N: usize] [ObjectRef<T>; N], |all: [_; N]| Arg::Gather(Arc::new(Vec::from(all)));
    [, const N: usize] &[ObjectRef<T>; N], |all: &[_; N]| Arg::Gather(Arc::new(all.to_vec()));
}

/// A value for a parameter of a message. Unlike a call, a message is stored at once, so it cannot wait for a reference:
///
/// ```compile_fail,E0277
/// use actinic::prelude::*;
///
/// #[remote(entity)]
/// struct Printer;
///
/// #[remote]
/// impl Printer {
///     fn new(_key: u8) -> Self { Self }
///     fn print(&mut self, page: String) { println!("{page}") }
/// }
///
/// fn print_later(page: ObjectRef<String>) {
///     Printer::of(1).tell().print(page);
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be given for an argument of type `{T}` in a message",
    label = "expected `{T}`",
    note = "a message takes a `T` or a `&T`; await an `ObjectRef<T>` first, or call the method without `tell`"
)]
pub trait MessageArg<T>: IntoArg<T> {}

impl<T> MessageArg<T> for T {}
impl<T: Clone> MessageArg<T> for &T {}
impl<T: Data> MessageArg<Vec<T>> for &[T] {}
impl<T: Data, const N: usize> MessageArg<Vec<T>> for [T; N] {}
impl<T: Data, const N: usize> MessageArg<Vec<T>> for &[T; N] {}
impl MessageArg<String> for &str {}

impl IntoArg<String> for &str {
    fn into_arg(self) -> Arg<String> {
        Arg::Value(self.to_owned())
    }
}

/// All arguments of a call.
pub trait ArgSet: Clone + Send + Sync + 'static {
    /// The values.
    type Params: Serialize + DeserializeOwned + Send + 'static;
    /// The form in which a call keeps its arguments while they are encoded, or for another attempt.
    type Shared: SharedArgs<Self>;
    /// Reads the values.
    ///
    /// # Errors
    /// The error of the first object that has one, or an error if an argument cannot be decoded.
    fn resolve(self) -> Result<Self::Params, TaskError>;
    /// Passes each object among the arguments to `visit`.
    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>));
    /// Encodes the arguments for another process. All objects are ready.
    ///
    /// # Errors
    /// The error of the first object that has one, or an error if an argument cannot leave this process.
    fn export(&self, exporter: &dyn TaskEncoder) -> Result<Vec<WireArg>, TaskError>;
    /// Takes arguments from another process. They are decoded by [`ArgSet::resolve`].
    ///
    /// # Errors
    /// If their number is wrong.
    fn import(args: ReceivedArgs<'_>) -> Result<Self, TaskError>;
    /// Moves large values into the object store, and counts the others as waiting.
    fn promoted(self, engine: &Arc<Engine>, consumer: Consumer) -> Self;
    /// Whether a value of any size is among the arguments.
    fn may_be_large(&self) -> bool;
    /// Hashes the arguments, which runs user code. `None` if one of them cannot be identified.
    fn add_to(&self, _hasher: &mut FingerprintHasher) -> Option<()> {
        None
    }
    /// Whether no argument is a reference.
    fn all_values(&self) -> bool;
    /// The ids of the referenced objects. `None` if there are none.
    fn dependencies(&self) -> Option<Box<[ObjectId]>> {
        if self.all_values() {
            return None;
        }
        let mut ids = Vec::new();
        self.each(&mut |object| ids.push(object.id()));
        Some(ids.into_boxed_slice())
    }
}

/// Arguments that can be cloned without running user code.
pub trait SharedArgs<A>: From<A> + Borrow<A> + Clone + Send + Sync + 'static {
    /// Runs the `Clone` of the arguments, unless this is the only holder.
    fn into_owned(self) -> A;
}

impl<A: ArgSet> SharedArgs<A> for Arc<A> {
    fn into_owned(self) -> A {
        Self::unwrap_or_clone(self)
    }
}

/// A call without arguments needs no pointer and no allocation for them.
impl SharedArgs<()> for () {
    fn into_owned(self) {}
}

macro_rules! arg_set {
    () => {
        arg_set!(@shared_as (););
    };
    ($($name:ident $at:tt),+) => {
        arg_set!(@shared_as Arc<Self>; $($name $at),+);
    };
    (@shared_as $shared:ty; $($name:ident $at:tt),*) => {
        impl<$($name: Data),*> ArgSet for ($(Arg<$name>,)*) {
            type Params = ($($name,)*);
            type Shared = $shared;

            fn resolve(self) -> Result<Self::Params, TaskError> {
                Ok(($(self.$at.resolve()?,)*))
            }

            fn export(&self, exporter: &dyn TaskEncoder) -> Result<Vec<WireArg>, TaskError> {
                export_all(&[$(&self.$at),*], exporter)
            }

            #[allow(unused_variables, unused_mut)]
            fn import(mut args: ReceivedArgs<'_>) -> Result<Self, TaskError> {
                Ok(($(Arg::<$name>::import(args.next())?,)*))
            }

            #[allow(unused_variables, clippy::unused_unit)]
            fn promoted(self, engine: &Arc<Engine>, consumer: Consumer) -> Self {
                ($(self.$at.promoted(engine, consumer),)*)
            }

            #[inline]
            fn may_be_large(&self) -> bool {
                false $(|| self.$at.may_be_large())*
            }

            #[allow(unused_variables)]
            fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
                $(self.$at.each(visit);)*
            }

            fn add_to(&self, hasher: &mut FingerprintHasher) -> Option<()> {
                hash_all(&[$(&self.$at),*], hasher)
            }

            fn all_values(&self) -> bool {
                true $(&& self.$at.is_value())*
            }
        }
    };
}

arg_set!();
arg_set!(A 0);
arg_set!(A 0, B 1);
arg_set!(A 0, B 1, C 2);
arg_set!(A 0, B 1, C 2, D 3);
arg_set!(A 0, B 1, C 2, D 3, E 4);
arg_set!(A 0, B 1, C 2, D 3, E 4, F 5);
arg_set!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
arg_set!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);
arg_set!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8);
arg_set!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9);
