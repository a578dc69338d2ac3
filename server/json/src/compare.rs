//! Equality and order of values.

use std::cmp::Ordering;

use crate::error::Result;
use crate::node::{Kind, Node};
use crate::number::Number;
use crate::work::STEP;

impl Node<'_> {
    /// Whether both have the same content, apart from the order of members. `1` is not `1.0`.
    ///
    /// # Errors
    /// The budget is used up.
    pub fn is_identical(self, other: Node<'_>) -> Result<bool> {
        self.equals_by(other, |one, other| one == other)
    }

    /// The same with numbers compared by their values.
    pub(crate) fn equals(self, other: Node<'_>) -> Result<bool> {
        self.equals_by(other, |one, other| {
            one.order(other) == Some(Ordering::Equal)
        })
    }

    fn equals_by(self, other: Node<'_>, same: fn(Number, Number) -> bool) -> Result<bool> {
        self.work().spend(STEP)?;
        if self.kind() != other.kind() || self.len() != other.len() {
            return Ok(false);
        }
        if let Some((one, other)) = self.number().zip(other.number()) {
            return Ok(same(one, other));
        }
        if self.divided().is_some() || other.divided().is_some() {
            return Ok(self.span().len() == other.span().len() && self.string() == other.string());
        }
        if !self.is_container() {
            let (one, other) = (self.token(), other.token());
            self.work().count(one.len().min(other.len()) / 8);
            return Ok(one == other);
        }
        let (mut children, mut others) = (self.children(), other.children());
        while let Some(child) = children.advance()
            && let Some(beside) = others.advance()
        {
            let name = child.escaped_name();
            self.work().count(name.len() / 8);
            let twin = (name == beside.escaped_name()).then_some(beside);
            match twin.or_else(|| other.member(name).map(|it| beside.at(it))) {
                Some(twin) if child.equals_by(twin, same)? => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// `None` unless both are scalars of the same type.
    pub(crate) fn order(self, other: Node<'_>) -> Option<Ordering> {
        match (self.kind(), other.kind()) {
            (Kind::Null, Kind::Null) => Some(Ordering::Equal),
            (Kind::Boolean, Kind::Boolean) => Some(self.is_true().cmp(&other.is_true())),
            (Kind::Number, Kind::Number) => self.number()?.order(other.number()?),
            (Kind::String, Kind::String) => Some(self.string().cmp(&other.string())),
            _ => None,
        }
    }
}
