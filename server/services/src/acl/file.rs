//! The ACL file (`aclfile`): lines of `user name rule ...`, as Redis reads and writes them.
//! Passwords may be any bytes; everything else is text.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use bailiwick_directory::text_file::{self, NotText};
use bailiwick_settings::config;
use bailiwick_state_machine::acl::{DefaultChannels, Rules, RulesError};

use super::{Definitions, Users};

/// Reason why an ACL file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AclFileError {
    /// The file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// The system's reason.
        source: io::Error,
    },
    /// The file has an encoding that it does not declare.
    #[error("{path}:{line}: {source}", line = source.line)]
    NotText {
        /// The file.
        path: String,
        /// Position of the fault, and what to do.
        source: NotText,
    },
    /// A line does not describe a user.
    #[error("{path}:{line}: should be 'user name rule ...'")]
    Line {
        /// The file.
        path: String,
        /// The line's number.
        line: usize,
    },
    /// A user is defined twice.
    #[error("{path}:{line}: there is a user '{name}' already")]
    Twice {
        /// The file.
        path: String,
        /// The line's number.
        line: usize,
        /// The user.
        name: String,
    },
    /// A rule is invalid.
    #[error("{path}:{line}: {source}")]
    Rules {
        /// The file.
        path: String,
        /// The line's number.
        line: usize,
        /// The invalid rule, and the reason.
        source: RulesError,
    },
}

/// Reads the users of a file.
///
/// # Errors
/// The file cannot be used.
pub fn read(
    path: &Path,
    channels: DefaultChannels,
) -> Result<BTreeMap<String, Rules>, AclFileError> {
    let shown = path.display().to_string();
    let bytes = fs::read(path).map_err(|source| AclFileError::Io {
        path: shown.clone(),
        source,
    })?;
    let not_text = |source| AclFileError::NotText {
        path: shown.clone(),
        source,
    };
    let text = text_file::decode(bytes).map_err(not_text)?;
    let mut wanted = BTreeMap::new();
    for (number, text) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        let words = text.trim_ascii().split(|byte| *byte == b' ');
        let mut words = words.filter(|word| !word.is_empty());
        match (words.next(), words.next()) {
            (None, _) | (Some([b'#', ..]), _) => continue,
            (Some(b"user"), Some(name)) => {
                let name = text_file::to_text(name.to_vec()).map_err(|source| {
                    not_text(NotText {
                        line: number,
                        ..source
                    })
                })?;
                let rules = channels.complete(&words.collect::<Vec<_>>(), true);
                let rules = Rules::default().changed(rules.iter());
                let rules = rules.map_err(|source| AclFileError::Rules {
                    path: shown.clone(),
                    line: number,
                    source,
                })?;
                if wanted.insert(name.clone(), rules).is_some() {
                    return Err(AclFileError::Twice {
                        path: shown,
                        line: number,
                        name,
                    });
                }
            }
            _ => {
                return Err(AclFileError::Line {
                    path: shown,
                    line: number,
                });
            }
        }
    }
    Ok(wanted)
}

impl Users {
    /// Writes all users to a file, replacing its contents, and returns them.
    ///
    /// # Errors
    /// The file cannot be written; its old contents are kept.
    pub fn save(&self, path: &Path) -> Result<Definitions, AclFileError> {
        let _saving = self.saving.lock();
        let users = self.definitions();
        let lines = users
            .iter()
            .map(|(name, rules)| format!("user {name} {rules}\n"));
        let text: String = lines.collect();
        config::replace_file(path, text.as_bytes()).map_err(|source| AclFileError::Io {
            path: path.display().to_string(),
            source,
        })?;
        Ok(users)
    }
}
