//! The requests to a queue of numbered entries, with the exact bytes of their replies.

use std::fmt::{self, Write as _};
use std::ops::Range;

use anyhow::{Context, Result, ensure};

use crate::admin::{Admin, encode, pair_value};

pub(super) const ENTRY_BYTES: usize = 1024;
const KEY: &str = "backlog";
const GROUP: &str = "workers";
/// An entry begins with its number, and goes on with random text from one of so many offsets.
const OFFSETS: usize = 65_521;
const NUMBER_DIGITS: usize = 12;
/// The stream id of entry 0. All ids have its length.
const FIRST_ID: u64 = 1_000_000_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Direction {
    Fill,
    Drain,
}

/// A stream with a consumer group, or a list.
pub(super) struct Queue {
    is_stream: bool,
    text: String,
}

pub(super) struct Exchange {
    pub(super) requests: String,
    pub(super) replies: String,
}

impl Queue {
    pub(super) fn new(is_stream: bool) -> Self {
        let text = (0..OFFSETS + ENTRY_BYTES)
            .map(|_| fastrand::alphanumeric())
            .collect();
        Self { is_stream, text }
    }

    pub(super) fn create(&self, admin: &mut Admin) -> Result<()> {
        if self.is_stream {
            admin.ask(&["XGROUP", "CREATE", KEY, GROUP, "0", "MKSTREAM"])?;
        }
        Ok(())
    }

    pub(super) fn length(&self, admin: &mut Admin) -> Result<u64> {
        let command = if self.is_stream { "XLEN" } else { "LLEN" };
        Ok(admin.ask(&[command, KEY])?.parse()?)
    }

    /// Returns the number of removed entries. Those that were only delivered will come again.
    pub(super) fn resume_draining(
        &self,
        admin: &mut Admin,
        entries: u64,
        requested: u64,
    ) -> Result<u64> {
        let removed = entries.saturating_sub(self.length(admin)?);
        if self.is_stream {
            let groups = admin.ask(&["XINFO", "GROUPS", KEY])?;
            let last = pair_value(&groups, "last-delivered-id").context("the group is gone")?;
            let possible = [removed, requested].map(|it| format!("{}-0", FIRST_ID + it - 1));
            ensure!(
                possible.iter().any(|it| it == last),
                "the group is at {last}, not at one of {possible:?}"
            );
            admin.ask(&["XGROUP", "SETID", KEY, GROUP, &possible[0]])?;
        }
        Ok(removed)
    }

    pub(super) fn batch(&self, direction: Direction, numbers: Range<u64>) -> Result<Exchange> {
        let (mut requests, mut replies) = (String::new(), String::new());
        let key = format!("${}\r\n{KEY}\r\n", KEY.len());
        match (direction, self.is_stream) {
            (Direction::Fill, false) => {
                for number in numbers {
                    write!(requests, "*3\r\n$5\r\nRPUSH\r\n{key}")?;
                    self.write_entry(&mut requests, number)?;
                    write!(replies, ":{}\r\n", number + 1)?;
                }
            }
            (Direction::Drain, false) => {
                for number in numbers {
                    write!(requests, "*2\r\n$4\r\nLPOP\r\n{key}")?;
                    self.write_entry(&mut replies, number)?;
                }
            }
            (Direction::Fill, true) => {
                for number in numbers {
                    write!(requests, "*5\r\n$4\r\nXADD\r\n{key}")?;
                    write_id(&mut requests, number)?;
                    requests += "$4\r\ndata\r\n";
                    self.write_entry(&mut requests, number)?;
                    write_id(&mut replies, number)?;
                }
            }
            (Direction::Drain, true) => {
                let (count, next_id) = (numbers.end - numbers.start, FIRST_ID + numbers.end);
                let read = format!("XREADGROUP GROUP {GROUP} one COUNT {count} STREAMS {KEY} >");
                requests += &encode(&Vec::from_iter(read.split(' ')));
                write!(
                    requests,
                    "*{}\r\n$4\r\nXACK\r\n{key}${}\r\n{GROUP}\r\n",
                    count + 3,
                    GROUP.len()
                )?;
                write!(replies, "*1\r\n*2\r\n{key}*{count}\r\n")?;
                for number in numbers {
                    write_id(&mut requests, number)?;
                    replies += "*2\r\n";
                    write_id(&mut replies, number)?;
                    replies += "*2\r\n$4\r\ndata\r\n";
                    self.write_entry(&mut replies, number)?;
                }
                requests += &encode(&["XTRIM", KEY, "MINID", next_id.to_string().as_str()]);
                write!(replies, ":{count}\r\n:{count}\r\n")?;
            }
        }
        Ok(Exchange { requests, replies })
    }

    fn write_entry(&self, out: &mut String, number: u64) -> fmt::Result {
        let text =
            &self.text[number as usize * ENTRY_BYTES % OFFSETS..][NUMBER_DIGITS..ENTRY_BYTES];
        write!(out, "${ENTRY_BYTES}\r\n{number:0NUMBER_DIGITS$}{text}\r\n")
    }
}

fn write_id(out: &mut String, number: u64) -> fmt::Result {
    write!(out, "$15\r\n{}-0\r\n", FIRST_ID + number)
}
