//! The stores of durable entities: the same program with each, and stores that fail.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Condvar, LazyLock, Mutex},
};

use actinic::{
    cluster::Cluster,
    prelude::*,
    storage::{Batch, Location, Page, Storage, StorageError},
    topic::DurableTopic,
    RuntimeBuilder, TaskErrorKind,
};

use crate::{
    durable::{Account, Diary, OPENING_BALANCE},
    folder_url, wait_until,
};

/// Runs a program three times. Each run must find the state, the events, the messages and the topic of the earlier ones.
fn survives_restarts(builder: &RuntimeBuilder) {
    for run in 0..3 {
        let rt = builder.clone().init().unwrap();
        let diary = Diary::of("ada");
        let topic = DurableTopic::<u64>::new("runs");
        assert_eq!(rt.get(diary.entries()).unwrap().len(), 300 * run);
        rt.get((0..300).map(|number| diary.write(number.to_string())).collect::<Vec<_>>()).unwrap();
        rt.get((0..1_500).map(|number| topic.publish(1_500 * run as u64 + number)).collect::<Vec<_>>()).unwrap();
        rt.get((0..200).map(|from| Account::of(from).transfer(1_000, 1)).collect::<Vec<_>>()).unwrap();
        if run == 2 {
            wait_until("all transfers arrive", || {
                rt.get(Account::of(1_000).balance()).unwrap() >= OPENING_BALANCE + 600
            });
            let mut replay = topic.replay(0).unwrap();
            assert!((0..4_500).all(|number| replay.recv().unwrap() == number));
            assert_eq!(rt.get(Account::of(1_000).books()).unwrap(), (OPENING_BALANCE + 600, 0, 600));
        }
    }
}

/// Also checks that namespaces are separate, and that one embedded runtime at a time has one.
pub(crate) fn serves_embedded_runtimes_and_clusters(url: &str) {
    let builder = Runtime::builder().storage(url);
    survives_restarts(&builder);
    let _first = builder.clone().init().unwrap();
    let error = builder.clone().init().err().unwrap().to_string();
    assert!(error.contains("another runtime uses it"), "{error}");
    let cluster = Cluster::local(2).unwrap();
    survives_restarts(&builder.namespace("Other/One").address(cluster.address()));
}

// Guarantee: Durable state survives restarts in each store, and a change of its type.
// Also tested by `state_survives_restarts_in_postgresql`, `state_survives_its_jobs_in_the_control_store`,
// `the_journal_of_an_earlier_version_is_upcast`.
#[test]
fn state_survives_restarts_in_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    serves_embedded_runtimes_and_clusters(&folder_url(&folder.path().join("data")));
}

#[test]
fn a_program_that_returns_delivers_its_calls_to_durable_entities() {
    let folder = tempfile::tempdir().unwrap();
    let embedded = Runtime::builder().storage(folder_url(folder.path()));
    let cluster = Cluster::local(2).unwrap();
    for builder in [embedded, Runtime::builder().address(cluster.address())] {
        for run in 0..3 {
            let rt = builder.clone().init().unwrap();
            assert_eq!(rt.get(Diary::of("ada").entries()).unwrap().len(), 1_000 * run);
            for number in 0..1_000 {
                drop(Diary::of("ada").write(number.to_string()));
            }
        }
    }
}

#[test]
fn state_survives_its_jobs_in_the_control_store() {
    let cluster = Cluster::local(2).unwrap();
    survives_restarts(&Runtime::builder().address(cluster.address()));
}

#[cfg(feature = "rocksdb")]
#[test]
fn state_survives_restarts_in_an_embedded_control_store() {
    let folder = tempfile::tempdir().unwrap();
    survives_restarts(&Runtime::builder().gcs_folder(folder.path()).storage("control-store"));
}

#[test]
fn a_bad_storage_is_refused_at_the_start() {
    let error = |url: &str| Runtime::builder().storage(url).init().err().unwrap().to_string();
    assert!(
        error("s3://key:secret@bucket").contains("unknown scheme")
            && !error("s3://key:secret@bucket").contains("secret")
    );
    assert!(error(&folder_url(&std::env::temp_dir())).contains("other users can write"));
}

#[cfg(feature = "postgres")]
mod postgres {
    use super::*;
    use crate::postgres::Server;

    #[test]
    fn state_survives_restarts_in_postgresql() {
        let Some(server) = Server::start("state_survives_restarts_in_postgresql") else { return };
        serves_embedded_runtimes_and_clusters(&server.url());
    }

    // Guarantee: Calls wait for a store that fails for up to ten seconds. Then they fail, and the entity loads its stored state. A
    // former owner cannot write.
    // Also tested by `a_failing_store_fails_the_call_and_keeps_the_old_state`, `a_write_with_an_old_epoch_has_no_effect`.
    #[test]
    fn calls_wait_during_a_crash_of_postgresql() {
        let Some(mut server) = Server::start("calls_wait_during_a_crash_of_postgresql") else { return };
        let rt = Runtime::builder().storage(server.url()).init().unwrap();
        rt.get(Account::of(1).deposit(1)).unwrap();
        server.crash();
        let call = Account::of(1).deposit(1);
        server.run();
        assert_eq!(rt.get((call, Account::of(1).stop())).unwrap().0, OPENING_BALANCE + 2);
        assert_eq!(rt.get(Account::of(1).balance()).unwrap(), OPENING_BALANCE + 2);
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Mode {
    #[default]
    Works,
    Blocks,
    Fails,
}

#[derive(Default)]
struct Disk {
    mode: Mode,
    epochs: BTreeMap<u16, u64>,
    rows: BTreeMap<(u16, Vec<u8>), Vec<u8>>,
    bytes: usize,
    fails_next_scan: bool,
}

/// A store in memory that a test controls.
#[derive(Clone, Default)]
struct Controlled(Arc<(Mutex<Disk>, Condvar)>);

impl Controlled {
    fn named(url: &str) -> Self {
        static ALL: LazyLock<Mutex<BTreeMap<String, Controlled>>> = LazyLock::new(Mutex::default);
        ALL.lock().unwrap().entry(url.to_owned()).or_default().clone()
    }

    fn with_runtime(url: &str) -> (Self, Runtime) {
        (Self::named(url), Runtime::builder().storage(url).init().unwrap())
    }

    fn with<R>(&self, change: impl FnOnce(&mut Disk) -> R) -> R {
        let result = change(&mut self.0 .0.lock().unwrap());
        self.0 .1.notify_all();
        result
    }
}

fn open(location: Location<'_>) -> Result<Box<dyn Storage>, StorageError> {
    Ok(Box::new(Controlled::named(location.url)))
}

actinic::register_storage!("controlled", open);

impl Storage for Controlled {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        let claim = |disk: &mut Disk, partition: &u16| {
            *disk.epochs.entry(*partition).and_modify(|epoch| *epoch += 1).or_insert(1)
        };
        Ok(self.with(|disk| partitions.iter().map(|partition| claim(disk, partition)).collect()))
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let mut disk = self.0 .1.wait_while(self.0 .0.lock().unwrap(), |disk| disk.mode == Mode::Blocks).unwrap();
        if disk.mode == Mode::Fails {
            return Err(StorageError::new("controlled", "the disk is full"));
        }
        let write = |batch: &Batch| {
            let is_current = disk.epochs[&batch.partition] == batch.epoch;
            if is_current {
                disk.rows.retain(|(partition, key), _| {
                    *partition != batch.partition || !batch.deletes.iter().any(|keys| keys.contains(key))
                });
                disk.rows.extend(batch.puts.iter().map(|(key, value)| ((batch.partition, key.clone()), value.clone())));
                disk.bytes += batch.puts.iter().map(|(_, value)| value.len()).sum::<usize>();
            }
            is_current
        };
        Ok(batches.iter().map(write).collect())
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        if self.with(|disk| std::mem::take(&mut disk.fails_next_scan)) {
            return Err(StorageError::new("controlled", "the connection was reset"));
        }
        let keys = (partition, keys.start.to_vec())..(partition, keys.end.to_vec());
        let rows: Vec<_> = self.with(|disk| {
            disk.rows.range(keys).take(limit).map(|((_, key), value)| (key.clone(), value.clone())).collect()
        });
        Ok(Page { has_more: rows.len() == limit, rows })
    }
}

// Guarantee: No answer, read or message shows a change of a durable entity before it is written.
// Also tested by `a_reply_of_a_call_that_is_rolled_back_fails`.
#[test]
fn answers_and_messages_wait_for_a_write_that_they_share() {
    let (store, rt) = Controlled::with_runtime("controlled:blocks");
    store.with(|disk| disk.mode = Mode::Blocks);
    let calls: Vec<_> =
        (0..100).flat_map(|number| [Account::of(number).transfer(1_000, 1), Account::of(number).balance()]).collect();
    wait_until("all calls have run", || (0..100).all(|number| Account::of(number).load().unwrap() == (0, 0)));
    assert!(calls.iter().all(|call| !call.is_ready()));
    assert_eq!(rt.get(Account::of(1_000).balance()).unwrap(), OPENING_BALANCE);
    store.with(|disk| disk.mode = Mode::Works);
    assert_eq!(rt.get(calls).unwrap(), [OPENING_BALANCE - 1; 200]);
}

#[test]
fn a_failing_store_fails_the_call_and_keeps_the_old_state() {
    let (store, rt) = Controlled::with_runtime("controlled:fails");
    store.with(|disk| disk.fails_next_scan = true);
    rt.get(Account::of(1).deposit(1)).unwrap();
    store.with(|disk| disk.mode = Mode::Fails);
    let error = rt.get(Account::of(1).transfer(2, 100)).unwrap_err();
    assert!(
        matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. })
            && error.to_string().contains("the disk is full"),
        "{error}"
    );
    store.with(|disk| disk.mode = Mode::Works);
    assert_eq!(
        rt.get([Account::of(1).deposit(1), Account::of(2).deposit(0)]).unwrap(),
        [OPENING_BALANCE + 2, OPENING_BALANCE]
    );
}

#[test]
fn a_write_with_an_old_epoch_has_no_effect() {
    let (_, first) = Controlled::with_runtime("controlled:fenced");
    let deposit = |rt: &Runtime, amount| {
        let _entered = rt.enter();
        Account::of(1).deposit(amount).get().map(|balance| balance - OPENING_BALANCE)
    };
    assert_eq!(deposit(&first, 1), Ok(1));
    let (_, second) = Controlled::with_runtime("controlled:fenced");
    assert_eq!(deposit(&second, 10), Ok(11));
    assert!(deposit(&first, 100).unwrap_err().to_string().contains("another process has claimed"));
    assert_eq!(deposit(&first, 1_000), Ok(1_011));
}

#[test]
fn events_write_no_more_than_in_proportion_to_their_size() {
    let (store, rt) = Controlled::with_runtime("controlled:events");
    for _ in 0..3_000 {
        rt.get(Diary::of("ada").write("x".repeat(100))).unwrap();
    }
    let (bytes, rows) = store.with(|disk| (disk.bytes, disk.rows.len()));
    assert!(bytes < 5 * 3_000 * 100 && rows < 3_000, "{bytes} bytes, {rows} rows");
}

#[cfg(feature = "web")]
#[test]
fn a_service_is_not_ready_while_its_storage_fails() {
    use actix_web::ResponseError;
    let cluster = Cluster::local(1).unwrap();
    for builder in [Runtime::builder(), Runtime::builder().address(cluster.address())] {
        let rt = builder.storage("controlled:probed").init().unwrap();
        let system = actix_web::rt::System::new();
        let status = || {
            system.block_on(actinic::web::ready(rt.clone())).map_or_else(|error| error.status_code().as_u16(), |_| 200)
        };
        assert_eq!(status(), 200);
        Controlled::named("controlled:probed").with(|disk| disk.fails_next_scan = true);
        assert_eq!([status(), status()], [503, 200]);
    }
}

#[test]
fn durable_state_in_the_memory_of_a_cluster_is_refused() {
    const ADDRESS: &str = "REFUSED_CLUSTER";
    if let Ok(address) = std::env::var(ADDRESS) {
        return Runtime::builder().address(address).init().unwrap().shutdown();
    }
    let is_refused = |cluster: &Cluster, storage: &str| {
        let mut program = std::process::Command::new(std::env::current_exe().unwrap());
        program.args(["--exact", "stores::durable_state_in_the_memory_of_a_cluster_is_refused", "--nocapture"]);
        let output = program.env(ADDRESS, cluster.address()).env("ACTINIC_STORAGE", storage).output().unwrap();
        let has_advice = String::from_utf8_lossy(&output.stderr).contains("would lose the durable entities");
        assert_eq!(has_advice, !output.status.success(), "{output:?}");
        has_advice
    };
    let cluster = Cluster::local(1).unwrap();
    assert!(is_refused(&cluster, ""));
    assert!(!is_refused(&cluster, "control-store"));
    if cfg!(feature = "rocksdb") {
        let folder = tempfile::tempdir().unwrap();
        assert!(!is_refused(&Cluster::builder().gcs_folder(folder.path()).start(&[&[("CPU", 1.0)]]).unwrap(), ""));
    }
}

/// The lock file has a SQLite without the WAL-reset bug.
#[test]
fn sqlite_has_no_race_at_the_reset_of_its_log() {
    assert!(rusqlite::version_number() >= 3_051_003, "{}", rusqlite::version());
}

#[cfg(feature = "workflows")]
#[test]
fn a_run_writes_in_proportion_to_its_steps() {
    #[remote(workflow)]
    async fn pages(steps: actinic::workflow::Steps, count: usize) -> Result<(), actinic::workflow::StepError> {
        for _ in 0..count {
            steps.run("page", |_| async { Ok::<_, String>("x".repeat(2_000)) }).await?;
        }
        Ok(())
    }
    let (store, _rt) = Controlled::with_runtime("controlled:steps");
    let before = store.with(|disk| disk.bytes);
    pages("a").start(200);
    futures::executor::block_on(pages("a").result()).unwrap();
    let bytes = store.with(|disk| disk.bytes) - before;
    assert!((398_000..500_000).contains(&bytes), "{bytes} bytes");
}

#[cfg(feature = "web")]
#[test]
fn a_service_is_not_ready_while_only_its_writes_stall() {
    let (store, rt) = Controlled::with_runtime("controlled:stalls");
    let system = actix_web::rt::System::new();
    let is_ready = || system.block_on(actinic::web::ready(rt.clone())).is_ok();
    store.with(|disk| disk.mode = Mode::Blocks);
    let call = Account::of(1).deposit(1);
    wait_until("it is not ready", || !is_ready());
    store.with(|disk| disk.mode = Mode::Works);
    assert!(call.get().is_ok() && is_ready());
}

#[test]
fn another_application_needs_a_namespace() {
    let folder = tempfile::tempdir().unwrap();
    assert!(crate::in_folder(folder.path()).drain(crate::processes::PATIENCE));
    let database = rusqlite::Connection::open(folder.path().join("default.sqlite")).unwrap();
    let rename_crate =
        "UPDATE rows SET value = unhex(replace(hex(value), hex('services'), hex('webshops'))) WHERE key = x'06'";
    assert_eq!(database.execute(rename_crate, []).unwrap(), 1);

    let builder = Runtime::builder().storage(crate::folder_url(folder.path()));
    let error = builder.clone().init().err().unwrap().to_string();
    assert!(error.contains("the entities of the crate `webshops`"), "{error}");
    assert!(builder.namespace("default").init().is_ok());
}
