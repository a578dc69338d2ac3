//! [`Locator`]: asks the owner of their parent where some children live, and gives homes to those
//! that are about to be written. It has no I/O: its caller makes the requests.
//!
//! A new child costs one entry in the log of the parent's owner, and one in its home. If this node
//! stops in between, the parent's leader takes the second step. It also does if the home is below
//! level 8 and has a frozen prefix, because each child must then be checked against that prefix.
//!
//! If the parent's owner seems lost, the other groups are first asked in turn whether they serve the
//! children. Only the parent's owner can say that a child has no home, so it is asked about the rest.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::{Adoption, ChildHome, Head, NotServed, Share};
use bailiwick_directory::directory::View;
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::GroupId;

use super::internal_request::{Failure, Reply};
use super::steps::{pack, pack_guarded, unpack, unpack_guarded};

/// Maximum number of children in one request.
pub const LOCATED_MAX: usize = 1024;
/// Number of hints towards the owner of the parent that are followed.
const MAX_HINTS: u32 = 3;

/// Children, each with the terms of its adoption, once they are known.
type OpenChildren = Vec<(Vec<u8>, Adoption)>;

/// The next request for a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SearchStep {
    /// Asks the parent's owner for the home.
    Find,
    /// Has the home adopt it, if that has level 8.
    AdoptGuarded,
    /// Asks a home below level 8 whether anything is frozen there.
    CheckHome,
    /// Has that home adopt it.
    Adopt,
}

/// The search for the homes of some children.
#[derive(Clone, Debug, PartialEq)]
pub struct Locator {
    creates: bool,
    /// The children that a group has yet to be asked about.
    open: BTreeMap<(GroupId, SearchStep), OpenChildren>,
    asked: ((GroupId, SearchStep), OpenChildren),
    hints: u32,
    /// Children whose parent's owner seems lost, and the groups that have yet to be asked for them.
    sought: Vec<Vec<u8>>,
    candidates: Vec<GroupId>,
    /// Number of those children that the last candidate has denied.
    denied: usize,
    /// The groups that serve the keys of the children, as far as they were found.
    pub homes: BTreeMap<Vec<u8>, GroupId>,
    /// Those of the children that have no home.
    pub homeless: BTreeSet<Vec<u8>>,
    /// Why a group could not be asked. Another try would wait as long again.
    pub failure: Option<String>,
}

impl Locator {
    /// Creates a search. With `creates`, a child without a home gets one.
    #[must_use]
    pub fn new(view: &View, children: BTreeSet<&[u8]>, creates: bool) -> Self {
        let is_doubted = |group| view.children().is_doubted(group);
        let children = children.into_iter().map(<[u8]>::to_vec);
        let (sought, others): (Vec<_>, Vec<_>) =
            children.partition(|it| is_doubted(view.home(it).1.group));
        let groups = view
            .groups()
            .map(|it| it.id)
            .take_while(|_| !sought.is_empty());
        let mut locator = Self {
            creates,
            candidates: groups.filter(|it| !is_doubted(*it)).collect(),
            sought,
            denied: 0,
            open: BTreeMap::new(),
            asked: ((GroupId(0), SearchStep::Find), Vec::new()),
            hints: 0,
            homes: BTreeMap::new(),
            homeless: BTreeSet::new(),
            failure: None,
        };
        locator.ask_parents(view, others);
        locator
    }

    /// The next request, with its group; `None` at the end.
    pub fn request(&mut self, view: &View) -> Option<(GroupId, Vec<Vec<u8>>)> {
        if let Some(&group) = self.candidates.last().filter(|_| !self.sought.is_empty()) {
            let page = self.sought[self.denied..].iter().take(LOCATED_MAX);
            let steps = page.map(|child| vec![b"_OWNS".to_vec(), child.clone()]);
            return Some((group, pack(steps.collect())));
        }
        let unfound = std::mem::take(&mut self.sought);
        self.ask_parents(view, unfound);
        let (whom @ (group, next), mut children) = self.open.pop_first()?;
        if children.len() > LOCATED_MAX {
            self.open.insert(whom, children.split_off(LOCATED_MAX));
        }
        let step = |(child, terms): &(Vec<u8>, Adoption)| {
            let (home, policies) = view.children().choice(child);
            let (name, numbers) = match (next != SearchStep::Find, self.creates) {
                (true, _) => ("_ADOPT", vec![terms.epoch, terms.policies]),
                (false, true) => ("_CLAIM", vec![home.unwrap_or(group).0.into(), policies]),
                (false, false) => ("_HOMEOF", Vec::new()),
            };
            let numbers = numbers.iter().map(|it| it.to_string().into_bytes());
            [name.into(), child.clone()]
                .into_iter()
                .chain(numbers)
                .collect()
        };
        let steps = children.iter().map(step);
        let command = match next {
            SearchStep::Find | SearchStep::Adopt => pack(steps.collect()),
            SearchStep::AdoptGuarded => pack_guarded(steps.collect()),
            SearchStep::CheckHome => vec![b"_COUNT".to_vec()],
        };
        self.asked = (whom, children);
        Some((group, command))
    }

    /// Takes the answer to the last request, and lets the node remember it.
    pub fn answered(&mut self, view: &View, answer: Result<Reply, Failure>) {
        if let Some(&group) = self.candidates.last().filter(|_| !self.sought.is_empty()) {
            return self.take_owned(view, group, answer);
        }
        let ((group, step), children) = (self.asked.0, std::mem::take(&mut self.asked.1));
        let answers = match step {
            SearchStep::Find | SearchStep::Adopt => unpack(answer, children.len()),
            SearchStep::AdoptGuarded => match unpack_guarded(answer, children.len()) {
                Some(answers) => answers,
                None => return self.ask_next(group, SearchStep::CheckHome, children),
            },
            SearchStep::CheckHome if answer.as_ref().is_ok_and(has_nothing_frozen) => {
                return self.ask_next(group, SearchStep::Adopt, children);
            }
            // Requests are repeated until the parent's leader has had the children adopted.
            SearchStep::CheckHome => vec![answer; children.len()],
        };
        let hints = self.hints;
        for ((child, _), answer) in children.into_iter().zip(answers) {
            let home = match answer {
                Ok(_) if step != SearchStep::Find => Some(ChildHome::At(group)),
                Ok(Reply::Simple(text)) => ChildHome::parse(&text),
                Err(Failure::NotServed(NotServed::Gone {
                    group: Some(other), ..
                })) if hints < MAX_HINTS => {
                    self.hints = hints + 1;
                    self.open
                        .entry((other, SearchStep::Find))
                        .or_default()
                        .push((child, Adoption::default()));
                    continue;
                }
                Err(Failure::Refused(reason)) if ErrorCode::of(&reason) != ErrorCode::Phase => {
                    self.failure = Some(reason);
                    None
                }
                _ => None,
            };
            let home = match home {
                None => continue,
                Some(ChildHome::Founded(home, terms)) => {
                    self.open
                        .entry((home, SearchStep::AdoptGuarded))
                        .or_default()
                        .push((child, terms));
                    continue;
                }
                Some(ChildHome::At(home)) => Some(home),
                // If it could not get a home, the parent's owner takes writes, too.
                Some(ChildHome::None) => self.creates.then_some(group),
            };
            view.children().learn(&child, home);
            self.homeless.extend(home.is_none().then(|| child.clone()));
            self.homes.insert(child, home.unwrap_or(group));
        }
    }

    /// The error for a request that needed the search, if it has failed. The request was not run.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        let reason = self.failure.as_ref()?;
        Some(match ErrorCode::of(reason) {
            ErrorCode::Uncertain | ErrorCode::ClusterDown => {
                "CLUSTERDOWN The key belongs to a prefix with EACH, \
                and the group of that prefix, which knows and assigns the homes, or the new home \
                cannot be reached; see bailiwick status. Nothing was done"
                    .to_owned()
            }
            _ => reason.clone(),
        })
    }

    fn ask_next(&mut self, group: GroupId, step: SearchStep, children: OpenChildren) {
        self.open.entry((group, step)).or_default().extend(children);
    }

    fn ask_parents(&mut self, view: &View, children: Vec<Vec<u8>>) {
        for child in children {
            let parent = (view.home(&child).1.group, SearchStep::Find);
            self.open
                .entry(parent)
                .or_default()
                .push((child, Adoption::default()));
        }
    }

    /// Takes a candidate's answer: the epochs at which it serves a page of the sought children.
    fn take_owned(&mut self, view: &View, group: GroupId, answer: Result<Reply, Failure>) {
        let page = self.denied..self.sought.len().min(self.denied + LOCATED_MAX);
        let is_last = answer.is_err() || page.end == self.sought.len();
        let epochs = unpack(answer, page.len());
        for (child, epoch) in self.sought[page].iter().zip(epochs) {
            if matches!(epoch, Ok(Reply::Integer(1..))) {
                view.children().learn(child, Some(group));
                self.homes.insert(child.clone(), group);
            } else {
                self.denied += 1;
            }
        }
        self.sought.retain(|child| !self.homes.contains_key(child));
        if is_last {
            self.candidates.pop();
            self.denied = 0;
        }
    }
}

/// Whether a reply to `_COUNT` proves that its group has no frozen prefix.
fn has_nothing_frozen(reply: &Reply) -> bool {
    let Reply::Bulk(Some(bytes)) = reply else {
        return false;
    };
    Share::take(&mut Reader::new(bytes))
        .is_ok_and(|it| it.frozen.is_none() && it.head != Head::Held)
}
