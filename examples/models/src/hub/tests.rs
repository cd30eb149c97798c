//! The client against a hub on loopback that redirects as the public one does.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::Mutex,
};

use super::*;

/// Each request as method, path and whether it has the token.
type Log = Arc<Mutex<Vec<String>>>;

/// Answers each path with a status and headers, and a body. Returns the URL.
fn serve(host: &str, respond: impl Fn(&str) -> (String, &'static str) + Send + 'static) -> (String, Log) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{host}:{}", listener.local_addr().unwrap().port());
    let log = Log::default();
    let written = log.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let words: Vec<&str> = lines[0].split(' ').collect();
            let has_token = lines.iter().any(|line| line.ends_with("Bearer secret"));
            written.lock().unwrap().push(format!("{} {} {has_token}", words[0], words[1]));
            let (head, body) = respond(words[1]);
            let body = if words[0] == "HEAD" { "" } else { body };
            let head = head.replace('\n', "\r\n");
            let _ = stream.write_all(format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{body}").as_bytes());
        }
    });
    (url, log)
}

/// Returns the URL and the log of the hub, and the log of its store of large files.
fn start_hub() -> (String, Log, Log) {
    let (store, of_store) = serve("localhost", |_| ("200 OK\ncontent-length: 7".to_owned(), "weights"));
    let (url, of_hub) = serve("127.0.0.1", move |path| {
        let file =
            |etag: &str, length| format!("200 OK\nx-repo-commit: c0ffee\netag: \"{etag}\"\ncontent-length: {length}");
        let redirect = |headers: &str| (format!("302 Found\ncontent-length: 0\n{headers}"), "");
        match path.strip_prefix("/a/b/resolve/c0ffee/").unwrap_or(path) {
            "/a/b/resolve/main/config.json" | "sub/config.json" => redirect("location: /small?x=1"),
            "/small?x=1" => (file("01", 2), "{}"),
            "large" => redirect(&format!("location: {store}/x\nx-repo-commit: c0ffee\nx-linked-etag: \"02\"")),
            "cut" => (file("03", 100), "a part"),
            "cut-without-length" => {
                ("200 OK\nx-repo-commit: c0ffee\netag: \"04\"\nx-linked-size: 100".to_owned(), "a part")
            }
            "other-hash" => (file(&"0".repeat(64), 1), "x"),
            // The id of this text in Git.
            "right-hash" => (file("ce013625030ba8dba906f756967f9e9ca394464a", 6), "hello\n"),
            "escape" => (file("../../x", 1), "x"),
            "/a/gated/resolve/main/config.json" => ("401 Unauthorized\ncontent-length: 0".to_owned(), ""),
            _ => ("404 Not Found\ncontent-length: 0".to_owned(), ""),
        }
    });
    (url, of_hub, of_store)
}

fn client(endpoint: &str, cache: &Path) -> Hub {
    let agent = config(Duration::from_secs(60)).proxy(None).build().into();
    Hub {
        endpoint: endpoint.to_owned(),
        cache: cache.to_owned(),
        token: Some("secret".into()),
        is_offline: false,
        agent,
    }
}

fn read(snapshot: &Snapshot, file: &str) -> Option<String> {
    snapshot.file(file).unwrap().map(|path| fs::read_to_string(path).unwrap())
}

#[test]
fn files_are_downloaded_once_and_the_token_stays_at_the_hub() {
    let (url, of_hub, of_store) = start_hub();
    let cache = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let snapshot = client(&url, cache.path()).snapshot("a/b").unwrap();
                assert_eq!(read(&snapshot, "large").unwrap(), "weights");
                assert_eq!(read(&snapshot, "sub/config.json").unwrap(), "{}");
                assert_eq!(read(&snapshot, "missing"), None);
            });
        }
    });
    assert_eq!(*of_store.lock().unwrap(), ["GET /x false"]);
    assert!(of_hub.lock().unwrap().iter().all(|request| request.ends_with("true")));
}

#[test]
fn the_cache_suffices_offline_and_when_the_hub_fails() {
    let (url, of_hub, _) = start_hub();
    let (broken, _) = serve("127.0.0.1", |_| ("503 Unavailable\ncontent-length: 0".to_owned(), ""));
    let cache = tempfile::tempdir().unwrap();
    read(&client(&url, cache.path()).snapshot("a/b").unwrap(), "large").unwrap();
    of_hub.lock().unwrap().clear();
    let offline = || Hub { is_offline: true, ..client(&url, cache.path()) };
    for hub in [offline(), client(&broken, cache.path())] {
        assert_eq!(read(&hub.snapshot("a/b").unwrap(), "large").unwrap(), "weights");
    }
    assert!(offline().snapshot("a/c").err().unwrap().to_string().contains("HF_HUB_OFFLINE"));
    assert!(of_hub.lock().unwrap().is_empty());
}

#[test]
fn bad_names_and_responses_leave_no_file() {
    let (url, ..) = start_hub();
    let cache = tempfile::tempdir().unwrap();
    for (model, reason) in
        [("../b", "OWNER/MODEL"), ("/a", "OWNER/MODEL"), ("a/c", "nor a model"), ("a/gated", "HF_TOKEN")]
    {
        let error = client(&url, cache.path()).snapshot(model).err().unwrap().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let snapshot = client(&url, cache.path()).snapshot("a/b").unwrap();
    for (file, reason) in [("cut", "cannot download"), ("cut", "cannot download"), ("escape", "no file of a hub")] {
        let error = snapshot.file(file).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(!cache.path().join("models--a--b/snapshots").exists());
}

#[test]
fn a_download_continues_after_a_cut_and_after_a_stall() {
    const CONTENT: &str = "0123456789";
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut stalled = Vec::new();
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            let from =
                lines.filter_map(|line| line.strip_prefix("range: bytes=")?.trim_end_matches('-').parse().ok()).last();
            let status =
                from.map_or("200 OK".to_owned(), |from| format!("206 Part\r\ncontent-range: bytes {from}-9/10"));
            let rest = &CONTENT[from.unwrap_or(0)..];
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{}",
                rest.len(),
                &rest[..rest.len().min(4)]
            );
            stalled.extend(from.map(|_| stream));
        }
    });
    let cache = tempfile::tempdir().unwrap();
    let hub = Hub { agent: config(Duration::from_secs(1)).proxy(None).build().into(), ..client(&url, cache.path()) };
    let entry = Entry { url, commit: String::new(), etag: String::new(), bytes: Some(10) };
    hub.download(&entry, &cache.path().join("file")).unwrap();
    assert_eq!(fs::read_to_string(cache.path().join("file")).unwrap(), CONTENT);
}

#[test]
fn only_a_download_with_its_size_and_hash_is_kept() {
    let (url, ..) = start_hub();
    let cache = tempfile::tempdir().unwrap();
    let snapshot = client(&url, cache.path()).snapshot("a/b").unwrap();
    assert_eq!(read(&snapshot, "right-hash").unwrap(), "hello\n");
    for (file, reason) in [("cut-without-length", "6 of 100 bytes"), ("other-hash", "hash")] {
        let error = snapshot.file(file).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
