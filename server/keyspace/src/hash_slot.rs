//! The hash slots of Redis Cluster.

/// The number of slots.
pub const SLOTS: u16 = 16_384;

/// The slot of a key: that of its hash tag if it has one.
#[must_use]
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(tag_of(key).unwrap_or(key)) % SLOTS
}

/// The text between the first `{` and the next `}`, unless it is empty.
#[must_use]
#[inline]
pub fn tag_of(key: &[u8]) -> Option<&[u8]> {
    // Most keys have no tag, which is found out eight bytes at a time.
    if let Some(last) = key.last_chunk()
        && !has_opening_brace(last)
        && !key.as_chunks().0.iter().any(has_opening_brace)
    {
        return None;
    }
    let start = key.iter().position(|byte| *byte == b'{')? + 1;
    let len = key[start..].iter().position(|byte| *byte == b'}')?;
    (len > 0).then(|| &key[start..start + len])
}

#[inline]
fn has_opening_brace(word: &[u8; 8]) -> bool {
    let repeated = |byte| u64::from_le_bytes([byte; 8]);
    // Braces become zeros, and only a zero starts a borrow that sets a high bit.
    let word = u64::from_le_bytes(*word) ^ repeated(b'{');
    word.wrapping_sub(repeated(1)) & !word & repeated(0x80) != 0
}

/// CRC-16/XMODEM, eight bytes at a time: each request for a spread prefix needs it for its key.
#[must_use]
#[inline]
pub fn crc16(bytes: &[u8]) -> u16 {
    // Leading zeros do not change the checksum, so the odd bytes at the start make a word, too.
    let (head, words) = bytes.as_rchunks::<8>();
    let head = match bytes.first_chunk() {
        Some(first) => u64::from_be_bytes(*first).unbounded_shr(64 - 8 * head.len() as u32),
        None => head.iter().fold(0, |word, it| word << 8 | u64::from(*it)),
    };
    words.iter().fold(crc_of_word(head), |crc, word| {
        crc_of_word(u64::from_be_bytes(*word) ^ u64::from(crc) << 48)
    })
}

/// The checksum of the big-endian bytes of a word. No lookup waits for another.
#[inline]
fn crc_of_word(word: u64) -> u16 {
    let part = |at: usize| CRC_TABLES[at][usize::from((word >> (8 * at)) as u8)];
    (0..8).fold(0, |crc, at| crc ^ part(at))
}

/// The checksum of each byte, followed by as many zeros as the number of the table says.
static CRC_TABLES: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = ((byte as u16) << 8, 0);
        while bit < 64 {
            crc = crc << 1 ^ if crc & 0x8000 == 0 { 0 } else { 0x1021 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_tables_give_the_checksum_of_the_definition(bytes: Vec<u8>) {
            let step = |crc: u16, _| crc << 1 ^ if crc & 0x8000 == 0 { 0 } else { 0x1021 };
            let add = |crc: u16, byte: &u8| (0..8).fold(crc ^ u16::from(*byte) << 8, step);
            prop_assert_eq!(super::crc16(&bytes), bytes.iter().fold(0, add));
        }

        #[test]
        fn a_tag_is_found_at_any_position(before in "[^{]{0,20}", after in "[a-z]{0,20}") {
            let key = [before.as_bytes(), b"{x}", after.as_bytes()].concat();
            prop_assert_eq!(super::tag_of(&key), Some(&b"x"[..]));
        }
    }
}
