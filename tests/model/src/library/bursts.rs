//! Bursts beyond the small bounds of the runtime, with large answers, and with callers and readers that pause.

use super::*;

/// Reads a streaming method while a call on `&mut self` waits behind it. After `read_first` items, the reader waits for that call or pauses.
pub(crate) fn paused_reader(items: u64, item_bytes: u64, read_first: u64, awaits_change: bool) -> Result<(), String> {
    #[remote]
    struct Archive;

    #[remote]
    impl Archive {
        fn new() -> Self {
            Self
        }

        /// The length of the file `progress` is the number of items so far.
        fn rows(&self, items: u64, item_bytes: u64, progress: std::path::PathBuf) -> impl Iterator<Item = Vec<u64>> {
            let progress = std::fs::File::create(progress).unwrap();
            (0..items).map(move |item| {
                progress.set_len(item + 1).unwrap();
                vec![item; item_bytes as usize / 8]
            })
        }

        fn change(&mut self) {}
    }

    // The manual allows 64 items, and 64 MiB more. One item crosses that bound, and one waits for room.
    let bytes_max: u64 = if std::env::var_os("ACTINIC_SMALL_BOUNDS").is_some() { 256 << 10 } else { 64 << 20 };
    let ahead_max = 64 + bytes_max / item_bytes + 2;
    let progress = std::env::temp_dir().join(format!("actinic-model-{}-progress", std::process::id()));
    let archive = Archive::remote();
    let rows = archive.rows(items, item_bytes, progress.clone());
    let change = archive.change();
    let mut read = 0;
    for row in rows {
        let found = row.get().map_err(|error| format!("item {read} of a stream fails: {error}"))?[0];
        if found != read {
            return Err(format!("item {read} of a stream is {found}"));
        }
        read += 1;
        if read == read_first && awaits_change {
            change.get().unwrap();
        } else if read == read_first {
            std::thread::sleep(Duration::from_millis(800));
        }
        let ahead = std::fs::metadata(&progress).unwrap().len() - read;
        if ahead > ahead_max {
            return Err(format!(
                "a method is {ahead} items of {item_bytes} bytes ahead of its reader, not {ahead_max}"
            ));
        }
    }
    change.get().unwrap();
    std::fs::remove_file(progress).unwrap();
    if read < items {
        return Err(format!("a stream ends after {read} of {items} items"));
    }
    Ok(())
}

/// Lets a task watch an actor that has crashed or was killed before `others` actors have ended.
pub(crate) fn late_watch(others: u64, is_killed: bool) -> Result<(), String> {
    use actinic::supervision::Exit;

    #[remote]
    struct Mortal;

    #[remote]
    impl Mortal {
        fn new() -> Self {
            Self
        }

        fn live(&self) {}

        fn crash(&mut self) {
            panic!("on purpose");
        }
    }

    #[remote]
    fn exit_of(mortal: MortalHandle) -> Result<Exit, TaskError> {
        mortal.raw().watch().get()
    }

    let first = Mortal::remote();
    first.live().get().unwrap();
    if is_killed {
        first.kill();
    } else {
        first.crash().get().unwrap_err();
    }
    let exit = first.raw().watch().get().unwrap();
    for _ in 0..others {
        let other = Mortal::remote();
        other.live().get().unwrap();
        other.stop().get().unwrap();
    }
    match exit_of.remote(&first).get() {
        Ok(late) if std::mem::discriminant(&late) == std::mem::discriminant(&exit) => Ok(()),
        Err(error) if error.to_string().contains("known") => Ok(()),
        late => Err(format!("a watch gives {late:?} after {others} other exits; the exit was {exit:?}")),
    }
}

/// Submits calls that must count once each. The actor crashes in the call `crash_at`, while the process of the caller may be stopped.
/// The answers before that call may be lost with the worker, and say so.
pub(crate) fn counted_calls(calls: u64, answer_bytes: u64, crash_at: u64, pauses: bool) -> Result<(), String> {
    #[remote(max_restarts = -1, max_task_retries = -1, checkpoint_every = 1)]
    #[derive(Serialize, Deserialize)]
    struct Tally(u64);

    #[remote]
    impl Tally {
        fn new() -> Self {
            Self(0)
        }

        /// Crashes if it can remove the file: by a panic in the process `driver`, otherwise by the end of its process.
        fn count(&mut self, answer_bytes: u64, crash: Option<std::path::PathBuf>, driver: u32) -> Vec<u64> {
            std::thread::sleep(Duration::from_millis(1));
            if crash.is_some_and(|file| std::fs::remove_file(file).is_ok()) {
                assert_ne!(std::process::id(), driver, "on purpose");
                std::process::exit(3);
            }
            self.0 += 1;
            vec![self.0; answer_bytes as usize / 8]
        }
    }

    let driver = std::process::id();
    let file = std::env::temp_dir().join(format!("actinic-model-{driver}-crash"));
    std::fs::write(&file, []).unwrap();
    let tally = Tally::remote();
    let submit = |call| tally.count(answer_bytes, (call == crash_at).then(|| file.clone()), driver);
    let answers: Vec<_> = (1..=calls).map(submit).collect();
    actinic::wait(&answers[..1], 1, None).unwrap();
    if pauses {
        let script = format!("kill -STOP {driver}; sleep 0.5; kill -CONT {driver}");
        assert!(std::process::Command::new("sh").args(["-c", &script]).status().unwrap().success());
    }
    for (call, answer) in (1_u64..).zip(answers) {
        match answer.get().map(|counts| counts[0]) {
            Ok(count) if count == call => {}
            Err(error) if call < crash_at && error.to_string().contains("lost") => {}
            found => return Err(format!("call {call} of {calls} gives {found:?}")),
        }
    }
    Ok(())
}
