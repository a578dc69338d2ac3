//! [`Fork`]: the record that a backup has two histories of a stream.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::layout::{FORKS, StreamId};
use crate::moment::{Moment, RecoveryPoint};
use crate::repository::Repository;

/// A change of uploader after which the stream has different data than the earlier uploader had.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    pub(crate) stream: StreamId,
    pub(crate) title: String,
    pub(crate) earlier: String,
    /// The last moment of the earlier history.
    pub until: Moment,
    /// The lead of that moment over wall time.
    #[serde(default)]
    pub(crate) lead_ms: i64,
    pub(crate) later: String,
}

impl Fork {
    /// The forks in a target, the oldest first.
    pub(crate) fn read_all(repository: &Repository) -> Result<Vec<Self>, Error> {
        let mut all = Vec::new();
        for name in repository.list(FORKS)? {
            let path = format!("{FORKS}/{name}");
            repository.note_found(&path);
            match repository.find_json::<Self>(&path) {
                // The name has all that a restore needs.
                Err(error) if error.is_damage() => all.extend(Self::of_name(&name)),
                fork => all.extend(fork?),
            }
        }
        Ok(all)
    }

    pub(crate) fn write(&self, repository: &Repository) -> Result<(), Error> {
        repository.put_json(
            &format!("{FORKS}/{:020}-{}", self.until.0, self.stream),
            self,
        )
    }

    fn of_name(name: &str) -> Option<Self> {
        let (until, stream) = name.split_once('-')?;
        Some(Self {
            stream: StreamId::parse(stream)?,
            title: stream.to_owned(),
            earlier: "one node".to_owned(),
            until: Moment(until.parse().ok()?),
            lead_ms: 0,
            later: "another node".to_owned(),
        })
    }
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            title,
            earlier,
            until,
            later,
            ..
        } = self;
        let until = RecoveryPoint::new(*until, self.lead_ms);
        write!(
            f,
            "{title} has two histories in the backup: that of {earlier} up to {until}, and that of \
             {later} afterwards. Restore the first with --at \"{until}\""
        )
    }
}
