use std::ffi::OsString;
use std::fs;

use bailiwick_frame::RequestBuf;

use super::*;
use crate::config::{Section, Startup, Store, all, load};

/// A directory with a `redis.conf`. In texts, `$` stands for its path.
struct Folder(tempfile::TempDir);

impl Folder {
    fn with(text: &str) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        folder.write("redis.conf", text);
        folder
    }

    fn path(&self) -> &str {
        self.0.path().to_str().unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace('$', self.path())).unwrap();
    }

    fn text(&self) -> String {
        let text = fs::read_to_string(self.0.path().join("redis.conf"));
        text.unwrap().replace(self.path(), "$")
    }

    fn start(&self, flags: &str) -> Result<Store, String> {
        let line = format!("bailiwick {}/redis.conf {flags}", self.path());
        start(&line).map_err(|error| error.replace(self.path(), "$"))
    }
}

fn start(line: &str) -> Result<Store, String> {
    let words = syntax::split(line.as_bytes()).unwrap().into_iter();
    match load(words.map(|word| OsString::from(String::from_utf8(word).unwrap()))) {
        Ok(Startup::Run(store)) => Ok(store),
        other => Err(other.unwrap_err().to_string()),
    }
}

fn values(store: &Store, names: &str) -> String {
    let value = |name| find(name).unwrap().0.value(&store.load());
    names.split(' ').map(value).collect::<Vec<_>>().join("|")
}

fn set(store: &Store, line: &str) {
    let words = syntax::split(line.as_bytes()).unwrap();
    store
        .set(RequestBuf::of(words.iter().map(Vec::as_slice)).get(0))
        .unwrap();
}

#[test]
fn every_setting_of_redis_and_valkey_is_a_directive_and_a_parameter() {
    let recorded = include_str!("recorded.conf");
    let settings = Folder::with(recorded).start("").unwrap().load_full();
    for line in recorded.lines().skip(1) {
        let (row, _) = find(line.split(' ').next().unwrap()).expect(line);
        let is_logged = settings.directives.ignored.contains_key(row.name);
        assert!(is_logged || row.section != Section::Inert, "{line}");
    }
}

#[test]
fn the_manual_names_every_parameter_without_effect() {
    let manual = include_str!("../../../../../docs/from-redis/redis-conf.md");
    for row in all().filter(|row| row.section == Section::Inert) {
        assert!(manual.contains(&format!("`{}`", row.name)), "{}", row.name);
    }
}

#[test]
fn the_manual_denies_no_parameter_its_effect() {
    let manual = include_str!("../../../../../docs/from-redis/redis-conf.md");
    let (_, table) = manual.split_once("| directives | reason |").unwrap();
    let cells = table.lines().filter_map(|line| line.split('|').nth(1));
    for name in cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
        assert!(
            find(name).expect(name).0.section == Section::Inert,
            "{name}"
        );
    }
}

#[test]
fn lines_have_quotes_units_and_several_words_and_the_last_one_wins() {
    let text = "\u{feff}  # it's a comment\r\nPORT 1\r\n\tport 2 \r\nmaxmemory 1GB\r\n\
                requirepass \"a b\\x21#\"\r\nbind * -::1\r\nsave 9 1\r\nsave '3 10'";
    let store = Folder::with(text).start("").unwrap();
    let shown = values(&store, "port maxmemory requirepass bind save");
    assert_eq!(shown, "2|1073741824|a b!#|* -::1|9 1 3 10");
}

#[test]
fn values_that_only_redis_has_are_replaced_and_logged() {
    let store = Folder::with("tls-protocols 'TLSv1.1 TLSv1.3'\ndbfilename ''")
        .start("")
        .unwrap();
    assert_eq!(
        values(&store, "tls-protocols dbfilename"),
        "TLSv1.3|dump.rdb"
    );
    assert_eq!(store.load().directives.ignored.len(), 2);
}

#[test]
fn flags_are_further_lines() {
    let folder = Folder::with("port 1\nsave 9 1\n");
    let flags = "--port 2 --port=3 --save --save 5 6 --bind ::1 -10.0.0.1 '--timeout 7'";
    let shown = values(&folder.start(flags).unwrap(), "port save bind timeout");
    assert_eq!(shown, "3|5 6|::1 -10.0.0.1|7");
    let refused = folder.start("--requirepass --port 1").unwrap_err();
    assert_eq!(refused, "--requirepass: expected a value");
    assert!(folder.start("--port 0").unwrap_err().contains("anywhere"));
    assert!(
        folder
            .start("--user a --aclfile b")
            .unwrap_err()
            .contains("both")
    );
}

#[test]
fn only_a_start_like_redis_has_its_defaults() {
    let own = start("bailiwick --save 60 1 --appendonly no --oom-score-adj-values 1 2 3").unwrap();
    assert_eq!(values(&own, "save bind dir"), "60 1|127.0.0.1|./data");
    let linked = start("/usr/bin/redis-server").unwrap();
    assert_eq!(values(&linked, "bind protected-mode"), "* -::*|yes");
    assert_eq!(linked.load().data, std::env::current_dir().unwrap());
}

#[test]
fn includes_are_read_in_order_and_relative_to_dir() {
    let folder = Folder::with("port 1\ndir $\ninclude */*.conf\ninclude none/*\ntimeout 1\n");
    folder.write("d/b.conf", "port 3\ntimeout 3");
    folder.write("d/a.conf", "port 2\ndatabases 2");
    folder.write("d/.hidden.conf", "nonsense");
    assert_eq!(
        values(&folder.start("").unwrap(), "port databases timeout"),
        "3|2|1"
    );
}

#[test]
fn a_refusal_names_the_line_and_the_reason() {
    for (line, reason) in [
        ("prot 1", "prot: unknown directive; did you mean port?"),
        ("port x", "port: expected a whole number"),
        ("port = 1", "port: expected no =; a file in TOML"),
        ("requirepass a # b", "requirepass: expected one value"),
        ("requirepass \"a", "a quote is not closed"),
        ("*3", "*3: unknown directive"),
        ("include $/redis.conf", "include: 16 levels deep"),
        ("include $/none", "include: cannot read $/none"),
        ("loadmodule a.so", "loadmodule: modules cannot be loaded"),
        ("cluster-enabled yes", "cluster-enabled: only \"no\""),
        ("user a +nonsense", "user: Error in ACL SETUSER"),
        ("rename-command flushal ''", "rename-command: there is no"),
        ("rename-command keys get", "rename-command: another"),
    ] {
        let refused = Folder::with(&format!("\n{line}")).start("").unwrap_err();
        assert!(
            refused.starts_with(&format!("$/redis.conf line 2: {reason}")),
            "{refused}"
        );
    }
}

#[test]
fn a_rewrite_changes_only_what_differs() {
    let before =
        "# top\r\ntimeout 1\r\nMaxMemory 1gb\r\nappendonly no\r\nsave 9 1\r\ntimeout 2\r\n";
    let folder = Folder::with(before);
    let store = folder.start("").unwrap();
    let rewritten = || {
        rewrite(store.file().unwrap(), &store.load(), None, &[]).unwrap();
        folder.text()
    };
    assert_eq!(rewritten(), before);
    set(
        &store,
        r#"timeout 5 save "1 2 3 4" fsync never requirepass "\xff \"\n""#,
    );
    let after = "# top\r\ntimeout 5\r\nMaxMemory 1gb\r\nappendonly no\r\nsave 1 2\r\nsave 3 4\r\n\r\n\
                 # Generated by CONFIG REWRITE\r\nrequirepass \"\\xff \\\"\\n\"\r\nappendfsync no\r\n";
    assert_eq!([rewritten(), rewritten()], [after, after]);
    assert_eq!(folder.start("").unwrap().load().requirepass, b"\xff \"\n");
}

#[test]
fn a_rewrite_overrules_includes_and_spares_a_broken_file() {
    let folder = Folder::with("timeout 1\ninclude $/more\n");
    folder.write("more", "timeout 2\nsave 9 1\nuser old on nopass +@all");
    let store = folder.start("").unwrap();
    set(&store, "timeout 0 save '1 2'");
    store.rewrite(&BTreeMap::new(), &BTreeMap::new()).unwrap();
    let again = folder.start("").unwrap();
    assert_eq!(values(&again, "timeout save"), "0|1 2");
    assert!(!again.load().directives.users["old"].admits(b""));
    folder.write("redis.conf", "nonsense");
    store
        .rewrite(&BTreeMap::new(), &BTreeMap::new())
        .unwrap_err();
    assert_eq!(folder.text(), "nonsense");
}

#[test]
fn a_rewrite_changes_only_the_thresholds_that_it_is_given() {
    let folder = Folder::with("hash-max-ziplist-entries 1\nset-max-intset-entries 1\n");
    let store = folder.start("").unwrap();
    set(
        &store,
        "hash-max-listpack-entries 2 set-max-intset-entries 2 list-max-listpack-size 2",
    );
    let confirmed = BTreeMap::from([("set-max-intset-entries", 3)]);
    store.rewrite(&BTreeMap::new(), &confirmed).unwrap();
    let names = "hash-max-listpack-entries set-max-intset-entries list-max-listpack-size";
    assert_eq!(values(&folder.start("").unwrap(), names), "1|3|-2");
}

#[test]
fn the_file_can_be_read_again() {
    let folder = Folder::with("dir sub\ntimeout 1\n");
    let store = folder.start("--maxmemory 5").unwrap();
    folder.write("redis.conf", "dir sub\ntimeout 2\nmaxmemory 6\nuser a");
    let reloaded = store.reload(|_| Ok(())).unwrap();
    assert_eq!(values(&store, "timeout maxmemory"), "2|5");
    assert_eq!(reloaded.at_start, ["user"]);
}

#[test]
fn a_rewrite_keeps_every_byte_of_a_value_or_refuses() {
    for row in all().filter(|row| row.bytes.is_some()) {
        let (folder, name) = (Folder::with(""), row.name);
        let value_in = |store: &Store| row.value_bytes(&mut Settings::clone(&store.load()));
        let store = folder.start("").unwrap();
        set(&store, &format!(r#"{name} "a\xff '\"\\\n""#));
        rewrite(store.file().unwrap(), &store.load(), None, &[]).unwrap();
        let store = folder.start("").unwrap();
        assert_eq!(value_in(&store), b"a\xff '\"\\\n", "{name}");

        folder.write("redis.conf", &folder.text().replace("xff", "xfe"));
        store.reload(|_| Ok(())).unwrap();
        assert_eq!(value_in(&store), b"a\xfe '\"\\\n", "{name}");

        folder.write("b.toml", "");
        let store = start(&format!("bailiwick --config {}/b.toml", folder.path())).unwrap();
        set(&store, &format!(r#"{name} "a\xff""#));
        let refused = store
            .rewrite(&BTreeMap::new(), &BTreeMap::new())
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(&format!("{name} is not UTF-8")),
            "{refused}"
        );
    }
}

#[test]
fn fuzzed_directives_are_applied_or_refused_and_can_be_written_again() {
    let mut samples: Vec<_> = include_str!("recorded.conf").lines().collect();
    samples.extend([
        "user app on >\"a \\x41\" ~app:* %R~other:* &news +@read -keys (+set ~x)",
        "rename-command FLUSHALL ''\r\n# comment\nsave 60 1\nsave \"\"",
    ]);
    let folder = Folder::with("");
    let settings = defaults(folder.0.path(), false);
    bailiwick_harness::mutation::fuzz(&samples, |mut text| {
        for words in text.split(|byte| *byte == b'\n').filter_map(syntax::split) {
            let line = syntax::join("name", words.iter().map(Vec::as_slice));
            assert_eq!(syntax::split(&line).unwrap()[1..], words);
        }
        let mut reader = DirectiveReader::new(settings.clone());
        reader.read(&mut text, Path::new("redis.conf")).is_ok()
    });
}

#[test]
fn the_modules_of_redis_8_may_be_loaded_and_missing_ones_are_warned_of() {
    let text = "loadmodule ./rejson.so\nloadmodule /lib/RedisBloom.so\nloadmodule redisearch.so\n\
                bf-error-rate 0.01\nsearch-timeout 9\n";
    let settings = Folder::with(text).start("").unwrap().load().clone();
    let warned = settings
        .directives
        .ignored
        .iter()
        .filter(|it| it.1.is_deliberate);
    assert_eq!(
        Vec::from_iter(warned.map(|it| *it.0)),
        ["loadmodule(search)", "search-*"]
    );
}
