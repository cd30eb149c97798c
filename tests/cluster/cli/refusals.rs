//! Checks that invalid starts fail soon, with a remedy in the error, and leave no files.

use std::net::TcpListener;

use super::*;

/// The time limit for an error on a busy machine.
const SOON: Duration = Duration::from_secs(15);

// Guarantee: A start that cannot succeed fails within seconds, says what to do and leaves nothing: a wrong token, an unreachable
// address, a port in use, invalid options.
// Also tested by `joining_an_unreachable_cluster_fails_soon`, `a_port_in_use_and_an_unreachable_address_are_refused`,
// `the_error_names_an_invalid_option`.
#[test]
fn a_refused_join_reports_the_reason_and_leaves_no_files() {
    let machine = Machine::new();
    let other = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1 --tls");
    let token = machine.run("token").text.trim().to_owned();
    let join = |token: &str, address: &str| {
        let mut command = other.actinic(&format!("start --join {address} --num-cpus 1 --join-wait 1"));
        output_of({
            command.env("ACTINIC_TOKEN", token);
            command
        })
    };
    let wrong = token.replacen(&token[..8], "deadbeef", 1);
    join(&wrong, &head.address).fails_with(SOON, &["token is missing or wrong"]);
    join(&token[..20], &head.address).fails_with(SOON, &["give the whole join token"]);
    join("", &head.address).fails_with(SOON, &["actinic: a node cannot start", "token"]);
    join(&token, "127.0.0.1:1").fails_with(SOON, &["127.0.0.1:1", "refused"]);
    join(&token, "nothing").fails_with(SOON, &["no cluster found at nothing"]);
    // A node in the foreground reports the cause, too.
    other
        .run("start --join 127.0.0.1:1 --block --join-wait 1")
        .fails_with(SOON, &["the connection to 127.0.0.1:1 failed: ", "refused"]);
    // This listener accepts connections and sends nothing.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    join(&token, &address).fails_with(SOON, &[&address, "sent nothing"]);
    other.is_empty_soon(&BTreeSet::new());
    // One reachable address in the list is enough.
    assert!(join(&token, &format!("127.0.0.1:1,{}", head.address)).succeeded);
    machine.run("status").succeeds_with(&[&head.name]);
}

#[test]
fn an_empty_token_does_not_prevent_a_local_join() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let mut join = machine.actinic(&format!("start --join {} --num-cpus 1", head.address));
    join.env("ACTINIC_TOKEN", "");
    output_of(join).succeeds_with(&["runs at"]);
}

#[test]
fn a_port_in_use_and_an_unreachable_address_are_refused() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let before = machine.processes();
    machine
        .run(&format!("start --head --listen {}", head.address))
        .fails_with(SOON, &["cannot listen on", &head.address]);
    let nowhere = machine.run(&format!("start --join {} --advertise 0.0.0.0:7000", head.address));
    nowhere.fails_with(SOON, &["means any address", "--advertise HOST:PORT"]);
    assert_eq!(machine.processes(), before);
    output_of(machine.driver("sum", "127.0.0.1:1"))
        .fails_with(SOON, &["actinic start --join 127.0.0.1:1", &head.address]);
}

/// In a network namespace without devices, so that no fault can reach that address.
#[test]
fn a_node_on_loopback_does_not_try_a_distant_cluster() {
    let machine = Machine::new();
    let isolated = |words: &str| {
        let mut unshare = machine.program("unshare");
        unshare.args(["--net", env!("CARGO_BIN_EXE_actinic")]).args(words.split(' '));
        output_of(unshare)
    };
    if !isolated("--version").succeeded {
        return crate::skips::passed_over("a_node_on_loopback_does_not_try_a_distant_cluster", "it needs root");
    }
    let near = isolated("start --join 192.0.2.1:7000 --listen 127.0.0.1:0");
    near.fails_with(SOON, &["only this machine can reach", "leave `--listen` out"]);
}

#[test]
fn the_error_names_an_invalid_option() {
    let machine = Machine::new();
    let refused = |words: &str, why: &str| machine.run(words).fails_with(SOON, &[why]);
    refused("start", "--head|--join");
    refused("start --gcs-replicas 3 --join 127.0.0.1:1", "cannot be used with");
    refused("start --head --gcs-replicas 2", "use 1, 3, 5 or 7");
    refused("start --head --resource tpu", "has no '='");
    refused("start --head --resource tpu=many", "is not a valid quantity of tpu");
    refused("start --head --resource tpu=-1", "tpu cannot be -1");
    refused("start --head --resource tpu=nan", "tpu cannot be NaN");
    refused("start --head --resource =3", "no name");
    refused("start --head --label =b", "no name");
    refused("start --head --num-cpus nan", "--num-cpus");
    refused("start --head --num-gpus 1e300", "--num-gpus");
    refused("start --head --memory-threshold 2", "up to 1");
    refused("start --head --listen everywhere", "everywhere");
    refused("start --head --tls-ca ca.pem", "--tls-cert");
    refused("begin", "begin");
    machine.is_empty_soon(&BTreeSet::new());
}
