//! PostgreSQL as providers offer it: with TLS, behind a pooler, and with stalls and failovers.

use std::process::Stdio;

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::{
    durable::{Account, OPENING_BALANCE},
    postgres::Server,
    processes::signal,
    stores::serves_embedded_runtimes_and_clusters,
    wait_until,
};

fn run(server: &Server, script: &str, arguments: &[&str]) -> String {
    let output = server.shell(script).args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(crate) fn query(server: &Server, port: &str, text: &str) -> String {
    run(server, r#""$0/psql" -X -U actinic -h "$PWD" -p "$1" -d postgres -Atc "$2""#, &[port, text])
}

/// Returns the path of the file.
fn write(server: &Server, name: &str, text: &str) -> String {
    run(server, r#"umask 077; printf %s "$2" > "$1"; echo "$PWD/$1""#, &[name, text])
}

fn start(url: &str) -> Result<Runtime, String> {
    Runtime::builder().storage(url).init().map_err(|error| error.to_string())
}

fn deposit(amount: i64) -> Result<i64, TaskError> {
    Account::of(1).deposit(amount).get().map(|balance| balance - OPENING_BALANCE)
}

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

#[test]
fn each_sslmode_checks_what_it_names() {
    let Some(mut server) = Server::start("each_sslmode_checks_what_it_names") else { return };
    // An address of its own, so that the port is free.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = format!("127.{}.{middle}.{low}", high + 64);
    let issuer = authority("own");
    let issue = |file: &str, name: &str| {
        // With TLS 1.2, a client's key must be on the server's `ssl_ecdh_curve`, which is P-256 by default.
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = write(&server, &format!("{file}.crt"), &params.signed_by(&key, &issuer).unwrap().pem());
        format!("sslcert={certificate}&sslkey={}", write(&server, &format!("{file}.key"), &key.serialize_pem()))
    };
    let (_, client) = (issue("data/server", "db.test"), issue("client", "holder"));
    let own = write(&server, "ca.pem", &issuer.pem());
    let other = write(&server, "other.pem", &authority("other").pem());
    query(
        &server,
        "5432",
        "ALTER USER actinic PASSWORD 'secret'; CREATE USER holder SUPERUSER; CREATE USER plain SUPERUSER",
    );
    let rules = "local all all trust\nhostssl all actinic all scram-sha-256\nhostssl all holder all cert\nhostnossl all plain all trust\n";
    write(&server, "data/pg_hba.conf", rules);
    let url = |user: &str, options: &str| format!("postgres://{user}/postgres?hostaddr={address}&{options}");
    let named = "actinic:secret@db.test";
    let misnamed = "actinic:secret@other.test";
    let mut balance = 0;
    for version in ["TLSv1.2", "TLSv1.3"] {
        server.crash();
        server.options = format!("-h {address} -c ssl=on -c ssl_ca_file={own} -c ssl_max_protocol_version={version}");
        server.run();
        for (user, options) in [
            (named, ""),
            (misnamed, "sslmode=require&channel_binding=require"),
            (misnamed, &format!("sslmode=verify-ca&sslrootcert={own}")),
            (named, &format!("sslmode=verify-full&sslrootcert={own}")),
            ("holder@db.test", &format!("sslrootcert={own}&{client}")),
            ("plain@db.test", ""),
        ] {
            let _rt = start(&url(user, options)).unwrap();
            balance += 1;
            assert_eq!(deposit(1), Ok(balance), "{options}");
        }
    }
    for (user, options, expected) in [
        (named, "sslmode=disable", "pg_hba.conf"),
        (named, "sslmode=verify-full", "UnknownIssuer"),
        (named, &format!("sslmode=require&sslrootcert={other}"), "UnknownIssuer"),
        (misnamed, &format!("sslmode=verify-full&sslrootcert={own}"), "not valid for name"),
        (named, "sslmode=verify-ca", "sslrootcert"),
        (named, "sslrootcert=missing.pem", "missing.pem cannot be read"),
        (named, "sslmode=on", "verify-full"),
        ("plain@db.test", "sslmode=require", "pg_hba.conf"),
        ("actinic:secret2@db.test", "", "password authentication failed"),
    ] {
        let error = start(&url(user, options)).err().unwrap();
        assert!(error.contains(expected) && !error.contains("secret"), "{options}: {error}");
    }
    // Before OpenSSL 3.2, this gives X.509 version 1.
    run(&server, "cd data; openssl req -new -key server.key -subj /CN=db.test | openssl x509 -req -signkey server.key -out server.crt", &[]);
    server.crash();
    server.run();
    start(&url(named, "sslmode=require")).unwrap();
    assert!(start(&url(named, &format!("sslrootcert={own}"))).is_err());
}

#[test]
fn a_direct_connection_keeps_its_settings_and_plans() {
    let Some(server) = Server::start("a_direct_connection_keeps_its_settings_and_plans") else { return };
    // A default of the database must not reach these statements.
    query(&server, "5432", "ALTER DATABASE postgres SET default_transaction_isolation = serializable");
    let _rt = start(&server.url()).unwrap();
    let record = "CREATE TABLE seen (mode text, isolation text, prepared bigint);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO seen SELECT current_setting(''plan_cache_mode''),
            current_setting(''transaction_isolation''), count(*) FROM pg_prepared_statements; RETURN NULL; END';
        CREATE TRIGGER see AFTER INSERT ON actinic_rows EXECUTE FUNCTION see()";
    query(&server, "5432", record);
    for balance in 1..=50 {
        assert_eq!(deposit(1), Ok(balance));
    }
    let seen = query(&server, "5432", "SELECT DISTINCT mode, isolation FROM seen WHERE prepared > 0");
    assert_eq!(seen, "force_generic_plan|read committed");
}

#[test]
fn the_sessions_of_a_pooler_stay_unchanged() {
    const TEST: &str = "the_sessions_of_a_pooler_stay_unchanged";
    if std::process::Command::new("pgbouncer").arg("--version").output().is_err() {
        return crate::skips::passed_over(TEST, "PgBouncer is not installed");
    }
    let Some(server) = Server::start(TEST) else { return };
    let folder = server.folder.path().display();
    let pool = "auth_type = any\npool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1";
    write(
        &server,
        "pool.ini",
        &format!(
            "[databases]\npostgres = host={folder} user=actinic\n[pgbouncer]\nunix_socket_dir = {folder}\n{pool}\n"
        ),
    );
    let mut pooler =
        server.shell("pgbouncer pool.ini & cat > /dev/null; kill $!; wait").stdin(Stdio::piped()).spawn().unwrap();
    wait_until("the pooler listens", || server.folder.path().join(".s.PGSQL.6432").exists());
    serves_embedded_runtimes_and_clusters(&format!("{}&port=6432", server.url()));
    let traces = "SELECT current_setting('statement_timeout'), current_setting('enable_seqscan'),
        (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'), (SELECT count(*) FROM pg_prepared_statements)";
    assert_eq!([(); 2].map(|()| query(&server, "6432", traces)), ["0|on|0|0"; 2]);
    pooler.wait().unwrap();
}

#[test]
fn a_stalled_server_fails_a_call() {
    let Some(server) = Server::start("a_stalled_server_fails_a_call") else { return };
    let rt = start(&format!("{}&pool_size=1", server.url())).unwrap();
    rt.get((0..100).map(|number| Account::of(number).deposit(1)).collect::<Vec<_>>()).unwrap();
    let only_session = query(&server, "5432", "SELECT pid FROM pg_stat_activity WHERE application_name = 'actinic'");
    let processes = [only_session, run(&server, "head -1 data/postmaster.pid", &[])].map(|id| id.parse().unwrap());
    for process in &processes {
        signal("-STOP", *process);
    }
    let stalled = Account::of(1).deposit(10).get_timeout(crate::processes::PATIENCE);
    for process in &processes {
        signal("-CONT", *process);
    }
    let error = stalled.unwrap_err();
    assert!(
        matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }) && error.to_string().contains("not answered"),
        "{error}"
    );
    // The server can still run the stalled commit, but not after a later one.
    let balance = deposit(100).unwrap();
    assert!([101, 111].contains(&balance));
    rt.get(Account::of(1).stop()).unwrap();
    assert_eq!(deposit(0), Ok(balance));
}

#[test]
fn entities_load_an_older_copy_after_a_failover() {
    let Some(mut server) = Server::start("entities_load_an_older_copy_after_a_failover") else { return };
    let rt = start(&server.url()).unwrap();
    assert_eq!(deposit(3), Ok(3));
    run(&server, r#""$0/pg_basebackup" -N -c fast -U actinic -h "$PWD" -D copy"#, &[]);
    assert_eq!(deposit(30), Ok(33));
    server.crash();
    run(&server, "mv data lost && mv copy data", &[]);
    server.run();
    wait_until("a read shows the copy", || Account::of(1).balance().get() == Ok(OPENING_BALANCE + 3));
    assert_eq!(deposit(300), Ok(303));
    drop(rt);
    let _rt = start(&server.url()).unwrap();
    assert_eq!(deposit(0), Ok(303));
}

#[test]
fn a_namespace_has_one_cluster_at_a_time() {
    let Some(server) = Server::start("a_namespace_has_one_cluster_at_a_time") else { return };
    let [mut blue, green] = [(); 2].map(|()| Cluster::local(1).unwrap());
    let join = |cluster: &Cluster| Runtime::builder().address(cluster.address()).storage(server.url()).init();
    let first = join(&blue).unwrap();
    assert_eq!(deposit(1), Ok(1));
    assert!(join(&green).err().unwrap().to_string().contains("another runtime uses it"));
    blue.nodes()[0].kill().unwrap();
    drop(first);
    wait_until("the lease expires", || join(&green).is_ok_and(|_rt| deposit(0) == Ok(1)));
}

#[test]
fn a_reader_of_an_unused_database_gets_a_clear_error() {
    let Some(server) = Server::start("a_reader_of_an_unused_database_gets_a_clear_error") else { return };
    let error = actinic::service::Service::open(&server.url(), "default").err().unwrap().to_string();
    assert!(error.contains("no service has used this database"), "{error}");
    assert_eq!(query(&server, "5432", "SELECT to_regclass('actinic_rows') IS NULL"), "t");
}

#[test]
fn replicas_serve_and_take_over_with_answers_a_second_late() {
    let Some(server) = Server::start("replicas_serve_and_take_over_with_answers_a_second_late") else { return };
    let delay = crate::delay::Delay::start(&server.url()).unwrap();
    let [leaving, rt] = [(); 2].map(|()| {
        Runtime::builder()
            .num_cpus(2)
            .storage(&delay.url)
            .replica("127.0.0.1:0", "the secret of this test")
            .init()
            .unwrap()
    });
    let _entered = rt.enter();
    delay.set_ms(1_000);
    let deposit_all = |key| {
        rt.get((0..100).map(|number| Account::of(number).idempotent(key).deposit(1)).collect::<Vec<_>>()).unwrap()
    };
    assert_eq!(deposit_all("first"), [OPENING_BALANCE + 1; 100]);
    drop(leaving);
    assert_eq!(deposit_all("second"), [OPENING_BALANCE + 2; 100]);
    delay.set_ms(0);
}

#[test]
fn settings_mean_what_they_mean_to_psql() {
    const TEST: &str = "settings_mean_what_they_mean_to_psql";
    const URL: &str = "ACTINIC_TEST_SETTINGS";
    if let Ok(url) = std::env::var(URL) {
        return drop(actinic::entity::Store::open(&url, "default").unwrap());
    }
    let Some(mut server) = Server::start(TEST) else { return };
    drop(start(&server.url()).unwrap());
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let host = format!("127.{}.{middle}.{low}", high + 64);
    query(&server, "5432", "ALTER USER actinic PASSWORD 'a:b'");
    write(&server, "data/pg_hba.conf", "local all all trust\nhost all all all scram-sha-256\n");
    server.crash();
    server.options = format!("-h {host}");
    server.run();
    let passwords =
        write(&server, "passwords", &format!("# comment\n*:*:other:*:wrong\r\n{host}:5432:*:actinic:a\\:b\r\n"));
    let services =
        write(&server, "services", &format!("[other]\nport=1\n[shop]\nhost={host}\nuser=actinic\ndbname=postgres\n"));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let full = format!("postgres://actinic@{host}/postgres");
    let password = ("PGPASSWORD", "a:b");
    for (url, variables, connects) in [
        (full.clone(), vec![], false),
        (full.clone(), vec![password], true),
        (full.clone(), vec![("PGPASSFILE", &*passwords)], true),
        (full.clone(), vec![password, ("PGSSLMODE", "require")], false),
        (format!("{full}?sslmode=disable"), vec![password, ("PGSSLMODE", "require")], true),
        (server.url(), vec![("PGSSLMODE", "require")], true),
        (format!("{full}?target_session_attrs=primary"), vec![password], true),
        (format!("{full}?target_session_attrs=standby"), vec![password], false),
        (format!("{full}?target_session_attrs=prefer-standby"), vec![password], true),
        (
            "postgres://".to_owned(),
            vec![password, ("PGHOST", &host), ("PGUSER", "actinic"), ("PGDATABASE", "postgres")],
            true,
        ),
        (
            "postgres://?service=shop".to_owned(),
            vec![password, ("PGSERVICEFILE", &services), ("PGUSER", "other")],
            true,
        ),
        (
            format!("postgres://actinic@{},{host}/postgres?connect_timeout=5", silent.local_addr().unwrap()),
            vec![password],
            true,
        ),
    ] {
        let mut psql = server.shell(r#""$0/psql" -Xw "$ACTINIC_TEST_SETTINGS" -c "SELECT 1""#);
        let mut own = std::process::Command::new(std::env::current_exe().unwrap());
        own.args(["--exact", &format!("hosted_postgres::{TEST}")]);
        let outputs = [&mut psql, &mut own].map(|client| {
            client.env("HOME", server.folder.path()).env(URL, &url).envs(variables.clone()).output().unwrap()
        });
        assert!(outputs.iter().all(|output| output.status.success() == connects), "{url} {variables:?}: {outputs:?}");
    }
}
