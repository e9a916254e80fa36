//! Tests tokens from the client's side, auth changes under load, and concurrent logins.

use super::*;
use almadia_test_server::{listen, serve};
use std::sync::Arc;

/// Simulates a second member with another API service over the same log.
async fn another_edge(guarded: &AuthFixture) -> Client {
    let (address, incoming) = listen().await;
    let backend = Arc::clone(&guarded.server.backend);
    tokio::spawn(serve(
        backend,
        config(),
        incoming,
        Box::pin(std::future::pending()),
    ));
    Client {
        channel: crate::server::connect(&format!("http://{address}")).await,
        token: None,
    }
}

/// Invalidating a token must also take effect on every member.
#[tokio::test]
async fn token_is_valid_on_every_member() {
    let guarded = AuthFixture::new().await;
    let elsewhere = another_edge(&guarded).await;
    let ann = elsewhere.with(guarded.ann.token.as_ref().unwrap());
    ann.put("a").await.unwrap();
    is_refused(ann.put("x").await, DENIED);
    let (letters, digits) = ann.token.as_ref().unwrap().split_once('.').unwrap();
    assert!(
        letters.bytes().all(|byte| byte.is_ascii_lowercase()),
        "letters as etcd's: {letters}"
    );
    assert!(
        digits.bytes().all(|byte| byte.is_ascii_digit()),
        "digits as etcd's: {digits}"
    );
}

/// Each token must fail with Unauthenticated "invalid auth token".
#[tokio::test]
async fn tampered_token_is_rejected() {
    let guarded = AuthFixture::new().await;
    let token = guarded.ann.token.clone().unwrap();
    let root = guarded.root.token.clone().unwrap();
    for at in 0..token.len() {
        let with = if token.as_bytes()[at] == b'b' { "c" } else { "b" };
        let changed = format!("{}{with}{}", &token[..at], &token[at + 1..]);
        is_refused(guarded.nobody.with(&changed).put("a").await, BAD_TOKEN);
    }
    // Combine the signature of one token with the claims of the other, both ways.
    for (one, other) in [(&token, &root), (&root, &token)] {
        is_refused(
            guarded
                .nobody
                .with(&format!("{}{}", &one[..64], &other[64..]))
                .put("a")
                .await,
            BAD_TOKEN,
        );
    }
    let cluster = AuthFixture::new().await;
    is_refused(cluster.nobody.with(&root).put("a").await, BAD_TOKEN);
    for garbage in ["", ".", "a.1", "Bearer x", "ab.18446744073709551616"] {
        is_refused(guarded.nobody.with(garbage).put("a").await, BAD_TOKEN);
    }
}

#[tokio::test]
async fn password_change_and_user_deletion_invalidate_token() {
    let guarded = AuthFixture::new().await;
    let root = &guarded.root;
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        password: "b".to_owned(),
        ..Default::default()
    };
    let _: pb::AuthUserChangePasswordResponse = root.change("UserChangePassword", change).await;
    is_refused(guarded.ann.put("a").await, BAD_TOKEN);
    assert!(guarded.nobody.login("ann", "a").await.is_err());
    let ann = guarded.nobody.login("ann", "b").await.unwrap();
    ann.put("a").await.unwrap();
    let delete = pb::AuthUserDeleteRequest {
        name: "ann".to_owned(),
    };
    let _: pb::AuthUserDeleteResponse = root.change("UserDelete", delete).await;
    is_refused(ann.put("a").await, BAD_TOKEN);
    // Disabling and enabling auth invalidates all tokens.
    let _: pb::AuthDisableResponse = root.change("AuthDisable", pb::AuthDisableRequest {}).await;
    ann.put("a").await.unwrap();
    let _: pb::AuthEnableResponse = guarded
        .nobody
        .change("AuthEnable", pb::AuthEnableRequest {})
        .await;
    is_refused(root.put("a").await, BAD_TOKEN);
    guarded
        .nobody
        .login("root", "r")
        .await
        .unwrap()
        .put("a")
        .await
        .unwrap();
}

#[tokio::test]
async fn unused_token_expires() {
    let guarded = AuthFixture::with(with_ttl(Duration::ZERO)).await;
    is_refused(guarded.ann.put("a").await, BAD_TOKEN);
    let login: CallResult<pb::AuthStatusResponse> = guarded
        .ann
        .call("Auth/AuthStatus", &pb::AuthStatusRequest {})
        .await;
    is_refused(login, BAD_TOKEN);
}

/// While users and roles change, an authorized user is never denied and an unauthorized one never succeeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_hold_during_concurrent_auth_changes() {
    let guarded = AuthFixture::new().await;
    let root = guarded.root.clone();
    let changes = tokio::spawn(async move {
        for _ in 0..60 {
            root.role_add("other").await;
            let delete = pb::AuthRoleDeleteRequest {
                role: "other".to_owned(),
            };
            let _: pb::AuthRoleDeleteResponse = root.change("RoleDelete", delete).await;
        }
    });
    let traffic = |client: Client| async move {
        for _ in 0..100 {
            let put = client.put("a").await;
            // Four consecutive changes between authentication and apply can cause this error, which clients retry.
            let old = (
                Code::InvalidArgument,
                "etcdserver: revision of auth store is old".to_owned(),
            );
            assert!(
                put.is_ok() || put.as_ref().is_err_and(|refusal| *refusal == old),
                "{put:?}"
            );
            client.get("a").await.unwrap();
            is_refused(
                client.put("x").await.map_err(|found| {
                    if found == old {
                        (DENIED.0, DENIED.1.to_owned())
                    } else {
                        found
                    }
                }),
                DENIED,
            );
        }
    };
    let (one, other) = (
        tokio::spawn(traffic(guarded.ann.clone())),
        tokio::spawn(traffic(guarded.ann.clone())),
    );
    one.await.unwrap();
    other.await.unwrap();
    changes.await.unwrap();
    assert!(
        guarded
            .server
            .backend
            .proposals
            .load(std::sync::atomic::Ordering::Relaxed)
            > 300
    );
}

/// Passwords are hashed on dedicated threads, so reads and writes are served while many logins are queued.
#[tokio::test]
async fn logins_do_not_block_other_requests() {
    let mut costly = config();
    costly.auth.bcrypt_cost = 9;
    let guarded = AuthFixture::with(costly).await;
    let logins: Vec<_> = (0..8)
        .map(|number| {
            let nobody = guarded.nobody.clone();
            tokio::spawn(async move {
                let name = if number % 2 == 0 { "ann" } else { "nobody" };
                nobody.login(name, "a").await.is_ok()
            })
        })
        .collect();
    // The test, the server and the logins share one thread; it serves these requests although hashing has begun.
    let mut answered = 0;
    while !logins.iter().all(|login| login.is_finished()) {
        guarded.ann.put("a").await.unwrap();
        answered += 1;
    }
    assert!(answered > 20, "only {answered} writes during 8 logins");
    for (number, login) in logins.into_iter().enumerate() {
        assert_eq!(login.await.unwrap(), number % 2 == 0);
    }
}

#[tokio::test]
async fn secret_rotation_invalidates_tokens_and_keeps_auth_enabled() {
    let AuthFixture {
        server: _scene,
        nobody,
        mut root,
        mut ann,
    } = AuthFixture::new().await;
    let name = "almadia-token-secret";
    let add = pb::AuthUserAddRequest {
        name: name.into(),
        ..Default::default()
    };
    is_refused(ann.call::<()>("Auth/UserAdd", &add).await, DENIED);
    for _ in 0..2 {
        root.user_add(name, "chosen").await;
        is_refused(ann.get("a").await, BAD_TOKEN);
        is_refused(root.get("a").await, BAD_TOKEN);
        is_refused(nobody.get("a").await, NO_USER);
        assert!(nobody.login(name, "chosen").await.is_err());
        root = nobody.login("root", "r").await.unwrap();
        ann = nobody.login("ann", "a").await.unwrap();
        ann.get("a").await.unwrap();
    }
    let delete = pb::AuthUserDeleteRequest { name: name.into() };
    let deleted = root.call::<()>("Auth/UserDelete", &delete).await;
    assert_eq!(deleted.unwrap_err().0, Code::FailedPrecondition);
}

#[tokio::test]
async fn repeated_wrong_password_does_not_lock_out_its_address() {
    let mut config = config();
    config.auth.failed_logins_max = 3;
    let AuthFixture {
        server: _scene,
        nobody,
        root,
        ..
    } = AuthFixture::with(config).await;
    let stale = futures_util::future::join_all((0..50).map(|_| nobody.login("ann", "stale"))).await;
    assert!(stale.iter().all(Result::is_err));
    nobody.login("ann", "a").await.unwrap();
    nobody.login("root", "r").await.unwrap();

    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "stale".into(),
        ..Default::default()
    };
    root.change::<()>("UserChangePassword", change).await;
    nobody.login("ann", "stale").await.unwrap();
}
