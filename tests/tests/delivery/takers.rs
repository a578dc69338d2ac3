//! The commands that remove what they return, and how their elements are stored.

use bailiwick_frame::RequestBuf;
use bailiwick_state_machine::commands::{by_id, count, lookup, returns_data};

/// Commands that delete from a key, but do not reply with what they have deleted.
const SILENT: [&str; 4] = ["migrate", "rename", "renamenx", "smove"];

/// A command that takes one element. In its lines, `#` stands for the number of the element, and `@`
/// for the element.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taker {
    pub(super) take: &'static str,
    pub(super) put: &'static str,
}

const LIST: &str = "RPUSH jobs @";
const SORTED: &str = "ZADD jobs # @";
const STRING: &str = "SET jobs# @";

pub(super) const TAKERS: &[Taker] = &[
    taker("LPOP jobs", LIST),
    taker("RPOP jobs 1", LIST),
    taker("LMPOP 1 jobs LEFT", LIST),
    taker("LMOVE jobs done LEFT RIGHT", LIST),
    taker("RPOPLPUSH jobs done", LIST),
    taker("BLPOP jobs 0", LIST),
    taker("BRPOP jobs 0", LIST),
    taker("BLMPOP 0 1 jobs RIGHT", LIST),
    taker("BLMOVE jobs done RIGHT LEFT 0", LIST),
    taker("BRPOPLPUSH jobs done 0", LIST),
    taker("ZPOPMIN jobs", SORTED),
    taker("ZPOPMAX jobs 1", SORTED),
    taker("ZMPOP 1 jobs MIN", SORTED),
    taker("BZPOPMIN jobs 0", SORTED),
    taker("BZPOPMAX jobs 0", SORTED),
    taker("BZMPOP 0 1 jobs MAX", SORTED),
    taker("SPOP jobs", "SADD jobs @"),
    taker("GETDEL jobs#", STRING),
    taker("GETSET jobs# none", STRING),
    taker("SET jobs# none GET", STRING),
    taker("HGETDEL jobs FIELDS 1 #", "HSET jobs # @"),
    taker("JSON.ARRPOP jobs#", "JSON.SET jobs# $ [\"@\"]"),
];

const fn taker(take: &'static str, put: &'static str) -> Taker {
    Taker { take, put }
}

impl Taker {
    /// Whether it waits for its element.
    pub(super) fn blocks(self) -> bool {
        self.take.starts_with('B')
    }
}

#[test]
fn each_command_that_removes_what_it_returns_is_a_taker_whose_reply_is_foreseen() {
    let names = TAKERS.iter().map(|taker| {
        let request = RequestBuf::of(taker.take.split(' ').map(str::as_bytes));
        let command = lookup(request.get(0)).unwrap();
        assert!(returns_data(&command, request.get(0)), "{}", taker.take);
        command.name
    });
    let names: Vec<_> = names.chain(SILENT).collect();
    for command in (0..count()).map(by_id) {
        let removes = |uses: &&[&str]| uses.contains(&"access") && uses.contains(&"delete");
        let is_missing = command.key_uses.iter().any(removes) && !names.contains(&command.name);
        assert!(!is_missing, "{} is not among the takers", command.name);
    }
}
