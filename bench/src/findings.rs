//! What a comparison hands back: to be printed, or to be put into a document by `figures`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Serialize;

use crate::report;

/// The outcome of one command.
pub(crate) struct Findings {
    /// The tables, each line ended.
    pub(crate) text: String,
    json: String,
    json_file: Option<PathBuf>,
}

impl Findings {
    /// The tables in `text`, with `data` as their JSON.
    ///
    /// # Errors
    /// If the data cannot be written as JSON.
    pub(crate) fn new(
        text: String,
        data: &impl Serialize,
        json_file: Option<&Path>,
    ) -> Result<Self> {
        Ok(Self {
            text,
            json: serde_json::to_string_pretty(data)?,
            json_file: json_file.map(Path::to_owned),
        })
    }

    /// Prints the tables, and writes the JSON to its file or after them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn publish(&self) -> Result<()> {
        print!("{}", self.text);
        report::write_json(&self.json, self.json_file.as_deref())
    }
}
