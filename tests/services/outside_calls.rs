//! Durable methods with outside effects: callers that leave, retries, ids and idempotency keys.

use std::path::{Path, PathBuf};

use actinic::{
    entity::{call_id, drop_message, retry_message, Store, StoredMessage},
    prelude::*,
    TaskErrorKind,
};
use serde::{Deserialize, Serialize};

use crate::{append, both, in_folder, lines, wait_until};

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("the provider answers {0}")]
struct Refusal(u16);

/// Its provider notes each request in a folder, and answers once that has the file `up`.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Payer {
    provider: PathBuf,
    paid: u64,
}

#[remote]
impl Payer {
    fn new(provider: PathBuf) -> Self {
        Self { provider, paid: 0 }
    }

    #[remote(max_attempts = 3, backoff = Duration::from_millis(1))]
    fn pay(&mut self, cents: u64) -> Result<u64, Refusal> {
        self.paid += cents;
        append(&self.provider.join("requests"), &call_id().unwrap());
        self.provider.join("up").exists().then_some(self.paid).ok_or(Refusal(503))
    }

    async fn pay_slowly(&mut self, cents: u64) {
        let _ = self.pay(cents);
        while !self.provider.join("up").exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[remote(max_attempts = 2, time_limit = Duration::from_millis(20))]
    async fn pay_in_time(&mut self, cents: u64) {
        self.pay_slowly(cents).await;
    }

    /// Waits until its test has stored all messages.
    async fn crash(&mut self) {
        self.pay_slowly(0).await;
        crate::processes::signal("-KILL", std::process::id());
    }

    async fn pay_soon(&mut self, cents: u64) {
        tokio::time::sleep(Duration::from_millis(200)).await;
        self.paid += cents;
    }

    fn paid(&self) -> u64 {
        self.paid
    }
}

#[remote]
fn pay_through_a_task(payer: PayerHandle) -> Result<(), TaskError> {
    payer.pay_slowly(1).get()
}

fn payer() -> (tempfile::TempDir, PayerHandle) {
    let provider = tempfile::tempdir().unwrap();
    let payer = Payer::of(provider.path().to_owned());
    (provider, payer)
}

fn requests(provider: impl AsRef<Path>) -> Vec<String> {
    lines(&provider.as_ref().join("requests"))
}

fn recover(provider: impl AsRef<Path>) {
    append(&provider.as_ref().join("up"), "");
}

/// Waits until so many messages are left, which are all set aside.
fn set_aside(rt: &Runtime, count: usize) -> Vec<StoredMessage> {
    let store = Store::of(rt).unwrap();
    let all = || store.messages().map(Result::unwrap).collect::<Vec<_>>();
    wait_until("the messages are set aside", || all().iter().map(|message| message.is_set_aside).eq(vec![true; count]));
    all()
}

both! {
    fn a_caller_that_leaves_ends_only_a_write_that_has_not_started(rt: Runtime) {
        let (provider, payer) = payer();
        let calls = [1, 10].map(|cents| payer.pay_slowly(cents));
        wait_until("the provider has the request", || !requests(&provider).is_empty());
        drop(calls.clone().map(ObjectRef::cancel_on_drop));
        // This request follows the withdrawals to the host.
        rt.get(payer.cancel_reminder("none")).unwrap();
        recover(&provider);
        assert!(calls[0].get().is_ok() && calls[1].get().unwrap_err().is_cancelled());
        assert_eq!((rt.get(payer.paid()), requests(&provider).len()), (Ok(1), 1));
    }

    fn a_write_outlasts_the_cancel_of_the_task_that_waits_for_it(rt: Runtime) {
        let (provider, payer) = payer();
        let task = pay_through_a_task.remote(&payer);
        wait_until("the provider has the request", || !requests(&provider).is_empty());
        rt.interrupt(&task);
        assert!(task.get().unwrap_err().is_cancelled());
        recover(&provider);
        assert_eq!(rt.get(payer.paid()), Ok(1));
    }

    fn a_failing_message_is_set_aside_and_keeps_its_id(rt: Runtime) {
        let (provider, payer) = payer();
        rt.get([payer.tell().pay(5), payer.tell().pay(70)]).unwrap();
        let messages = set_aside(&rt, 2);
        assert!(messages[0].failures == 3 && messages[0].error.as_ref().unwrap().contains("answers 503"), "{messages:?}");
        assert_eq!((rt.get(payer.paid()), requests(&provider).len()), (Ok(0), 6));
        recover(&provider);
        assert_eq!(rt.get([retry_message(&messages[0].id), drop_message(&messages[1].id)]).unwrap(), [true; 2]);
        set_aside(&rt, 0);
        assert_eq!(rt.get((payer.paid(), retry_message(&messages[0].id))), Ok((5, false)));
        let ids = requests(&provider);
        assert_eq!((ids.len(), ids.iter().filter(|id| **id == ids[0]).count()), (7, 4));
        assert!(["", "128-1", "1-x"].iter().all(|id| retry_message(id).get().is_err()));
    }

    fn a_time_limit_undoes_a_call(rt: Runtime) {
        let (provider, payer) = payer();
        assert!(matches!(rt.get(payer.pay_in_time(1)).unwrap_err().kind(), TaskErrorKind::LimitExceeded { limit: 20, .. }));
        rt.get(payer.tell().pay_in_time(1)).unwrap();
        assert_eq!((set_aside(&rt, 1)[0].failures, rt.get(payer.paid()), requests(&provider).len()), (2, Ok(0), 3));
    }

    fn an_idempotent_call_gives_its_first_success(rt: Runtime) {
        let (provider, payer) = payer();
        assert_eq!(rt.get(payer.idempotent("a").pay(0)).unwrap_err().downcast_ref(), Some(&Refusal(503)));
        recover(&provider);
        assert_eq!(rt.get(payer.idempotent("a").pay(0)), Ok(0));
        assert_eq!(requests(&provider)[0], requests(&provider)[1]);
        assert!(rt.get(payer.idempotent("a").pay(9)).unwrap_err().to_string().contains("other arguments"));
        assert_eq!(rt.get(["b", "b", "c", "b"].map(|key| payer.idempotent(key).pay(1))).unwrap(), [1, 1, 2, 1]);
        rt.get(payer.stop()).unwrap();
        rt.get(["c", "d", "d", "e"].map(|key| payer.idempotent(key).tell().pay(1))).unwrap();
        set_aside(&rt, 0);
        assert_eq!(rt.get((payer.idempotent("d").pay(1), payer.idempotent("d").paid())), Ok((3, 4)));
        assert_eq!(requests(&provider).len(), 6);
    }
}

#[test]
fn ids_answers_and_failures_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (provider, payer) = payer();
    let rt = in_folder(folder.path());
    recover(&provider);
    rt.get(payer.idempotent("a").pay(0)).unwrap();
    std::fs::remove_file(provider.path().join("up")).unwrap();
    rt.get(payer.tell().pay(5)).unwrap();
    set_aside(&rt, 1);
    rt.get(payer.tell().pay_slowly(70)).unwrap();
    wait_until("the provider has the request", || requests(&provider).len() == 5);
    drop(rt);
    recover(&provider);
    let rt = in_folder(folder.path());
    assert_eq!((set_aside(&rt, 1)[0].failures, rt.get(payer.paid())), (3, Ok(70)));
    assert_eq!(rt.get(payer.idempotent("a").pay(0)), Ok(0));
    let ids = requests(&provider);
    assert!(ids.len() == 6 && ids[4] == ids[5], "{ids:?}");
}

/// One message ends its process, while others run or wait behind it.
fn tell_a_crash(provider: &Path) -> Vec<PayerHandle> {
    let payers = payers_of(provider);
    payers[0].tell().crash();
    actinic::get(payers.iter().map(|payer| payer.tell().pay_soon(1)).collect::<Vec<_>>()).unwrap();
    recover(provider);
    payers
}

fn payers_of(provider: &Path) -> Vec<PayerHandle> {
    ["", "a", "b", "c"].map(|name| Payer::of(provider.join(name))).into()
}

fn assert_only_the_crash_is_set_aside(rt: &Runtime, payers: &[PayerHandle]) {
    assert!(set_aside(rt, 1)[0].error.as_ref().unwrap().contains("crashes of its process"));
    assert!(payers.iter().all(|payer| payer.paid().get() == Ok(1)));
}

#[test]
fn a_service_starts_despite_a_message_that_ends_it() {
    const FOLDER: &str = "ACTINIC_TEST_CRASHING_SERVICE";
    if let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) {
        let rt = in_folder(&folder);
        let payers = if folder.join("up").exists() { payers_of(&folder) } else { tell_a_crash(&folder) };
        return assert_only_the_crash_is_set_aside(&rt, &payers);
    }
    let folder = tempfile::tempdir().unwrap();
    let mut service = std::process::Command::new(std::env::current_exe().unwrap());
    service
        .args(["--exact", "outside_calls::a_service_starts_despite_a_message_that_ends_it"])
        .env(FOLDER, folder.path());
    assert_eq!([(); 7].map(|()| service.status().unwrap().code()), [None, None, None, None, None, Some(0), Some(0)]);
}

#[test]
fn a_cluster_sets_a_message_aside_that_ends_its_host() {
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let provider = tempfile::tempdir().unwrap();
    let rt = crate::on_cluster(&cluster);
    assert_only_the_crash_is_set_aside(&rt, &tell_a_crash(provider.path()));
}
