//! Changes of numbers, strings and truth values.

use super::Editor;
use crate::error::{JsonError, Result};
use crate::node::Place;
use crate::number::{Arithmetic, Number};
use crate::parse::Text;
use crate::token;

impl Editor<'_> {
    /// Replaces a number by the result of an operation, and returns that.
    pub fn calculate(
        &mut self,
        place: Place,
        operation: Arithmetic,
        operand: &Text,
    ) -> Result<Number> {
        let numbers = self.node(place).number().zip(operand.number());
        let (left, right) = numbers.ok_or(JsonError::BadOperand)?;
        let (result, mut text) = (operation.apply(left, right)?, Vec::new());
        result.put(&mut text);
        self.replace(place, &text)?;
        Ok(result)
    }

    /// Negates a truth value, and returns the new one.
    pub fn toggle(&mut self, place: Place) -> Result<bool> {
        let is_true = !self.node(place).is_true();
        self.replace(place, if is_true { b"true" } else { b"false" })?;
        Ok(is_true)
    }

    /// Extends a string, and returns its length in bytes.
    pub fn append(&mut self, place: Place, more: &Text) -> Result<usize> {
        let node = self.node(place);
        if let (Some(old), [b'"', tail @ ..]) = (node.divided(), &more.bytes[..]) {
            let len = old.decoded_bytes + token::decode(&more.bytes).len();
            self.splice(old.span.clone(), old.span.end - 1..old.span.end, tail)?;
            return Ok(len);
        }
        let ([old @ .., b'"'], [b'"', more @ ..]) = (node.token(), &more.bytes[..]) else {
            return Err(JsonError::Expected("string"));
        };
        self.replace(place, &[old, more].concat())?;
        Ok(self.node(place).string_len())
    }
}
