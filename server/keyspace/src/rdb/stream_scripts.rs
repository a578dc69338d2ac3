//! Requests that bring the producers and the unowned entries of a stream to any server.
//!
//! They are scripts, because a server that lacks a command would discard the whole transaction.

use std::iter;
use std::sync::Arc;

use crate::stream::{Group, ProducerRecord, Producers, StreamId};

/// Maximum number of records or entries in one request.
const SCRIPT_ITEMS: usize = 1000;

const RECORD: &str = "local k,a=KEYS[1],ARGV \
    redis.pcall('XCFGSET',k,'IDMP-DURATION',a[1],'IDMP-MAXSIZE',a[2]) \
    for i=3,#a,3 do redis.pcall('XIDMPRECORD',k,a[i],a[i+1],a[i+2]) end return 0";

/// Without XNACK, a consumer with an empty name claims the entries, except deleted ones, which that
/// would drop. With it, such a consumer from a snapshot is removed once it has nothing left.
const DISOWN: &str = "local k,a,r=KEYS[1],ARGV,redis.pcall for i=3,#a,2 do \
    if r('XNACK',k,a[1],'FAIL','IDS',1,a[i],'RETRYCOUNT',a[i+1],'FORCE')~=1 \
    and #r('XRANGE',k,a[i],a[i])>0 then \
    r('XCLAIM',k,a[1],'',0,a[i],'TIME',0,'RETRYCOUNT',a[i+1],'FORCE','JUSTID') end end \
    if a[2]=='false' and #r('XPENDING',k,a[1],'-','+',1,'')==0 then \
    r('XGROUP','DELCONSUMER',k,a[1],'') end return 0";

/// A script's text, key and arguments.
pub struct StreamScript(Vec<Vec<u8>>);

impl StreamScript {
    /// Returns the request.
    #[must_use]
    pub fn words(&self) -> Vec<&[u8]> {
        self.0.iter().map(Vec::as_slice).collect()
    }
}

/// Returns the scripts that set the limits, and these records.
pub fn for_producers(
    key: &[u8],
    producers: &Producers,
    records: impl Iterator<Item = Arc<ProducerRecord>>,
) -> impl Iterator<Item = StreamScript> {
    let limits = producers.head.limits;
    let items = records.map(|it| [it.producer.to_vec(), it.message.to_vec(), text(it.id)]);
    scripts(
        RECORD,
        key,
        [limits.duration_s, limits.max_records].map(text),
        items,
    )
}

/// Returns the scripts that give back the unowned entries among `ids`, in this order.
pub fn for_unowned(
    key: &[u8],
    name: &[u8],
    group: &Group,
    ids: impl Iterator<Item = StreamId>,
) -> impl Iterator<Item = StreamScript> {
    let items = ids.filter_map(|id| {
        let pending = group.pending(id).filter(|it| !it.is_owned())?;
        Some([text(id), text(pending.deliveries)])
    });
    let has_nameless_consumer = group.slot(b"").is_some();
    scripts(
        DISOWN,
        key,
        [name.to_vec(), text(has_nameless_consumer)],
        items,
    )
}

/// Distributes the items over at least one script.
fn scripts<const WORDS: usize>(
    script: &str,
    key: &[u8],
    head: [Vec<u8>; 2],
    items: impl Iterator<Item = [Vec<u8>; WORDS]>,
) -> impl Iterator<Item = StreamScript> {
    let (mut items, mut is_first) = (items.peekable(), true);
    iter::from_fn(move || {
        if !std::mem::take(&mut is_first) {
            items.peek()?;
        }
        let mut words = vec![text("EVAL"), text(script), text(1), key.to_vec()];
        words.extend(head.clone());
        words.extend(items.by_ref().take(SCRIPT_ITEMS).flatten());
        Some(StreamScript(words))
    })
}

fn text(value: impl ToString) -> Vec<u8> {
    value.to_string().into_bytes()
}
