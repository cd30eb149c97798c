//! Each path that encodes the value of a user gives the same value back, or an error.

use std::collections::BTreeMap;

use actinic::{
    prelude::*,
    topic::{DurableTopic, Topic},
    util::Queue,
};
use actinic_actors::data::codec::{self, stored};
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::{
    both, in_folder,
    shapes::{Patch, Shape, Shapes, Tagged},
    wait_until,
};

const SEED: u64 = 1;

fn samples() -> Vec<Shape> {
    Shapes::values(SEED).take(100).collect()
}

fn store<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    stored::write(value, &mut bytes).map(|()| bytes).map_err(|error| error.to_string())
}

fn assert_reads_back<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug + 'static>(value: T) {
    let parts = codec::encode(&value).unwrap().into();
    assert_eq!(codec::decode::<T>(&parts).unwrap(), value);
    assert_eq!(codec::from_slice::<T>(&codec::to_vec(&value).unwrap()).unwrap(), value);
    assert_eq!(stored::read::<T>(&store(&value).unwrap()).unwrap(), value);
    assert_eq!(codec::decode_all::<Vec<T>>(&[parts]).unwrap(), [value]);
}

#[test]
fn all_shapes_read_back_from_each_encoding() {
    Shapes::values(SEED).take(5_000).for_each(assert_reads_back);
    let options = [None, Some(None), Some(Some("ada".to_owned()))];
    for name in &options {
        for plain in &options {
            assert_reads_back(Patch { name: name.clone(), plain: plain.clone() });
        }
    }
}

/// The releases have written with `rmp_serde`.
#[test]
fn values_and_keys_of_earlier_releases_stay_valid() {
    let mut unreadable = 0;
    for value in Shapes::keys(SEED).take(5_000) {
        let row = rmp_serde::to_vec_named(&value).unwrap();
        assert_eq!(stored::read::<Shape>(&row).unwrap(), value);
        let mut key = Vec::new();
        stored::write_key(&value, &mut key).unwrap();
        assert_eq!(key, row);
        match rmp_serde::from_slice::<Shape>(&row) {
            Ok(_) => assert_eq!(store(&value).unwrap(), row),
            Err(_) => unreadable += 1,
        }
        let mut checkpoint = rmp_serde::Serializer::new(Vec::new()).with_struct_map().with_human_readable();
        value.serialize(&mut checkpoint).unwrap();
        assert_eq!(codec::to_vec(&value).unwrap(), checkpoint.into_inner());
    }
    assert!(unreadable > 10, "{unreadable}");
}

#[test]
fn a_stored_value_names_its_version() {
    assert_eq!(store(&Some(())).unwrap(), [0xC1, 2, 0xD4, b'S', 1]);
    assert!(stored::read::<u8>(&[0xC1, 3, 0]).unwrap_err().to_string().contains("newer release"));
}

#[test]
fn a_value_that_loads_as_another_one_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Ambiguous {
        Short { id: u8 },
        Long { id: u8, cents: u8 },
    }
    #[derive(Serialize, Deserialize)]
    struct Cached(Ambiguous, Cache);
    #[derive(Serialize, Deserialize)]
    struct Cache {
        #[serde(skip_deserializing)]
        lines: Vec<u8>,
    }
    assert!(store(&Ambiguous::Long { id: 1, cents: 2 }).unwrap_err().contains("another value"));
    assert!(store(&Cached(Ambiguous::Short { id: 1 }, Cache { lines: vec![1] })).is_ok());
}

#[test]
fn an_ambiguous_value_is_stored_if_it_loses_no_data() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Number {
        Signed(i64),
        Unsigned(u64),
    }
    assert_eq!(store(&Number::Unsigned(5)).unwrap(), [5]);
    assert_eq!(stored::read::<Number>(&[5]).unwrap(), Number::Signed(5));
}

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("rejected")]
struct Rejected(Shape);

#[remote]
fn same_shapes(shapes: Vec<Shape>) -> Vec<Shape> {
    shapes
}

#[remote]
fn reject(shape: Shape) -> Result<(), Rejected> {
    Err(Rejected(shape))
}

#[remote(max_restarts = -1, checkpoint_every = 60, replay_calls = true)]
#[derive(Serialize, Deserialize)]
struct Album(Vec<Shape>);

#[remote]
impl Album {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn add(&mut self, shape: Shape) {
        self.0.push(shape);
    }

    fn crash(&mut self) {
        self.0.clear();
        panic!("on purpose");
    }

    fn all(&self) -> Vec<Shape> {
        self.0.clone()
    }
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Gallery(BTreeMap<usize, Shape>);

#[remote]
impl Gallery {
    fn new(_name: String) -> Self {
        Self(BTreeMap::new())
    }

    fn set(&mut self, at: usize, shape: Shape) {
        self.0.insert(at, shape);
    }

    #[remote(event)]
    fn log(&mut self, at: usize, shape: Shape) {
        self.set(at, shape);
    }

    fn set_unloadable(&mut self) {
        self.set(0, unloadable());
    }

    fn all(&self) -> Vec<Shape> {
        self.0.values().cloned().collect()
    }
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Keyed(Shape);

#[remote]
impl Keyed {
    fn new(key: Shape) -> Self {
        Self(key)
    }

    fn stored_key(&mut self) -> Shape {
        self.0.clone()
    }
}

fn unloadable() -> Shape {
    Shape::Tagged(Tagged::Full { inner: Shape::Wide(1, 1) }.into())
}

fn store_by_each_path() {
    for (at, shape) in samples().iter().enumerate() {
        let written = [
            Gallery::of("state").set(at, shape),
            Gallery::of("events").log(at, shape),
            Gallery::of("messages").tell().set(at, shape),
            Gallery::of("reminders").remind(&at.to_string(), Duration::ZERO).set(at, shape),
            DurableTopic::new("shapes").publish(shape.clone()),
        ];
        for written in &written {
            written.get().unwrap();
        }
    }
}

fn assert_each_path_loads() {
    let shapes = samples();
    for path in ["state", "events", "messages", "reminders"] {
        let all = || Gallery::of(path).all().get().unwrap();
        wait_until("all values arrive", || all().len() == shapes.len());
        assert_eq!(all(), shapes, "{path}");
    }
    let mut replay = DurableTopic::<Shape>::new("shapes").replay(0).unwrap();
    for shape in &shapes {
        assert_eq!(replay.recv().unwrap(), *shape);
    }
}

#[test]
fn all_shapes_survive_a_restart_in_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let rt = in_folder(folder.path());
    store_by_each_path();
    rt.shutdown();
    let _rt = in_folder(folder.path());
    assert_each_path_loads();
}

#[test]
fn all_shapes_survive_their_job_on_a_cluster() {
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let rt = crate::on_cluster(&cluster);
    store_by_each_path();
    rt.shutdown();
    let _rt = crate::on_cluster(&cluster);
    assert_each_path_loads();
}

/// One node, since a topic starts again when it moves to a host that joins later.
#[test]
fn all_shapes_pass_through_a_topic() {
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let _rt = crate::on_cluster(&cluster);
    let topic = Topic::new("shapes");
    let mut subscription = topic.subscribe().unwrap();
    for shape in samples() {
        topic.publish(shape.clone());
        assert_eq!(subscription.recv().unwrap(), shape);
    }
}

both! {
    // Guarantee: Tagged, untagged and flattened types, nested options, addresses and 128-bit numbers arrive unchanged.
    // Also tested by `all_shapes_survive_in_checkpoints_and_call_logs`.
    fn all_shapes_pass_through_tasks_errors_and_queues(rt: Runtime) {
        let queue = Queue::new(1);
        for shape in samples() {
            assert_eq!(rt.get(same_shapes.remote(vec![shape.clone()])).unwrap(), std::slice::from_ref(&shape));
            assert_eq!(rt.get(reject.remote(&shape)).unwrap_err().downcast_ref(), Some(&Rejected(shape.clone())));
            queue.put(shape.clone()).unwrap();
            assert_eq!(queue.get().unwrap(), shape);
        }
        // One is large, so it is in the object store.
        let shapes = [Shape::List(Shapes::values(SEED).take(5_000).collect()), Shape::List(samples())];
        let objects = shapes.clone().map(|shape| actinic::put(shape).unwrap());
        assert!(rt.get(same_shapes.remote(objects)).unwrap() == shapes);
    }

    fn all_shapes_survive_in_checkpoints_and_call_logs(rt: Runtime) {
        let album = Album::remote();
        for shape in &samples() {
            rt.get(album.add(shape)).unwrap();
        }
        rt.get(album.crash()).unwrap_err();
        assert_eq!(rt.get(album.all()).unwrap(), samples());
    }

    fn a_key_reaches_its_entity_or_is_refused(rt: Runtime) {
        Shapes::keys(SEED).take(100).for_each(|key| assert_eq!(rt.get(Keyed::of(&key).stored_key()).unwrap(), key));
        let error = rt.get(Keyed::of(Shape::Options(Some(None), None, None)).stored_key()).unwrap_err();
        assert!(error.to_string().contains("the same entity"), "{error}");
    }

    fn a_value_that_would_not_load_is_not_stored(rt: Runtime) {
        let gallery = Gallery::of("refusals");
        rt.get(gallery.set(0, Shape::Unit)).unwrap();
        for write in [
            gallery.set_unloadable(),
            gallery.log(0, unloadable()),
            gallery.tell().set(0, unloadable()),
            gallery.remind("later", Duration::ZERO).set(0, unloadable()),
            DurableTopic::new("refusals").publish(unloadable()),
        ] {
            let error = rt.get(write).unwrap_err();
            assert!(error.to_string().contains("u128"), "{error}");
        }
        assert_eq!(rt.get(gallery.all()).unwrap(), [Shape::Unit]);
    }
}
