//! Formats that entries of one level accept, and those of the level before it refuse.

use bailiwick_ids::Level;
use bailiwick_keyspace::rdb::{self, ListpackForm, portable};

use crate::commands::testing::{Fixture, check, run, run_raw};

const BAD_FORMAT: &str = "-ERR Bad data format";
const BAD_FOOTER: &str = "-ERR DUMP payload version or checksum are wrong";

fn restore(dump: &[u8]) -> String {
    let escaped: String = dump.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("RESTORE k 0 \"{escaped}\" REPLACE")
}

fn with_footer(value: &[u8]) -> Vec<u8> {
    let mut dump = value.to_vec();
    rdb::put_footer(&mut dump);
    dump
}

/// Runs a request at both levels, and returns the state after it has succeeded.
#[track_caller]
fn after_new(request: &str, refusal: &str) -> Fixture {
    let mut fixture = Fixture {
        level: Level::V7,
        ..Fixture::default()
    };
    assert_eq!(run(&mut fixture, request), refusal);
    fixture.level = Level::V8;
    let reply = run(&mut fixture, request);
    assert!(!reply.starts_with('-'), "{reply}");
    fixture
}

#[test]
fn later_versions_are_restored_from_level_9_if_redis_and_valkey_share_the_type() {
    let dump = |value: &[u8], version: u16| {
        let body = [value, &version.to_le_bytes()].concat();
        [&body[..], &rdb::Crc::of(&body).to_le_bytes()].concat()
    };
    for version in [16, 17, 79, 81, 200] {
        let string = dump(b"\0\x02hi", version);
        let mut fixture = Fixture {
            level: Level::V8,
            ..Fixture::default()
        };
        assert_eq!(run(&mut fixture, &restore(&string)), BAD_FOOTER);
        fixture.level = Level::V9;
        check(
            &mut fixture,
            &[
                (&restore(&string), "+OK"),
                ("GET k", "\"hi\""),
                (&restore(&dump(b"\x04\x01\x01f\x01v", version)), "+OK"),
                ("HGET k f", "\"v\""),
                (
                    &restore(&dump(b"\x16\x01\0\x01f\x01v", version)),
                    BAD_FOOTER,
                ),
                (&restore(&[b"\0\x02ho", &string[4..]].concat()), BAD_FOOTER),
            ],
        );
    }
}

#[test]
fn hashes_with_templates_are_restored_also_without_a_checksum() {
    let names: [&[u8]; 2] = [
        b"\0\x0d\x0d\0\0\0\x02\0\x81a\x02\x81b\x02\xff",
        b"\x01\x02\x01a\x01b",
    ];
    let values: [(u8, &[u8]); 2] = [
        (29, b"\x0e\x0e\0\0\0\x03\0\x09\x01\x07\x01\x81x\x02\xff"),
        (31, b"\xc0\x07\x01x"),
    ];
    for names in names {
        for (kind, values) in values {
            let value = [&[kind], names, values].concat();
            for dump in [with_footer(&value), [&value[..], &[15], &[0; 9]].concat()] {
                let mut fixture = after_new(&restore(&dump), BAD_FOOTER);
                check(
                    &mut fixture,
                    &[
                        ("HGET k a", "\"7\""),
                        ("HGET k b", "\"x\""),
                        ("HLEN k", "2"),
                    ],
                );
            }
            for len in 1..value.len() {
                check(
                    &mut Fixture::default(),
                    &[(&restore(&with_footer(&value[..len])), BAD_FORMAT)],
                );
            }
        }
    }
    // No names, a name twice, and a reference outside a file.
    for value in [
        &b"\x1f\x01\0"[..],
        b"\x1f\x01\x02\x01a\x01a\0\0",
        b"\x20\0\x01x",
    ] {
        check(
            &mut Fixture::default(),
            &[(&restore(&with_footer(value)), BAD_FORMAT)],
        );
    }
}

#[test]
fn a_list_is_read_in_the_new_form_and_dumped_in_neither() {
    let long = "x".repeat(16_378);
    let head = b"\x12\x01\x02\x80\0\0\x40\x08\x08\x40\0\0\x01\0\xf0\xfa\x3f\0\0";
    let dump = with_footer(&[head, long.as_bytes(), b"\x7f\xff\xff"].concat());
    let mut fixture = after_new(&restore(&dump).replace("\\x78", "x"), BAD_FORMAT);
    check(&mut fixture, &[("LINDEX k -1", &format!("\"{long}\""))]);
    for (level, form) in [(Level::V7, Some(ListpackForm::Old)), (Level::V8, None)] {
        fixture.level = level;
        let reply = run_raw(&mut fixture, "DUMP k");
        assert_eq!(
            portable::form_in(bailiwick_frame::ReplyRef::bulk(&reply).unwrap()),
            form
        );
    }
}

#[test]
fn the_text_of_a_binary_document_is_claimed() {
    let head = b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x04\x05\x15\x94";
    let request = restore(&with_footer(&[&head[..], &[0xf4; 20], &[0]].concat()));
    let mut fixture = after_new(&request, BAD_FORMAT);
    check(&mut fixture, &[("JSON.ARRLEN k", "20")]);
    fixture.growth_left = 10;
    assert!(run(&mut fixture, &request).starts_with("-OOM"));
}

#[test]
fn fpha_rounds_the_numbers_of_arrays() {
    for (precision, json, stored) in [
        ("fp16", "[0.3,3.14159,2049,-1]", "[0.3,3.14,2048.0,-1.0]"),
        ("BF16", "[[0.123456],7]", "[[0.1235],7]"),
        ("FP32", "[0.123456789]", "[0.12345679]"),
        ("FP32", "[0.3,null,0.3]", "[0.30000001192092896,null,0.3]"),
        ("FP64", "[1,0.123456789]", "[1.0,0.123456789]"),
        ("FP16", "1e100", "1e100"),
    ] {
        let mut fixture = after_new(
            &format!("JSON.SET k $ {json} FPHA {precision} NX"),
            "-ERR syntax error",
        );
        check(
            &mut fixture,
            &[
                (
                    "JSON.SET k $ [70000] FPHA FP16",
                    "-value out of range for F16",
                ),
                ("JSON.SET k $ [1] FPHA FP8", "-ERR invalid FPHA type"),
                ("JSON.MERGE k $ [1] FPHA FP16", "-ERR syntax error"),
                ("JSON.GET k", &format!("\"{stored}\"")),
            ],
        );
    }
}

#[test]
fn filters_of_valkey_and_settings_of_filters_need_the_level() {
    after_new("_SETTHRESHOLDS bf-initial-size 5", "-ERR syntax error");
    let mut fixture = after_new("BF.INSERT k TIGHTENING 0.5", "-Unknown argument received");
    let dump = run(&mut fixture, "DUMP k");
    after_new(&format!("RESTORE k 0 {dump}"), BAD_FORMAT);
    let chunk = run(&mut fixture, "BF.SCANDUMP k 0");
    let header = &chunk[chunk.find('"').unwrap()..chunk.len() - 1];
    let mut fixture = after_new(
        &format!("BF.LOADCHUNK k 1 {header}"),
        "-ERR received bad data",
    );
    check(&mut fixture, &[("DUMP k", &dump)]);
}

#[test]
fn producers_and_unowned_entries_are_restored_only_from_level_8() {
    let mut fixture = after_new(
        "XADD s IDMP p i * f v",
        "-ERR Invalid stream ID specified as stream command argument",
    );
    run(&mut fixture, "XADD s * f v");
    run(&mut fixture, "XGROUP CREATE s g $");
    let nack = "XNACK s g FAIL FORCE IDS 2 1700000000123-1 1700000000123-0";
    assert_eq!(run(&mut fixture, nack), "2");
    let reply = run_raw(&mut fixture, "DUMP s");
    let request = restore(bailiwick_frame::ReplyRef::bulk(&reply).unwrap());
    assert_eq!(run(&mut fixture, &request), "+OK");
    let claim = run(
        &mut fixture,
        "XREADGROUP GROUP g c COUNT 1 CLAIM 9 STREAMS k >",
    );
    assert!(claim.contains("123-1"), "{claim}");
    run(&mut fixture, &request);
    assert_eq!(
        run(&mut fixture, "XINFO STREAM k FULL"),
        run(&mut fixture, "XINFO STREAM s FULL")
    );
    fixture.level = Level::V7;
    assert_eq!(run(&mut fixture, &request), "+OK");
    assert!(!run(&mut fixture, "XINFO STREAM k").contains("idmp"));
    assert_eq!(run(&mut fixture, "XGROUP DELCONSUMER k g \"\""), "2");
}
