//! Setting values, and merging them as in RFC 7396.

use std::cmp::Reverse;

use super::{Editor, check_depth};
use crate::document::Document;
use crate::error::{JsonError, Result};
use crate::node::{Kind, Node, Place};
use crate::parse::Text;
use crate::path::Path;
use crate::token;
use crate::work::STEP;

/// When a value is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

impl Editor<'_> {
    /// Replaces the matches, or else adds the path's last name to its object. False if it has done
    /// neither.
    pub fn set(&mut self, path: &Path<'_>, value: &Text, condition: Condition) -> Result<bool> {
        let matches = self.outermost(path.select(self.root())?);
        match (condition, matches.is_empty()) {
            (Condition::IfPresent, true) => return Ok(false),
            (_, true) => return self.add(path, value),
            (Condition::IfAbsent, false) if path.is_singular() => return Ok(false),
            (Condition::IfAbsent, false) => return Err(JsonError::NotSingular),
            (_, false) => self.expect_changes(matches.len()),
        }
        for place in matches.into_iter().rev() {
            check_depth(place, value.depth)?;
            self.replace(place, &value.bytes)?;
        }
        Ok(true)
    }

    /// Like [`Editor::set`], but merges the patch into the matches.
    pub fn merge(&mut self, path: &Path<'_>, patch: Text) -> Result<bool> {
        let mut matches = path.select(self.root())?;
        if matches.is_empty() {
            return self.add(path, &patch);
        }
        self.expect_changes(matches.len());
        matches.sort_unstable();
        let (depth, patch) = (patch.depth, Document::from(patch));
        for place in matches.into_iter().rev() {
            check_depth(place, depth)?;
            self.merge_at(place, Node::root(patch.view(), self.work))?;
        }
        // As in Redis, an empty patch is a write too.
        self.has_changed = true;
        Ok(true)
    }

    fn add(&mut self, path: &Path<'_>, value: &Text) -> Result<bool> {
        if !path.is_singular() {
            return Err(JsonError::NotSingular);
        }
        let name = path.last_name().ok_or(JsonError::NoSuchElement)?;
        let parent = path.select_parents(self.root())?.pop();
        let Some(object) = parent.filter(|it| self.node(*it).kind() == Kind::Object) else {
            return Ok(false);
        };
        check_depth(object, 1 + value.depth)?;
        self.push(
            object,
            &[b",", &token::name(name)[..], &value.bytes].concat(),
        )?;
        Ok(true)
    }

    fn merge_at(&mut self, place: Place, patch: Node<'_>) -> Result<()> {
        self.document.limit_loans();
        let (target, mut added) = (self.node(place), Vec::new());
        if (target.kind(), patch.kind()) != (Kind::Object, Kind::Object) {
            put_without_nulls(patch, &mut added)?;
            return self.replace(place, &added);
        }
        let mut present = Vec::new();
        let mut members = patch.children();
        while let Some(member) = members.advance() {
            self.work.spend(STEP)?;
            match target.member(member.escaped_name()) {
                Some(own) => present.push((own, member.place())),
                None if member.kind() == Kind::Null => {}
                None => {
                    added.push(b',');
                    added.extend_from_slice(member.name_token());
                    put_without_nulls(member, &mut added)?;
                }
            }
        }
        self.expect_changes(present.len() + usize::from(!added.is_empty()));
        if !added.is_empty() {
            self.push(place, &added)?;
        }
        present.sort_unstable_by_key(|(own, _)| Reverse(*own));
        let is_removal = |(_, member): &(Place, Place)| patch.at(*member).kind() == Kind::Null;
        for run in present.chunk_by(|one, next| is_removal(one) && is_removal(next)) {
            match is_removal(&run[0]) {
                true => self.remove(&Vec::from_iter(run.iter().rev().map(|it| it.0)))?,
                false => self.merge_at(run[0].0, patch.at(run[0].1))?,
            }
        }
        Ok(())
    }
}

/// Appends what a patch makes of a value that is not an object.
fn put_without_nulls(patch: Node<'_>, out: &mut Vec<u8>) -> Result<()> {
    patch.work().spend(STEP)?;
    if patch.kind() != Kind::Object {
        return patch.each_piece(|piece| {
            out.extend_from_slice(piece);
            Ok(())
        });
    }
    out.push(b'{');
    let mut members = patch.children();
    while let Some(member) = members.advance() {
        if member.kind() == Kind::Null {
            continue;
        }
        out.extend_from_slice(member.name_token());
        put_without_nulls(member, out)?;
        out.push(b',');
    }
    out.pop_if(|last| *last == b',');
    out.push(b'}');
    Ok(())
}
