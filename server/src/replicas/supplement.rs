//! The commands that complete a replica's snapshot: the [`StreamTail`] of each stream that has one.
//!
//! A replica counts them in its offset. So it is told an offset that is lower by their length, and
//! reaches that of the snapshot exactly when it has all of the snapshot's data.

use std::io;

use bailiwick_frame::put_request;
use bailiwick_keyspace::SharedSegment;
use bailiwick_keyspace::rdb::StreamTail;
use bailiwick_services::backup::Snapshot;

/// Commands are handed over whenever there are about this many bytes.
const PIECE_BYTES: usize = 64 << 10;

/// Receives encoded commands or a part of a snapshot.
pub type PieceSink<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

/// What a replica gets between its snapshot and the feed. It is encoded while it is sent.
#[derive(Default)]
pub struct Supplement {
    /// Those that have such streams, with their databases.
    segments: Vec<(usize, SharedSegment)>,
    /// Length of all commands.
    pub bytes: u64,
}

impl Supplement {
    /// Takes the tails of streams out of a snapshot. Reads all its streams, and blocks.
    ///
    /// # Errors
    /// A stream on disk cannot be read.
    pub fn split_off(snapshot: &mut Snapshot, on_progress: impl Fn()) -> io::Result<Self> {
        let mut supplement = Self::default();
        for (database, segment) in snapshot.segments() {
            on_progress();
            let before = supplement.bytes;
            write_tails(database, &segment, &mut |piece| {
                supplement.bytes += piece.len() as u64;
                Ok(())
            })?;
            if supplement.bytes > before {
                supplement.segments.push((database, segment));
            }
        }
        if supplement.bytes > 0 {
            snapshot.omit_stream_tails();
        }
        Ok(supplement)
    }

    /// Writes the commands. Blocks.
    ///
    /// # Errors
    /// Those of `sink`, or a stream on disk cannot be read.
    pub fn write(self, sink: PieceSink<'_>) -> io::Result<()> {
        let mut segments = self.segments.into_iter();
        segments.try_for_each(|(database, segment)| write_tails(database, &segment, sink))
    }
}

fn write_tails(database: usize, segment: &SharedSegment, sink: PieceSink<'_>) -> io::Result<()> {
    segment.prefetch_all();
    for entry in segment.iter().filter(|it| it.type_name() == "stream") {
        let entry = entry.read_once().map_err(io::Error::other)?;
        entry.verify().map_err(io::Error::other)?;
        let Some(tail) = StreamTail::of(&entry) else {
            continue;
        };
        let mut out = Vec::new();
        put_request(
            &mut out,
            [b"SELECT", database.to_string().as_bytes()].into_iter(),
        );
        tail.try_send(|words| {
            if out.len() >= PIECE_BYTES {
                sink(&out)?;
                out.clear();
            }
            put_request(&mut out, words.iter().copied());
            io::Result::Ok(())
        })?;
        sink(&out)?;
    }
    Ok(())
}
