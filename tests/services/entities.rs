//! Entities in memory: activation, passivation, handles, and the order of calls.

use std::path::PathBuf;

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{EntityRow, StateQuery, TaskRow},
    TaskErrorKind,
};

use crate::{
    append, both, lines,
    processes::{here, hold, let_go, signal},
    wait_until, Notes, NotesHandle,
};

#[remote(entity)]
struct Device {
    id: u64,
    readings: Vec<u64>,
}

#[remote]
impl Device {
    fn new(id: u64) -> Result<Self, String> {
        (id != u64::MAX).then_some(Self { id, readings: Vec::new() }).ok_or("no such device".to_owned())
    }

    fn add(&mut self, reading: u64) -> Vec<u64> {
        self.readings.push(reading);
        self.readings.clone()
    }

    fn me(&self) -> (u64, DeviceHandle) {
        (self.id, DeviceHandle::current().unwrap())
    }

    fn crash(&self) {
        panic!("on purpose");
    }

    fn asks_itself(&self) -> Result<Vec<u64>, TaskError> {
        Device::of(self.id).add(0).get()
    }

    fn reports(&self, notes: NotesHandle, data: Tensor<f32>) -> (Tensor<f32>, Vec<ObjectRef<u64>>) {
        notes.add(self.id.to_string());
        (data, vec![actinic::put(self.id).unwrap()])
    }

    fn submits(&self) -> Vec<ObjectRef<()>> {
        vec![endless.remote()]
    }

    async fn never(&self) {
        std::future::pending().await
    }
}

/// Its key is the file to which it reports.
#[remote(entity, idle_timeout = Duration::from_millis(100))]
struct Session {
    log: PathBuf,
}

#[remote]
impl Session {
    fn new(log: PathBuf) -> Self {
        Self { log }
    }

    #[hook]
    fn started(&mut self) {
        append(&self.log, "started");
    }

    #[hook]
    fn stopping(&mut self) {
        append(&self.log, "stopping");
    }

    fn touch(&self) {}

    fn hold(&self, folder: PathBuf) {
        hold(&folder);
    }

    /// Its ticks take longer than their period. Each records the number of waiting calls.
    fn beat(&self) {
        SessionHandle::current().unwrap().every(Duration::from_millis(1), |me| drop(me.slow_tick()));
    }

    /// The callback of its timer waits in `folder`, and then calls it.
    fn set_late_timer(&self, folder: PathBuf) {
        let log = self.log.clone();
        SessionHandle::current().unwrap().after(Duration::ZERO, move |me| {
            append(&log, "tick");
            hold(&folder);
            append(&log, if me.touch().get().is_ok() { "called" } else { "refused" });
        });
    }

    fn slow_tick(&mut self) {
        std::thread::sleep(Duration::from_millis(10));
        append(&self.log, &SessionHandle::current().unwrap().load().unwrap().0.to_string());
    }
}

/// Waits for a call to itself in the place that its key names.
#[remote(entity)]
struct Narcissus(String);

#[remote]
impl Narcissus {
    fn new(place: String) -> Result<Self, TaskError> {
        (place == "new").then(|| Narcissus::of(&place).touch().get()).transpose()?;
        Ok(Self(place))
    }

    #[hook]
    fn stopping(&mut self) {
        Narcissus::of(&self.0).touch().get().unwrap_err();
    }

    fn touch(&self) {}
}

#[remote]
fn asks_late(folder: PathBuf) -> Result<u64, TaskError> {
    hold(&folder);
    Ok(Device::of(1).add(0).get()?.len() as u64)
}

#[remote]
fn adds(device: DeviceHandle, reading: u64) -> Result<usize, TaskError> {
    Ok(device.add(reading).get()?.len())
}

#[remote]
async fn endless() {
    std::future::pending().await
}

#[remote]
fn late(folder: PathBuf) -> u64 {
    hold(&folder);
    1
}

both! {
    fn a_timer_from_outside_outlives_the_activation(rt: Runtime) {
        let ((_, device), notes) = (rt.get(Device::of(1).me()).unwrap(), Notes::remote());
        let start = |name: &'static str| {
            let notes = notes.clone();
            device.start_timer(name, Duration::from_millis(300), move |_| notes.add(name));
        };
        start("before");
        rt.get(device.stop()).unwrap();
        start("after");
        notes.wait_for(2);
    }

    // Guarantee: An entity has one activation at a time, also when its host is cut off or its node is paused.
    // Also tested by `activations_of_an_entity_never_overlap`, `no_entity_runs_twice_while_a_host_is_cut_off`,
    // `no_entity_runs_twice_while_nodes_are_paused_and_killed`, `a_resumed_host_runs_no_hook_of_a_replaced_entity`.
    fn an_entity_has_one_instance_for_all_callers(rt: Runtime) {
        let mut counts = rt.get((0..200).map(|reading| adds.remote(Device::of(reading % 4), reading)).collect::<Vec<_>>()).unwrap();
        counts.sort_unstable();
        assert_eq!(counts, (0..200).map(|at| at / 4 + 1).collect::<Vec<_>>());
        let (id, me) = rt.get(Device::of(3).me()).unwrap();
        assert_eq!((id, me.key().unwrap(), &me), (3, 3, &Device::of(3)));
    }

    fn the_state_api_lists_entities_with_their_calls(rt: Runtime) {
        rt.get((0..30).map(|id| Device::of(id).add(1)).collect::<Vec<_>>()).unwrap();
        let list = |query: StateQuery| rt.state().list::<EntityRow>(&query.filter("class=Device")).unwrap();
        let first = list(StateQuery::new().sort("key").limit(20));
        let second = list(StateQuery::new().sort("key").after(first.next.unwrap()));
        assert_eq!((first.total, first.rows.len(), second.rows.len()), (30, 20, 10));
        let (hung, behind) = (Device::of(7).never(), Device::of(7).add(2));
        wait_until("one call runs, and one waits", || {
            list(StateQuery::new().limit(1)).rows.iter().any(|row| (&*row.key, row.running, row.waiting) == ("7", 1, 1))
        });
        let state = rt.state();
        let actor = list(StateQuery::new().filter("key=7")).rows[0].actor.to_string();
        assert!(state.explain(&actor).unwrap()[0].contains("Device(7)"));
        assert!(rt.explain(&behind).contains("waits"), "{}", rt.explain(&behind));
        let running = StateQuery::new().filter(format!("actor={actor}")).filter("state=running");
        state.cancel_task(&state.list::<TaskRow>(&running).unwrap().rows[0].id.to_string()).unwrap();
        assert!(rt.get(hung).unwrap_err().is_cancelled());
        assert_eq!(rt.get(behind).unwrap(), [1, 2]);
    }

    // Guarantee: The calls of one caller to an entity run in order, through passivations and moves.
    // Also tested by `a_stop_follows_a_call_that_waits_for_an_argument`,
    // `direct_calls_and_requests_run_once_and_in_order_through_moves`, `rejected_requests_are_repeated_in_order_before_new_ones`,
    // `random_programs_agree_with_the_model`.
    fn calls_to_an_entity_keep_their_order_behind_an_argument(rt: Runtime) {
        let (device, folder) = (Device::of(1), tempfile::tempdir().unwrap());
        device.add(late.remote(folder.path().to_owned()));
        let last = device.add(2);
        assert_eq!(rt.get(adds.options().num_cpus(0).remote(&device, 0)).unwrap(), 1);
        let_go(folder.path());
        assert_eq!(rt.get(last).unwrap(), [0, 1, 2]);
    }

    fn a_stop_follows_a_call_that_waits_for_an_argument(rt: Runtime) {
        let (device, folder) = (Device::of(1), tempfile::tempdir().unwrap());
        let (first, exit) = (device.add(late.remote(folder.path().to_owned())), device.stop());
        assert!(rt.get_timeout(&exit, Duration::from_millis(300)).is_err());
        let_go(folder.path());
        rt.get((first, exit)).unwrap();
        assert_eq!(rt.get(device.add(2)).unwrap(), [2]);
    }

    fn cancelling_an_ended_entity_call_cancels_its_children(rt: Runtime) {
        // On a cluster, the first call is a request, and the second one is direct.
        for _ in 0..2 {
            let call = Device::of(1).submits();
            let children = rt.get(&call).unwrap();
            rt.cancel(&call);
            assert!(rt.get_timeout(children, crate::processes::PATIENCE).unwrap_err().is_cancelled());
        }
    }

    fn slow_ticks_of_an_entity_neither_pile_up_nor_prevent_its_stop(rt: Runtime) {
        for is_own in [true, false] {
            let log = tempfile::NamedTempFile::new().unwrap();
            let session = Session::of(log.path().to_owned());
            match is_own {
                true => drop(session.beat()),
                false => drop(session.every(Duration::from_millis(1), |session| drop(session.slow_tick()))),
            }
            wait_until("it has ticked", || lines(log.path()).len() > 10);
            assert!(lines(log.path()).iter().flat_map(|line| line.parse::<usize>()).all(|waiting| waiting <= 3));
            if is_own {
                rt.get_timeout(session.stop(), crate::processes::PATIENCE).unwrap();
            }
        }
    }

    fn an_entity_takes_and_returns_handles_and_large_values(rt: Runtime) {
        let (notes, data) = (Notes::remote(), Tensor::from_vec([300_000], vec![1.5; 300_000]).unwrap());
        let (back, inner) = rt.get(Device::of(9).reports(&notes, &data)).unwrap();
        assert_eq!((back.as_slice(), rt.get(inner).unwrap(), notes.wait_for(1)), (data.as_slice(), vec![9], vec!["9".to_owned()]));
    }

    fn failures_of_an_entity_reach_only_their_calls(rt: Runtime) {
        let device = Device::of(1);
        let calls = (device.add(1), device.crash(), device.add(2));
        assert!(matches!(rt.get(calls.1).unwrap_err().kind(), TaskErrorKind::Panicked { .. }));
        assert_eq!(rt.get((calls.0, calls.2)).unwrap(), (vec![1], vec![2]));
        for _ in 0..3 {
            assert!(rt.get(Device::of(u64::MAX).add(1)).unwrap_err().to_string().contains("no such device"));
        }
        assert!(rt.get(device.asks_itself()).unwrap_err().to_string().contains("cycle"));
        assert!(Device::options().try_remote(1).unwrap_err().to_string().contains("of(key)"));
    }

    fn an_entity_that_waits_for_itself_gets_an_error(rt: Runtime) {
        assert!(rt.get(Narcissus::of("new").touch()).unwrap_err().to_string().contains("cycle"));
        let narcissus = Narcissus::of("stopping");
        for _ in 0..2 {
            rt.get((narcissus.touch(), narcissus.stop())).unwrap();
        }
    }

    fn a_stop_holds_back_no_call_that_an_earlier_one_needs(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let (call, exit) = (Device::of(1).add(asks_late.remote(folder.path().to_owned())), Device::of(1).stop());
        let_go(folder.path());
        assert_eq!(rt.get((call, exit)).unwrap().0, [0, 1]);
    }

    fn a_cancel_reaches_the_call_of_an_entity(rt: Runtime) {
        let call = Device::of(1).never();
        rt.get(Device::of(1).me()).unwrap();
        assert!(rt.cancel(&call));
        assert!(rt.get(call).unwrap_err().is_cancelled());
        assert_eq!(rt.get(Device::of(1).add(1)).unwrap(), [1]);
    }

    // Guarantee: A shutdown ends the queued calls of an entity. On a cluster, durable calls, calls with large arguments, and calls
    // during a start or a move can still run.
    fn a_shutdown_starts_no_queued_call_of_an_entity(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        let log = logs.path().join("log");
        let session = Session::of(&log);
        rt.get(session.touch()).unwrap();
        let calls: Vec<_> = (0..1_000).map(|_| session.slow_tick()).collect();
        rt.get(&calls[0]).unwrap();
        rt.shutdown();
        assert!(calls[999].get().unwrap_err().is_safe_to_retry());
    }

    // Guarantee: An entity is passivated only while no call runs or waits. A kept `Reply` does not count.
    fn an_idle_entity_is_passivated_and_a_busy_one_is_not(rt: Runtime) {
        let (logs, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (idle, busy) = (logs.path().join("idle"), logs.path().join("busy"));
        let call = Session::of(&busy).hold(folder.path().to_owned());
        wait_until("the call runs", || !here(folder.path()).is_empty());
        for round in 1..=2 {
            rt.get(Session::of(&idle).touch()).unwrap();
            wait_until("it is passivated", || lines(&idle).len() == 2 * round);
        }
        assert_eq!(lines(&busy), ["started"]);
        let_go(folder.path());
        rt.get(call).unwrap();
    }

    fn activations_of_an_entity_never_overlap(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        let (log, mut calls) = (logs.path().join("log"), Vec::new());
        for _ in 0..200 {
            calls.push(Session::of(&log).touch());
            Session::of(&log).stop();
            // Lets some of the stops find the entity idle.
            calls.last().filter(|_| calls.len() % 3 == 0).map(|call| call.get().and(Session::of(&log).stop().get_timeout(Duration::ZERO)));
        }
        rt.get((calls, Session::of(&log).stop())).unwrap();
        let log = lines(&log);
        assert!(log.len() > 2 && log.chunks(2).all(|life| life == ["started", "stopping"]), "{log:?}");
    }

    fn a_drain_passivates_all_entities(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        let log = logs.path().join("log");
        rt.get((Session::of(&log).touch(), Device::of(1).add(1))).unwrap();
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(lines(&log), ["started", "stopping"]);
    }

    fn a_drain_delivers_what_entities_send_when_they_stop(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        let log = logs.path().join("log");
        rt.get((0..9).map(|number| Flusher::of((number, log.clone())).touch()).collect::<Vec<_>>()).unwrap();
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(lines(&log).len(), 9);
    }

    fn a_drain_waits_for_a_chain_of_messages(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        let log = logs.path().join("log");
        rt.get(Relay::of(0).tell().pass(log.clone(), 50)).unwrap();
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(lines(&log).len(), 51);
    }

    // Guarantee: `drain` ends the subscriptions of actors, and delivers chains of messages and what entities send from `stopping`.
    // Also tested by `a_drain_waits_for_a_chain_of_messages`, `a_drain_delivers_what_entities_send_when_they_stop`.
    fn a_drain_ends_the_subscriptions_of_actors(rt: Runtime) {
        let notes = Notes::remote();
        let listening = Listener::remote().listen(&notes);
        notes.wait_for(1);
        assert!(rt.drain(Duration::from_secs(100)));
        listening.get().unwrap();
    }

    fn an_entity_sets_its_timer_through_any_handle(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        let log = logs.path().join("log");
        rt.get(Relay::of(7).pass_later(log.clone())).unwrap();
        wait_until("the timer fires", || lines(&log).len() == 1);
    }
}

#[remote(entity)]
struct Relay(u64);

#[remote]
impl Relay {
    fn new(number: u64) -> Self {
        Self(number)
    }

    fn pass(&mut self, log: PathBuf, hops: u64) {
        append(&log, "passed");
        if hops > 0 {
            Relay::of(self.0 + 1).tell().pass(log, hops - 1);
        }
    }

    fn pass_later(&mut self, log: PathBuf) {
        Relay::of(self.0).start_timer("later", Duration::from_millis(10), move |me| me.pass(log.clone(), 0));
    }
}

/// Reports its end to another entity, in one of three ways.
#[remote(entity)]
struct Flusher(u64, PathBuf);

#[remote]
impl Flusher {
    fn new(key: (u64, PathBuf)) -> Self {
        Self(key.0, key.1)
    }

    fn touch(&self) {}

    #[hook]
    fn stopping(&mut self) {
        let relay = Relay::of(self.0);
        let log = self.1.clone();
        match self.0 % 3 {
            0 => drop(relay.tell().pass(log, 0)),
            1 => drop(relay.pass(log, 0)),
            _ => relay.pass(log, 0).get().unwrap(),
        }
    }
}

#[remote]
struct Listener;

#[remote]
impl Listener {
    fn new() -> Self {
        Self
    }

    fn listen(&self, notes: NotesHandle) {
        let mut news = actinic::topic::Topic::<u32>::new("news").subscribe().unwrap();
        notes.add("subscribed");
        while news.recv().is_ok() {}
    }
}

#[test]
fn a_hundred_thousand_entities_fit_into_a_process() {
    let rt = crate::embedded();
    for round in 1..=2 {
        let calls: Vec<_> = (0..100_000).map(|id| Device::of(id).add(id)).collect();
        assert!(rt.get(calls).unwrap().iter().all(|readings| readings.len() == round));
    }
}

/// Its key is a folder and a side.
#[remote(entity)]
struct Partner(PathBuf, bool);

#[remote]
impl Partner {
    fn new((folder, side): (PathBuf, bool)) -> Self {
        Self(folder, side)
    }

    fn ping(&self) {}

    /// At the first time, it waits until the other side stops, too, and calls it.
    #[hook]
    fn stopping(&mut self) {
        let Self(folder, side) = self;
        if std::fs::create_dir(folder.join(side.to_string())).is_ok() {
            wait_until("the other side stops", || folder.join((!*side).to_string()).exists());
            let _ = Partner::of((folder.clone(), !*side)).ping().get();
        }
    }
}

both! {
    // Guarantee: A timer that an entity has set calls that activation or fails. It never activates the entity again.
    fn a_timer_does_not_activate_its_stopped_entity(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let session = Session::of(&log);
        rt.get(session.set_late_timer(folder.path().to_owned())).unwrap();
        wait_until("the timer ticks", || session.touch().get().is_ok() && lines(&log).iter().any(|line| line == "tick"));
        rt.get(session.stop()).unwrap();
        let before = lines(&log).len();
        let_go(folder.path());
        wait_until("the timer calls", || lines(&log).len() > before);
        assert_eq!(lines(&log)[before..], ["refused"]);
    }

    // Guarantee: A `get` in the hook `stopping` of an entity gives `TimedOut` after ten seconds. So entities that wait for each other
    // there still end. In a drain, the `get` waits another ten seconds if a hook of the same process has ended meanwhile.
    // Also tested by `a_hook_waits_longer_while_a_drain_makes_progress`.
    fn entities_that_wait_for_each_other_still_stop(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let both = [false, true].map(|side| Partner::of((folder.path().to_owned(), side)));
        rt.get(both.each_ref().map(|partner| partner.ping())).unwrap();
        rt.get(both.each_ref().map(|partner| partner.stop())).unwrap();
        rt.get(both.each_ref().map(|partner| partner.ping())).unwrap();
    }
}

#[test]
fn entities_keep_their_state_if_a_host_starts_late() {
    let cluster = Cluster::builder().lease(crate::processes::PATIENCE).start(&[&[], &[]]).unwrap();
    signal("-STOP", cluster.pids()[1]);
    let rt = crate::on_cluster(&cluster);
    let add = |reading: u64| (0..32).map(|id| Device::of(id).add(reading)).collect::<Vec<_>>();
    let first = add(1);
    rt.wait(&first, first.len(), Duration::from_secs(7)).unwrap();
    signal("-CONT", cluster.pids()[1]);
    let mut expected = vec![1];
    wait_until("both nodes have entities", || {
        expected.push(2);
        assert_eq!(rt.get(add(2)).unwrap(), vec![expected.clone(); 32]);
        let rows = rt.state().list::<EntityRow>(&StateQuery::new()).unwrap().rows;
        rows.iter().any(|row| row.node != rows[0].node)
    });
}

#[test]
fn entities_start_although_a_node_never_starts_its_host() {
    let cluster = Cluster::builder().lease(Duration::from_secs(6)).start(&[&[], &[]]).unwrap();
    signal("-STOP", cluster.pids()[1]);
    let rt = crate::on_cluster(&cluster);
    assert_eq!(rt.get((0..32).map(|id| Device::of(id).add(1)).collect::<Vec<_>>()).unwrap(), vec![vec![1]; 32]);
}
