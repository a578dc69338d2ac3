//! DEBUG POPULATE: creates many keys for a test, through the log like any other write.

use bailiwick_frame::{ArgRange, Args, Encoder};
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::keys::AllKeys;

/// Number of keys that are created at once, so that others get their turn in between.
const KEYS_AT_ONCE: u64 = 1000;

/// Arguments of the command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Populate {
    count: u64,
    prefix: Vec<u8>,
    /// Length of the values; `None` leaves them as they are.
    size: Option<usize>,
}

impl Populate {
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let size = args.get(4).map(positive).transpose()?.unwrap_or(0);
        Ok(Self {
            count: positive(args.arg(2))?,
            prefix: args.get(3).unwrap_or(b"key").to_vec(),
            size: usize::try_from(size).ok().filter(|&size| size > 0),
        })
    }

    pub(super) fn run(&self, keys: &AllKeys, out: &mut Encoder<'_>) -> Outcome {
        for start in (0..self.count).step_by(KEYS_AT_ONCE as usize) {
            let numbers = start..self.count.min(start + KEYS_AT_ONCE);
            let commands = Vec::from_iter(numbers.map(|number| self.command(number)));
            let words = commands
                .iter()
                .map(|(buffer, ranges)| Args::new(buffer, ranges).iter().collect());
            keys.run(&Vec::from_iter(words))?;
        }
        out.ok();
        Ok(())
    }

    /// Returns `SETNX prefix:number value:number`, with the value cut or padded with zeros.
    fn command(&self, number: u64) -> (Vec<u8>, [ArgRange; 3]) {
        let mut buffer = b"SETNX".to_vec();
        let name_end = buffer.len() as u32;
        buffer.extend_from_slice(&self.prefix);
        buffer.extend_from_slice(format!(":{number}").as_bytes());
        let key_end = buffer.len() as u32;
        buffer.extend_from_slice(format!("value:{number}").as_bytes());
        if let Some(size) = self.size {
            buffer.resize(key_end as usize + size, 0);
        }
        let end = buffer.len() as u32;
        let ranges = [(0, name_end), (name_end, key_end), (key_end, end)];
        (buffer, ranges.map(|(start, end)| ArgRange { start, end }))
    }
}

fn positive(arg: &[u8]) -> Result<u64, CommandError> {
    let number = parse_canonical_int(arg).and_then(|number| u64::try_from(number).ok());
    number.ok_or(CommandError::text(
        "ERR value is out of range, must be positive",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn populate(size: Option<usize>) -> Populate {
        Populate {
            count: 1,
            prefix: b"p".to_vec(),
            size,
        }
    }

    fn value(populate: &Populate, number: u64) -> Vec<u8> {
        let (buffer, ranges) = populate.command(number);
        let args = Args::new(&buffer, &ranges);
        assert_eq!(args.arg(0), b"SETNX");
        assert_eq!(args.arg(1), format!("p:{number}").as_bytes());
        args.arg(2).to_vec()
    }

    #[test]
    fn values_are_cut_or_filled_with_zeros() {
        assert_eq!(value(&populate(None), 12), b"value:12");
        assert_eq!(value(&populate(Some(3)), 7), b"val");
        assert_eq!(value(&populate(Some(10)), 1), b"value:1\0\0\0");
    }
}
