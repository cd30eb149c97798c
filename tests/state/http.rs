//! The HTTP API, for its users and against attackers.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    process::{Command, Stdio},
    time::Duration,
};

use actinic::{
    dashboard::{Dashboard, Permission},
    prelude::*,
    state::KINDS,
};
use rustix::process::{getrlimit, setrlimit, Resource, Rlimit};
use serde_json::Value;

use crate::{
    processes::{wait_until, PATIENCE},
    program::{has_tool, known, on_both, project_file},
};

/// Sends `head`, which lacks only its last line. Returns the status, and the whole response.
fn send(address: SocketAddr, head: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    let _ = write!(stream, "{head}\r\nConnection: close\r\n\r\n");
    let _ = stream.read_to_string(&mut response);
    (response.get(9..12).and_then(|status| status.parse().ok()).unwrap_or(0), response)
}

/// Returns the status and the body.
fn call(address: SocketAddr, request: &str, credential: &str) -> (u16, String) {
    let (status, response) =
        send(address, &format!("{request} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {credential}"));
    (status, response.split_once("\r\n\r\n").unwrap_or_default().1.to_owned())
}

#[test]
fn each_kind_is_served_as_its_openapi_description_says() {
    on_both(Runtime::builder().dashboard("127.0.0.1:0"), |rt| {
        let known = known(rt);
        let dashboard = rt.dashboard().unwrap();
        let address = dashboard.address();
        let read = dashboard.token(Permission::Read);
        let get = |path: &str| serde_json::from_str::<Value>(&call(address, &format!("GET {path}"), &read).1).unwrap();
        let paths = get("/api/v1/openapi.json")["paths"].take();
        let operations = paths.as_object().unwrap().values().flat_map(|path| path.as_object().unwrap().values());
        let mut ids = std::collections::BTreeSet::new();
        for operation in operations {
            assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{operation}");
        }
        assert!(ids.contains("list_tasks") && ids.contains("kill_task"), "{ids:?}");
        for path in KINDS.iter().map(|kind| format!("/api/v1/{}", kind.name)) {
            let page = &paths[&path]["get"]["responses"]["200"]["content"]["application/json"]["schema"];
            assert_eq!(page["required"], serde_json::json!(["rows", "total", "next", "dropped", "warnings"]));
            for (name, value) in get(&path)["rows"].as_array().unwrap().iter().flat_map(|row| row.as_object().unwrap())
            {
                let fits = match page["properties"]["rows"]["items"]["properties"][name]["type"][0].as_str().unwrap() {
                    "string" => value.is_string(),
                    "integer" => value.is_u64(),
                    "boolean" => value.is_boolean(),
                    "array" => value.is_array(),
                    _ => value.is_object(),
                };
                assert!(fits || value.is_null(), "{path} {name}: {value}");
            }
        }
        assert_eq!(get("/api/v1/tasks?filter=state%3Dfinished&filter=name=square&limit=3")["total"], 10);
        assert!(get("/api/v1/tasks?sort=colour")["error"].as_str().unwrap().contains("the columns are"));
        let kill = format!("POST /api/v1/tasks/{}/kill", known.sleeping.id().task);
        assert_eq!([&read, &dashboard.token(Permission::Full)].map(|token| call(address, &kill, token).0), [403, 200]);
        assert!(known.sleeping.get().unwrap_err().is_cancelled());
    });
}

#[test]
fn metrics_are_documented_and_pass_promtool() {
    let has_promtool = has_tool("metrics_are_documented_and_pass_promtool", "promtool");
    let documented = std::fs::read_to_string(project_file("docs/reference/metrics.md")).unwrap();
    on_both(Runtime::builder().dashboard("127.0.0.1:0"), |rt| {
        let _known = known(rt);
        let dashboard = rt.dashboard().unwrap();
        let (_, text) = call(dashboard.address(), "GET /metrics", &dashboard.token(Permission::Read));
        let sum = |start: &str, part: &str| -> f64 {
            let lines = text.lines().filter(|line| line.starts_with(start) && line.contains(part));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
        };
        assert_eq!(
            [sum("actinic_tasks_ended_total", "FINISHED"), sum("actinic_tasks{", "QUEUED")],
            [14.0, 5.0],
            "{text}"
        );
        assert_eq!(sum("actinic_actor_mailbox_fill_ratio", ""), 0.5, "{text}");
        // Other tests of this process use the same metrics.
        assert!(sum("shelf_level", "worker=") >= 7.0, "{text}");
        assert!(
            sum("parcels_total", r#"to="a \"b\"\n""#) >= 2.0 && sum("parcel_grams_bucket", r#"le="10""#) >= 1.0,
            "{text}"
        );
        assert_eq!(sum("parcel_grams_bucket", r#"le="1""#), 0.0);
        assert!(sum("parcel_grams_bucket", r#"le="+Inf""#) >= 1.0, "{text}");
        for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE actinic_")?.split(' ').next()) {
            assert!(documented.contains(&format!("`actinic_{name}`")), "{name} is not documented");
        }
        if has_promtool {
            let mut check = Command::new("promtool").args(["check", "metrics"]).stdin(Stdio::piped()).spawn().unwrap();
            check.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
            assert!(check.wait().unwrap().success());
        }
    });
}

#[test]
fn attacks_from_browsers_and_strangers_are_refused() {
    let rt = Runtime::builder().dashboard("127.0.0.1:0").init().unwrap();
    let dashboard = rt.dashboard().unwrap();
    let address = dashboard.address();
    let full = dashboard.token(Permission::Full);
    for path in ["/api/v1/tasks", "/api/v1/logs", "/api/v1/live", "/metrics", "/api/v1/openapi.json", "/../Cargo.toml"]
    {
        assert_eq!(
            ["", "token.full.0.00"].map(|token| call(address, &format!("GET {path}"), token).0),
            [401, 401],
            "{path}"
        );
    }
    for path in ["/api/v1/logs/../../../etc/passwd", "/%2e%2e/etc/passwd", "//etc/passwd", "/api/v1/..%2fetc"] {
        assert_eq!(call(address, &format!("GET {path}"), &full).0, 404, "{path}");
    }
    let status = |headers: String| {
        send(address, &format!("POST /api/v1/tasks/ab/kill HTTP/1.1\r\nAuthorization: Bearer {full}\r\n{headers}")).0
    };
    assert_eq!(status(format!("Host: {address}\r\nOrigin: http://{address}")), 404);
    assert_eq!(status(format!("Host: rebound.example:{}", address.port())), 403);
    assert_eq!(status(format!("Host: {address}\r\nOrigin: http://127.0.0.1:1")), 403);
    assert_eq!(status(format!("Host: {address}\r\nOrigin: null")), 403);
    assert_eq!(status(format!("Host: {address}\r\nContent-Length: 9999999999")), 413);
    assert_eq!(status(format!("Host: {address}\r\nX: {}", "x".repeat(40_000))), 431);
    assert!(send(address, &format!("GET / HTTP/1.1\r\nHost: {address}")).1.contains("frame-ancestors 'none'"));

    let link = dashboard.login_link(Permission::Read);
    let code = link.split_once("#login=").unwrap().1;
    assert_eq!([(); 2].map(|()| call(address, "POST /api/v1/login", code).0), [200, 401]);
    wait_until("guesses are limited", || (0..100).any(|_| call(address, "GET /metrics", "guess").0 == 429));
    assert_eq!(call(address, "GET /metrics", &full).0, 200, "users have a limit of their own");
    let mut unfinished = TcpStream::connect(address).unwrap();
    write!(unfinished, "POST / HTTP/1.1\r\nHost: {address}\r\nTransfer-Encoding: chunked\r\n\r\n5\r\na").unwrap();
    unfinished.set_read_timeout(Some(PATIENCE)).unwrap();
    unfinished.read_to_end(&mut Vec::new()).expect("the server closes the connection");
    drop(rt);
    assert!(TcpStream::connect(address).is_err(), "the listener ends with its runtime");
}

#[test]
fn ten_thousand_idle_connections_are_closed_and_harm_no_task() {
    let limit = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
    let rt = Runtime::init().unwrap();
    let dashboard = Dashboard::start(rt.state(), "127.0.0.1:0").unwrap();
    let connect = |_| TcpStream::connect_timeout(&dashboard.address(), Duration::from_millis(5)).ok();
    let idle: Vec<_> = (0..(limit.unwrap_or(u64::MAX) / 2).min(10_000)).filter_map(connect).collect();
    assert_eq!(rt.get(crate::program::square.remote(3)).unwrap(), 9);
    wait_until("a user is served", || {
        call(dashboard.address(), "GET /metrics", &dashboard.token(Permission::Read)).0 == 200
    });
    let mut answer = String::new();
    (&idle[0]).read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
}
