//! `Library`: the documents of one tenant, with the keywords by which a question finds them.

use std::collections::{BTreeMap, BTreeSet};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

/// A page of a document.
#[derive(Clone, Serialize, Deserialize)]
pub struct Page {
    pub text: String,
    pub keywords: BTreeSet<String>,
}

/// The words with at least four letters, in lower case.
#[must_use]
pub fn keywords(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    words.filter(|word| word.chars().count() >= 4).map(str::to_lowercase).collect()
}

#[remote(durable)]
#[derive(Default, Serialize, Deserialize)]
pub struct Library {
    documents: BTreeMap<String, Vec<Page>>,
}

#[remote]
impl Library {
    fn new(_tenant: String) -> Self {
        Self::default()
    }

    #[remote(event)]
    pub fn add_page(&mut self, document: String, page: Page) {
        self.documents.entry(document).or_default().push(page);
    }

    /// Returns whether there was such a document.
    pub fn remove(&mut self, document: String) -> bool {
        self.documents.remove(&document).is_some()
    }

    /// The number of pages of each document.
    pub fn documents(&self) -> BTreeMap<String, usize> {
        self.documents.iter().map(|(name, pages)| (name.clone(), pages.len())).collect()
    }

    /// The text of the page that shares the most keywords with the question.
    pub fn best_page(&self, question: String) -> Option<String> {
        let wanted = keywords(&question);
        let scored = self.documents.values().flatten().map(|page| (page.keywords.intersection(&wanted).count(), page));
        let (score, page) = scored.max_by_key(|(score, _)| *score)?;
        (score > 0).then(|| page.text.clone())
    }
}
