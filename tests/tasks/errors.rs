//! Tests of errors, streams and addresses between processes. The results are the same as in one process.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};
use serde::{ser, Deserialize, Serialize, Serializer};

use super::connect;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Trade {
    TooLarge { by: u32 },
}

impl fmt::Display for Trade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl std::error::Error for Trade {}

#[remote]
fn buy(amount: u32) -> Result<u32, Trade> {
    Err(Trade::TooLarge { by: amount })
}

#[remote]
fn buy_for_another(amount: u32) -> Result<u32, TaskError> {
    buy.remote(amount).get()
}

#[remote]
struct Shop;

#[remote]
impl Shop {
    fn new() -> Self {
        Self
    }

    fn buy(&self, amount: u32) -> Result<u32, Trade> {
        buy.call(amount)
    }
}

#[test]
fn an_error_of_another_process_comes_back_as_its_type() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let error = rt.get(&buy_for_another.remote(4)).unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&Trade::TooLarge { by: 4 }), "{error}");
    assert_eq!(error.to_string().matches("failed on node").count(), 1, "{error}");
    let error = rt.get(&Shop::remote().buy(5)).unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&Trade::TooLarge { by: 5 }), "{error}");
    let error = rt.get(&buy.options().name(format!("order {}", 6)).remote(6)).unwrap_err();
    assert!(error.to_string().contains("`order 6` failed"), "{error}");
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Joined { ip: IpAddr, address: SocketAddr },
}

#[remote]
fn echo(events: Vec<Event>) -> Vec<Event> {
    events
}

#[remote]
fn pages(tries: PathBuf) -> impl Iterator<Item = u64> {
    let first = std::fs::create_dir(tries).is_ok();
    (0..4).inspect(move |at| assert!(!(first && *at == 2), "the connection was reset"))
}

/// A value that cannot leave its process.
#[derive(Clone, Deserialize)]
struct Bound;

impl Serialize for Bound {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(ser::Error::custom("it is bound to its process"))
    }
}

#[remote]
fn accept(_value: Bound) -> u32 {
    0
}

#[test]
fn any_number_of_tasks_that_cannot_be_encoded_fail() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    // Most of them are queued when the first lease arrives.
    let tasks: Vec<_> = (0..50_000).map(|_| accept.remote(Bound)).collect();
    for task in &tasks {
        let error = rt.get(task).unwrap_err();
        assert!(matches!(error.kind(), TaskErrorKind::Codec { .. }), "{error}");
    }
    rt.get(&buy.remote(1)).unwrap_err();
}

#[test]
fn enum_references_and_stream_retries_work_as_embedded() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    for count in [1, 30_000] {
        let event = Event::Joined { ip: [10, 0, 0, 1].into(), address: "[::1]:80".parse().unwrap() };
        let events = vec![event; count];
        assert_eq!(rt.get(&echo.remote(&events)).unwrap(), events);
    }
    let folder = tempfile::tempdir().unwrap();
    let items = pages.options().retry_exceptions(|_| true).remote(folder.path().join("tried"));
    assert_eq!(items.map(|item| rt.get(&item).unwrap()).collect::<Vec<_>>(), [0, 1, 2, 3]);
}

fn doubled(rt: &Runtime) -> u64 {
    #[remote]
    fn step(n: u64) -> u64 {
        2 * n
    }
    rt.get(&step.remote(5)).unwrap()
}

fn squared(rt: &Runtime) -> u64 {
    #[remote]
    fn step(n: u64) -> u64 {
        n * n
    }
    rt.get(&step.remote(5)).unwrap()
}

#[remote]
fn parts(all: Vec<u64>) -> Vec<u64> {
    all
}

#[test]
fn functions_of_one_name_are_distinguished_by_their_place() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    assert_eq!((doubled(&rt), squared(&rt)), (10, 25));
}

/// Fails at its first attempt.
#[remote]
fn no_parts(folder: std::path::PathBuf) -> Result<Vec<u64>, String> {
    match std::fs::create_dir(folder.join("first")) {
        Ok(()) => Err("the first attempt fails".to_owned()),
        Err(_) => std::fs::create_dir(folder.join("second")).map(|()| Vec::new()).map_err(|error| error.to_string()),
    }
}

#[test]
fn a_task_without_results_ends_on_a_cluster() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    assert!(parts.options().num_returns(0).remote(Vec::<u64>::new()).is_empty());
    let folder = tempfile::tempdir().unwrap();
    let again = no_parts.options().num_returns(0).max_retries(3).retry_exceptions(|_| true);
    assert!(again.remote(folder.path().to_owned()).is_empty());
    assert!(rt.drain(std::time::Duration::from_secs(60)));
    assert!(folder.path().join("second").exists(), "a failed attempt is repeated");
}
