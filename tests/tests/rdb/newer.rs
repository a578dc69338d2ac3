//! Files that later versions of Redis and Valkey wrote, with the digests that they showed.

use std::path::Path;

use super::{bailiwick, run, said};

const TIMES: &str = "*3|:4000000000001|:4000000099999|:-1";

#[test]
fn files_of_later_servers_are_imported_with_equal_digests() {
    let node = bailiwick();
    let mut client = node.lines();
    for (server, style, digest) in [
        (
            "redis-7.4",
            "redis",
            "811d66100ba20f35c834c34c6029a63193d8c782",
        ),
        (
            "redis-8.8",
            "redis",
            "5767bd0abbddfc2bcfdf628c05e956cd268abfa5",
        ),
        (
            "valkey-9.1",
            "valkey",
            "bac43470783a73d7d5f4ceee6204a3ee88595ba0",
        ),
    ] {
        assert_eq!(client.call("FLUSHALL"), "+OK");
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/rdb/{server}.rdb"));
        let text = said(&run("import", &file, &node, &[]));
        assert!(text.contains("7 keys imported"), "{text}");
        for left_out in ["(array)", "(vectorset)", "2 of modules left out"] {
            assert_eq!(text.contains(left_out), server == "redis-8.8", "{text}");
        }
        assert_eq!(client.call(&format!("DEBUG DIGEST-LIKE {style}")), "+OK");
        assert_eq!(client.call("DEBUG RELOAD"), "+OK");
        assert_eq!(
            client.call("DEBUG DIGEST"),
            format!("+{digest}"),
            "{server}"
        );
        for key in ["small", "large"] {
            assert_eq!(
                client.call(&format!("HPEXPIRETIME {key} FIELDS 3 a b c")),
                TIMES
            );
        }
        assert!(client.call("XPENDING stream g").starts_with("*4|:2|"));
    }
}

#[test]
fn an_export_has_the_oldest_version_that_holds_the_data_unless_another_is_asked_for() {
    let (node, directory) = (bailiwick(), tempfile::tempdir().unwrap());
    let (mut client, file) = (node.lines(), directory.path().join("export.rdb"));
    client.call("HSET h a 1 b 2 c 3");
    client.call("HPEXPIREAT h 4000000000001 FIELDS 1 a");
    client.call("HPEXPIREAT h 4000000099999 FIELDS 1 b");
    for (flags, head, times) in [
        (&[][..], b"REDIS0012", TIMES),
        (&["--rdb-version", "80"], b"VALKEY080", TIMES),
        (&["--rdb-version", "10"], b"REDIS0010", "*3|:-1|:-1|:-1"),
        (&[], b"REDIS0010", "*3|:-1|:-1|:-1"),
    ] {
        for (command, flags) in [("export", flags), ("import", &["--replace"])] {
            let output = run(command, &file, &node, flags);
            assert!(output.status.success(), "{}", said(&output));
        }
        assert!(std::fs::read(&file).unwrap().starts_with(head));
        assert_eq!(client.call("HPEXPIRETIME h FIELDS 3 a b c"), times);
    }
}

#[test]
fn hash_templates_and_binary_documents_are_imported() {
    let items: [&[u8]; 7] = [
        b"REDIS0015",
        b"\xf2\x05\x02\x03age\x04name",
        b"\xf2\x00\x01\xc0\x07",
        b"\x1e\x06packed\x10\x10\0\0\0\x03\0\x05\x01\x2a\x01\x83Ann\x04\xff",
        b"\xfc\x01\x40\x94\x52\xa3\x03\0\0\x20\x05array\x00\x03Bob",
        b"\x07\x03doc\x81\x45\xe2\x52\x38\xdf\x91\x2c\x04\x05\x08\xa1\x61n\xd8\x48\x42\x01\xff\0",
        b"\xff\0\0\0\0\0\0\0\0",
    ];
    let (node, file) = (bailiwick(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, items.concat()).unwrap();
    let text = said(&run("import", file.path(), &node, &[]));
    assert!(text.contains("3 keys imported"), "{text}");
    let mut client = node.lines();
    assert_eq!(client.call("HMGET packed age name"), "*2|$2|42|$3|Ann");
    assert_eq!(client.call("HGETALL array"), "*2|$1|7|$3|Bob");
    assert_eq!(client.call("PEXPIRETIME array"), ":4000000000001");
    assert_eq!(client.call("JSON.GET doc"), r#"$12|{"n":[1,-1]}"#);

    for template in [1, 2] {
        let mut items = items.to_vec();
        items.remove(template);
        std::fs::write(&file, items.concat()).unwrap();
        let output = run("import", file.path(), &node, &["--replace"]);
        assert!(
            !output.status.success() && said(&output).contains("malformed"),
            "{}",
            said(&output)
        );
    }
}
