//! Divides a command whose keys have different places into commands whose keys have one place.
//!
//! *Invariant: a piece that can fail precedes all pieces that write.* In a rehearsal, the reply of a
//! piece may be a guess of any type.

use bailiwick_authority::transactions::max_loan_bytes;
use bailiwick_frame::{Args, ReplyRef};
use bailiwick_ids::Feature;
use bailiwick_keyspace::list::End;

use super::calls::KeyPlace;
use super::narrowing::may_narrow;
use super::router::{RoutedCommand, RoutedReply};
use crate::commands::redis::stream::no_group_to_read;
use crate::commands::{Command, CommandError, Returns, SourceUse, Sources, Split};
use bailiwick_frame::ErrorCode;

/// What an array or map with one item has behind its header.
fn only_item(reply: &[u8]) -> Option<&[u8]> {
    let (head, item) = ReplyRef::split(reply)?;
    matches!(head, ReplyRef::Array(1) | ReplyRef::Map(1)).then_some(item)
}

impl RoutedCommand<'_, '_> {
    pub(super) fn divide(&mut self, command: &Command, args: Args<'_>) -> RoutedReply {
        let keys = Vec::from_iter(command.keys.indexes(args).map(|at| args.arg(at)));
        let number = match command.split {
            Split::Sum => self.sum(args.arg(0), &keys)?,
            Split::Each => {
                let mut reply = self.encode(|out| out.array(keys.len()));
                let null = self.encode(|out| out.null());
                for key in keys {
                    let piece = self.piece(&[b"MGET", key])?;
                    reply.extend_from_slice(only_item(&piece).unwrap_or(&null));
                    self.check_length(command, &reply)?;
                }
                return Ok(reply);
            }
            Split::Pairs | Split::PairsIfAbsent if args.len().is_multiple_of(2) => {
                return Err(CommandError::arity(command.name));
            }
            Split::PairsIfAbsent if self.sum(b"EXISTS", &keys)? > 0 => 0,
            Split::Pairs | Split::PairsIfAbsent => {
                for at in command.keys.indexes(args) {
                    self.piece(&[b"SET", args.arg(at), args.arg(at + 1)])?;
                }
                if command.split == Split::Pairs {
                    return Ok(self.encode(|out| out.ok()));
                }
                1
            }
            Split::Member => self.move_member(args.arg(1), args.arg(2), args.arg(3))?,
            _ if may_narrow(command) && self.ctx.level.has(Feature::NARROWED_SETS) => {
                return self.narrow(command, args, &keys);
            }
            _ => return self.divide_sources(command, args, &keys),
        };
        Ok(self.encode(|out| out.integer(number)))
    }

    pub(super) fn count(&mut self, words: &[&[u8]]) -> Result<i64, CommandError> {
        Ok(ReplyRef::integer(&self.piece(words)?).unwrap_or(0))
    }

    fn sum(&mut self, name: &[u8], keys: &[&[u8]]) -> Result<i64, CommandError> {
        let (mut at_hand, mut total) = (vec![name], 0);
        for &key in keys {
            let place = self.router.source.place(key, self.ctx.keyspace);
            match place.map_err(|it| self.router.stop(it))? {
                KeyPlace::AtHand => at_hand.push(key),
                KeyPlace::Called(_) => total += self.count(&[name, key])?,
            }
        }
        if at_hand.len() > 1 {
            total += self.count(&at_hand)?;
        }
        Ok(total)
    }

    /// Bounds a joined reply, since a key may be named any number of times.
    fn check_length(&self, command: &Command, reply: &[u8]) -> Result<(), CommandError> {
        match reply.len() > max_loan_bytes(self.ctx.level) {
            true if command.is_write() => Err(CommandError::REPLY_DROPPED),
            true => Err(CommandError::REPLY_TOO_LONG),
            false => Ok(()),
        }
    }

    fn move_member(&mut self, from: &[u8], to: &[u8], member: &[u8]) -> Result<i64, CommandError> {
        if self.count(&[b"SCARD", from])? == 0 {
            return Ok(0);
        }
        self.piece(&[b"SCARD", to])?;
        let removed = self.count(&[b"SREM", from, member])?;
        if removed > 0 {
            self.piece(&[b"SADD", to, member])?;
        }
        Ok(removed)
    }

    fn divide_sources(&mut self, command: &Command, args: Args<'_>, keys: &[&[u8]]) -> RoutedReply {
        let sources = match Sources::of(command, args, self.ctx.now_ms) {
            Some(sources) if sources.is_divisible() => sources,
            // These report a wrong syntax before they look at a key.
            None if command.returns == Returns::Popped => {
                return self.run_at_hand(command, args);
            }
            _ => return Err(self.router.stop(self.router.source.needs_values(keys))),
        };
        match sources.usage {
            SourceUse::Move { from, to } => self.move_element(args, from, to),
            SourceUse::PopList | SourceUse::PopSortedSet => self.pop_first(&sources),
            SourceUse::Read => self.read_streams(command, &sources),
            SourceUse::ReadGroup { group, .. } => {
                for &key in keys {
                    match self.piece(&[b"XPENDING", key, group, b"-", b"+", b"0"]) {
                        Err(error) if error.code() == ErrorCode::NoGroup => {
                            return Err(no_group_to_read(key, group));
                        }
                        checked => checked?,
                    };
                }
                self.read_streams(command, &sources)
            }
        }
    }

    fn move_element(&mut self, args: Args<'_>, from: End, to: End) -> RoutedReply {
        let (index, pop) = match from {
            End::Front => ("0", b"LPOP"),
            End::Back => ("-1", b"RPOP"),
        };
        let push = if to == End::Front { b"LPUSH" } else { b"RPUSH" };
        let reply = self.piece(&[b"LINDEX", args.arg(1), index.as_bytes()])?;
        if let Some(element) = ReplyRef::bulk(&reply) {
            self.piece(&[push, args.arg(2), element])?;
            self.piece(&[pop, args.arg(1)])?;
        }
        Ok(reply)
    }

    fn pop_first(&mut self, sources: &Sources<'_>) -> RoutedReply {
        for number in 0..=sources.last() {
            let request = sources.request_between(number, number);
            let reply = self.piece(&Vec::from_iter(request.get(0).iter()))?;
            if matches!(ReplyRef::split(&reply), Some((ReplyRef::Array(1..), _))) {
                return Ok(reply);
            }
        }
        Ok(self.encode(|out| out.null_array()))
    }

    fn read_streams(&mut self, command: &Command, sources: &Sources<'_>) -> RoutedReply {
        let (mut streams, mut count) = (Vec::new(), 0);
        for number in 0..=sources.last() {
            let piece = self.piece(&Vec::from_iter(sources.words_for_stream(number)))?;
            if let Some(stream) = only_item(&piece) {
                streams.extend_from_slice(stream);
                self.check_length(command, &streams)?;
                count += 1;
            }
        }
        Ok(self.encode(|out| {
            match count {
                0 => out.null_array(),
                _ if self.template.is_resp3 => out.map(count),
                _ => out.array(count),
            }
            out.raw(&streams);
        }))
    }
}
