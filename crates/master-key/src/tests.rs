//! Keys in files, and the answers of services, which a server on loopback plays. sql-tests/drills/keys has real ones.

use std::os::unix::fs::PermissionsExt;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

#[test]
fn urls_are_checked_and_a_refusal_repeats_nothing() {
    for url in [
        "file:///a%20b",
        "vault://transit/a",
        "vault://a/b/c.d",
        "aws-kms://alias/a",
        "aws-kms://arn:aws:kms:r:1:key/2",
    ] {
        assert_eq!(MasterKey::parse(url).unwrap().url(), url);
    }
    for url in [
        "s3cr3t",
        "file://s3cr3t",
        "file:///",
        "vault://s3cr3t",
        "vault://u:s3cr3t@h/a",
        "vault://a/../b",
        "aws-kms://",
        "aws-kms://a?s3cr3t",
    ] {
        let error = MasterKey::parse(url).unwrap_err();
        assert!(matches!(error, KeyError::Address { .. }) && !error.to_string().contains("s3cr3t"), "{url}");
    }
}

#[tokio::test]
async fn a_key_file_is_private_never_replaced_and_opens_only_its_own() {
    let folder = std::env::temp_dir().join(format!("meridian-master-key-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let named = |name: &str| MasterKey::parse(&format!("file://{}", folder.join(name).display())).unwrap();
    for name in ["a", "b"] {
        create_key_file(&folder.join(name)).unwrap();
    }
    assert_eq!(folder.join("a").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let key = Key::random();
    let wrapped = named("a").wrap(&key).await.unwrap();
    assert_eq!(create_key_file(&folder.join("a")).unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
    assert_eq!(named("a").unwrap(&wrapped).await.unwrap().expose(), key.expose());
    assert!(matches!(named("b").unwrap(&wrapped).await, Err(KeyError::Wrong { .. })));
    let marked = format!("\u{FEFF}{}", std::fs::read_to_string(folder.join("a")).unwrap());
    std::fs::write(folder.join("marked"), marked).unwrap();
    assert_eq!(named("marked").unwrap(&wrapped).await.unwrap().expose(), key.expose());
    std::fs::write(folder.join("text"), "s3cr3t").unwrap();
    for name in ["none", "text", "."] {
        let error = named(name).unwrap(&wrapped).await.unwrap_err();
        assert!(
            matches!(error, KeyError::Unusable { .. }) && !error.to_string().contains("s3cr3t"),
            "{error}"
        );
    }
    std::fs::remove_dir_all(&folder).unwrap();
}

/// Serves these statuses and bodies, one for each request. The body of a redirect is also its target.
async fn serve(answers: Vec<(u16, String)>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for (status, body) in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            // No header has a brace, and the body is one flat object.
            while stream.read_u8().await.unwrap() != b'}' {}
            let target = if status == 307 { format!("Location: {body}\r\n") } else { String::new() };
            let answer =
                format!("HTTP/1.1 {status} X\r\n{target}Content-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn vault_tells_a_wrong_key_from_a_missing_one_and_from_its_own_trouble() {
    let refusal = |status: u16, text: &str| (status, format!(r#"{{"errors":["{text}"]}}"#));
    let sealed = refusal(503, "Vault is sealed");
    let address = serve(vec![
        sealed.clone(),
        refusal(400, "cipher: message authentication failed"),
        refusal(400, "encryption key not found"),
        refusal(403, r"1 error occurred:\n\t* permission denied\n"),
        sealed.clone(),
        sealed.clone(),
        sealed,
        (307, serve(vec![(200, r#"{"auth":{"lease_duration":90}}"#.to_owned())]).await),
        (307, "/nowhere".to_owned()),
    ])
    .await;
    let token = std::env::temp_dir().join(format!("meridian-vault-token-{}", std::process::id()));
    std::fs::write(&token, "token\n").unwrap();
    let environment = |name: &str| match name {
        vault::ADDRESS => Some(address.clone()),
        vault::TOKEN_FILE => Some(token.display().to_string()),
        _ => None,
    };
    let vault = Vault::new("transit", "a", &environment).unwrap();
    assert_eq!(vault.decrypt(b"x").await.unwrap_err(), Failure::Wrong);
    let missing = Failure::Unusable("encryption key not found".to_owned());
    assert_eq!(vault.encrypt(&Key::random()).await.unwrap_err(), missing);
    let denied = Failure::Unusable("1 error occurred: * permission denied".to_owned());
    assert_eq!(vault.decrypt(b"x").await.unwrap_err(), denied);
    assert_eq!(vault.decrypt(b"x").await.unwrap_err(), Failure::Silent("Vault is sealed".to_owned()));
    assert_eq!(vault::Server::new(&environment).unwrap().renew_token().await.unwrap().as_secs(), 90);
    assert!(matches!(vault.decrypt(b"x").await, Err(Failure::Silent(_))));
    std::fs::remove_file(&token).unwrap();
    assert!(matches!(vault.decrypt(b"x").await, Err(Failure::Environment(_))));
}

#[tokio::test]
async fn kms_tells_a_wrong_key_from_a_missing_one_and_has_no_default_server() {
    let refusal = |code: &str| (400, format!(r#"{{"__type":"{code}"}}"#));
    let answers = ["ThrottlingException", "IncorrectKeyException", "NotFoundException"].map(refusal);
    let address = serve(answers.to_vec()).await;
    let keys = |name: &str| {
        [meridian_http::aws::KEY_ID, meridian_http::aws::SECRET].contains(&name).then(|| "a".to_owned())
    };
    assert_eq!(Kms::new("a", &keys).err(), Some(Failure::Environment(kms::ENDPOINT.to_owned())));
    let environment = |name: &str| if name == kms::ENDPOINT { Some(address.clone()) } else { keys(name) };
    let kms = Kms::new("a", &environment).unwrap();
    assert_eq!(kms.decrypt(b"x").await.unwrap_err(), Failure::Wrong);
    assert_eq!(kms.decrypt(b"x").await.unwrap_err(), Failure::Unusable("NotFoundException".to_owned()));
}
