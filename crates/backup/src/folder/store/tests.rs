//! Folders of each provider, over a server on loopback.

use std::sync::atomic::Ordering;

use meridian_http::aws;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::server::{Store, serve};
use super::*;
use crate::folder::providers::{
    AZURE_ACCOUNT, AZURE_AUTHORITY, AZURE_CLIENT, AZURE_ENDPOINT, AZURE_IDENTITY_FILE, AZURE_KEY,
    AZURE_SIGNATURE, AZURE_SIGNATURE_FILE, AZURE_TENANT, GOOGLE_ENDPOINT, GOOGLE_KEY_FILE, S3_ENDPOINT,
};

type Variables = Vec<(&'static str, String)>;

fn open(url: &str, variables: &Variables) -> Result<StoreFolder> {
    let environment =
        |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone());
    let (scheme, rest) = url.split_once("://").unwrap();
    StoreFolder::open(Provider::of(scheme).unwrap(), url, rest, &environment)
}

/// Each scheme with the variables that open it: the server first, the secret last.
fn logins(address: &str) -> [(&'static str, Variables); 4] {
    // Tests run in the package's folder.
    let key_file = "src/folder/store/test-account.json";
    let own = |pairs: &[(&'static str, &str)]| {
        pairs.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
    };
    [
        ("s3", own(&[(S3_ENDPOINT, address), (aws::KEY_ID, "key"), (aws::SECRET, "secret")])),
        ("gs", own(&[(GOOGLE_ENDPOINT, address), (GOOGLE_KEY_FILE, key_file)])),
        ("azure", own(&[(AZURE_ENDPOINT, address), (AZURE_ACCOUNT, "key"), (AZURE_KEY, "c2VjcmV0")])),
        (
            "azure",
            own(&[(AZURE_ENDPOINT, address), (AZURE_ACCOUNT, "key"), (AZURE_SIGNATURE, "sv=1&sig=secret")]),
        ),
    ]
}

#[tokio::test]
async fn files_are_written_read_listed_and_removed() {
    let store = Arc::new(Store::default());
    for (scheme, variables) in logins(&serve(&store).await) {
        store.files.lock().unwrap().clear();
        let folder = open(&format!("{scheme}://bucket/all/of%20it/"), &variables).unwrap();
        let names = ["a/1/begun", "a/1/rows-1", "a/1/rows-2", "a/2/begun", "b/1/begun"];
        for name in names {
            folder.put(name, Bytes::from(format!("this is {name}"))).await.unwrap();
        }
        store.files.lock().unwrap().insert("all/other".to_owned(), Vec::new());
        let listed = folder.list("").await.unwrap();
        assert_eq!(listed, names.map(|name| (name.to_owned(), name.len() as u64 + 8)), "{scheme}");
        assert_eq!(folder.list("a/1").await.unwrap(), listed[..3]);
        assert_eq!(folder.list("c").await.unwrap(), []);
        assert_eq!(folder.get("a/1/rows-2").await.unwrap(), "this is a/1/rows-2");
        assert_eq!(folder.get_range("a/1/rows-2", 8..11).await.unwrap(), "a/1");
        assert_eq!(
            folder.get_range("a/1/rows-2", 8..100).await.unwrap(),
            "a/1/rows-2",
            "it ends with the file"
        );
        folder.delete("a/1/rows-2").await.unwrap();
        folder.delete("a/1/rows-2").await.unwrap();
        let name = format!("{scheme}://bucket/all/of%20it/a/1/rows-2");
        assert_eq!(folder.get("a/1/rows-2").await, Err(BackupError::Missing { name }));
    }
}

#[tokio::test]
async fn odd_names_of_other_programs_are_not_listed() {
    let store = Arc::new(Store::default());
    let names = ["a//b", "a/../b", "a/./b", "&#x1;b", "mine", "z//"];
    store.files.lock().unwrap().extend(names.map(|name| (name.to_owned(), vec![0])));
    for (scheme, variables) in logins(&serve(&store).await) {
        let folder = open(&format!("{scheme}://bucket"), &variables).unwrap();
        assert_eq!(folder.list("").await.unwrap(), [("mine".to_owned(), 1)], "{scheme}");
    }
}

#[tokio::test]
async fn a_list_that_cannot_be_continued_fails() {
    let store = Arc::new(Store::default());
    store.is_old.store(true, Ordering::SeqCst);
    store.files.lock().unwrap().extend(["a/1", "b/1", "b/2"].map(|name| (name.to_owned(), vec![0])));
    let [s3, gs, ..] = logins(&serve(&store).await);
    for (scheme, variables) in [s3, gs] {
        let folder = open(&format!("{scheme}://bucket"), &variables).unwrap();
        assert_eq!(folder.list("a").await.unwrap().len(), 1);
        let error = folder.list("").await.unwrap_err();
        assert!(
            matches!(&error, BackupError::Read { detail, .. } if detail.contains("ListObjectsV2")),
            "{error:?}"
        );
    }
}

#[test]
fn a_value_that_no_header_can_hold_is_named() {
    let [s3, _, azure, _] = logins("http://127.0.0.1:1");
    for ((scheme, variables), name) in
        [(&s3, aws::KEY_ID), (&s3, "AWS_SESSION_TOKEN"), (&s3, "AWS_REGION"), (&azure, AZURE_ACCOUNT)]
    {
        let mut variables = variables.clone();
        variables.insert(0, (name, "key\n".to_owned()));
        let opened = open(&format!("{scheme}://bucket"), &variables);
        assert!(
            matches!(&opened, Err(BackupError::NoCredentials { missing, .. }) if missing.ends_with(name)),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_busy_store_is_asked_again_and_a_missing_bucket_is_named() {
    let store = Arc::new(Store::default());
    for (scheme, variables) in logins(&serve(&store).await) {
        let folder = open(&format!("{scheme}://bucket"), &variables).unwrap();
        store.busy.store(2, Ordering::SeqCst);
        folder.put("a", Bytes::from_static(b"1")).await.unwrap();
        assert_eq!(folder.get("a").await.unwrap(), "1");

        let url = format!("{scheme}://other/a");
        let missing = open(&url, &variables).unwrap();
        assert_eq!(
            missing.put("1", Bytes::new()).await,
            Err(BackupError::Missing { name: format!("{url}/1") })
        );
        assert_eq!(missing.list("").await, Err(BackupError::Missing { name: url }));
    }
}

#[tokio::test]
async fn a_stalled_upload_is_repeated_and_a_range_is_known_by_its_header() {
    let store = Arc::new(Store::default());
    store.is_lax.store(true, Ordering::SeqCst);
    for (scheme, variables) in logins(&serve(&store).await) {
        let folder = open(&format!("{scheme}://bucket"), &variables).unwrap();
        store.stalls.store(true, Ordering::SeqCst);
        folder.put(scheme, Bytes::from_static(b"0123")).await.unwrap();
        assert_eq!(folder.get_range(scheme, 1..3).await.unwrap(), "12");
    }
}

#[tokio::test]
async fn a_refusal_has_the_message_of_the_store_and_no_secret() {
    let [s3, _, key, signature] = logins(&serve(&Arc::default()).await);
    for ((scheme, mut variables), at, wrong) in
        [(s3, 1, "stranger"), (key, 1, "stranger"), (signature, 2, "sig=wrong")]
    {
        variables[at].1 = wrong.to_owned();
        let url = format!("{scheme}://other/a");
        let denied = |name: &str| BackupError::Denied {
            name: format!("{url}{name}"),
            detail: "The key is not known.".to_owned(),
        };
        let stranger = open(&url, &variables).unwrap();
        assert_eq!(stranger.get("1").await, Err(denied("/1")));
        assert_eq!(stranger.put("1", Bytes::new()).await, Err(denied("/1")));
        assert_eq!(stranger.list("").await, Err(denied("")));
    }
}

#[test]
fn nothing_is_opened_without_a_server_and_credentials() {
    let missing = |url: &str, variables: &Variables| match open(url, variables) {
        Err(BackupError::NoCredentials { missing, .. }) => missing,
        other => panic!("{other:?}"),
    };
    let [s3, gs, azure, _] = logins("http://127.0.0.1:1");
    for (scheme, all) in [&s3, &gs, &azure] {
        let url = format!("{scheme}://bucket/a");
        let names: Vec<&str> = all.iter().map(|(name, _)| *name).collect();
        assert_eq!(missing(&url, &Vec::new()), names.join(", "));
        for (at, name) in names.iter().enumerate() {
            let mut some = all.clone();
            some[at].1.clear();
            assert_eq!(missing(&url, &some), *name, "an empty variable is none");
        }
        for server in ["127.0.0.1:1", "http://a b", "http://127.0.0.1:99999", "http://127.0.0.999"] {
            let mut wrong = all.clone();
            wrong[0].1 = server.to_owned();
            assert!(missing(&url, &wrong).contains("http://"), "{server}");
        }
        assert!(open(&url, all).is_ok());
        for rest in ["/a", "a b/c", "../c"] {
            assert!(matches!(open(&format!("{scheme}://{rest}"), all), Err(BackupError::Address { .. })));
        }
    }
    for ((scheme, mut variables), secret) in [(gs, "Cargo.toml"), (azure, "not base64")] {
        let (name, value) = variables.last_mut().unwrap();
        let name = *name;
        *value = secret.to_owned();
        let missing = missing(&format!("{scheme}://bucket"), &variables);
        assert!(missing.ends_with(name) && !missing.contains(secret), "{missing}");
    }
}

#[tokio::test]
async fn a_request_is_repeated_however_often_the_store_is_busy() {
    let store = Arc::new(Store::default());
    let [(_, variables), ..] = logins(&serve(&store).await);
    store.busy.store(7, Ordering::SeqCst);
    open("s3://bucket", &variables).unwrap().put("a", Bytes::new()).await.unwrap();
}

#[tokio::test]
async fn a_store_that_stays_busy_or_hangs_up_is_away() {
    let store = Arc::new(Store::default());
    store.busy.store(u32::MAX, Ordering::SeqCst);
    let rude = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [serve(&store).await, format!("http://{}", rude.local_addr().unwrap())];
    tokio::spawn(async move { while rude.accept().await.is_ok() {} });
    for address in addresses {
        let impatient = object_store::aws::AmazonS3Builder::new()
            .with_bucket_name("bucket")
            .with_endpoint(address)
            .with_access_key_id("key")
            .with_secret_access_key("secret")
            .with_retry(object_store::RetryConfig { max_retries: 0, ..Default::default() })
            .with_http_connector(meridian_http::Client::default());
        let store = Arc::new(impatient.build().unwrap());
        let folder = StoreFolder { store, url: "s3://bucket".to_owned(), prefix: Path::default() };
        let put = folder.put("a", Bytes::new()).await;
        for error in
            [put.unwrap_err(), folder.get("a").await.unwrap_err(), folder.list("").await.unwrap_err()]
        {
            assert!(matches!(error, BackupError::Away { .. }), "{error}");
        }
    }
}

#[tokio::test]
async fn an_open_folder_takes_renewed_keys_from_their_file() {
    let address = serve(&Arc::default()).await;
    let path = std::env::temp_dir().join(format!("meridian-test-keys-{}", std::process::id()));
    let profiles =
        "[other]\naws_access_key_id = key\n[default]\naws_access_key_id = ?\naws_secret_access_key=s\n";
    for (url, server, file, content, good) in [
        ("s3://bucket", S3_ENDPOINT, aws::KEY_FILE, profiles, "key"),
        ("azure://bucket", AZURE_ENDPOINT, AZURE_SIGNATURE_FILE, "sv=1&sig=?\n", "secret"),
    ] {
        let variables = vec![
            (server, address.clone()),
            (AZURE_ACCOUNT, "key".to_owned()),
            (file, path.display().to_string()),
        ];
        assert!(
            matches!(open(url, &variables), Err(BackupError::NoCredentials { missing, .. }) if missing.contains(file))
        );
        std::fs::write(&path, content.replace('?', "expired")).unwrap();
        let folder = open(url, &variables).unwrap();
        assert!(matches!(folder.get("a").await, Err(BackupError::Denied { .. })));
        std::fs::write(&path, content.replace('?', good)).unwrap();
        folder.put("a", Bytes::from_static(b"1")).await.unwrap();
        std::fs::write(&path, "").unwrap();
        assert_eq!(folder.get("a").await.unwrap(), "1", "the file is being rewritten");
        std::fs::remove_file(&path).unwrap();
    }
}

#[tokio::test]
async fn tls_goes_through_the_proxy_whose_refusal_is_told() {
    const HANDSHAKE: u8 = 22;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let [(_, mut variables), ..] = logins(&format!("https://{address}"));
    variables.push(("https_proxy", format!("http://ann:p%40ss@{address}")));
    let proxy = async {
        for status in ["503 Busy", "200 OK", "407 Who"] {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, String::new());
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            assert!(
                head.starts_with(&format!("CONNECT {address} ")) && head.contains("Basic YW5uOnBAc3M="),
                "{head}"
            );
            stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await.unwrap();
            if status == "200 OK" {
                assert_eq!(stream.read_u8().await.unwrap(), HANDSHAKE);
            }
        }
    };
    let folder = open("s3://bucket", &variables).unwrap();
    let (got, ()) = tokio::join!(folder.get("a"), proxy);
    let detail = format!("the proxy {address}: HTTP/1.1 407 Who");
    assert_eq!(got, Err(BackupError::Read { name: "s3://bucket/a".to_owned(), detail }));

    variables.push(("HTTPS_PROXY", format!("socks5://{address}")));
    assert!(matches!(open("s3://bucket", &variables), Err(BackupError::NoCredentials { .. })));
    variables.push(("NO_PROXY", "localhost,127.0.0.0/8".to_owned()));
    open("s3://bucket", &variables).unwrap();
}

#[test]
fn a_machine_identity_needs_its_server_with_tls() {
    let (file, secure) = ("Cargo.toml", "https://127.0.0.1:1");
    let s3 = [(aws::STS_ENDPOINT, secure), (aws::ROLE, "role"), (aws::IDENTITY_FILE, file)];
    let azure =
        [(AZURE_AUTHORITY, secure), (AZURE_TENANT, "t"), (AZURE_CLIENT, "c"), (AZURE_IDENTITY_FILE, file)];
    for (url, identity) in [("s3://bucket", s3.as_slice()), ("azure://bucket", azure.as_slice())] {
        let stores = [(S3_ENDPOINT, secure), (AZURE_ENDPOINT, secure), (AZURE_ACCOUNT, "key")];
        let all: Variables =
            identity.iter().chain(&stores).map(|(name, value)| (*name, (*value).to_owned())).collect();
        open(url, &all).unwrap();
        for (at, wrong) in [(0, ""), (0, "http://127.0.0.1:1"), (1, ""), (identity.len() - 1, "no-such-file")]
        {
            let mut some = all.clone();
            some[at].1 = wrong.to_owned();
            let error = open(url, &some).unwrap_err();
            assert!(
                matches!(&error, BackupError::NoCredentials { missing, .. } if missing.ends_with(all[at].0)),
                "{error:?}"
            );
        }
    }
}
