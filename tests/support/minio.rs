//! A real S3 server on loopback, with the bucket `test`.
#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use crate::skips;

pub(crate) const KEY: &str = "test-key";
pub(crate) const SECRET: &str = "test-secret";

pub(crate) struct Minio {
    process: Child,
    pub(crate) address: String,
    folder: tempfile::TempDir,
}

fn is_ready(address: &str) -> bool {
    let mut answer = String::new();
    let asked = TcpStream::connect(address).and_then(|mut socket| {
        socket.write_all(b"GET /minio/health/cluster HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        socket.read_to_string(&mut answer)
    });
    asked.is_ok() && answer.starts_with("HTTP/1.0 200")
}

impl Minio {
    /// `None` if the test is skipped. `scripts/tools.sh` installs the server.
    pub(crate) fn start(test: &str) -> Option<Self> {
        let deadline = Instant::now() + Duration::from_secs(120);
        // Another process can take the free port first.
        loop {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir(folder.path().join("test")).unwrap();
            let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
            let process = Command::new("minio")
                .args(["server", "--quiet", "--address", &address])
                .arg(folder.path())
                .envs([
                    ("MINIO_ROOT_USER", KEY),
                    ("MINIO_ROOT_PASSWORD", SECRET),
                    ("MINIO_BROWSER", "off"),
                    ("MINIO_UPDATE", "off"),
                ])
                .stdout(Stdio::null())
                .spawn();
            let Ok(process) = process else {
                skips::passed_over(test, "MinIO is not installed (conda-forge: minio-server)");
                return None;
            };
            let mut server = Self { process, address, folder };
            while server.process.try_wait().unwrap().is_none() {
                if is_ready(&server.address) {
                    return Some(server);
                }
                assert!(Instant::now() < deadline, "MinIO does not start");
                std::thread::sleep(Duration::from_millis(20));
            }
            assert!(Instant::now() < deadline, "MinIO ends at once");
        }
    }

    /// Where the server has a folder for this key, and for each object below it.
    pub(crate) fn path_of(&self, key: &str) -> PathBuf {
        self.folder.path().join("test").join(key)
    }
}

/// The options of a client. With them, no default reaches the metadata address of a cloud.
pub(crate) fn options(address: &str) -> [(&'static str, String); 4] {
    [
        ("aws_endpoint", format!("http://{address}")),
        ("aws_access_key_id", KEY.to_owned()),
        ("aws_secret_access_key", SECRET.to_owned()),
        ("aws_region", "us-east-1".to_owned()),
    ]
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
