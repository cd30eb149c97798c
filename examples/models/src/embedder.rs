//! Sentence embeddings: a BERT of sentence-transformers as an actor, and its deployment with batches.

use actinic::prelude::*;
use actinic_candle::from_candle;
use actinic_serve::{Deployment, Version};
use candle_core::{DType, Device, D};
use candle_transformers::models::bert::{BertModel, Config};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokenizers::Tokenizer;

use crate::{files::ModelFiles, refusal::Refusal, Failure, Outcome, Replicas};

pub(crate) const MODEL: &str = "sentence-transformers/all-MiniLM-L6-v2";
/// The most texts in a call of a replica.
pub(crate) const BATCH_MAX: usize = 32;
/// The most tokens in a pass through the network, with padding. The limit keeps short texts out of the pass of a much longer text.
const PASS_TOKENS_MAX: usize = 512;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Embedding {
    pub(crate) vector: Tensor<f32>,
    pub(crate) tokens: usize,
}

/// The answer for one text. Each text has its own result, so a text that is too long does not fail its batch.
pub(crate) type Embedded = Result<Embedding, Refusal>;

/// How the vectors of the tokens are combined into one vector for the text.
struct Pooling {
    /// Whether the first token represents the text. Otherwise the mean of all tokens does.
    takes_first: bool,
    normalizes: bool,
}

impl Pooling {
    fn read(files: &ModelFiles) -> Outcome<Self> {
        #[derive(Deserialize)]
        struct Module {
            path: String,
            r#type: String,
        }
        let modules: Vec<Module> = files.json("modules.json")?;
        let kinds: Vec<&str> = modules.iter().filter_map(|module| module.r#type.rsplit('.').next()).collect();
        if !matches!(kinds[..], ["Transformer", "Pooling"] | ["Transformer", "Pooling", "Normalize"]) {
            return Err(format!("the modules {kinds:?} are not Transformer, Pooling and an optional Normalize").into());
        }
        // Older models have a flag for each mode. Newer models name the mode in `pooling_mode`.
        let config: serde_json::Map<String, Value> = files.json(&format!("{}/config.json", modules[1].path))?;
        let set_flags = config.iter().filter(|(_, value)| value.as_bool() == Some(true));
        let mut modes: Vec<&str> = set_flags.filter_map(|(key, _)| key.strip_prefix("pooling_mode_")).collect();
        if let Some(Value::String(mode)) = config.get("pooling_mode") {
            modes.push(mode);
        }
        let takes_first = match modes[..] {
            ["mean" | "mean_tokens"] => false,
            ["cls" | "cls_token"] => true,
            _ => return Err(format!("the pooling {modes:?} is neither the mean nor the first token").into()),
        };
        Ok(Self { takes_first, normalizes: kinds.contains(&"Normalize") })
    }

    /// `vectors` has the shape `[texts, tokens, width]`. `mask` is `[texts, tokens]`, with 0 for padding.
    fn apply(&self, vectors: &candle_core::Tensor, mask: &candle_core::Tensor) -> Outcome<candle_core::Tensor> {
        let pooled = if self.takes_first {
            vectors.get_on_dim(1, 0)?
        } else {
            let sums = mask.unsqueeze(1)?.matmul(vectors)?.squeeze(1)?;
            let token_counts = mask.sum_keepdim(1)?;
            sums.broadcast_div(&token_counts)?
        };
        if !self.normalizes {
            return Ok(pooled);
        }
        let squared_norms = pooled.sqr()?.sum_keepdim(D::Minus1)?;
        let norms = squared_norms.sqrt()?.maximum(1e-12)?;
        Ok(pooled.broadcast_div(&norms)?)
    }
}

#[remote]
pub(crate) struct Embedder {
    tokenizer: Tokenizer,
    bert: BertModel,
    pooling: Pooling,
    tokens_max: usize,
    lowers_case: bool,
}

#[remote]
impl Embedder {
    pub(crate) fn new(model: String) -> Result<Self, Failure> {
        let files = ModelFiles::open(&model)?;
        let config = files.config("bert")?;
        let config: Config = serde_json::from_value(config)?;
        let pooling = Pooling::read(&files)?;
        let settings = files.optional_json("sentence_bert_config.json")?;
        let tokenizer_settings = files.optional_json("tokenizer_config.json")?;
        let limit = settings["max_seq_length"].as_u64().or(tokenizer_settings["model_max_length"].as_u64());
        let tokens_max = match limit {
            Some(limit) => config.max_position_embeddings.min(limit as usize),
            None => config.max_position_embeddings,
        };
        let tokenizer = files.tokenizer()?;
        let weights = files.weights()?;
        let bert = BertModel::load(weights, &config)?;
        let lowers_case = settings["do_lower_case"] == true;
        Ok(Self { tokenizer, bert, pooling, tokens_max, lowers_case })
    }

    pub(crate) fn embed(&self, texts: Vec<String>) -> Result<Vec<Embedded>, Failure> {
        let mut answers = Vec::new();
        let mut accepted = Vec::new();
        for (at, text) in texts.into_iter().enumerate() {
            let text = if self.lowers_case { text.to_lowercase() } else { text };
            let add_special_tokens = true;
            let ids = crate::files::tokens_of(&self.tokenizer, &text, add_special_tokens)?;
            if ids.len() <= self.tokens_max {
                accepted.push((at, ids));
            } else {
                let reason =
                    format!("a text has {} tokens, and the model takes {}; split it", ids.len(), self.tokens_max);
                answers.push((at, Err(Refusal::too_long("input", reason))));
            }
        }
        accepted.sort_by_key(|(_, ids)| std::cmp::Reverse(ids.len()));
        let mut rest = &accepted[..];
        while let Some((_, longest)) = rest.first() {
            let texts_that_fit = PASS_TOKENS_MAX / longest.len().max(1);
            let (pass, later) = rest.split_at(texts_that_fit.clamp(1, rest.len()));
            rest = later;
            let vectors = self.forward(pass.iter().map(|(_, ids)| &ids[..]), longest.len())?;
            for (row, (at, ids)) in pass.iter().enumerate() {
                let vector = vectors.get(row)?;
                let vector = from_candle(&vector)?;
                answers.push((*at, Ok(Embedding { vector, tokens: ids.len() })));
            }
        }
        answers.sort_by_key(|(at, _)| *at);
        Ok(answers.into_iter().map(|(_, answer)| answer).collect())
    }
}

impl Embedder {
    /// Pads the texts to `length` tokens, and returns `[texts, width]`.
    fn forward<'a>(&self, texts: impl Iterator<Item = &'a [u32]>, length: usize) -> Outcome<candle_core::Tensor> {
        let mut ids = Vec::<u32>::new();
        let mut mask = Vec::<u8>::new();
        for text in texts {
            let padding = length - text.len();
            ids.extend_from_slice(text);
            ids.extend(std::iter::repeat_n(0, padding));
            mask.extend(std::iter::repeat_n(1, text.len()));
            mask.extend(std::iter::repeat_n(0, padding));
        }
        let ids = candle_core::Tensor::new(ids, &Device::Cpu)?.reshape(((), length))?;
        let mask = candle_core::Tensor::new(mask, &Device::Cpu)?.reshape(((), length))?.to_dtype(DType::F32)?;
        let token_types = ids.zeros_like()?;
        let vectors = self.bert.forward(&ids, &token_types, Some(&mask))?;
        self.pooling.apply(&vectors, &mask)
    }
}

/// Each request is one text, so a batch has the texts of several clients.
pub(crate) fn deploy(replicas: &Replicas) -> Outcome<Deployment<String, Embedded>> {
    let model = replicas.model.clone();
    let create = move || Embedder::remote(model.clone());
    replicas.start("embed", Version::batched(BATCH_MAX, create, |replica, texts: Vec<String>| replica.embed(texts)))
}
