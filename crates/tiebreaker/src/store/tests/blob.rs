//! Azurite, Microsoft's emulator of Azure Storage.

use std::process::Command;

use super::{serves_as_a_store, store};
use crate::testing::{Site, refusal, succeeds, until};
use crate::{Client, Place};

const ACCOUNT: &str = "http://127.0.0.1:10000/shops";

/// A SAS of the account, whose key is "key" ("a2V5" in base64).
fn token(permissions: &str, expiry: &str) -> String {
    let signed = format!("shops\\n{permissions}\\nb\\nco\\n\\n{expiry}\\n\\n\\n2019-12-12\\n");
    let script = format!("printf '{signed}' | openssl dgst -sha256 -hmac key -binary | base64");
    let signature = Command::new("sh")
        .args(["-ec", &script])
        .output()
        .unwrap()
        .stdout;
    let signature: String = signature
        .trim_ascii()
        .iter()
        .map(|byte| format!("%{byte:02X}"))
        .collect();
    format!("sv=2019-12-12&ss=b&srt=co&sp={permissions}&se={expiry}&sig={signature}")
}

#[tokio::test]
#[ignore = "needs the program azurite-blob"]
async fn a_container_picks_one_winner_and_names_its_troubles() {
    let mut site = Site::new(&["azurite-blob", "curl", "openssl"]);
    site.start(
        Command::new("azurite-blob")
            .args(["--silent", "--inMemoryPersistence", "--disableTelemetry"])
            .env("AZURITE_ACCOUNTS", "shops:a2V5"),
    );
    let valid = token("rwdc", "2999-01-01");
    let curl = "curl --noproxy '*'";
    until("Azurite", || succeeds(&format!("{curl} {ACCOUNT}")));
    site.run(&format!(
        "{curl} --fail-with-body -X PUT '{ACCOUNT}/votes?restype=container&{valid}'"
    ));
    let key = site.private("key", &valid);
    let place =
        |path: &str| Place::parse(&format!("{ACCOUNT}/{path}"), None, None, Some(&key)).unwrap();
    let (client, shop) = (Client::default(), store(&place("votes/shop-17"), "first"));
    serves_as_a_store(&shop.place, &shop.place).await;

    for saved in [
        format!("?{valid}\r\n"),
        format!("{ACCOUNT}/votes?{valid}"),
        format!("export AZURE_STORAGE_SAS_TOKEN='{valid}'"),
    ] {
        site.private("key", &saved);
        client.inspect(&shop, "c1").await.unwrap();
    }
    refusal(
        client
            .inspect(&store(&place("absent"), "first"), "c1")
            .await,
        "does not exist: create it",
    );
    for (text, words) in [
        (format!("{valid}hush"), "does not accept the key"),
        (token("rwdc", "2020-01-01"), "does not accept the key"),
        (token("r", "2999-01-01"), "denies access"),
        ("secret_access_key=hush".to_owned(), "holds no SAS token"),
    ] {
        site.private("key", &text);
        refusal(client.create(&shop, "2", vec![2]).await, words);
    }
}
