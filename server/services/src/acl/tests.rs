use std::path::Path;

use super::*;

fn unobserved() -> Users {
    Users::new(Box::new(|_| {}))
}

impl Users {
    fn change(
        &self,
        name: &str,
        rules: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<usize, CommandError> {
        let rules = rules.map(|rule| rule.as_ref().to_vec());
        self.apply(&UserChange::Set(
            name.to_owned(),
            rules.collect(),
            Default::default(),
        ))
    }

    fn load(&self, path: &Path) -> Result<(), AclFileError> {
        read_file(path, Default::default()).map(|file| self.replace(&file))
    }
}

#[test]
fn passwords_are_kept_as_hashes_and_any_of_them_will_do() {
    let users = unobserved();
    let change = |text: &str| users.change("me", text.split(' ')).unwrap();
    let is_me = |password: &str| users.authenticate(b"me", password.as_bytes()).is_some();
    change("on >one >two");
    assert!(is_me("one") && is_me("two") && !is_me("three") && !is_me(""));
    let shown = users.get("me").unwrap().rules().to_string();
    // SHA-256 of "one".
    let hash = "7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed";
    assert!(shown.contains(&format!("#{hash} ")), "{shown}");
    change(&format!("<two !{hash}"));
    assert!(!is_me("one") && !is_me("two"));
    change("nopass");
    assert!(is_me("anything"));
    change("off");
    assert!(!is_me("anything"));
    assert!(users.authenticate(b"nobody", b"").is_none());
}

#[test]
fn a_user_that_may_do_everything_is_free_until_it_may_not() {
    let users = unobserved();
    let default = users.default_user().clone();
    assert!(default.is_free() && default.needs_no_password());
    users.set_requirepass(b"secret");
    assert!(default.is_free() && !default.needs_no_password());
    assert!(users.authenticate(b"default", b"secret").is_some());
    // The setting is the same, so other changes stay.
    users
        .change("default", ["nopass", "-flushall"].into_iter())
        .unwrap();
    users.set_requirepass(b"secret");
    assert!(!default.is_free() && default.needs_no_password());
    users.set_requirepass(b"");
    assert!(default.needs_no_password());
}

#[test]
fn a_password_may_hold_any_bytes() {
    let (password, users) = (b"caf\xe9\xff", unobserved());
    let rule = [&b">"[..], password].concat();
    users.change("me", [b"on", &*rule].into_iter()).unwrap();
    assert!(users.authenticate(b"me", password).is_some());
    assert!(
        users
            .authenticate(b"me", "caf\u{fffd}".as_bytes())
            .is_none()
    );
    users.set_requirepass(password);
    assert!(users.authenticate(b"default", password).is_some());
    let refused = users.change("me", [b"~\xe9"].into_iter()).unwrap_err();
    assert!(refused.to_string().contains("Only passwords"), "{refused}");
}

#[test]
fn a_file_of_users_is_read_as_editors_save_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.acl");
    let text = "user a on >secret ~* +get\r\n# caf\u{e9}\r\nuser default off\r\n";
    let utf16 = |bytes_of: fn(u16) -> [u8; 2]| -> Vec<u8> {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(bytes_of).collect()
    };
    for saved in [
        text.into(),
        format!("\u{feff}{text}").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        // Another encoding in a comment, and in a password.
        b"user a on >secret >\xe9 ~* +get\n# caf\xe9\nuser default off".to_vec(),
    ] {
        std::fs::write(&path, saved).unwrap();
        let users = unobserved();
        users.load(&path).unwrap();
        assert!(users.authenticate(b"a", b"secret").is_some());
        assert!(!users.default_user().needs_no_password());
    }
    std::fs::write(&path, b"\nuser caf\xe9 on").unwrap();
    let error = unobserved().load(&path).unwrap_err().to_string();
    let expected = "users.acl:2: byte 0xe9 is not in UTF-8; save the file as UTF-8";
    assert!(error.ends_with(expected), "{error}");
}

#[test]
fn users_come_back_from_their_file_as_they_were() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.acl");
    let users = unobserved();
    users
        .change("a", "on >x ~a* +@all -@dangerous (+get ~z)".split(' '))
        .unwrap();
    users.change("b", ["off"].into_iter()).unwrap();
    users.save(&path).unwrap();
    let shown = |users: &Users| -> Vec<String> {
        let all = users.all().into_iter();
        all.map(|user| format!("{} {}", user.name, user.rules()))
            .collect()
    };
    let (sender, revoked) = std::sync::mpsc::channel();
    let others = Users::new(Box::new(move |it| sender.send(it.clone()).unwrap()));
    others.change("c", ["on"].into_iter()).unwrap();
    let c = others.get("c").unwrap();
    others.load(&path).unwrap();
    assert_eq!(
        revoked.try_recv().unwrap().logged_out,
        ["c".to_owned()].into()
    );
    assert_eq!(shown(&others), shown(&users));
    assert!(!c.rules().admits(b""));
    others.load(&path).unwrap();
    assert!(revoked.try_recv().is_err());
    for (text, expected) in [
        ("user a on\nuser a off\n", "2: there is a user 'a' already"),
        (
            "# a comment\n\nnobody\n",
            "3: should be 'user name rule ...'",
        ),
        (
            "user a +nosuch\n",
            "1: Error in ACL SETUSER modifier '+nosuch'",
        ),
    ] {
        std::fs::write(&path, text).unwrap();
        let error = others.load(&path).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(shown(&others), shown(&users));
    }
}
