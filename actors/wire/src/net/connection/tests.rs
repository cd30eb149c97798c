//! Tests of the first message and of the end of a connection.

use tokio::{io::AsyncWriteExt, sync::mpsc};

use super::*;
use crate::protocol::Hello;

#[test]
fn a_client_of_another_version_gets_a_version_error() {
    let body = rmp_serde::to_vec(&(PROTOCOL_VERSION - 1, ("a word", [1, 2, 3]))).unwrap();
    let told = decode_hello::<Hello>(&body).unwrap_err();
    assert!(told.contains(&format!("version {} of Actinic's protocol", PROTOCOL_VERSION - 1)), "{told}");
    let hello = Hello { version: PROTOCOL_VERSION, caller: crate::protocol::Caller::Status };
    assert_eq!(decode_hello(&rmp_serde::to_vec(&hello).unwrap()), Ok(hello));
}

/// Sends the frames, then `None` for the end of the connection.
struct Reports(mpsc::UnboundedSender<Option<Bytes>>);

impl FrameHandler for Reports {
    fn frames(&mut self, frames: Vec<Bytes>) -> Result<(), FrameError> {
        for frame in frames {
            self.0.send(Some(frame)).unwrap();
        }
        Ok(())
    }

    fn closed(&mut self, _: &str) {
        self.0.send(None).unwrap();
    }
}

#[test]
fn the_last_frames_of_an_ended_process_arrive() {
    actix_rt::System::new().block_on(async {
        // A failed write and the received frames are found in random order.
        for _ in 0..20 {
            let (local, mut remote) = UnixStream::pair().unwrap();
            for number in 1..=2 {
                remote.write_all(&[1, 0, 0, 0, number]).await.unwrap();
            }
            drop(remote);
            let sender = FrameSender::new();
            let (reports, mut reported) = mpsc::unbounded_channel();
            sender.send(&7).unwrap();
            Connection::start_on(unix_halves(local), sender, Reports(reports));
            for expected in [Some(&[1][..]), Some(&[2][..]), None] {
                assert_eq!(reported.recv().await.unwrap().as_deref(), expected);
            }
        }
    });
}
