//! A *recipe* is what a task needs to run again.

use std::{
    cell::RefCell,
    sync::{
        atomic::{AtomicU32, Ordering},
        Arc, Weak,
    },
};

use actinic_actors_base::{
    data::codec::{AnyRef, Parts},
    error::TaskError,
    options::TaskOptions,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_engine::runtime::{
    task::{FunctionName, Object, Task, TaskEncoder, ATTEMPTS_OF_RECOVERY},
    RemoteObject, WireForm,
};
use actinic_actors_wire::protocol::{RunTask, WireArg, WireValue};
use actinic_gcs::{ObjectId, TaskId};
use bytes::Bytes;

use super::{calls::RepeatableCall, core::NewRecipe, inheritance::Inheritance, inner_refs::InnerRef};

/// The value of an argument.
enum Value {
    Small {
        meta: Bytes,
        buffers: Vec<Bytes>,
        refs: Vec<InnerRef>,
    },
    /// A result of another task, which can run again, too.
    Computed(ObjectId),
    /// A large value that only this reference keeps.
    Kept(Arc<RemoteObject>),
    /// A large result that is an argument of a method. If it were kept, a loop of calls to an actor would keep all its results alive.
    Unkept(Weak<RemoteObject>),
}

impl Value {
    fn small(parts: &Parts, to_inner_ref: impl Fn(&AnyRef) -> InnerRef) -> Self {
        // Copy the buffers: a buffer can be a view of a large object, and would keep that object alive.
        let buffers = parts.buffers.iter().map(|buffer| Bytes::copy_from_slice(buffer)).collect();
        let meta = Bytes::copy_from_slice(&parts.meta);
        Self::Small { meta, buffers, refs: parts.refs.iter().map(to_inner_ref).collect() }
    }

    fn inner_refs(&mut self) -> &mut [InnerRef] {
        match self {
            Self::Small { refs, .. } => refs,
            _ => &mut [],
        }
    }

    /// The size of the encoded value, if the recipe contains it.
    fn size_bytes(&self) -> u64 {
        match self {
            Self::Small { meta, buffers, .. } => {
                let buffer_bytes: usize = buffers.iter().map(Bytes::len).sum();
                (meta.len() + buffer_bytes) as u64
            }
            Self::Computed(_) | Self::Kept(_) | Self::Unkept(_) => 0,
        }
    }
}

pub(super) struct Recipe {
    /// The task without the values of its arguments.
    run: RunTask,
    /// The values, in order.
    values: Vec<Value>,
    /// The objects to which the kept values belong.
    pub(super) kept: Vec<Arc<dyn Object>>,
    /// Set for a method.
    pub(super) call: Option<RepeatableCall>,
    pub(super) is_stream: bool,
    pub(super) name: FunctionName,
    pub(super) options: Option<Arc<TaskOptions>>,
    recoveries: AtomicU32,
}

/// A recipe whose large arguments are not yet divided into recomputable and kept ones.
pub(super) struct Draft {
    recipe: Recipe,
    /// Each object with the id under which its value is stored. For an inherited `put`, that id changes when its creator runs again.
    dependencies: Vec<(ObjectId, Arc<dyn Object>)>,
}

/// Collects the values of a task.
struct RecipeEncoder<'a> {
    to_inner_ref: &'a dyn Fn(&AnyRef) -> InnerRef,
    values: RefCell<Vec<Value>>,
}

impl TaskEncoder for RecipeEncoder<'_> {
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError> {
        self.values.borrow_mut().push(match value {
            WireForm::Inline(parts) => Value::small(&parts, self.to_inner_ref),
            WireForm::Remote(remote) => Value::Kept(remote),
        });
        // The recipe keeps the value apart from the encoded task, which gets only a placeholder.
        Ok(WireValue::default())
    }
}

/// The id under which the value of an object is stored.
fn stored_id(object: &dyn Object) -> ObjectId {
    object.remote().map_or(object.id(), |remote| remote.locator().object)
}

impl Draft {
    /// Encodes a task that has ended or yielded an item.
    ///
    /// # Errors
    /// Why it cannot be encoded.
    pub(super) fn of(
        task: &Arc<dyn Task>,
        call: Option<RepeatableCall>,
        inheritance: &Inheritance,
    ) -> Result<Self, String> {
        // The recipe of a method keeps no nested objects, for the reason given at `Value::Unkept`.
        let is_method = call.is_some();
        let to_inner_ref = |reference: &AnyRef| {
            if is_method {
                InnerRef::weak(reference)
            } else {
                InnerRef::keeping(reference, inheritance)
            }
        };
        let encoder = RecipeEncoder { to_inner_ref: &to_inner_ref, values: RefCell::default() };
        let exported = task.export(&encoder).ok_or("its arguments are missing")?;
        let run = *exported.map_err(|error| error.to_string())?;
        let mut dependencies = Vec::new();
        task.each_dependency(&mut |object| dependencies.push(object));
        let dependencies = dependencies.into_iter().map(|object| (stored_id(&*object), object)).collect();
        let values = encoder.values.take();
        let head = task.head();
        let name = head.function();
        let options = head.options.clone();
        let recipe = Recipe {
            run,
            values,
            kept: Vec::new(),
            call,
            is_stream: task.stream().is_some(),
            name,
            options,
            recoveries: AtomicU32::new(0),
        };
        Ok(Self { recipe, dependencies })
    }

    /// Completes the recipe, which need not keep the inputs for which `is_computed` is true. The caller drops the unused objects.
    pub(super) fn complete(self, is_computed: impl Fn(ObjectId) -> bool) -> (NewRecipe<Arc<Recipe>>, Unused) {
        let Self { mut recipe, dependencies } = self;
        let mut inputs = SortedSet::new();
        let mut kept = SortedMap::new();
        let mut unused_values = Vec::new();
        for value in &mut recipe.values {
            let Value::Kept(remote) = value else { continue };
            let object = remote.locator().object;
            if recipe.call.is_some() && !object.is_put() {
                let unkept = Value::Unkept(Arc::downgrade(remote));
                let former = std::mem::replace(value, unkept);
                unused_values.push(former);
                continue;
            }
            // An object of `put` is always kept: running its task again would not return it.
            if object.is_put() || !is_computed(object) {
                kept.insert(object, remote.size_bytes());
                continue;
            }
            inputs.insert(object);
            let former = std::mem::replace(value, Value::Computed(object));
            unused_values.push(former);
        }
        let mut unused_objects = Vec::new();
        for (stored_as, object) in dependencies {
            if kept.contains_key(&stored_as) || kept.contains_key(&object.id()) {
                recipe.kept.push(object);
            } else {
                unused_objects.push(object);
            }
        }
        for inner in recipe.values.iter_mut().flat_map(Value::inner_refs) {
            let Some(found) = &inner.kept else { continue };
            let object = found.object.id();
            if found.is_large && !object.is_put() && is_computed(object) {
                inputs.insert(object);
                inner.computed = Some(object);
                if let Some(found) = inner.kept.take() {
                    unused_objects.push(found.object);
                }
            } else {
                kept.insert(object, found.size_bytes);
            }
        }
        let value_bytes: u64 = recipe.values.iter().map(Value::size_bytes).sum();
        let bytes = size_of::<Recipe>() as u64 + value_bytes;
        (NewRecipe { recipe: Arc::new(recipe), inputs, bytes, kept }, Unused(unused_values, unused_objects))
    }
}

/// Objects that a recipe does not keep.
#[expect(dead_code, reason = "they are only dropped")]
pub(super) struct Unused(Vec<Value>, Vec<Arc<dyn Object>>);

impl Recipe {
    /// Counts a new recovery, and returns the number of its first attempt.
    pub(super) fn next_attempt(&self) -> u32 {
        let recovery = self.recoveries.fetch_add(1, Ordering::Relaxed) + 1;
        self.run.attempt.wrapping_add(recovery.wrapping_mul(ATTEMPTS_OF_RECOVERY))
    }

    /// The large arguments that the recipe does not keep, but that still exist.
    pub(super) fn unkept(&self) -> Vec<(ObjectId, WireForm)> {
        let existing = self.values.iter().filter_map(|value| match value {
            Value::Unkept(object) => object.upgrade(),
            _ => None,
        });
        existing.map(|object| (object.locator().object, object.into())).collect()
    }

    pub(super) fn parent(&self) -> TaskId {
        self.run.parent
    }

    /// Encodes the task for a worker. `inputs` are the results of other tasks.
    ///
    /// # Errors
    /// If an argument refers to an object that was freed.
    pub(super) fn export(
        &self,
        attempt: u32,
        inputs: &[(ObjectId, WireForm)],
        encoder: &dyn TaskEncoder,
    ) -> Result<RunTask, TaskError> {
        let mut run = self.run.clone();
        run.attempt = attempt;
        let wire_values = run.args.iter_mut().flat_map(WireArg::values_mut);
        for (wire_value, value) in wire_values.zip(&self.values) {
            let form = match value {
                Value::Small { meta, buffers, refs } => {
                    let refs = refs.iter().map(|inner| inner.upgrade(inputs)).collect::<Option<Vec<AnyRef>>>();
                    let refs = refs.ok_or_else(|| {
                        missing("an object to which its arguments refer was freed; keep a reference to it, or a handle to its actor")
                    })?;
                    WireForm::Inline(Parts { meta: meta.clone(), buffers: buffers.clone(), refs: refs.into() })
                }
                Value::Computed(object) => {
                    let input = inputs.iter().find(|(input, _)| input == object);
                    let (_, form) = input.ok_or_else(|| missing("an argument was not recovered"))?;
                    form.clone()
                }
                Value::Unkept(object) => {
                    let object =
                        object.upgrade().ok_or_else(|| missing("an argument was freed; keep a reference to it"))?;
                    object.into()
                }
                Value::Kept(object) => WireForm::Remote(object.clone()),
            };
            *wire_value = encoder.value(form)?;
        }
        Ok(run)
    }
}

fn missing(reason: &str) -> TaskError {
    actinic_actors_base::error::TaskErrorKind::ObjectStore { message: reason.to_owned() }.into()
}
