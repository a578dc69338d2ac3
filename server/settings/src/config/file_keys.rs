//! The keys of the configuration file that are no parameters. With them, one folder can hold all
//! that a node needs, and can be copied to any place.

use std::path::{Path, PathBuf};

use super::parameter::Parameter;

const CLUSTER_FILE: &str = "cluster-file";
const NODE: &str = "node";
const PATHS_RELATIVE_TO: &str = "paths-relative-to";

/// The parameters that are paths, besides those whose names end in `file`.
const OTHER_PATHS: [&str; 4] = ["data", "memory-dir", "tls-ca-cert-dir", "unixsocket"];

/// The values of these keys. They are read at the start only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileKeys {
    /// The default of `--cluster`.
    cluster_file: Option<PathBuf>,
    /// The default of `--node`.
    pub(super) node: Option<String>,
    /// What relative paths in the file start from; `None` for the working directory.
    base: Option<PathBuf>,
}

impl FileKeys {
    /// Whether this is one of these keys.
    pub(super) fn includes(key: &str) -> bool {
        [CLUSTER_FILE, NODE, PATHS_RELATIVE_TO].contains(&&*key.replace('_', "-"))
    }

    /// Takes the value that one of these keys has in a file; `None` for a value that is no text.
    ///
    /// # Errors
    /// A description of the allowed values.
    pub(super) fn set(
        &mut self,
        key: &str,
        value: Option<&str>,
        file: &Path,
    ) -> Result<(), &'static str> {
        match (&*key.replace('_', "-"), value) {
            (CLUSTER_FILE, Some(path)) => self.cluster_file = Some(path.into()),
            (CLUSTER_FILE, None) => return Err("the path of a file"),
            (NODE, Some(id)) => self.node = Some(id.to_owned()),
            (NODE, None) => return Err("the id of this node; a cluster file goes with --cluster"),
            (_, Some("working-directory")) => self.base = None,
            (_, Some("this-file")) => {
                // A reload knows the file by its real path, and has to find the same directory.
                let real = file.canonicalize().unwrap_or_else(|_| file.to_owned());
                self.base = real.parent().map(Path::to_owned);
            }
            _ => return Err("this-file or working-directory"),
        }
        Ok(())
    }

    /// Whether relative paths start at the file, so that its folder can be anywhere.
    pub(super) fn is_self_contained(&self) -> bool {
        self.base.is_some()
    }

    /// The default of `--cluster`.
    pub(super) fn cluster_file(&self) -> Option<PathBuf> {
        let path = self.cluster_file.as_ref()?;
        Some(self.base.clone().unwrap_or_default().join(path))
    }

    /// The value that a parameter gets from this text in the file.
    pub(super) fn resolve(&self, parameter: &Parameter, text: String) -> String {
        let name = parameter.subject();
        let is_path = name.ends_with("file") || OTHER_PATHS.contains(&name);
        match self.base.as_ref().filter(|_| is_path && !text.is_empty()) {
            Some(base) => base.join(text).display().to_string(),
            None => text,
        }
    }

    /// The text in the file that gives a parameter this value.
    pub(super) fn unresolve(&self, parameter: &Parameter, value: String) -> String {
        if self.resolve(parameter, value.clone()) == value {
            return value;
        }
        // A path from a flag or from CONFIG SET starts in the working directory.
        std::path::absolute(&value).map_or(value, |it| it.display().to_string())
    }
}
