//! The files of a model in the layout of `transformers`, from a folder or from the hub.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    path::{Path, PathBuf},
};

use candle_core::{DType, Device};
use candle_nn::VarBuilder;
use serde::{de::DeserializeOwned, Deserialize};
use serde_json::Value;
use tokenizers::{EncodeOptions, Override, Tokenizer};

use crate::{
    hub::{is_plain_path, Hub, Snapshot},
    Outcome,
};

enum Source {
    Folder(PathBuf),
    Hub(Box<Snapshot>),
}

pub(crate) struct ModelFiles {
    model: String,
    source: Source,
}

/// Runs `read`, and adds the path to its error.
fn reading<T>(path: &Path, read: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
    read().map_err(|error| format!("cannot read {}: {error}", path.display()).into())
}

impl ModelFiles {
    /// `model` is a folder, or else a name at the hub.
    pub(crate) fn open(model: &str) -> Outcome<Self> {
        let source = if Path::new(model).is_dir() {
            Source::Folder(model.into())
        } else {
            let snapshot = Hub::from_env()?.snapshot(model)?;
            Source::Hub(Box::new(snapshot))
        };
        Ok(Self { model: model.to_owned(), source })
    }

    fn find(&self, file: &str) -> Outcome<Option<PathBuf>> {
        // Some names come from other files of the model.
        if !is_plain_path(file) {
            return Err(format!("the model `{}` refers to the invalid path `{file}`", self.model).into());
        }
        match &self.source {
            Source::Folder(folder) => {
                let path = folder.join(file);
                if path.exists() {
                    Ok(Some(path))
                } else {
                    Ok(None)
                }
            }
            Source::Hub(snapshot) => snapshot.file(file),
        }
    }

    fn path(&self, file: &str) -> Outcome<PathBuf> {
        self.find(file)?.ok_or_else(|| format!("the model `{}` has no file {file}", self.model).into())
    }

    pub(crate) fn optional_text(&self, file: &str) -> Outcome<Option<String>> {
        let Some(path) = self.find(file)? else { return Ok(None) };
        let text = reading(&path, || Ok(fs::read_to_string(&path)?))?;
        Ok(Some(text))
    }

    pub(crate) fn json<T: DeserializeOwned>(&self, file: &str) -> Outcome<T> {
        let path = self.path(file)?;
        reading(&path, || {
            let bytes = fs::read(&path)?;
            Ok(serde_json::from_slice(&bytes)?)
        })
    }

    /// `Null` if the model has no such file.
    pub(crate) fn optional_json(&self, file: &str) -> Outcome<Value> {
        match self.find(file)? {
            Some(_) => self.json(file),
            None => Ok(Value::Null),
        }
    }

    /// Reads `config.json`, which must name the architecture `model_type`.
    pub(crate) fn config(&self, model_type: &str) -> Outcome<Value> {
        let config: Value = self.json("config.json")?;
        let found = &config["model_type"];
        if found != model_type {
            return Err(format!(
                "the model `{}` has the type {found}; this command needs \"{model_type}\"",
                self.model
            )
            .into());
        }
        Ok(config)
    }

    pub(crate) fn tokenizer(&self) -> Outcome<Tokenizer> {
        let path = self.path("tokenizer.json")?;
        reading(&path, || tokenizers::from_file(&path))
    }

    /// The weights as `f32` on the CPU, from one file or from the shards of an index.
    pub(crate) fn weights(&self) -> Outcome<VarBuilder<'static>> {
        const INDEX: &str = "model.safetensors.index.json";
        #[derive(Deserialize)]
        struct Index {
            weight_map: BTreeMap<String, String>,
        }
        let shards: BTreeSet<String> = match self.find(INDEX)? {
            Some(_) => self.json::<Index>(INDEX)?.weight_map.into_values().collect(),
            None => ["model.safetensors".to_owned()].into(),
        };
        let mut tensors = HashMap::new();
        for shard in shards {
            let path = self.path(&shard)?;
            let shard_tensors = reading(&path, || Ok(candle_core::safetensors::load(&path, &Device::Cpu)?))?;
            tensors.extend(shard_tensors);
        }
        Ok(VarBuilder::from_tensors(tensors, DType::F32, &Device::Cpu))
    }
}

/// The tokens of a text, without the truncation and the padding that the tokenizer's file may set.
pub(crate) fn tokens_of(tokenizer: &Tokenizer, text: &str, add_special_tokens: bool) -> Outcome<Vec<u32>> {
    let mut options = EncodeOptions::default();
    options.add_special_tokens = add_special_tokens;
    options.padding = Override::Off;
    options.truncation = Override::Off;
    let encodings = tokenizer.encode(text, &options).wait()?;
    Ok(encodings.iter().flat_map(|encoding| encoding.ids()).copied().collect())
}
