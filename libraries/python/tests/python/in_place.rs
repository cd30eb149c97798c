//! Large arrays are read and written where they lie in the object store.
#![cfg(target_os = "linux")]

use actinic::library::Place;

use super::*;

const LARGE: usize = 8 << 20;

fn large(byte: u8) -> Tensor<u8> {
    Tensor::from(vec![byte; LARGE])
}

fn used_bytes(rt: &Runtime) -> usize {
    rt.store_stats().unwrap().used_bytes
}

#[remote]
struct Maker(PythonProcess);

#[remote]
impl Maker {
    fn new() -> Self {
        Self(start())
    }

    /// A tensor from Python, and its offset in the store before it becomes an object.
    fn make(&mut self) -> Result<(Tensor<u8>, u64), Error> {
        let tensor: Tensor<u8> =
            self.0.call("evaluate", (format!("__import__('numpy').full({LARGE}, 7, 'uint8')"),))?;
        let offset = Place::of(tensor.as_slice()).unwrap().offset;
        Ok((tensor, offset))
    }
}

// Guarantee: Python writes a large result into the store, and maps a large argument there. Its changes stay its own.
#[test]
fn a_large_array_passes_between_actors_without_a_copy() {
    if start_with_numpy("in_place::a_large_array_passes_between_actors_without_a_copy").is_none() {
        return;
    }
    in_both_modes(|_| {
        let (tensor, written_at) = Maker::remote().make();
        let tensor = tensor.get().unwrap();
        assert!(tensor == large(7));
        assert_eq!(Place::of(tensor.as_slice()).unwrap().offset, written_at.get().unwrap());

        let writer = PythonActor::remote(subject());
        let reader = PythonActor::remote(subject());
        let array = writer.call("evaluate", (format!("__import__('numpy').full({LARGE}, 7, 'uint8')"),));
        let stored: Tensor<u8> = get(array.clone());
        let Place { file, offset } = Place::of(stored.as_slice()).unwrap();
        assert_eq!(get::<(PathBuf, u64)>(reader.call("place_of", (array.clone(),))), (file, offset));

        let changed: Vec<Tensor<u8>> = get(reader.call("keep", (array.clone(),)));
        assert!(changed == [large(8)]);
        assert!(get::<Tensor<u8>>(array) == large(7));
    });
}

#[test]
fn an_array_keeps_its_memory_as_long_as_python_or_a_fork_has_it() {
    let rt = Runtime::init().unwrap();
    let Some(mut process) = start_with_numpy("in_place::an_array_keeps_its_memory_as_long_as_python_or_a_fork_has_it")
    else {
        return;
    };
    let mut evaluate = |code: &'static str, value: Option<Tensor<u8>>| process.call::<Value>("evaluate", (code, value));
    evaluate("int(value.sum())", Some(large(1))).unwrap();
    evaluate("value.no_such_field", Some(large(1))).unwrap_err();
    assert_eq!(used_bytes(&rt), 0);

    evaluate("self.kept.append(value[5:])", Some(large(2))).unwrap();
    evaluate("None", Some(large(3))).unwrap();
    assert_eq!(used_bytes(&rt), LARGE);
    assert_eq!(evaluate("int(self.kept[0].max())", None).unwrap().decode::<u8>().unwrap(), 2);

    let fork: i32 = evaluate("os.fork() or time.sleep(600)", None).unwrap().decode().unwrap();
    evaluate("self.kept.clear()", None).unwrap();
    assert_eq!(used_bytes(&rt), LARGE);
    kill(fork);
    evaluate("os.wait()", None).unwrap();
    assert_eq!(used_bytes(&rt), 0);

    evaluate("self.kept.append(value)", Some(large(4))).unwrap();
    drop(process);
    assert_eq!(used_bytes(&rt), 0);
}

#[test]
fn arrays_that_outgrow_the_store_or_the_descriptors_still_arrive() {
    let _rt = Runtime::builder().object_store_memory(100 << 20).init().unwrap();
    let Some(mut process) = start_with_numpy("in_place::arrays_that_outgrow_the_store_or_the_descriptors_still_arrive")
    else {
        return;
    };
    process.call::<()>("evaluate", ("(r := __import__('resource')).setrlimit(r.RLIMIT_NOFILE, (32, 32))",)).unwrap();
    let array = |number: u8| Tensor::from(vec![number; 1 << 20]);
    let mut results = Vec::new();
    for number in 0..120 {
        let code = "self.kept.append(value) or value";
        results.push(process.call::<Tensor<u8>>("evaluate", (code, array(number))).unwrap());
    }
    assert!(results.into_iter().eq((0..120).map(array)));
    let kept: Vec<u8> = process.call("evaluate", ("[int(array[-1]) for array in self.kept]",)).unwrap();
    assert_eq!(kept, Vec::from_iter(0..120));
}
