//! Describes the failure of a replica for its operator: all causes, and what to do.

use std::error::Error;

use actinic_gcs::{
    replica::ReplicaFailed,
    shard::ShardFailed,
    store::{StoreError, Unusable, DAMAGE_REMEDY},
};

pub(super) fn describe(failure: &ReplicaFailed) -> String {
    let mut text = failure.to_string();
    let mut cause = failure.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    if let Some(hint) = hint(failure) {
        text.push_str("; ");
        text.push_str(hint);
    }
    text
}

fn hint(failure: &ReplicaFailed) -> Option<&'static str> {
    match failure {
        ReplicaFailed::Store(error) | ReplicaFailed::Shard(ShardFailed::Store(error)) => match error {
            _ if error.is_full() => Some(
                "make room on its device: the replica then continues by itself, and has lost nothing that it had acknowledged",
            ),
            // These errors contain their own advice.
            StoreError::Unusable { reason, .. } if !matches!(reason, Unusable::Folder(_)) => None,
            StoreError::Corrupt { .. } => Some(DAMAGE_REMEDY),
            _ => Some("check its device: the replica is opened again until that succeeds"),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use actinic_gcs::store::Column;

    use super::*;

    fn failed(kind: io::ErrorKind, words: &str) -> ReplicaFailed {
        StoreError::Io { column: Column::Raft, source: io::Error::new(kind, words) }.into()
    }

    #[test]
    fn the_error_for_a_full_device_names_a_remedy() {
        let words = describe(&failed(io::ErrorKind::StorageFull, "IO error: No space left on device"));
        assert!(words.contains("No space left on device; make room on its device"), "{words}");
    }

    #[test]
    fn every_cause_is_named_once() {
        let words = describe(&failed(io::ErrorKind::Other, "the cable is out"));
        assert_eq!(words.matches("the cable is out").count(), 1, "{words}");
        let corrupt = StoreError::Corrupt { column: Column::Jobs, detail: "a torn row".to_owned() };
        let words = describe(&ShardFailed::from(corrupt).into());
        assert_eq!(words.matches("a torn row").count(), 1, "{words}");
        assert!(words.contains("keep its folder") && words.contains("add it anew"), "{words}");
    }
}
