//! A caller that leaves interrupts no change. Constructors and hooks can be `async`.

use std::path::{Path, PathBuf};

use actinic::prelude::*;

use crate::{
    both,
    processes::{here, let_go, report_here, wait_until},
    result,
};

async fn pause() {
    tokio::time::sleep(Duration::from_millis(2)).await;
}

macro_rules! bank {
    ($name:ident, $($option:ident)?) => {
        #[remote($($option)?)]
        struct $name {
            folder: PathBuf,
            accounts: [i32; 2],
        }

        #[remote]
        impl $name {
            async fn new(folder: PathBuf) -> Result<Self, TaskError> {
                pause().await;
                Ok(Self { folder, accounts: [half.remote().await?, 0] })
            }

            #[hook]
            async fn started(&mut self) {
                pause().await;
                self.accounts[0] *= 2;
            }

            #[hook]
            async fn stopping(&mut self) {
                pause().await;
                let _ = std::fs::write(self.folder.join("closed"), "");
            }

            async fn shift(&mut self) {
                self.accounts[0] -= 10;
                report_here(&self.folder);
                while !self.folder.join("go").exists() {
                    pause().await;
                }
                self.accounts[1] += 10;
            }

            fn accounts(&self) -> [i32; 2] {
                self.accounts
            }
        }
    };
}

bank!(Bank,);
bank!(KeyedBank, entity);

#[remote]
fn half() -> i32 {
    50
}

#[remote]
async fn shifts(bank: BankHandle) -> Result<(), TaskError> {
    bank.shift().await
}

#[remote]
struct Teller;

#[remote]
impl Teller {
    fn new() -> Self {
        Self
    }

    async fn shift(&self, bank: BankHandle) -> Result<(), TaskError> {
        shifts.remote(bank).await
    }
}

/// Leaves a call that has started, and then one that waits behind it.
fn leave(folder: &Path, started: ObjectRef<()>, shift: impl Fn() -> ObjectRef<()>) {
    wait_until("the change starts", || !here(folder).is_empty());
    assert!(futures::executor::block_on(started.timeout(Duration::from_millis(20))).unwrap_err().is_timeout());
    let waiting = shift();
    assert!(futures::executor::block_on(waiting.clone().timeout(Duration::from_millis(200))).unwrap_err().is_timeout());
    assert!(result(waiting).unwrap_err().is_cancelled());
    let_go(folder);
}

both! {
    // Guarantee: A caller that leaves interrupts no method on `&mut self` that has started, at any depth.
    // Also tested by `a_timeout_lets_the_change_of_an_entity_finish`.
    fn a_timeout_lets_a_started_change_finish(_rt: Runtime) {
        let teller = Teller::remote();
        for depth in 0..3 {
            let folder = tempfile::tempdir().unwrap();
            let bank = Bank::remote(folder.path().to_owned());
            let started = match depth {
                0 => bank.shift(),
                1 => shifts.remote(bank.clone()),
                _ => teller.shift(bank.clone()),
            };
            leave(folder.path(), started, || bank.shift());
            assert_eq!(result(bank.accounts()).unwrap(), [90, 10], "through {depth} callers");
        }
    }

    fn a_timeout_lets_the_change_of_an_entity_finish(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let bank = KeyedBank::of(folder.path().to_owned());
        result(bank.accounts()).unwrap();
        leave(folder.path(), bank.shift(), || bank.shift());
        assert_eq!(result(bank.accounts()).unwrap(), [90, 10]);
    }

    fn a_cancel_after_a_timeout_lets_the_change_finish(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let bank = Bank::remote(folder.path().to_owned());
        let change = bank.shift();
        wait_until("the change starts", || !here(folder.path()).is_empty());
        drop(change.clone().cancel_on_drop());
        rt.cancel(&change);
        std::fs::write(folder.path().join("go"), "").unwrap();
        assert_eq!(result(bank.accounts()).unwrap(), [90, 10]);
    }

    fn a_drain_waits_for_an_async_hook(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let bank = Bank::remote(folder.path().to_owned());
        assert_eq!(result(bank.accounts()).unwrap(), [100, 0]);
        assert!(rt.drain(crate::processes::PATIENCE) && folder.path().join("closed").exists());
    }
}
