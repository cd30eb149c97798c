//! `Answer`: turns the tokens of a language model into pieces of text that a client can show.
//!
//! - A piece has only whole characters, even if a token ends within a character.
//! - No piece has a part of a stop sequence. Text that may become a stop sequence is held back.

use tokenizers::{DecodeOptions, DecodeStream, Tokenizer};

use crate::Outcome;

pub(crate) struct Answer<'a> {
    tokenizer: &'a Tokenizer,
    /// The stop sequences. None of them is empty.
    stops: &'a [String],
    stream: DecodeStream,
    /// The latest tokens, if they end within a character.
    incomplete: Vec<u32>,
    held_back: String,
    has_stopped: bool,
}

impl<'a> Answer<'a> {
    pub(crate) fn new(tokenizer: &'a Tokenizer, stops: &'a [String]) -> Self {
        let stream = tokenizer.decode_stream(Vec::new(), DecodeOptions::default());
        Self { tokenizer, stops, stream, incomplete: Vec::new(), held_back: String::new(), has_stopped: false }
    }

    /// Whether the text has reached a stop sequence.
    pub(crate) fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Adds a token. Returns the text that has become certain, which can be empty.
    pub(crate) fn push(&mut self, token: u32) -> Outcome<String> {
        match self.stream.step(&[token])? {
            Some(text) => {
                self.incomplete.clear();
                self.append(&text);
            }
            None => self.incomplete.push(token),
        }
        let certain_bytes = self.certain_bytes();
        Ok(self.held_back.drain(..certain_bytes).collect())
    }

    /// The length of the held text before the part that may become a stop sequence.
    fn certain_bytes(&self) -> usize {
        if self.has_stopped {
            return self.held_back.len();
        }
        for (at, _) in self.held_back.char_indices() {
            let rest = &self.held_back[at..];
            if self.stops.iter().any(|stop| stop.starts_with(rest)) {
                return at;
            }
        }
        self.held_back.len()
    }

    /// Takes the rest of the text, after the last token. An incomplete character becomes U+FFFD.
    pub(crate) fn finish(&mut self) -> Outcome<String> {
        let rest = self.tokenizer.decode(&std::mem::take(&mut self.incomplete), &DecodeOptions::default())?;
        self.append(&rest);
        Ok(std::mem::take(&mut self.held_back))
    }

    fn append(&mut self, text: &str) {
        if self.has_stopped {
            return;
        }
        self.held_back.push_str(text);
        if let Some(end) = self.stops.iter().filter_map(|stop| self.held_back.find(stop)).min() {
            self.held_back.truncate(end);
            self.has_stopped = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A tokenizer in which each byte is one token.
    fn byte_tokenizer() -> Tokenizer {
        // The alphabet of GPT-2: visible bytes stand for themselves, and the others are numbered from U+0100.
        let is_visible = |byte: &u8| matches!(byte, 33..=126 | 161..=172 | 174..);
        let (visible, invisible): (Vec<u8>, Vec<u8>) = (0..=u8::MAX).partition(is_visible);
        let mut vocab = serde_json::Map::new();
        for byte in visible {
            vocab.insert(char::from(byte).to_string(), json!(byte));
        }
        for (byte, letter) in invisible.into_iter().zip('\u{100}'..) {
            vocab.insert(letter.to_string(), json!(byte));
        }
        let decoder = json!({ "type": "ByteLevel", "add_prefix_space": false, "trim_offsets": false });
        let file =
            json!({ "version": "1.0", "model": { "type": "BPE", "vocab": vocab, "merges": [] }, "decoder": decoder });
        tokenizers::from_str(&file.to_string()).unwrap()
    }

    /// Each byte is one token. Returns the pieces that are not empty, and whether a stop sequence has ended them.
    fn pieces(bytes: &[u8], stops: &[&str]) -> (Vec<String>, bool) {
        let tokenizer = byte_tokenizer();
        let stops: Vec<String> = stops.iter().map(|stop| (*stop).to_owned()).collect();
        let mut answer = Answer::new(&tokenizer, &stops);
        let mut pieces: Vec<String> = bytes.iter().map(|byte| answer.push((*byte).into()).unwrap()).collect();
        pieces.push(answer.finish().unwrap());
        pieces.retain(|piece| !piece.is_empty());
        (pieces, answer.has_stopped())
    }

    #[test]
    fn pieces_have_whole_characters() {
        assert_eq!(pieces("aé 猫🦀".as_bytes(), &[]).0, ["a", "é", " ", "猫", "🦀"]);
        assert_eq!(pieces(&"a猫🦀".as_bytes()[..6], &[]).0, ["a", "猫", "\u{fffd}"]);
    }

    #[test]
    fn a_stop_sequence_ends_the_text_before_it() {
        for (text, stops, expected_text, should_stop) in [
            ("one END two", &["END"][..], "one ", true),
            ("one EN", &["END"], "one EN", false),
            ("aaab!", &["aab"], "a", true),
            ("x猫犬猫🦀y", &["y", "猫🦀"], "x猫犬", true),
            ("abcd", &["abce", "bc"], "a", true),
        ] {
            let (pieces, has_stopped) = pieces(text.as_bytes(), stops);
            assert_eq!((pieces.concat().as_str(), has_stopped), (expected_text, should_stop), "{text}");
        }
        assert_eq!(pieces(b"aENb", &["END"]).0, ["a", "ENb"]);
    }
}
