//! An upload: tasks index its pages, and its client sees each page as it is done.

use actinic::{
    prelude::*,
    workflow::{StepError, Steps},
};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use crate::library::{keywords, Library, Page};

#[derive(Clone, Serialize, Deserialize)]
pub struct Upload {
    pub tenant: String,
    pub name: String,
    /// Its pages are separated by empty lines.
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Indexed {
    pub done: usize,
    pub pages: usize,
}

#[remote]
fn index_page(text: String) -> Page {
    let keywords = keywords(&text);
    tracing::info!(keywords = keywords.len(), "indexed a page");
    Page { text, keywords }
}

#[remote(workflow, retention = Duration::from_secs(86_400))]
pub async fn upload(steps: Steps, input: Upload) -> Result<usize, StepError> {
    let Upload { tenant, name, text } = input;
    let pages: Vec<String> = text.split("\n\n").map(str::to_owned).collect();
    let progress = steps.topic::<Indexed>();
    // A new upload replaces the document of its name.
    steps.run("replace", |_| Library::of(&tenant).remove(&name)).await?;
    let index = async |_| {
        let mut done: usize = steps.progress()?.unwrap_or(0);
        let mut indexed = index_page.map(pages[done..].to_vec());
        while let Some(page) = indexed.try_next().await? {
            done += 1;
            Library::of(&tenant).tell().add_page(&name, page);
            progress.publish(Indexed { done, pages: pages.len() });
            steps.store_progress(&done).await?;
        }
        anyhow::Ok(done)
    };
    steps.run("index", index).await
}
