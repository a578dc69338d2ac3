//! The client and the user behind a change.

use smallvec::SmallVec;

/// Length at which the log cuts the name of a user.
const NAME_BYTES_MAX: usize = 256;

/// A client that does not want to be notified of its own changes, or none.
///
/// Each incarnation of a node numbers such clients, and gives a client a new number when it must be
/// notified of changes that it made before (`notifications::Tracking`). So the author in a record
/// remains valid forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Author {
    /// Node of the client.
    pub node: u32,
    /// Number of the node's start.
    pub incarnation: u64,
    /// Number of the client; 0 for none.
    pub number: u64,
}

/// The users on whose behalf requests are logged, for the history of keys. No state depends on them.
///
/// It is empty if they are unknown, and has several if their transactions share a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserNames(SmallVec<u8, 16>);

impl UserNames {
    /// Takes names with spaces between them, which no name contains.
    pub(crate) fn of_bytes(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns each name of any of these once.
    pub fn union<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        let mut names = SmallVec::<&[u8], 4>::new();
        for name in all.flat_map(Self::iter) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        match names[..] {
            [only] => Self::of_bytes(only),
            _ => Self(names.join(&b' ').into()),
        }
    }

    /// Replaces the names by this one.
    #[inline]
    pub fn set(&mut self, name: &str) {
        self.0.clear();
        let end = name.floor_char_boundary(NAME_BYTES_MAX);
        self.0.extend_from_slice_copy(&name.as_bytes()[..end]);
    }

    /// Returns the names.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|it| *it == b' ').filter(|it| !it.is_empty())
    }
}
