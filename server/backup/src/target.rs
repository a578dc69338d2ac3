//! [`Target`]: where a backup is, as operators write it.

use std::fmt;
use std::path::PathBuf;

use crate::error::Error;

/// What people write for no backup.
const OFF_WORDS: [&str; 14] = [
    "off", "no", "n", "none", "never", "false", "0", "null", "nil", "disable", "disabled", "-",
    "''", "\"\"",
];

/// A directory, or a path in a bucket: `[region=]location`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The region of the cluster that it is in, if keys with a rule `WITHIN` may go there.
    pub region: Option<String>,
    pub location: Location,
    text: String,
}

/// The kinds of targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Directory(PathBuf),
    S3(S3Location),
}

/// `s3://bucket/path?endpoint=URL&region=NAME&credentials=instance`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Location {
    pub(crate) bucket: String,
    pub(crate) path: String,
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) uses_instance_role: bool,
}

impl Target {
    /// Parses targets that are separated by commas.
    ///
    /// # Errors
    /// What is wrong with one of them.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let each = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        each.map(Self::parse).collect()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let labelled = text.split_once('=');
        let labelled = labelled.filter(|(region, _)| !region.contains(['/', ':']));
        let text = labelled.map_or(text, |it| it.1.trim());
        if text.is_empty() || text.contains(char::is_control) {
            return Err("a target is a directory or s3://bucket/path".to_owned());
        }
        if text.contains(" s3://") || text.contains("=s3://") || text.contains("=/") {
            return Err("separate targets by commas".to_owned());
        }
        let location = match text.split_once(":/") {
            None => Location::Directory(text.into()),
            Some((scheme, rest)) => match (&*scheme.to_lowercase(), rest.strip_prefix('/')) {
                ("s3", Some(rest)) => Location::S3(S3Location::parse(rest)?),
                ("file", Some(rest)) => Location::Directory(rest.into()),
                _ => {
                    return Err("a target is a directory or s3://bucket/path; for other \
                                services than Amazon's, add ?endpoint=URL"
                        .to_owned());
                }
            },
        };
        Ok(Self {
            region: labelled.map(|it| it.0.trim().to_owned()),
            location,
            text: text.to_owned(),
        })
    }

    /// Says why this may not be meant as the directory that it is, and what to write instead.
    #[must_use]
    pub fn ambiguity(&self) -> Option<String> {
        let text = self.text.to_lowercase();
        let begins = |starts: &[&str]| starts.iter().any(|it| text.starts_with(it));
        let options = ["?endpoint=", "?region=", "?credentials="];
        if !begins(&["file://"]) && may_be_list(&text) {
            return Some(format!(
                "'{self}' is ambiguous, and reads as one target; separate targets by commas, or \
                 write such a directory with file:// before it"
            ));
        }
        let advice = if begins(&["s3://", "file://"]) {
            return None;
        } else if begins(&["//"]) || options.iter().any(|it| self.to_string().contains(it)) {
            "a bucket is written s3://bucket/path, and such a directory with file:// before it"
        } else if matches!(text.split('/').next(), Some("" | "." | "..")) {
            return None;
        } else if OFF_WORDS.contains(&text.as_str()) {
            "an empty value turns the backup off, and a directory begins with / or ./"
        } else if begins(&["~", "$", "%", "'", "\""]) {
            "~, variables and quotes are taken literally, so write the path out"
        } else if !text.trim_end_matches('/').contains(['/', ':', ';', '\\']) {
            return None;
        } else {
            "a bucket is written s3://bucket/path, and a directory begins with / or ./"
        };
        Some(format!(
            "'{self}' is ambiguous, and reads as a local directory; {advice}"
        ))
    }

    /// Whether keys may go here that are confined to each of these sets of regions.
    fn is_within(&self, rules: &[Vec<String>]) -> bool {
        let region = self.region.as_ref();
        (rules.iter()).all(|regions| region.is_some_and(|it| regions.contains(it)))
    }
}

impl S3Location {
    fn parse(text: &str) -> Result<Self, String> {
        if text.contains('@') {
            return Err("credentials belong in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
        }
        let (place, options) = text.split_once('?').unwrap_or((text, ""));
        let (bucket, path) = place.split_once('/').unwrap_or((place, ""));
        if !is_name(bucket) {
            return Err("s3:// is followed by the name of a bucket".to_owned());
        }
        let mut location = Self {
            bucket: bucket.to_owned(),
            path: path.trim_matches('/').to_owned(),
            ..Self::default()
        };
        for option in options.split('&').filter(|it| !it.is_empty()) {
            match option.split_once('=') {
                Some(("endpoint", url)) if is_endpoint(url) => location.endpoint = Some(url.into()),
                Some(("region", name)) if is_name(name) => location.region = Some(name.into()),
                Some(("credentials", "instance")) => location.uses_instance_role = true,
                _ => {
                    return Err(
                        "the options of a bucket are endpoint=http[s]://HOST[:PORT], \
                                region=NAME and credentials=instance"
                            .to_owned(),
                    );
                }
            }
        }
        Ok(location)
    }
}

/// Whether a second target seems to begin after something other than a comma.
fn may_be_list(text: &str) -> bool {
    text.match_indices([';', ':', '|', ' ', '='])
        .any(|(at, _)| {
            let begins = |start: &str| text[at + 1..].starts_with(start);
            ["/", "./", "../", "s3://"].into_iter().any(begins) && !begins("//")
        })
}

/// Whether this may be a bucket, a region or a host.
pub(crate) fn is_name(text: &str) -> bool {
    let fits = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
    !text.is_empty() && text.len() < 256 && text.bytes().all(fits)
}

/// The client for S3 panics at URLs that it cannot parse, so this is stricter than it is.
pub(crate) fn is_endpoint(text: &str) -> bool {
    let fits = |it: u8| it.is_ascii_alphanumeric() || b".-_:/[]".contains(&it);
    let rest = text
        .strip_prefix("http://")
        .or(text.strip_prefix("https://"));
    rest.is_some_and(|it| it.len() < 256 && it.bytes().all(fits) && !it.starts_with('/'))
        && url::Url::parse(text).is_ok()
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(region) = &self.region {
            write!(f, "{region}=")?;
        }
        f.write_str(&self.text)
    }
}

/// Returns the position of the first target that is within these rules.
///
/// # Errors
/// There is none.
pub fn choose(targets: &[Target], rules: &[Vec<String>]) -> Result<usize, Error> {
    targets.iter().position(|it| it.is_within(rules)).ok_or_else(|| {
        let mut regions = rules.iter().flatten();
        Error::Refused(match regions.find(|it| rules.iter().all(|rule| rule.contains(it))) {
            Some(region) => format!(
                "a rule WITHIN keeps its keys, or their traces in its log, from all targets; add one in \
                 their region, as in TARGET,{region}=s3://bucket/path, or see PREFIX PURGE"
            ),
            None => "it has keys, or traces of keys, whose rules WITHIN share no region; see PREFIX PURGE".to_owned(),
        })
    })
}

/// Formats targets as [`Target::parse_list`] reads them.
#[must_use]
pub fn list_text(targets: &[Target]) -> String {
    Vec::from_iter(targets.iter().map(Target::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_parsed_or_refused() {
        let text = "/my backups/a=b,eu=S3://bucket/shop/?endpoint=http://[::1]:9000&region=x";
        let targets = Target::parse_list(text).unwrap();
        assert_eq!(list_text(&targets), text);
        let rules = [vec!["eu".to_owned(), "uk".to_owned()]];
        assert!(targets[0].is_within(&[]) && !targets[0].is_within(&rules));
        assert!(targets[1].is_within(&rules));
        for text in [
            "s3://",
            "s3:/bucket",
            "gs://bucket",
            "eu=",
            "/a eu=/b",
            "s3://id:secret@bucket",
            "s3://b?endpoint=host:1",
            "s3://b?endpoint=http://host:99999",
            "s3://b?region=a b",
        ] {
            assert!(Target::parse_list(text).is_err(), "{text}");
        }
    }
}
