//! Values for tests.

use std::sync::Arc;

use bailiwick_json::{Document, Text};

use crate::list::{End, PackLimit};
use crate::{
    Aggregate, Entry, Hash, Layout, List, Member, Object, PageStore, Set, SortedSet,
    SortedSetConversion, Stream, StreamId, Thresholds,
};

/// Returns a value of each type with this number of elements.
pub(crate) fn objects(elements: u64) -> [Object; 6] {
    let (layout, limit) = (Layout::new(7), PackLimit::of(&Thresholds::DEFAULT));
    let (mut list, mut set, mut hash) = (List::new(), Set::default(), Hash::default());
    let (mut sorted_set, mut stream) = (SortedSet::default(), Stream::default());
    for number in 1..=elements {
        let text = format!("{number:040}x").into_bytes();
        list.expect(1, text.len(), limit);
        list.push(End::Back, &text, limit);
        set.add(Member::Bytes(&text), &layout);
        hash.set(&text, b"value", &layout);
        sorted_set.set(&text, (number % 97) as f64, &layout);
        let id = StreamId { ms: number, seq: 0 };
        stream.append(id, &[(b"name", &text)], &Thresholds::DEFAULT);
    }
    let json = format!(
        "{:?}",
        Vec::from_iter((0..elements).map(|it| format!("{it:040}")))
    );
    [
        list.into_object(),
        set.into_object(),
        hash.into_object(),
        sorted_set.into_object(),
        stream.into_object(),
        Document::from(Text::parse(json.as_bytes()).unwrap()).into_object(),
    ]
}

/// Moves as much of such a value to disk as can go there.
pub(crate) fn spill(entry: &mut Entry, store: &Arc<dyn PageStore>) {
    entry.edit(entry.version(), &mut |object| {
        if let Object::SortedSet(set) = object
            && set.needs_conversion()
        {
            *set = SortedSetConversion::start(set, store).unwrap().converted();
        }
        if let Some(value) = object.paged_mut() {
            value.spill_all(store).unwrap();
        }
        false
    });
}
