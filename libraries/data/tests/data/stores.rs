//! A real S3 server, also behind a proxy that throttles requests and cuts responses, and a plain web server.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use actinic_data::{Compression, Files, Output};

use super::{minio::Minio, *};

pub(super) fn read(files: Files, address: &str) -> Dataset {
    Dataset::read(minio::options(address).iter().fold(files, |files, (name, value)| files.store_option(name, value)))
}

pub(super) fn at(output: Output, address: &str) -> Output {
    minio::options(address).iter().fold(output, |output, (name, value)| output.store_option(name, value))
}

/// Serves one request on each connection. `answer` gets its head without the last line, and its body. Returns the address.
pub(super) fn serve(answer: impl Fn(&str, &[u8]) -> Vec<u8> + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let answer = Arc::new(answer);
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let answer = answer.clone();
            std::thread::spawn(move || {
                let mut socket = BufReader::new(socket);
                let lines: Vec<_> =
                    socket.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                let length = lines.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                socket
                    .read_exact(&mut body)
                    .and_then(|()| socket.get_mut().write_all(&answer(&lines.join("\r\n"), &body)))
            });
        }
    });
    address
}

pub(super) fn forward(target: &str, head: &str, body: &[u8]) -> Vec<u8> {
    let mut socket = TcpStream::connect(target).unwrap();
    let mut response = Vec::new();
    socket.write_all(&[head.as_bytes(), b"\r\nconnection: close\r\n\r\n", body].concat()).unwrap();
    socket.read_to_end(&mut response).unwrap();
    response
}

/// The requests that were throttled, and the responses that were cut.
type Faults = Arc<[AtomicU64; 2]>;

/// Throttles each seventh request and cuts each eleventh response. It also cuts the first long listing.
fn unreliable(server: &Minio) -> (String, Faults) {
    let target = server.address.clone();
    let faults = Faults::default();
    let requests = AtomicU64::new(0);
    let listings = AtomicU64::new(0);
    let counted = faults.clone();
    let address = serve(move |head, body| {
        let number = requests.fetch_add(1, SeqCst);
        if number % 7 == 6 {
            counted[0].fetch_add(1, SeqCst);
            return b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_vec();
        }
        let mut response = forward(&target, head, body);
        let is_long_listing = head.contains("list-type") && response.len() > 100_000;
        if number % 11 == 10 || (is_long_listing && listings.fetch_add(1, SeqCst) == 0) {
            counted[1].fetch_add(1, SeqCst);
            response.truncate(response.len() * 3 / 4);
        }
        response
    });
    (address, faults)
}

#[test]
fn more_than_a_page_of_keys_survives_throttling_and_cuts() {
    let Some(server) = Minio::start("more_than_a_page_of_keys_survives_throttling_and_cuts") else { return };
    let _rt = Runtime::init().unwrap();
    let (proxy, faults) = unreliable(&server);
    let output = Output::json_lines("s3://test/many keys").file_rows(1);
    assert_eq!(from_rows(&numbers(1_050)).write(at(output, &proxy)).unwrap().files, 1_050);
    let all = read(Files::json_lines("s3://test/many keys/*.jsonl").sample_rows(5), &proxy)
        .parallelism(32)
        .block_bytes(1_024);
    assert_eq!(rows_of(&all.collect().unwrap()), numbers(1_050));
    assert!(faults.iter().all(|count| count.load(SeqCst) > 100), "{faults:?}");
}

both! {
    fn a_write_to_s3_resumes_and_each_format_reads_it(_rt: Runtime) {
        let Some(server) = Minio::start("a_write_to_s3_resumes_and_each_format_reads_it") else { return };
        let ((proxy, _), fault, rows) = (unreliable(&server), tempfile::NamedTempFile::new().unwrap(), numbers(600));
        let path = fault.path().to_owned();
        let failing = from_rows(&rows).map_batches(move |block| fail_at.remote(block, 599, path.clone()));
        let output = at(Output::parquet("s3://test/out").partition_by(["key"]), &proxy);
        let partitioned = read(Files::parquet("s3://test/out/"), &proxy);
        assert!(failing.write(output.clone()).unwrap_err().to_string().contains("on purpose"));
        assert_fails(&partitioned, &["s3://test/out", "incomplete"]);
        drop(fault);
        let written = failing.write(output.clone()).unwrap();
        assert_eq!((written.rows, written.resumed_files), (100, 35));
        assert!(matches!(failing.write(output), Err(Error::Complete(_))));
        assert_eq!(rows_of(&partitioned.sort(["value"]).collect().unwrap()), rows);

        from_rows(&rows).repartition(1).write(at(Output::csv("s3://test/text").compression(Compression::Gzip), &proxy)).unwrap();
        assert_eq!(rows_of(&read(Files::csv("s3://test/text"), &proxy).block_bytes(1_024).collect().unwrap()), rows);
    }
}

#[test]
fn errors_of_a_store_name_the_object_and_no_secret() {
    let Some(server) = Minio::start("errors_of_a_store_name_the_object_and_no_secret") else { return };
    let _rt = Runtime::init().unwrap();
    assert_fails(&read(Files::csv("s3://test/missing"), &server.address), &["s3://test/missing", "no files"]);
    assert_fails(&read(Files::csv("s3://other/a.csv"), &server.address), &["s3://other/a.csv", "bucket"]);
    let wrong = at(Output::csv("s3://test/out"), &server.address).store_option("aws_secret_access_key", "hunter2");
    let error = from_rows(&numbers(1)).write(wrong).unwrap_err().to_string();
    assert!(error.contains("403") && !error.contains("hunter2"), "{error}");
    assert_fails(&read(Files::csv("s3://test/a").store_option("endpiont", "x"), &server.address), &["endpiont"]);
}

#[test]
fn a_web_server_needs_no_ranges() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    from_rows(&numbers(50)).write_parquet(&folder).unwrap();
    let file = fs::read(&parts_in(&folder)[0]).unwrap();
    let address = serve(move |head, _| {
        let status = if head.contains(" /a%20b.parquet?key=secret ") { "200 OK" } else { "404 Not Found" };
        let lines = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", file.len());
        [lines.as_bytes(), if head.starts_with("HEAD") { &[] } else { &file }].concat()
    });
    assert_eq!(
        rows_of(&Dataset::read_parquet(format!("http://{address}/a%20b.parquet?key=secret")).collect().unwrap()),
        numbers(50)
    );
    let error = Dataset::read_parquet(format!("http://{address}/other?key=secret")).count().unwrap_err().to_string();
    assert!(error.contains("no such file") && !error.contains("secret"), "{error}");
}

#[test]
fn a_large_file_goes_in_parts_and_repeats_only_one() {
    let Some(server) = Minio::start("a_large_file_goes_in_parts_and_repeats_only_one") else { return };
    let _rt = Runtime::init().unwrap();
    let target = server.address.clone();
    let parts = Arc::new(AtomicU64::new(0));
    let counted = parts.clone();
    let proxy = serve(move |head, body| match head.contains("partNumber=").then(|| counted.fetch_add(1, SeqCst)) {
        Some(0) => b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_vec(),
        _ => forward(&target, head, body),
    });
    let rows =
        from_rows(&numbers(20)).with_column("text", actinic_data::Expr::sql("concat(value, repeat('x', 1000000))"));
    let output = Output::parquet("s3://test/large").compression(Compression::None);
    assert_eq!(rows.write(at(output, &proxy)).unwrap().files, 1);
    assert_eq!(parts.load(SeqCst), 4, "three parts, of which one is sent twice");
    assert_eq!(rows_of(&read(Files::parquet("s3://test/large"), &server.address).collect().unwrap()), numbers(20));
}

both! {
    fn presigned_and_chunked_urls_give_their_rows(_rt: Runtime) {
        use object_store::{aws::AmazonS3Builder, signer::Signer};
        let chunked = serve(|_, _| {
            b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n3\r\nn\n1\r\n3\r\n2\n3\r\n0\r\n\r\n".to_vec()
        });
        assert_eq!(shown(&Dataset::read_csv(format!("http://{chunked}/?format=csv"))), "n:Int64 | 12 | 3");

        let Some(server) = Minio::start("presigned_and_chunked_urls_give_their_rows") else { return };
        from_rows(&numbers(50)).write(at(Output::parquet("s3://test/a b"), &server.address)).unwrap();
        let path: (String,) = read(Files::binary("s3://test/a b"), &server.address).select(["path"]).rows().unwrap().next().unwrap().unwrap();
        let options = minio::options(&server.address).into_iter();
        let store = options.fold(AmazonS3Builder::new(), |store, (name, value)| store.with_config(name.parse().unwrap(), value));
        let store = store.with_bucket_name("test").with_allow_http(true).build().unwrap();
        let key = path.0.strip_prefix("s3://test/").unwrap().into();
        let url = futures::executor::block_on(store.signed_url(reqwest::Method::GET, &key, Duration::from_secs(600))).unwrap();
        assert_eq!(rows_of(&Dataset::read_parquet(url.as_str()).collect().unwrap()), numbers(50));
        let error = Dataset::read_parquet(format!("{url}0")).count().unwrap_err().to_string();
        assert!(error.contains("403") && !error.contains("Signature"), "{error}");
    }
}

#[test]
fn a_profile_and_plain_http_need_no_variables_and_no_certificates() {
    if child_folder().is_some() {
        let _rt = Runtime::init().unwrap();
        from_rows(&numbers(3)).write_csv("s3://test/out").unwrap();
        assert_eq!(Dataset::read_csv("s3://test/out").count().unwrap(), 3);
        let secure = std::env::var("AWS_ENDPOINT").unwrap().replace("http:", "https:");
        return assert_fails(&Dataset::read_csv(secure + "/a.csv"), &["certificates"]);
    }
    let Some(server) = Minio::start("a_profile_and_plain_http_need_no_variables_and_no_certificates") else { return };
    let keys = format!(
        "[default]\naws_access_key_id = no\n\n[work] # the test account\r\naws_access_key_id={}\naws_secret_access_key = {}\n",
        minio::KEY,
        minio::SECRET
    );
    let home = folder_of([
        (".aws/credentials", &*keys),
        (".aws/config", "[profile work]\nregion = us-east-1\ns3 =\n  region = nowhere\n"),
        ("roots/none", ""),
    ]);
    let endpoint = format!("http://{}", server.address);
    let roots = home.path().join("roots");
    let mut command = child(home.path());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
        command.env_remove(name);
    }
    command
        .env("HOME", home.path())
        .env("AWS_PROFILE", "work")
        .env("SSL_CERT_DIR", &roots)
        .env("SSL_CERT_FILE", roots.join("none"));
    assert!(command
        .envs([("AWS_ENDPOINT", &endpoint), ("AWS_METADATA_ENDPOINT", &endpoint)])
        .status()
        .unwrap()
        .success());
}
