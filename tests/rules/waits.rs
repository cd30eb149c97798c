//! What ends a wait, and the order of calls.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use actinic::{options::Lifetime, prelude::*, TaskErrorKind};

use crate::{
    both,
    processes::{here, hold, holds, let_go, report_here, wait_until},
    result,
};

#[remote(num_cpus = 0)]
async fn never() -> u32 {
    std::future::pending().await
}

#[remote]
fn member(folder: PathBuf, fails: bool) -> Result<u32, String> {
    if fails {
        return Err("bad shard".to_owned());
    }
    Ok(actinic::block_in_place(|| hold(&folder)))
}

#[remote]
fn gang(folder: PathBuf) -> Result<Vec<u32>, TaskError> {
    actinic::get([false, false, true, false].map(|fails| member.remote(folder.clone(), fails)))
}

#[remote]
fn sum(a: u32, b: u32) -> u32 {
    a + b
}

/// Waits in one of several ways for what it was given, and writes how that has ended.
#[remote]
fn waits(folder: PathBuf, given: Vec<ObjectRef<u32>>, way: u8) {
    let rt = Runtime::current().unwrap();
    report_here(&folder);
    let error = match way {
        0 => given[0].get().err(),
        1 => rt.get(&given).err(),
        2 => rt.wait(&given, 1, None).err(),
        _ => rt.as_completed(&given).find_map(|next| next.get().err()),
    };
    fs::write(folder.join(format!("cancelled-{}", error.unwrap().is_cancelled())), "").unwrap();
}

#[remote]
fn partial(folder: PathBuf) -> u32 {
    report_here(&folder);
    wait_until("it is cancelled", actinic::is_cancelled);
    1
}

fn until_started(folder: &Path) {
    wait_until("it runs", || !here(folder).is_empty());
}

#[remote(max_restarts = 1)]
struct Peer {
    seen: Vec<u32>,
}

#[remote]
impl Peer {
    fn new() -> Self {
        Self { seen: Vec::new() }
    }

    fn push(&mut self, number: u32) -> Vec<u32> {
        self.seen.push(number);
        self.seen.clone()
    }

    fn pass(&mut self, to: PeerHandle, number: Vec<ObjectRef<u32>>) -> Vec<ObjectRef<Vec<u32>>> {
        vec![to.push(&number[0])]
    }

    fn stay(&mut self, folder: PathBuf) -> u32 {
        hold(&folder)
    }

    fn wait(&mut self, folder: PathBuf, given: Vec<ObjectRef<u32>>) {
        waits.call(folder, given, 0);
    }

    fn ask(&mut self, mut chain: Vec<PeerHandle>) -> Result<(), TaskError> {
        chain.pop().map_or(Ok(()), |next| next.ask(chain).get())
    }

    async fn ask_later(&mut self, chain: Vec<PeerHandle>) -> Result<(), TaskError> {
        let Some((next, rest)) = chain.split_last() else { return Ok(()) };
        next.ask_later(rest.to_vec()).await
    }
}

/// Calls of durable entities take another way than those of the others.
macro_rules! relay {
    ($kind:ident, $class:ident, $next:ident) => {
        #[remote($kind)]
        #[derive(serde::Serialize, serde::Deserialize)]
        struct $class;

        #[remote]
        impl $class {
            fn new(_key: u32) -> Self {
                Self
            }

            fn ask(&mut self, mut keys: Vec<u32>) -> Result<(), TaskError> {
                keys.pop().map_or(Ok(()), |key| $next::of(key).ask(keys).get())
            }
        }
    };
}

relay!(entity, Buyer, Seller);
relay!(durable, Seller, Buyer);

#[remote(retry_exceptions = |_| true)]
fn second_attempt() -> Result<Option<actinic::ids::TaskId>, String> {
    (actinic::attempt() == 1).then(actinic::task_id).ok_or_else(|| "too early".to_owned())
}

#[remote]
fn one_item(folder: PathBuf) -> impl Iterator<Item = u32> {
    std::iter::once_with(move || hold(&folder))
}

both! {
    // Guarantee: The first failure ends the wait for a list, a tuple or the arguments of a function.
    fn a_failure_ends_the_wait_for_a_list(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let path = || folder.path().to_owned();
        let errors = [
            gang.call(path()).unwrap_err(),
            rt.get(gang.remote(path())).unwrap_err(),
            result((never.remote(), member.remote(path(), true))).unwrap_err(),
            result(sum.remote(never.remote(), member.remote(path(), true))).unwrap_err(),
        ];
        assert!(errors.iter().all(|error| error.to_string().contains("bad shard")), "{errors:?}");
        let_go(folder.path());
    }

    // Guarantee: A cancel ends the waits of its task, and settles the result of a function.
    // Also tested by `a_cancel_settles_the_result_of_a_function`.
    fn a_cancel_ends_each_kind_of_wait(rt: Runtime) {
        let given = vec![never.remote(), never.remote()];
        for way in 0..4 {
            let folder = tempfile::tempdir().unwrap();
            let task = waits.remote(folder.path().to_owned(), given.clone(), way);
            until_started(folder.path());
            assert!(rt.cancel(&task));
            wait_until("the wait fails", || folder.path().join("cancelled-true").exists());
        }
        assert!(rt.cancel(&given), "what it was given is no child");
    }

    // Guarantee: After the death of an actor, a wait in its methods or its constructor fails with `Cancelled`. The same holds after
    // `restart`.
    // Also tested by `the_get_of_a_killed_actor_is_cancelled`, `a_killed_actor_that_waits_in_get_frees_its_gpu`.
    fn a_kill_or_restart_ends_the_wait_of_a_method(rt: Runtime) {
        let given = vec![never.remote()];
        let peer = Peer::options().share_process(true).remote();
        for is_kill in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            assert_eq!(result(peer.push(1)).unwrap(), [1]);
            drop(peer.wait(folder.path().to_owned(), given.clone()));
            until_started(folder.path());
            if is_kill { peer.kill() } else { peer.raw().restart() }
            wait_until("the wait fails", || folder.path().join("cancelled-true").exists());
        }
        rt.cancel(&given);
    }

    fn a_cancel_settles_the_result_of_a_function(rt: Runtime) {
        for checks in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().to_owned();
            let task = if checks { partial.remote(path) } else { holds.remote(path) };
            let dependent = sum.remote(&task, 1);
            until_started(folder.path());
            assert!(rt.cancel(&task));
            assert!(task.try_get().unwrap().unwrap_err().is_cancelled());
            assert!(result(dependent).unwrap_err().is_cancelled());
            let_go(folder.path());
        }
    }

    // Guarantee: A cycle of calls gives `Deadlock`, and `explain` shows the chain of waits.
    // Also tested by `a_cycle_of_entities_is_a_deadlock`, `explain_follows_the_chain_of_waits`.
    fn a_cycle_of_calls_is_a_deadlock(_rt: Runtime) {
        let [a, b] = [Peer::remote(), Peer::remote()];
        let errors = [
            result(a.ask(vec![a.clone(), b.clone()])).unwrap_err(),
            result(a.ask_later(vec![a.clone(), b.clone()])).unwrap_err(),
            result(a.ask_later(vec![a.clone()])).unwrap_err(),
        ];
        for error in errors {
            let TaskErrorKind::Deadlock { cycle } = error.origin().kind() else { panic!("{error}") };
            assert!(cycle.len() >= 3 && cycle.iter().all(|name| name.starts_with("Peer.ask")), "{error}");
        }
        assert_eq!(result((a.push(1), b.push(2))).unwrap(), (vec![1], vec![2]));
    }

    // On a cluster, the worker of each detached actor belongs to another job.
    fn a_cycle_through_a_detached_actor_is_a_deadlock(_rt: Runtime) {
        let detached = |name| Peer::options().name(name).lifetime(Lifetime::Detached).remote();
        for [a, b] in [[Peer::remote(), detached("one")], [detached("two"), detached("three")]] {
            let error = result(a.ask(vec![a.clone(), b.clone()])).unwrap_err();
            let TaskErrorKind::Deadlock { cycle } = error.origin().kind() else { panic!("{error}") };
            assert!(cycle.len() >= 3 && cycle.iter().all(|name| name == "Peer.ask"), "{error}");
            assert_eq!(result((a.push(1), b.push(2))).unwrap(), (vec![1], vec![2]));
        }
    }

    fn a_cycle_of_entities_is_a_deadlock(_rt: Runtime) {
        // Among these are cycles within a host and across both. The second round finds its routes known.
        for _ in 0..2 {
            let cycles: Vec<_> = (0..8).map(|key| Buyer::of(key).ask(vec![key, key])).collect();
            for error in cycles.iter().map(|call| result(call).unwrap_err()) {
                let TaskErrorKind::Deadlock { cycle } = error.origin().kind() else { panic!("{error}") };
                assert!(cycle.iter().all(|name| name == "Buyer.ask" || name == "Seller.ask"), "{error}");
            }
        }
        assert_eq!(result(Buyer::of(0_u32).ask(vec![1, 0])), Ok(()));
    }

    fn explain_follows_the_chain_of_waits(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let [a, b] = [Peer::remote(), Peer::remote()];
        drop(b.stay(folder.path().to_owned()));
        until_started(folder.path());
        let first = a.ask(vec![b]);
        let last = a.push(1);
        let chain = "`Peer.push` waits in the mailbox -> `Peer.ask` waits in a get -> `Peer.ask` waits in the mailbox -> ";
        wait_until("the chain is complete", || rt.explain(&last).contains(chain));
        let_go(folder.path());
        assert_eq!(result((first, last)).unwrap().1, [1]);
    }

    // Guarantee: An actor is one caller.
    fn the_calls_of_an_actor_keep_their_order(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let [a, b] = [Peer::remote(), Peer::remote()];
        let slow = holds.remote(folder.path().to_owned());
        drop(a.pass(b.clone(), vec![slow.clone()]));
        let second = result(a.pass(b.clone(), vec![rt.put(2).unwrap()])).unwrap();
        assert_eq!(result(b.push(0)).unwrap(), [0], "another caller does not wait");
        let_go(folder.path());
        assert_eq!(result(&second[0]).unwrap(), [0, result(slow).unwrap(), 2]);
    }

    fn a_wait_ends_at_the_first_item_of_any_stream(rt: Runtime) {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [slow, mut fast] = folders.each_ref().map(|folder| one_item.remote(folder.path().to_owned()));
        let early = fast.ready();
        assert!(early.get_timeout(Duration::from_millis(1)).unwrap_err().is_timeout());
        let_go(folders[1].path());
        assert_eq!(rt.wait_any([slow.ready(), fast.ready()], 1, None).unwrap(), [false, true]);
        result((early, fast.next().unwrap(), fast.ready())).unwrap();
        assert!(fast.next().is_none());
        let of_dropped = slow.ready();
        drop(slow);
        assert!(of_dropped.is_ready());
        let_go(folders[0].path());
    }

    fn a_task_knows_its_id_and_attempt(rt: Runtime) {
        let task = second_attempt.remote();
        assert_eq!(result(&task).unwrap(), Some(task.id().task));
        let endless = never.remote();
        assert_eq!(rt.wait_any((&endless, second_attempt.remote()), 1, None).unwrap(), [false, true]);
        rt.cancel(&endless);
    }
}

#[remote]
fn fails_with(text: String) -> Result<u32, String> {
    Err(text)
}

// Guarantee: An error that is never read is logged.
#[test]
fn an_unread_error_is_logged_at_a_bounded_rate() {
    if let Ok(mode) = std::env::var("UNREAD_ERRORS") {
        let cluster = (mode == "cluster").then(|| crate::cluster(&[&[("CPU", 2.0)]]));
        let rt = cluster.as_ref().map_or_else(|| crate::embedded().init().unwrap(), |(_, rt)| rt.clone());
        assert!(rt.get(sum.remote(fails_with.remote("handled"), 1)).is_err());
        for _ in 0..200 {
            drop(fails_with.remote("forgotten"));
        }
        return assert!(rt.drain(crate::processes::PATIENCE));
    }
    for mode in ["embedded", "cluster"] {
        let mut program = Command::new(std::env::current_exe().unwrap());
        let output = program.arg("an_unread_error_is_logged").env("UNREAD_ERRORS", mode).output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        let lines: Vec<_> = log.lines().filter(|line| line.contains("unread error")).collect();
        assert!(output.status.success() && (10..100).contains(&lines.len()), "{log}");
        assert!(lines.iter().all(|line| line.contains("fails_with") && line.contains("forgotten")), "{log}");
    }
}
