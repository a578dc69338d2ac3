//! [`ScriptedMaster`]: stands in for a master with modules, which Debian's Redis lacks.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use bailiwick_harness::client::request;
use bailiwick_harness::lines::Lines;
use bailiwick_keyspace::rdb;
use parking_lot::Mutex;

use super::run;

/// The ids of the JSON type in version 3, and of a type that no server has.
pub(super) const JSON: u64 = 0x45e2_5238_df91_2c03;
pub(super) const UNKNOWN: u64 = 0x1111_1111_1111_1001;

pub(super) struct ScriptedMaster {
    port: u16,
    pub(super) script: Arc<Mutex<MasterScript>>,
}

#[derive(Default)]
pub(super) struct MasterScript {
    pub(super) snapshot: Vec<u8>,
    /// The documents as they are at the end of the stream.
    pub(super) documents: BTreeMap<&'static str, &'static str>,
    /// The error with which transactions are answered.
    pub(super) refusal: Option<&'static str>,
    pub(super) full_syncs: usize,
    pub(super) fetches: usize,
    /// The version of the module.
    pub(super) version: u32,
    module: &'static str,
    stream: Vec<u8>,
    sent: usize,
    replica: Option<TcpStream>,
}

/// The type and value of a module that stores one string.
pub(super) fn module_value(id: u64, text: &str) -> Vec<u8> {
    let mut value = vec![rdb::MODULE_TYPE];
    rdb::put_length(id, &mut value);
    value.push(5);
    rdb::put_string(text.as_bytes(), &mut value);
    value.push(0);
    value
}

/// An RDB file with these items and the string `plain`.
pub(super) fn file_with(items: &[u8]) -> Vec<u8> {
    [b"REDIS0011", items, b"\0\x05plain\x011\xff\0\0\0\0\0\0\0\0"].concat()
}

/// The item of the key `odd`.
pub(super) fn odd_key(id: u64, text: &str) -> Vec<u8> {
    let mut item = Vec::new();
    rdb::file::put::entry(b"odd", &module_value(id, text), None, &mut item);
    item
}

impl ScriptedMaster {
    pub(super) fn start(module: &'static str, items: &[u8]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let script = MasterScript {
            module,
            snapshot: file_with(items),
            ..MasterScript::default()
        };
        let (port, script) = (
            listener.local_addr().unwrap().port(),
            Arc::new(Mutex::new(script)),
        );
        let shared = script.clone();
        thread::spawn(move || {
            for link in listener.incoming().map_while(Result::ok) {
                let script = shared.clone();
                thread::spawn(move || serve(&link, &script));
            }
        });
        Self { port, script }
    }

    pub(super) fn lead(&self, replica: &mut Lines) {
        run(replica, &format!("REPLICAOF 127.0.0.1 {}", self.port));
        replica.await_text("INFO replication", "master_link_status:up");
    }

    /// Adds commands to the stream without sending them, and returns the offset after them.
    pub(super) fn append(&self, commands: &str) -> usize {
        let stream = &mut self.script.lock().stream;
        stream.extend(commands.split("; ").flat_map(|it| request(it.split(' '))));
        stream.len()
    }

    /// Sends the stream up to an offset, and waits until the replica has applied it.
    pub(super) fn send(&self, offset: usize, replica: &mut Lines) {
        let mut script = self.script.lock();
        let bytes = &script.stream[script.sent..offset];
        script.replica.as_ref().unwrap().write_all(bytes).unwrap();
        script.sent = offset;
        drop(script);
        replica.await_text("INFO replication", &format!("slave_repl_offset:{offset}"));
    }
}

fn serve(mut link: &TcpStream, script: &Mutex<MasterScript>) -> Option<()> {
    let (mut lines, mut key) = (
        BufReader::new(link).lines().map_while(Result::ok),
        String::new(),
    );
    loop {
        let count: usize = lines.find(|it| !it.is_empty())?[1..].parse().unwrap();
        let words: Vec<String> = (0..count).map(|_| lines.nth(1)).collect::<Option<_>>()?;
        let mut script = script.lock();
        let reply = match &Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["REPLCONF", "ACK", ..] => continue,
            ["INFO", "modules"] => {
                bulk(format!("module:name={},ver={}", script.module, script.version).as_bytes())
            }
            ["PSYNC", _, next] => {
                script.replica = link.try_clone().ok();
                script.synchronize(next.parse().ok())
            }
            ["DUMP", name] => {
                key = (*name).to_owned();
                b"+QUEUED\r\n".to_vec()
            }
            ["EXEC"] => script.fetch(&key),
            _ => b"+OK\r\n".to_vec(),
        };
        link.write_all(&reply).ok()?;
    }
}

impl MasterScript {
    fn synchronize(&mut self, next: Option<usize>) -> Vec<u8> {
        if let Some(next) = next {
            return [b"+CONTINUE\r\n", &self.stream[next - 1..self.sent]].concat();
        }
        self.full_syncs += 1;
        let head = format!(
            "+FULLRESYNC id {}\r\n${}\r\n",
            self.sent,
            self.snapshot.len()
        );
        [head.as_bytes(), &self.snapshot].concat()
    }

    fn fetch(&mut self, key: &str) -> Vec<u8> {
        self.fetches += 1;
        if let Some(refusal) = self.refusal {
            return format!("-{refusal}\r\n").into();
        }
        let dump = self.documents.get(key).map_or(b"$-1\r\n".to_vec(), |text| {
            let mut dump = module_value(JSON, text);
            rdb::put_footer(&mut dump);
            bulk(&dump)
        });
        let info = format!(
            "master_replid:id\r\nmaster_repl_offset:{}",
            self.stream.len()
        );
        [b"*3\r\n", &dump[..], b":-1\r\n", &bulk(info.as_bytes())].concat()
    }
}

fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}
