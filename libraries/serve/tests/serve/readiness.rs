//! `GET /ready` tells whether requests can get an answer.

use super::*;

pub(super) fn status_of_ready(server: &Server) -> u16 {
    server.2.get(format!("http://{}/ready", server.0)).call().unwrap().status().as_u16()
}

#[test]
fn a_service_is_not_ready_while_its_replicas_fail_to_start() {
    let rt = Runtime::init().unwrap();
    let number = Arc::new(AtomicU64::new(1));
    let next = number.clone();
    let version = Version::new(
        move || Model::remote(next.load(SeqCst) as u32),
        |replica, request: Request| replica.answer(request),
    );
    let model = Deployment::builder("model", version).start().unwrap();
    let server = Server::start(Api::new("test", "1").post("/model", &model), &rt);
    assert_eq!(status_of_ready(&server), 200);

    number.store(0, SeqCst);
    assert_eq!(server.post("/model", r#""Panic""#).0, 500);
    wait_until("it is not ready", || status_of_ready(&server) == 503);
    number.store(2, SeqCst);
    wait_until("it is ready again", || status_of_ready(&server) == 200);
    assert_eq!(server.post("/model", r#""Answer""#), (200, "2".to_owned()));
}

#[test]
fn a_service_is_not_ready_while_its_replica_lacks_a_node() {
    let mut cluster = Cluster::builder().gcs_replicas(1).start(&[&[("CPU", 1.0)], &[("slot", 1.0)]]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let version = Version::new(
        || Model::options().resource("slot", 1).remote(1),
        |replica, request: Request| replica.answer(request),
    );
    let model = Deployment::builder("model", version).timeout(Duration::from_secs(1)).start().unwrap();
    let server = Server::start(Api::new("test", "1").post("/model", &model), &rt);
    cluster.nodes()[1].kill().unwrap();
    wait_until("it is not ready", || status_of_ready(&server) == 503);
    cluster.add_node(&[("slot", 1.0)]).unwrap();
    wait_until("it is ready again", || status_of_ready(&server) == 200);
}
