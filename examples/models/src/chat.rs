//! Chat: a language model of the Llama family as an actor, and its deployment with streams.
//!
//! The calls of a replica share the weights, and each has its own cache of keys and values. A call sends an item after each pass
//! through the network. So a call ends within one pass after its client has left, and a long prompt causes no timeout.

use actinic::prelude::*;
use actinic_serve::{Sink, StreamingDeployment, Version};
use candle_core::{DType, Device};
use candle_transformers::{
    generation::LogitsProcessor,
    models::llama::{Cache, Llama, LlamaConfig, LlamaEosToks},
};
use minijinja::{syntax::SyntaxConfig, value::Serde, Environment, ErrorKind};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use tokenizers::Tokenizer;

use crate::{answer::Answer, files::ModelFiles, refusal::Refusal, Failure, Outcome, Replicas};

pub(crate) const MODEL: &str = "HuggingFaceTB/SmolLM2-135M-Instruct";
/// The number of answers that a replica writes at a time.
const CALLS_MAX: usize = 4;
/// Limit of the prompt tokens in one pass.
const PASS_TOKENS_MAX: usize = 128;
/// No token spans this mark. Unicode reserves it for use within programs.
const CUT: char = '\u{fdd0}';

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) role: String,
    pub(crate) content: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Prompt {
    pub(crate) messages: Vec<Message>,
    /// Limit of the answer's tokens. Without a limit, the answer can fill the context.
    pub(crate) tokens_max: Option<usize>,
    /// With a temperature of 0, the model always takes the likeliest token.
    pub(crate) temperature: f64,
    pub(crate) top_p: Option<f64>,
    pub(crate) seed: u64,
    pub(crate) stops: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Piece {
    /// The text can be empty.
    Text(String),
    End(Ending),
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Ending {
    /// Whether the limit of tokens has ended the answer.
    pub(crate) is_cut: bool,
    pub(crate) prompt_tokens: usize,
    pub(crate) answer_tokens: usize,
}

/// A refusal is the only item of its stream.
pub(crate) type Item = Result<Piece, Refusal>;

/// The chat template of a model, with the variables and functions that `transformers` gives it.
fn template(files: &ModelFiles) -> Outcome<Environment<'static>> {
    let config: Value = files.json("tokenizer_config.json")?;
    let from_file = files.optional_text("chat_template.jinja")?;
    let source = from_file.or_else(|| config["chat_template"].as_str().map(Into::into));
    let mut environment = Environment::new();
    let syntax = SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).build()?;
    environment.set_syntax(syntax);
    environment.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
    environment.add_function("raise_exception", |text: String| {
        Err::<String, _>(minijinja::Error::new(ErrorKind::InvalidOperation, text))
    });
    for name in ["bos_token", "eos_token"] {
        let token = config[name].as_str().or(config[name]["content"].as_str());
        environment.add_global(name, token.unwrap_or_default());
    }
    let source = source.ok_or("the model has no chat template; use an instruct model")?;
    environment.add_template_owned("chat", source)?;
    Ok(environment)
}

/// The texts of the tokens that control the model, such as `<|im_end|>`.
fn control_texts(files: &ModelFiles) -> Outcome<Vec<String>> {
    let tokenizer: Value = files.json("tokenizer.json")?;
    let special = tokenizer["added_tokens"].as_array().into_iter().flatten().filter(|token| token["special"] == true);
    Ok(special.filter_map(|token| token["content"].as_str().map(str::to_owned)).collect())
}

/// The text with a [`CUT`] within each control text, so that it is encoded as ordinary letters.
fn defused(text: &str, control_texts: &[String]) -> String {
    control_texts.iter().fold(text.to_owned(), |text, control| {
        let (first, rest) = control.split_at(control.ceil_char_boundary(1));
        text.replace(control, &format!("{first}{CUT}{rest}"))
    })
}

fn llama_config(files: &ModelFiles) -> Outcome<LlamaConfig> {
    let mut config = files.config("llama")?;
    if config["attention_bias"] == true || config["mlp_bias"] == true {
        return Err("the model has biases, which the Llama of candle lacks".into());
    }
    // From version 5 on, `transformers` stores the RoPE settings in one object. candle would miss them and use its defaults.
    if let Some(rope) = config.get("rope_parameters").filter(|rope| rope.is_object()).cloned() {
        config["rope_theta"] = rope["rope_theta"].clone();
        config["rope_scaling"] = if rope["rope_type"] == "default" { Value::Null } else { rope };
    }
    let generation = files.optional_json("generation_config.json")?;
    if let Some(ends) = generation.get("eos_token_id") {
        config["eos_token_id"] = ends.clone();
    }
    Ok(serde_json::from_value(config)?)
}

#[remote(max_concurrency = CALLS_MAX)]
pub(crate) struct Assistant {
    tokenizer: Tokenizer,
    control_texts: Vec<String>,
    template: Environment<'static>,
    llama: Llama,
    empty_cache: Cache,
    /// The tokens that end an answer.
    end_tokens: Vec<u32>,
    context_tokens: usize,
}

#[remote]
impl Assistant {
    fn new(model: String) -> Result<Self, Failure> {
        let files = ModelFiles::open(&model)?;
        let use_flash_attention = false;
        let config = llama_config(&files)?.into_config(use_flash_attention);
        let tokenizer = files.tokenizer()?;
        let template = template(&files)?;
        let weights = files.weights()?;
        let llama = Llama::load(weights, &config)?;
        let use_kv_cache = true;
        let empty_cache = Cache::new(use_kv_cache, DType::F32, &config, &Device::Cpu)?;
        let context_tokens = config.max_position_embeddings;
        let end_tokens = match config.eos_token_id {
            Some(LlamaEosToks::Single(token)) => vec![token],
            Some(LlamaEosToks::Multiple(tokens)) => tokens,
            None => Vec::new(),
        };
        Ok(Self {
            tokenizer,
            control_texts: control_texts(&files)?,
            template,
            llama,
            empty_cache,
            end_tokens,
            context_tokens,
        })
    }

    fn answer(&self, prompt: Prompt, sink: Sink<Item>) -> Result<(), Failure> {
        let mut tokens = match self.tokens(&prompt) {
            Ok(tokens) => tokens,
            Err(refusal) => {
                sink.send(Err(refusal))?;
                return Ok(());
            }
        };
        let prompt_tokens = tokens.len();
        let generated = self.generate(&prompt, &mut tokens, |text| sink.send(Ok(Piece::Text(text))));
        let answer_tokens = tokens.len() - prompt_tokens;
        let state = if generated.is_ok() { "complete" } else { "interrupted" };
        eprintln!("answer {state}: {answer_tokens} tokens, after a prompt of {prompt_tokens}");
        let is_cut = generated?;
        let ending = Ending { is_cut, prompt_tokens, answer_tokens };
        sink.send(Ok(Piece::End(ending)))?;
        Ok(())
    }
}

impl Assistant {
    fn encode(&self, messages: &[Message]) -> Outcome<Vec<u32>> {
        let plain =
            |message: &Message| Message { content: defused(&message.content, &self.control_texts), ..message.clone() };
        let messages: Vec<Message> = messages.iter().map(plain).collect();
        let variables = json!({ "messages": messages, "add_generation_prompt": true });
        let text = self.template.get_template("chat")?.render(Serde(variables))?;
        let add_special_tokens = false;
        let mut tokens = Vec::new();
        for piece in text.split(CUT) {
            tokens.extend(crate::files::tokens_of(&self.tokenizer, piece, add_special_tokens)?);
        }
        Ok(tokens)
    }

    /// The tokens of a prompt. Refuses a prompt that leaves no room for its answer.
    fn tokens(&self, prompt: &Prompt) -> Result<Vec<u32>, Refusal> {
        let tokens = self.encode(&prompt.messages).map_err(|error| Refusal::invalid("messages", error))?;
        let wanted = prompt.tokens_max.unwrap_or(1);
        if tokens.len().saturating_add(wanted) > self.context_tokens {
            let reason = format!(
                "{} tokens, and {wanted} for the answer, exceed the model's context of {}",
                tokens.len(),
                self.context_tokens
            );
            return Err(Refusal::too_long("messages", reason));
        }
        Ok(tokens)
    }

    /// Appends the answer to `tokens`. Returns whether the limit of tokens has ended it.
    fn generate(
        &self,
        prompt: &Prompt,
        tokens: &mut Vec<u32>,
        send: impl Fn(String) -> Result<(), TaskError>,
    ) -> Outcome<bool> {
        let length_max = prompt.tokens_max.map_or(self.context_tokens, |wanted| tokens.len() + wanted);
        let mut sampler = LogitsProcessor::new(prompt.seed, Some(prompt.temperature), prompt.top_p);
        let mut cache = self.empty_cache.clone();
        let mut answer = Answer::new(&self.tokenizer, &prompt.stops);
        let mut cached = 0;
        let mut has_end_token = false;
        while !has_end_token && !answer.has_stopped() && tokens.len() < length_max {
            let pass_end = tokens.len().min(cached + PASS_TOKENS_MAX);
            let pass = &tokens[cached..pass_end];
            let input = candle_core::Tensor::new(pass, &Device::Cpu)?.unsqueeze(0)?;
            let logits = self.llama.forward(&input, cached, &mut cache)?.squeeze(0)?;
            cached += pass.len();
            let mut text = String::new();
            // A pass that leaves a part of the prompt unread gives no token, and sends an empty text.
            if cached == tokens.len() {
                let token = sampler.sample(&logits)?;
                tokens.push(token);
                has_end_token = self.end_tokens.contains(&token);
                if !has_end_token {
                    text = answer.push(token)?;
                }
            }
            send(text)?;
        }
        let rest = answer.finish()?;
        send(rest)?;
        let is_cut = !has_end_token && !answer.has_stopped();
        Ok(is_cut)
    }
}

pub(crate) fn deploy(replicas: &Replicas) -> Outcome<StreamingDeployment<Prompt, Item>> {
    let model = replicas.model.clone();
    let create = move || Assistant::remote(model.clone());
    let version = Version::streaming(create, |replica, prompt: Prompt, sink| replica.answer(prompt, sink));
    replicas.start("chat", version.max_ongoing_calls(CALLS_MAX))
}
