//! The ids of functions, classes and methods, as the releases compute them.
//!
//! An id is a hash of a path, which a built-in class states itself. Detached actors and their call logs store ids.

use actinic::prelude::*;
use actinic_gcs::FunctionId;
// Links its classes.
use actinic_serve as _;

const LINE_OF_SCALE: u32 = line!() + 1;
#[remote]
fn scale(numbers: Vec<f32>, factor: f32) -> Vec<f32> {
    numbers.iter().map(|number| number * factor).collect()
}

#[remote]
struct Holder<T>(T);

#[remote(for_types(u64, Tensor<f32>, ObjectRef<String>))]
impl<T: Data> Holder<T> {
    fn new(value: T) -> Self {
        Self(value)
    }

    fn size(&self) -> usize {
        size_of_val(&self.0)
    }
}

/// The ids of `scale`, and of all classes and methods in this executable. Only this function uses hidden items.
fn registered() -> Vec<FunctionId> {
    use actinic::{
        __private::{function_id, registered_ids},
        collective::Group,
        message::ActixActorHandle,
        util::Queue,
    };
    // Links the built-in classes.
    let uses: fn(&Runtime) = |rt| drop((Group::new(1), Queue::<u8>::new(1), rt.get_actor::<ActixActorHandle>("")));
    std::hint::black_box(uses);
    [registered_ids(), vec![function_id::<scale>()]].concat()
}

#[test]
fn a_function_has_the_id_of_its_path_place_and_signature() {
    assert_eq!(FunctionId::of("path", "signature").0, 0x5e34_cb22_c9d3_2a0e_1472_9f9d_c89d_c06b);
    let name = format!("releases::ids::scale at {}:{LINE_OF_SCALE}:1", file!());
    assert!(registered().contains(&FunctionId::of(&name, "(numbers : Vec < f32 > , factor : f32) -> Vec < f32 >")));
}

/// A line of `ids.txt` has the path of a class, or the common start of its methods' paths and then their ends.
#[test]
fn each_class_and_method_has_its_released_id() {
    let paths = include_str!("ids.txt").lines().flat_map(|line| {
        let (start, ends) = line.split_once(' ').unwrap_or((line, ""));
        ends.split(' ').map(move |end| format!("{start}{end}"))
    });
    let registered = registered();
    let lost: Vec<_> = paths.filter(|path| !registered.contains(&FunctionId::of(path, ""))).collect();
    assert!(lost.is_empty(), "nothing has the ids of {lost:#?}");
}
