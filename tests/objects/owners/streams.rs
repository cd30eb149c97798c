//! Streams of functions and methods.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::*;

fn values<T: actinic::Data>(items: impl Iterator<Item = ObjectRef<T>>) -> Vec<T> {
    items.map(|item| read(&item)).collect()
}

#[remote(backpressure = 2)]
fn blocks() -> impl Iterator<Item = Vec<u64>> {
    (0..12).map(|number| vec![number; LARGE])
}

// Guarantee on a cluster: Streams run at workers, and their lost items are computed again.
// Also tested by `lost_items_are_computed_again_by_their_numbers`.
#[test]
fn hundreds_of_paused_streams_share_workers() {
    #[remote(backpressure = 1)]
    fn processes() -> impl Iterator<Item = u32> {
        std::iter::repeat_n(std::process::id(), 5)
    }

    let (_cluster, _rt) = apart();
    let mut streams: Vec<_> = (0..300).map(|_| processes.remote()).collect();
    let workers: BTreeSet<u32> = streams.iter_mut().map(|stream| read(&stream.next().unwrap())).collect();
    assert!(workers.len() < 50 && !workers.contains(&std::process::id()), "{workers:?}");
    assert!(streams.into_iter().all(|stream| values(stream).len() == 4));
}

#[test]
fn lost_items_are_computed_again_by_their_numbers() {
    let (mut cluster, rt) = apart();
    let mut stream = blocks.remote();
    let odd: Vec<_> = stream.by_ref().take(6).skip(1).step_by(2).collect();
    let derived = incremented.remote(stream.next().unwrap());
    wait_until("it has run", || derived.is_ready());
    replace_node(&mut cluster);
    assert_eq!(read(&derived)[0], 7);
    let all: Vec<_> = odd.into_iter().chain(stream).collect();
    replace_node(&mut cluster);
    assert!(values(all.into_iter()).iter().map(|block| block[0]).eq([1, 3, 5, 7, 8, 9, 10, 11]));
    drop(derived);
    wait_until("nothing is kept", || rt.stats().lineage_bytes == 0);
}

#[test]
fn a_lost_item_is_not_replaced_by_another_one() {
    #[remote]
    fn blocks_of_process() -> impl Iterator<Item = Vec<u64>> {
        std::iter::once(vec![u64::from(std::process::id()); LARGE])
    }

    let (mut cluster, _rt) = apart();
    let checked: Vec<_> = blocks_of_process.remote().collect();
    let unchecked: Vec<_> = blocks_of_process.options().repeatable(false).remote().collect();
    replace_node(&mut cluster);
    let error = checked[0].get_timeout(PATIENCE).unwrap_err();
    assert!(error.to_string().contains("its item 0 differs"), "{error}");
    assert_eq!(read(&unchecked[0]).len(), LARGE);
}

#[test]
fn a_lost_item_does_not_wait_for_the_gpu_of_its_stream() {
    let (mut cluster, _rt) = apart();
    let mut stream = blocks.options().num_gpus(1).remote();
    let item = stream.next().unwrap();
    replace_node(&mut cluster);
    let error = item.get_timeout(PATIENCE).unwrap_err();
    assert!(error.to_string().contains("after the stream has ended"), "{error}");
    drop(stream);
    wait_until("the item is recovered", || item.get_timeout(PATIENCE).is_ok_and(|block| block[0] == 0));
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Tape(Vec<u64>);

#[remote]
impl Tape {
    fn new() -> Self {
        Self((0..500).collect())
    }

    fn play(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().copied()
    }

    fn unwind(&mut self, count: usize) -> Result<impl Iterator<Item = u64> + '_, String> {
        self.0.len().checked_sub(count).ok_or("too short")?;
        Ok((0..count).filter_map(|_| self.0.pop()))
    }

    async fn append(&mut self, number: u64) -> impl futures::Stream<Item = u64> {
        tokio::task::yield_now().await;
        self.0.push(number);
        futures::stream::iter(number..)
    }

    fn tear(&mut self) -> impl Iterator<Item = u64> {
        (0..).inspect(|number| assert!(*number < 2, "torn"))
    }

    fn length(&mut self) -> usize {
        self.0.len()
    }
}

#[test]
fn the_stream_of_a_lost_caller_frees_its_actor() {
    #[remote]
    fn listen(tape: TapeHandle) -> u32 {
        let mut stream = tape.play();
        stream.next();
        std::mem::forget(stream);
        std::process::id()
    }

    let (_cluster, _rt) = apart();
    let tape = Tape::remote();
    kill(read(&listen.remote(&tape)));
    assert_eq!(read(&tape.length()), 500);
}

crate::both! {
    // Guarantee: A method can stream, and the end of its stream frees its actor.
    // Also tested by `a_dropped_or_cancelled_stream_frees_its_actor`.
    fn a_method_streams_from_its_state(_rt: Runtime) {
        let tape = Tape::remote();
        assert_eq!(values(tape.unwind(3_usize)), [499, 498, 497]);
        assert!(tape.play().zip(tape.play()).map(|(left, right)| read(&left) + read(&right)).eq((0..994).step_by(2)));
        assert!(tape.unwind(498_usize).next().unwrap().get().unwrap_err().to_string().contains("too short"));
    }

    fn a_dropped_or_cancelled_stream_frees_its_actor(_rt: Runtime) {
        let tape = Tape::remote();
        drop(tape.append(1_u64));
        assert_eq!(values(tape.append(7_u64).take(2)), [7, 8]);
        let mut stream = tape.play();
        stream.next();
        assert!(stream.cancel());
        assert_eq!(read(&tape.length()), 502);
        assert!(stream.last().unwrap().get().unwrap_err().is_cancelled());
    }

    fn a_kill_ends_the_stream_of_a_method(_rt: Runtime) {
        let tape = Tape::remote();
        let mut stream = tape.append(0_u64);
        stream.next();
        tape.kill();
        assert!(stream.last().unwrap().get().is_err());
    }

    fn the_effect_of_a_stream_survives_a_replay(_rt: Runtime) {
        let tape = Tape::options().max_restarts(1).checkpoint_every(100).replay_calls(true).remote();
        assert_eq!(tape.unwind(3_usize).count(), 3);
        assert!(tape.tear().map(|item| item.get().ok()).eq([Some(0), Some(1), None]));
        assert_eq!(read(&tape.length()), 497);
    }

    fn a_stream_can_have_local_arguments_and_items(_rt: Runtime) {
        #[derive(Clone, Serialize, Deserialize)]
        struct Hidden(Option<Local<u64>>);

        #[remote]
        fn below(end: Local<u64>) -> impl Iterator<Item = u64> {
            0..*end
        }

        #[remote]
        fn shown() -> impl Iterator<Item = Local<u64>> {
            (0..3).map(Local::new)
        }

        #[remote]
        fn hidden() -> impl Iterator<Item = Hidden> {
            [None, Some(Local::new(1)), None].into_iter().map(Hidden)
        }

        assert_eq!(values(below.remote(Local::new(3_u64))), [0, 1, 2]);
        assert!(values(shown.remote()).iter().map(|item| **item).eq(0..3));
        assert!(values(hidden.remote()).iter().map(|item| item.0.as_deref()).eq([None, Some(&1), None]));
    }
}
