//! A small disk that a test can fill.
//!
//! It is a tmpfs in the mount namespace of a helper process, and is removed with that process. The helper ends with the test.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

pub(crate) struct SmallDisk {
    holder: Child,
    mount_point: tempfile::TempDir,
}

impl SmallDisk {
    /// `None` if this machine does not permit the mount.
    pub(crate) fn mount(mebibytes: u32) -> Option<Self> {
        let mount_point = tempfile::tempdir().unwrap();
        let script = format!("mount -t tmpfs -o size={mebibytes}m,mode=700 tmpfs \"$0\" && echo && exec cat");
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", &script]).arg(mount_point.path());
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
        let mut disk = Self { holder, mount_point };
        let is_mounted = BufReader::new(disk.holder.stdout.take()?).lines().next().is_some();
        is_mounted.then_some(disk)
    }

    /// The path of a file on the disk, for any process.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/{name}", self.holder.id(), self.mount_point.path().display()).into()
    }

    /// As [`SmallDisk::fill`], and also takes the room that a failed replica frees before it opens again.
    #[cfg(all(feature = "cli", feature = "rocksdb"))]
    pub(crate) fn keep_filling(&self, meanwhile: impl FnOnce()) {
        use std::{sync::mpsc, thread, time::Duration};

        self.fill(|| {
            let mut ballast = File::options().append(true).open(self.path("ballast")).unwrap();
            thread::scope(|scope| {
                let (_running, ended) = mpsc::channel::<()>();
                scope.spawn(move || {
                    let block = vec![1; 1 << 20];
                    while ended.recv_timeout(Duration::from_millis(10)) == Err(mpsc::RecvTimeoutError::Timeout) {
                        while ballast.write_all(&block).is_ok() {}
                    }
                });
                meanwhile();
            });
        });
    }

    /// Keeps the disk full while `meanwhile` runs.
    pub(crate) fn fill(&self, meanwhile: impl FnOnce()) {
        let mut ballast = File::create(self.path("ballast")).unwrap();
        let block = vec![1; 1 << 20];
        while ballast.write_all(&block).is_ok() {}
        meanwhile();
        fs::remove_file(self.path("ballast")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}
