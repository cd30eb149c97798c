//! The example `chat` as processes, with raw clients and with Chromium.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
};

use actinic::service::Service;
use rustix::process::Signal;
use serde_json::{json, Value};

use crate::{browser::Browser, processes::wait_until};

/// Enough that each replica hosts some of them.
const ROOMS: usize = 8;

struct Replica {
    process: Child,
    address: String,
}

impl Replica {
    fn start(folder: &Path) -> Self {
        let url = format!("folder:{}", folder.display());
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_actinic")).with_file_name("examples/chat"));
        command.envs([
            ("ACTINIC_STORAGE", &*url),
            ("ACTINIC_LISTEN", "127.0.0.1:0"),
            ("ACTINIC_SECRET", "the secret of this test"),
            ("ACTINIC_RELEASE", "v1"),
        ]);
        let mut process =
            command.arg("127.0.0.1:0").stdout(Stdio::piped()).spawn().expect("build the example `chat` first");
        let link = BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let replica = Self { process, address: link.replace("http://", "") };
        wait_until("the partitions have moved", || {
            Service::open(&url, "default").unwrap().status().unwrap().is_settled
        });
        replica
    }

    fn signal(&self, signal: Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.process), signal).unwrap();
    }

    /// A client that reads nothing after the handshake.
    fn connect(&self, room: usize, user: &str) -> BufReader<TcpStream> {
        let mut client = BufReader::new(TcpStream::connect(&self.address).unwrap());
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
        write!(client.get_mut(), "GET /socket?room={room}&user={user} HTTP/1.1\r\nHost: test\r\n{upgrade}\r\n\r\n")
            .unwrap();
        let head: Vec<_> = client.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert!(head[0].contains("101"), "{head:?}");
        client
    }

    fn join_all(&self, user: &str) -> Vec<User> {
        (0..ROOMS).map(|room| User::of(self.connect(room, user))).collect()
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct User {
    socket: TcpStream,
    events: Arc<Mutex<Vec<Value>>>,
}

impl User {
    fn of(mut client: BufReader<TcpStream>) -> Self {
        let user = Self { socket: client.get_ref().try_clone().unwrap(), events: Arc::default() };
        let events = user.events.clone();
        std::thread::spawn(move || -> std::io::Result<()> {
            loop {
                let mut head = [0; 2];
                client.read_exact(&mut head)?;
                assert!(head[1] < 126, "these tests have only short frames");
                let mut body = vec![0; head[1].into()];
                client.read_exact(&mut body)?;
                match head[0] {
                    0x81 => events.lock().unwrap().push(serde_json::from_slice(&body)?),
                    0x89 => client.get_mut().write_all(b"\x8a\x80\0\0\0\0")?,
                    _ => {
                        events.lock().unwrap().push(json!({ "closed": u16::from_be_bytes([body[0], body[1]]) }));
                        return client.get_ref().shutdown(std::net::Shutdown::Both);
                    }
                }
            }
        });
        user
    }

    fn say(&self, text: &str) {
        (&self.socket).write_all(&[&[0x81, 0x80 | text.len() as u8, 0, 0, 0, 0], text.as_bytes()].concat()).unwrap();
    }

    fn seen(&self, kind: &str) -> Vec<Value> {
        self.events.lock().unwrap().iter().filter_map(|event| event.get(kind).cloned()).collect()
    }
}

#[test]
fn presence_is_exact_while_replicas_come_and_go() {
    let folder = tempfile::tempdir().unwrap();
    let first = Replica::start(folder.path());
    let stays = first.join_all("a");
    let mut lists = Vec::new();
    // Compares the whole history, so no user may vanish or appear for a moment.
    let mut expect = |users: &[&str]| {
        lists.push(json!(users));
        for user in &stays {
            wait_until(&format!("the room has {users:?}"), || user.seen("present").len() >= lists.len());
            assert_eq!(user.seen("present")[..lists.len()], lists);
            user.say(&lists.len().to_string());
        }
    };
    expect(&["a"]);
    let mut drained = Replica::start(folder.path());
    let leaves = drained.join_all("b");
    expect(&["a", "b"]);
    let killed = Replica::start(folder.path());
    let _is_lost = killed.join_all("c");
    expect(&["a", "b", "c"]);
    let _stalled: Vec<_> = (0..ROOMS).map(|room| first.connect(room, "stalls")).collect();
    expect(&["a", "b", "c", "stalls"]);
    expect(&["a", "b", "c"]);

    drained.signal(Signal::TERM);
    expect(&["a", "c"]);
    assert!(drained.process.wait().unwrap().success());
    wait_until("the drain closes its sockets", || leaves.iter().all(|user| user.seen("closed") == [1001]));
    drop(killed);
    expect(&["a"]);

    let said: Vec<_> = (1..=lists.len()).map(|step| json!({ "user": "a", "text": step.to_string() })).collect();
    for user in &stays {
        wait_until("the texts arrive", || user.seen("said").len() >= said.len());
        assert_eq!(
            (user.seen("said"), user.seen("present"), user.seen("error")),
            (said.clone(), lists.clone(), vec![])
        );
    }
}

#[test]
fn the_page_shows_users_and_texts_as_text() {
    let folder = tempfile::tempdir().unwrap();
    let replicas = [(); 2].map(|()| Replica::start(folder.path()));
    let link = format!("http://{}/?room=0&user=%3Cb%3E", replicas[0].address);
    let Some(browser) = Browser::open("the_page_shows_users_and_texts_as_text", &link) else { return };
    let other = User::of(replicas[1].connect(0, "other"));
    browser.wait_for("present.textContent === '<b>other'");
    browser.evaluate("(text.value = '<i>茶', send.click(), 0)");
    browser.wait_for("messages.textContent === '<b>: <i>茶'");
    wait_until("the text arrives", || other.seen("said") == [json!({ "user": "<b>", "text": "<i>茶" })]);
    replicas[1].signal(Signal::KILL);
    browser.wait_for("present.textContent === '<b>'");
}
