//! Documents of two shapes: an array of records, and one object with many short members.
//!
//! Speed is that of one connection with pipelines, which leave little
//! of the network's cost to hide that of the commands.

use std::time::Instant;

use anyhow::Result;

use super::{Readings, StartServer, request};
use crate::admin::Admin;
use crate::interrupt;
use crate::memory::settled_resident_bytes;
use crate::servers::{Class, Server};
use crate::stats::{median, quantile};

const PIPELINE: usize = 16;
const PIPELINES: usize = 3000;
const ROUNDS: usize = 5;

#[derive(Clone, Copy, Debug)]
enum DocumentShape {
    Records,
    Members,
}

const SHAPES: [DocumentShape; 2] = [DocumentShape::Records, DocumentShape::Members];

impl DocumentShape {
    /// Returns a text of at least this length with random values, and the number of its fields.
    fn document(self, bytes: usize) -> (String, usize) {
        let (start, end) = match self {
            Self::Records => (r#"{"items":["#, "]}"),
            Self::Members => ("{", "}"),
        };
        let (mut text, mut count) = (start.to_owned(), 0);
        while text.len() < bytes {
            let (number, name) = (fastrand::u32(..20_000), fastrand::u64(..));
            text += &match self {
                Self::Records => format!(
                    r#"{{"id":{count},"name":"{name:x}","tags":["new"],"stock":{number}}},"#
                ),
                Self::Members => format!(r#""user{count}":{number},"#),
            };
            count += 1;
        }
        text.pop();
        (text + end, count)
    }

    fn path(self, field: usize) -> String {
        match self {
            Self::Records => format!("$.items[{field}].stock"),
            Self::Members => format!("$.user{field}"),
        }
    }
}

pub(super) fn memory(start: StartServer<'_>, total_bytes: usize) -> Result<Readings> {
    let mut readings = Vec::new();
    for shape in SHAPES {
        for bytes in [400, 1000, 10_000, 1_000_000] {
            let server = start(Class::Memory)?;
            let empty = settled_resident_bytes(server.pid())?;
            let (mut admin, mut sent) = (Admin::connect(server.address())?, 0);
            while sent < total_bytes {
                interrupt::check()?;
                let batch = (0..50_000usize.div_ceil(bytes)).map(|_| {
                    // Varied lengths even out the allocator's rounding.
                    let (text, _) = shape.document(bytes + fastrand::usize(..bytes / 4));
                    sent += text.len();
                    request(&["JSON.SET", &format!("{sent:x}"), "$", &text])
                });
                admin.ask_all(&Vec::from_iter(batch))?;
            }
            let grown = settled_resident_bytes(server.pid())?.saturating_sub(empty);
            let (text, _) = shape.document(bytes);
            admin.ask_all(&[request(&["JSON.SET", "document", "$", &text])])?;
            let usage: f64 = admin.ask(&["MEMORY", "USAGE", "document"])?.parse()?;
            readings.push((
                format!("{shape:?} of {bytes} B: MEMORY USAGE by text"),
                usage / text.len() as f64,
            ));
            readings.push((
                "  resident set by text".to_owned(),
                grown as f64 / sent as f64,
            ));
        }
    }
    Ok(readings)
}

/// A name, and the requests of one round.
type DocumentLoad = (String, Vec<Vec<String>>);

pub(super) fn speed(start: StartServer<'_>) -> Result<Readings> {
    let server = start(Class::Never)?;
    let admin = &mut Admin::connect(server.address())?;
    let loads = prepare(admin)?;
    let mut rounds = vec![Vec::new(); loads.len()];
    for _ in 0..ROUNDS {
        for (own, (_, requests)) in rounds.iter_mut().zip(&loads) {
            own.push(round(&server, admin, requests)?);
        }
    }
    let mut readings = Vec::new();
    for (own, (name, _)) in rounds.iter().zip(loads) {
        let labels = [
            format!("{name}: µs of CPU"),
            "  thousands a second".into(),
            "  p99 ms".into(),
        ];
        let medians = (0..).map(|at| median(own.iter().map(|it| it[at])));
        readings.extend(labels.into_iter().zip(medians));
    }
    Ok(readings)
}

fn prepare(admin: &mut Admin) -> Result<Vec<DocumentLoad>> {
    let (text, _) = DocumentShape::Records.document(1000);
    let mut loads = Vec::new();
    for words in [
        &["SET", "text", &text][..],
        &["GET", "text"],
        &["JSON.SET", "whole", "$", &text],
        &["JSON.GET", "whole"],
    ] {
        loads.push((
            format!("{} of 1 KB", words[0]),
            vec![request(words); PIPELINE * PIPELINES],
        ));
    }
    for shape in SHAPES {
        for bytes in [1000, 1_000_000] {
            let ((text, fields), key) = (shape.document(bytes), format!("{shape:?} of {bytes} B"));
            admin.ask_all(&[request(&["JSON.SET", &key, "$", &text])])?;
            let requests = (0..PIPELINE * PIPELINES).map(|_| {
                let value = fastrand::u32(..20_000).to_string();
                request(&[
                    "JSON.SET",
                    &key,
                    &shape.path(fastrand::usize(..fields)),
                    &value,
                ])
            });
            loads.push((format!("A field in {key}"), requests.collect()));
        }
    }
    Ok(loads)
}

fn round(server: &Server, admin: &mut Admin, requests: &[Vec<String>]) -> Result<[f64; 3]> {
    interrupt::check()?;
    let (clock, mut waits_ms) = (server.clock()?, Vec::new());
    let before = clock.read_settled()?;
    for pipeline in requests.chunks(PIPELINE) {
        let start = Instant::now();
        admin.ask_all(pipeline)?;
        waits_ms.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let (cpu, count) = (clock.read_settled()? - before, requests.len() as f64);
    Ok([
        cpu.as_secs_f64() * 1e6 / count,
        count / waits_ms.iter().sum::<f64>(),
        quantile(waits_ms, 0.99),
    ])
}
