//! The store against a bucket on loopback that gives prepared answers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};

use bailiwick_runtime::threads;

use super::*;
use crate::repository::Repository;

fn builder_for(listener: &TcpListener) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
        .with_bucket_name("bucket")
        .with_access_key_id("made-up")
        .with_secret_access_key("made-up")
}

/// Answers with each status in turn, and passes on the heads of the requests.
fn bucket(statuses: &'static [u16], body: &'static str) -> (S3Store, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let builder = builder_for(&listener);
    let (sender, requests) = mpsc::channel();
    threads::spawn_early("bucket", move || {
        for status in statuses {
            let (mut link, mut head) =
                (BufReader::new(listener.accept().unwrap().0), String::new());
            while link.read_line(&mut head).unwrap() > 2 {}
            let length = head
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "));
            let mut content = vec![0; length.map_or(0, |it| it.parse().unwrap())];
            link.read_exact(&mut content).unwrap();
            let _ = sender.send(head);
            let reply = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            link.get_mut().write_all(reply.as_bytes()).unwrap();
        }
    });
    (
        S3Store::with_builder(builder, "shop".to_owned()).unwrap(),
        requests,
    )
}

fn have(requests: &mpsc::Receiver<String>, header: &str) -> Vec<bool> {
    requests.try_iter().map(|it| it.contains(header)).collect()
}

#[test]
fn checksums_are_sent_once_the_bucket_demands_them() {
    let (store, requests) = bucket(&[200, 400, 200, 200], "");
    (0..3).for_each(|_| store.put("a", vec![1]).unwrap());
    assert_eq!(
        have(&requests, "x-amz-checksum-"),
        [false, false, true, true]
    );
}

#[test]
fn a_part_outlasts_throttling_but_not_a_refusal() {
    let (store, requests) = bucket(&[503, 429, 503, 503, 503, 200, 403], "");
    let repository = Repository::on(Arc::new(store), "test", None);
    let put = || repository.put_patiently("a", b"1", &|| Ok(()));
    assert_eq!(put(), Ok(()));
    assert!(put().unwrap_err().to_string().contains("403"));
    assert_eq!(requests.try_iter().count(), 7);
}

#[test]
fn creation_is_conditional_where_the_bucket_allows_it() {
    let (store, requests) = bucket(&[412, 400, 400, 404, 200], "");
    store.create("a", vec![1]).unwrap();
    assert_eq!(have(&requests, "if-none-match"), [true]);
    store.create("b", vec![1]).unwrap();
    assert_eq!(have(&requests, "if-none-match"), [true, true, false, false]);
}

#[test]
fn a_listing_ends_at_the_first_name_that_is_kept() {
    let page = "<ListBucketResult><NextContinuationToken>more</NextContinuationToken>\
        <Contents><Key>shop/log/1</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>\
        <Contents><Key>shop/log/2</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>\
        </ListBucketResult>";
    let (store, _) = bucket(&[200, 403], page);
    assert_eq!(store.list_before("log", "2").unwrap(), ["1"]);
}

#[test]
fn requests_to_a_silent_bucket_end() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let builder = builder_for(&listener).with_config(Key::Client(ClientConfigKey::Timeout), "10ms");
    let store = S3Store::with_builder(builder, "shop".to_owned()).unwrap();
    let error = store.put("a", vec![1]).unwrap_err();
    assert!(error.to_string().contains(TIMEOUT_ADVICE), "{error}");
    assert_eq!(store.get("a").unwrap_err().kind(), ErrorKind::Interrupted);
}
