//! Values of Lua to JSON.

use bailiwick_ids::Feature;

use super::{ARRAY_MARK, Config, Invalid, MAX_DEPTH, level};
use crate::bounds;
use crate::stack::{Seen, Stack};
use crate::value::Fail;

const BAD_KEY: &str = "table key must be a number or string";
/// Bytes of a string that are written between two checks of the output's length.
const PIECE_BYTES: usize = 1 << 16;

/// Room for the text at first.
const FIRST_BYTES: usize = 256;

/// Replaces the value on top of the stack with its JSON.
pub(super) fn encode(stack: &mut Stack, config: &Config) -> Result<(), Fail> {
    let mut encoder = Encoder {
        config,
        out: Vec::with_capacity(FIRST_BYTES),
    };
    encoder.put(stack, 0)?;
    stack.pop(1);
    stack.push(Seen::Text(&encoder.out));
    Ok(())
}

/// Writes JSON. Each function finds its value on top of the stack and leaves it there.
struct Encoder<'c> {
    config: &'c Config,
    out: Vec<u8>,
}

fn cannot(kind: &str, why: &str) -> Fail {
    Fail::from(format!("Cannot serialise {kind}: {why}"))
}

/// Rejects keys that JSON cannot represent and that are ordered by address. The error must not
/// depend on that order.
fn check_keys(stack: &mut Stack) -> Result<(), Fail> {
    let (mut is_ordered, mut first) = (true, None::<&str>);
    stack.pairs(|stack| {
        if let key @ (Seen::Table | Seen::Other(_)) = stack.key() {
            is_ordered = false;
            let kind = Some(key.type_name()).filter(|kind| *kind != "userdata");
            first = first.into_iter().chain(kind).min();
        }
        Ok(true)
    })?;
    match is_ordered {
        true => Ok(()),
        false => Err(cannot(first.unwrap_or("nil"), BAD_KEY)),
    }
}

impl Encoder<'_> {
    fn put(&mut self, stack: &mut Stack, depth: i32) -> Result<(), Fail> {
        bounds::element(self.out.len(), 0)?;
        match stack.top() {
            Seen::Text(text) => self.put_string(text)?,
            Seen::Number(number) => self.put_number(number)?,
            Seen::Boolean(true) => self.out.extend_from_slice(b"true"),
            Seen::Boolean(false) => self.out.extend_from_slice(b"false"),
            Seen::Nil | Seen::Null => self.out.extend_from_slice(b"null"),
            Seen::Table => self.put_table(stack, depth + 1)?,
            Seen::Other(kind) => return Err(cannot(kind, "type not supported")),
        }
        Ok(())
    }

    fn put_table(&mut self, stack: &mut Stack, depth: i32) -> Result<(), Fail> {
        bounds::table()?;
        if depth > self.config.encode_depth.min(MAX_DEPTH) {
            let text = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(Fail::from(text));
        }
        stack.make_room();
        if stack.has_marked_metatable(ARRAY_MARK) && level().has(Feature::SCRIPT_API_8) {
            return self.put_array(stack, stack.table_len() as i64, depth);
        }
        match self.array_len(stack)? {
            Some(len) if len > 0 => self.put_array(stack, len, depth),
            _ => self.put_object(stack, depth),
        }
    }

    /// The last index of a table that is an array.
    fn array_len(&self, stack: &mut Stack) -> Result<Option<i64>, Fail> {
        let (mut max, mut items, mut is_array) = (0, 0, true);
        stack.pairs(|stack| {
            match stack.key() {
                Seen::Number(index) if index.trunc() == index && index >= 1.0 => {
                    (max, items) = (max.max(index as i64), items + 1);
                }
                _ => is_array = false,
            }
            Ok(is_array)
        })?;
        let config = self.config;
        let ratio = i64::from(config.sparse_ratio);
        let is_sparse = ratio > 0
            && max > i64::saturating_mul(items, ratio)
            && max > i64::from(config.sparse_safe);
        match (is_sparse, config.sparse_convert) {
            _ if !is_array => Ok(None),
            (false, _) => Ok(Some(max)),
            (true, true) => Ok(None),
            (true, false) => Err(cannot("table", "excessively sparse array")),
        }
    }

    fn put_array(&mut self, stack: &mut Stack, len: i64, depth: i32) -> Result<(), Fail> {
        self.out.push(b'[');
        for at in 1..=len {
            if at > 1 {
                self.out.push(b',');
            }
            stack.push_element(at);
            self.put(stack, depth)?;
            stack.pop(1);
        }
        self.out.push(b']');
        Ok(())
    }

    fn put_object(&mut self, stack: &mut Stack, depth: i32) -> Result<(), Fail> {
        check_keys(stack)?;
        self.out.push(b'{');
        let mut is_first = true;
        stack.pairs(|stack| {
            if !std::mem::take(&mut is_first) {
                self.out.push(b',');
            }
            match stack.key() {
                Seen::Text(text) => self.put_string(text)?,
                Seen::Number(number) => self.put_key(number)?,
                other => return Err(cannot(other.type_name(), BAD_KEY)),
            }
            self.out.push(b':');
            self.put(stack, depth).map(|()| true)
        })?;
        self.out.push(b'}');
        Ok(())
    }

    fn put_key(&mut self, number: f64) -> Result<(), Fail> {
        self.out.push(b'"');
        self.put_number(number)?;
        self.out.push(b'"');
        Ok(())
    }

    fn put_number(&mut self, number: f64) -> Result<(), Fail> {
        if number.is_nan() || number.is_infinite() {
            match self.config.encode_invalid {
                Invalid::Refused => return Err(cannot("number", "must not be NaN or Inf")),
                Invalid::Null => self.out.extend_from_slice(b"null"),
                Invalid::Kept if number.is_nan() => self.out.extend_from_slice(b"nan"),
                Invalid::Kept if number > 0.0 => self.out.extend_from_slice(b"inf"),
                Invalid::Kept => self.out.extend_from_slice(b"-inf"),
            }
            return Ok(());
        }
        // Below level 7, a precision that is not a number is accepted as 0.
        if self.config.precision == 0 && number != 0.0 {
            return Err(cannot("number", "precision is not a number"));
        }
        put_general(&mut self.out, number, self.config.precision as usize);
        Ok(())
    }

    fn put_string(&mut self, text: &[u8]) -> Result<(), Fail> {
        self.out.push(b'"');
        // Escaping can turn one byte into six, so the length is checked repeatedly.
        for piece in text.chunks(PIECE_BYTES) {
            bounds::element(self.out.len(), piece.len())?;
            self.put_piece(piece);
        }
        self.out.push(b'"');
        Ok(())
    }

    fn put_piece(&mut self, mut piece: &[u8]) {
        let is_special = |byte: &u8| matches!(byte, 0..=31 | b'"' | b'\\' | b'/' | 127);
        while let Some(at) = piece.iter().position(is_special) {
            self.out.extend_from_slice(&piece[..at]);
            self.put_special(piece[at]);
            piece = &piece[at + 1..];
        }
        self.out.extend_from_slice(piece);
    }

    fn put_special(&mut self, byte: u8) {
        let letter = match byte {
            8 => b'b',
            9 => b't',
            10 => b'n',
            12 => b'f',
            13 => b'r',
            b'"' | b'\\' | b'/' => byte,
            _ => {
                let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
                let code = [b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)];
                return self.out.extend_from_slice(&code);
            }
        };
        self.out.extend_from_slice(&[b'\\', letter]);
    }
}

/// A number as C's `%.<digits>g` writes it.
fn put_general(out: &mut Vec<u8>, number: f64, digits: usize) {
    if number == 0.0 {
        let zero: &[u8] = if number.is_sign_negative() {
            b"-0"
        } else {
            b"0"
        };
        return out.extend_from_slice(zero);
    }
    // Most numbers are small integers, for which the general way takes many times as long.
    let integer = number as i64;
    if integer as f64 == number && integer.unsigned_abs() < 10_u64.pow(digits as u32) {
        return out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes());
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific
        .split_once('e')
        .expect("the scientific form has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    if exponent < -4 || exponent >= digits as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        let exponent = exponent.unsigned_abs();
        let text = format!("{}e{sign}{exponent:02}", trimmed(mantissa));
        return out.extend_from_slice(text.as_bytes());
    }
    let behind_point = (digits as i32 - 1 - exponent).max(0) as usize;
    out.extend_from_slice(trimmed(&format!("{number:.behind_point$}")).as_bytes());
}

#[cfg(test)]
mod tests {
    use super::put_general;

    #[test]
    fn numbers_look_as_c_prints_them() {
        for (number, digits, expected) in [
            (0.1, 14, "0.1"),
            (1e100, 14, "1e+100"),
            (12_345_678_901_234_567_890.0, 14, "1.2345678901235e+19"),
            (1e14, 14, "1e+14"),
            (99_999_999_999_999.0, 14, "99999999999999"),
            (999_999_999_999_999.9, 14, "1e+15"),
            (0.0001, 14, "0.0001"),
            (0.000_01, 14, "1e-05"),
            (-2.5, 14, "-2.5"),
            (1.0 / 3.0, 3, "0.333"),
            (123.0, 1, "1e+02"),
            (-0.0, 14, "-0"),
            (-999.0, 3, "-999"),
            (-1000.0, 3, "-1e+03"),
        ] {
            let mut out = Vec::new();
            put_general(&mut out, number, digits);
            assert_eq!(String::from_utf8_lossy(&out), expected);
        }
    }
}
