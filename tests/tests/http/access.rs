//! Users, TLS, and requests that web pages cause.

use super::client::Http;
use super::start;
use crate::tls::node::{self as certificates, Authority, NOW};

#[test]
fn each_request_has_the_rights_of_its_token() {
    let (server, address) = start(&[]);
    let mut lines = server.lines();
    lines.call("CONFIG SET requirepass top:secret");
    assert_eq!(lines.call("ACL SETUSER app on >pw ~app:* +get"), "+OK");
    let mut http = Http::connect(address);
    let (admin, app) = (
        "Authorization: Bearer top:secret",
        "Authorization: Bearer app:pw",
    );
    for line in [
        "GET /get/k",
        "GET /v1/keys/k",
        "GET /v1/cluster",
        "GET /subscribe/a",
    ] {
        http.call("GET /set/k/v", &[admin], "").assert(200, "OK");
        http.call(line, &[], "").assert(401, "NOAUTH");
        http.call(line, &[app], "").assert(403, "NOPERM");
    }
    for line in [
        "GET /",
        "GET /healthz",
        "GET /readyz",
        "GET /get/app:1?_token=app:pw",
    ] {
        http.call(line, &[], "").assert(200, "");
    }
    http.call("GET /get/app:1", &["Authorization: Basic YXBwOnB3"], "")
        .assert(200, "null");
    let listed = lines.call("ACL LIST");
    let hash = &listed.split_once('#').unwrap().1[..64];
    for token in ["app:", "app:wrong", "pw", "", hash, &format!("app:{hash}")] {
        http.call(&format!("GET /get/app:1?_token={token}"), &[], "")
            .assert(401, "WRONGPASS");
    }
    assert!(lines.call("ACL LOG 1").contains("|auth|"));
    lines.call("ACL SETUSER app <pw");
    http.call("GET /get/app:1", &[app], "")
        .assert(401, "WRONGPASS");
    // It does not become a default user who accepts any password, either.
    lines.call("ACL SETUSER default nopass");
    http.call("GET /get/app:1", &[app], "")
        .assert(401, "WRONGPASS");
}

#[test]
fn a_certificate_is_demanded_and_can_name_the_user() {
    let authority = Authority::new().unwrap();
    let files = authority
        .sign("node", NOW)
        .unwrap()
        .arguments(&authority.file());
    let mut arguments = vec!["--http-tls", "yes", "--tls-auth-clients-user", "CN"];
    arguments.extend(files.iter().map(String::as_str));
    let (server, address) = start(&arguments);
    server.lines().call("ACL SETUSER app on +@all");
    let connect =
        |identity| certificates::connect(address, &authority.client(identity).unwrap()).unwrap();
    let identity = authority.sign("app", NOW).unwrap();
    let mut http = Http(connect(Some(&identity)));
    http.call("GET /acl/whoami", &[], "").assert(200, "\"app\"");
    http.call("POST /ping", &["Origin: http://localhost"], "")
        .assert(403, "DENIED");
    server.lines().call("ACL SETUSER app off");
    http.call("GET /acl/whoami", &[], "").assert(403, "is off");
    let mut stranger = connect(None);
    let sent = stranger.send(b"GET /ping HTTP/1.0\r\n\r\n");
    assert!(sent.and_then(|()| stranger.read_exactly(1)).is_err());
    let mut plain = Http::connect(address);
    plain.send("GET /ping", &[], b"");
    plain.read_until("connect with https://");
}

#[test]
fn what_a_foreign_page_can_send_is_refused() {
    let (server, address) = start(&[]);
    let (mut http, mut lines) = (Http::connect(address), server.lines());
    let browser = "User-Agent: Mozilla/5.0";
    for (line, header) in [
        ("POST /incr/k", "Origin: http://page.test"),
        ("POST /incr/k", "Origin: http://localhost:1"),
        ("POST /incr/k", "Origin: null"),
        ("OPTIONS /incr/k", "Origin: http://page.test"),
        ("POST /incr/k", "Sec-Fetch-Site: same-site"),
        ("GET /incr/k", "Sec-Fetch-Site: none"),
        ("GET /incr/k", browser),
        ("GET /incr/k?_token=default:any", browser),
        ("GET /config/set/timeout/1", browser),
        ("GET /publish/a/b", browser),
        ("GET /get/k", "Host: page.test"),
        (
            "GET /get/k?_token=default:any",
            "Host: 127.0.0.1.page.test:80",
        ),
    ] {
        http.call(line, &[header], "").assert(403, "DENIED");
    }
    http.call("GET /get/k", &[browser], "").assert(200, "null");
    http.call("GET /get/k?_token=any", &[], "")
        .assert(401, "WRONGPASS");
    assert!(lines.call("CONFIG SET http-origins *").starts_with("-ERR"));
    assert_eq!(
        lines.call("CONFIG SET http-hosts db.test http-origins http://page.test"),
        "+OK"
    );
    for header in [
        "Origin: http://localhost",
        "Origin: http://page.test",
        "Host: DB.test:80",
        "Host: [::1]:80",
    ] {
        http.call("POST /incr/k", &[header], "")
            .assert(200, "result");
    }
    lines.call("CONFIG SET requirepass secret");
    http.call(
        "GET /incr/k?_token=secret",
        &[browser, "Host: any.test"],
        "",
    )
    .assert(200, ":5}");
}
