//! Files of weights and of events. `benches/models/interop.py` checks them with PyTorch and TensorBoard.

use actinic::Tensor;
use actinic_train::{
    nn::{Activation, Mlp},
    EventFile, Weights, WeightsError,
};

fn file_of(header: &str, data: &[u8]) -> Vec<u8> {
    [&(header.len() as u64).to_le_bytes()[..], header.as_bytes(), data].concat()
}

#[test]
fn saved_weights_load_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("model.safetensors");
    let matrix = Tensor::from_vec([2, 2], vec![1.5_f64, -2.0, 0.0, 8.0]).unwrap();
    let mut weights = Weights::new();
    weights.insert("größe", &matrix);
    weights.insert("steps", &Tensor::from_vec([0_usize; 0], vec![7_i64]).unwrap());
    weights.insert("odd", &Tensor::from(vec![1_u8, 2, 3]));
    weights.insert("empty", &Tensor::<f32>::zeros([0, 3]));
    Weights::new().save(&path).unwrap();
    weights.save(&path).unwrap();
    let loaded = Weights::load(&path).unwrap();
    assert_eq!(loaded, weights);
    assert_eq!(loaded.get::<f64>("größe").unwrap(), matrix);
    assert_eq!(loaded.to_f32("größe").unwrap().as_slice(), [1.5, -2.0, 0.0, 8.0]);
    assert_eq!(loaded.get::<i64>("steps").unwrap().item(), Some(7));
    assert_eq!(loaded.get::<f32>("empty").unwrap().shape(), [0, 3]);
    assert!(loaded.has::<u8>("odd") && !loaded.has::<i8>("odd"));
    assert!(matches!(loaded.to_f32("steps"), Err(WeightsError::Mismatch { .. })));
    assert!(matches!(loaded.get::<u8>("even"), Err(WeightsError::Missing(_))));
    weights.insert("__metadata__", &matrix);
    assert!(weights.save(&path).is_err() && loaded.save(folder.path()).is_err());
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[cfg(feature = "half")]
#[test]
fn unaligned_halves_are_read_and_other_content_is_kept() {
    let header = r#"{"__metadata__":{"format":"pt"},"mask":{"dtype":"BOOL","shape":[1],"data_offsets":[0,1]},
        "a":{"dtype":"F16","shape":[1],"data_offsets":[1,3]},"b":{"dtype":"BF16","shape":[1],"data_offsets":[3,5]}}"#;
    let weights = Weights::from_bytes(file_of(header, &[1, 0x00, 0x3e, 0x20, 0xc0])).unwrap();
    assert_eq!(["a", "b"].map(|name| weights.to_f32(name).unwrap().as_slice()[0]), [1.5, -2.5]);
    let saved = weights.to_bytes().unwrap();
    assert!(String::from_utf8_lossy(&saved).contains(r#"{"format":"pt"}"#));
    assert_eq!(Weights::from_bytes(saved).unwrap().names().collect::<Vec<_>>(), ["a", "b", "mask"]);
}

#[test]
fn cut_and_foreign_weights_are_refused_with_their_cause() {
    let error = |bytes: &[u8]| Weights::from_bytes(bytes.to_vec()).unwrap_err().to_string();
    let whole = file_of(r#"{"a":{"dtype":"F32","shape":[2],"data_offsets":[0,8]}}"#, &[0; 8]);
    for len in (0..whole.len()).filter(|len| *len != 8) {
        assert!(error(&whole[..len]).contains("cut"), "{len}: {}", error(&whole[..len]));
    }
    assert!(error(b"PK\x03\x04\0\0\x08\x08\0\0").contains("torch.save"));
    assert!(error(b"version https://git-lfs.github.com/spec/v1\n").contains("git lfs pull"));
    assert!(error(br#"{"weight_map": {}}"#).contains("index"));
    assert!(error(b"GGUF\x03\0\0\0\0\0").contains("another format"));
    assert!(error(&file_of(r#"{"a":{"dtype":"F32","shape":[3],"data_offsets":[0,8]}}"#, &[0; 8])).contains("shape"));
    assert!(Weights::load("missing.safetensors").unwrap_err().to_string().contains("missing.safetensors"));
}

#[test]
fn a_perceptron_has_the_names_and_the_layout_of_pytorch() {
    let small = Mlp::new(3, &[], 2, Activation::Relu).to_weights(&[1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0, 8.0]);
    assert_eq!(small.get::<f32>("0.weight").unwrap().row(1), [2.0, 4.0, 6.0]);
    assert_eq!(small.get::<f32>("0.bias").unwrap().as_slice(), [7.0, 8.0]);
    // The layer 10 comes after the layer 8.
    let network = Mlp::new(3, &[4, 5, 6, 7, 8], 2, Activation::Tanh);
    let parameters: Vec<f32> = (0..network.parameter_count()).map(|at| at as f32).collect();
    let weights = network.to_weights(&parameters);
    assert_eq!(Mlp::from_weights(&weights, Activation::Tanh).unwrap(), (network, parameters));
    for name in ["2.weight", "2.bias", "1.running_mean"] {
        let mut other = weights.clone();
        other.insert(name, &Tensor::<f32>::zeros([5, 3]));
        assert!(matches!(Mlp::from_weights(&other, Activation::Tanh), Err(WeightsError::Mismatch { .. })), "{name}");
    }
}

#[test]
fn events_are_framed_protobuf_records() {
    let folder = tempfile::tempdir().unwrap();
    let mut events = EventFile::create(folder.path()).unwrap();
    events.start_at(3).unwrap();
    events.scalars(300, [("loss", 1.5)]).unwrap();
    let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    assert!(file.file_name().to_string_lossy().starts_with("events.out.tfevents."));
    let bytes = std::fs::read(file.path()).unwrap();
    let mut rest = &bytes[..];
    let masked = |bytes: &[u8]| crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes();
    let after_time: [&[u8]; 3] = [
        b"\x10\x00\x1a\x0dbrain.Event:2",
        b"\x10\x03\x3a\x02\x08\x01",
        b"\x10\xac\x02\x2a\x0d\x0a\x0b\x0a\x04loss\x15\x00\x00\xc0\x3f",
    ];
    for expected in after_time {
        let length = (expected.len() as u64 + 9).to_le_bytes();
        let event = [b"\x09", &rest[13..21], expected].concat();
        rest = rest.strip_prefix(&[&length[..], &masked(&length), &event, &masked(&event)].concat()[..]).unwrap();
    }
    assert!(rest.is_empty());
}

#[test]
fn weights_are_encoded_as_tensors() {
    #[derive(serde::Deserialize)]
    struct Plain {
        tensors: std::collections::BTreeMap<String, Tensor<i16>>,
    }
    let mut weights = Weights::new();
    weights.insert("bias", &Tensor::from(vec![3_i16, -4]));
    let value = actinic_python::Value::of(weights.clone()).unwrap();
    assert_eq!(value.clone().decode::<Plain>().unwrap().tensors["bias"].as_slice(), [3, -4]);
    assert_eq!(value.decode::<Weights>().unwrap(), weights);
}
