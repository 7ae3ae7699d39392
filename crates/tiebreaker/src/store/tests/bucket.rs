//! MinIO, directly, behind a bad line and behind a proxy.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chrono::{TimeDelta, Utc};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{serves_as_a_store, store};
use crate::store::web::Call;
use crate::store::{Key, Request};
use crate::testing::{Site, refusal, succeeds, until};
use crate::{Client, Place, Proxies};

const KEY: &str = "access_key_id=sidekick\nsecret_access_key=hush/hush+1\n";
pub(super) const PLAIN: &str = "http://127.0.0.1:9000";
const SHOP: &str = "s3://shops/north/shop-17";

pub(super) fn site() -> Site {
    Site::new(&["minio", "curl"])
}

pub(super) fn start(site: &mut Site, endpoint: &str) -> Place {
    site.run("mkdir data; mount -t tmpfs -o size=64m data data; mkdir data/shops");
    site.start(
        Command::new("minio")
            .args([
                "server",
                "--quiet",
                "--address",
                "127.0.0.1:9000",
                "--certs-dir",
                "certs",
                "data",
            ])
            .envs([
                ("MINIO_ROOT_USER", "sidekick"),
                ("MINIO_ROOT_PASSWORD", "hush/hush+1"),
                ("MINIO_SITE_REGION", "us-east-1"),
                ("MINIO_BROWSER", "off"),
                ("MINIO_UPDATE", "off"),
            ]),
    );
    until("MinIO", || {
        succeeds(&format!(
            "curl -fk --noproxy '*' {endpoint}/minio/health/cluster"
        ))
    });
    place(SHOP, endpoint, &site.private("key", KEY))
}

fn place(location: &str, endpoint: &str, key: &Path) -> Place {
    Place::parse(location, Some(endpoint), None, Some(key)).unwrap()
}

#[tokio::test]
#[ignore = "needs the program minio"]
async fn a_bucket_picks_one_winner() {
    let mut site = site();
    let shop = start(&mut site, PLAIN);
    serves_as_a_store(&shop, &shop).await;
    // Other clusters share the bucket.
    for location in ["s3://shops/north/shop-1", "s3://shops"] {
        let other = store(&place(location, PLAIN, &site.path("key")), "first");
        Client::default().claim(&other, "c2", "mill").await.unwrap();
        assert_eq!(Client::default().read(&other, "1").await.unwrap(), None);
    }
}

#[tokio::test]
#[ignore = "needs the program minio"]
async fn each_trouble_of_a_bucket_has_its_own_sentence() {
    let mut site = site();
    let (client, shop, key) = (
        Client::default(),
        store(&start(&mut site, PLAIN), "first"),
        site.path("key"),
    );
    client.claim(&shop, "c1", "shop").await.unwrap();
    for (location, endpoint, region, words) in [
        ("s3://absent", PLAIN, None, "does not exist: create it"),
        (
            "s3://shops",
            PLAIN,
            Some("attic"),
            "is in the region us-east-1",
        ),
        (
            "s3://shops",
            "http://127.0.0.1:9001",
            None,
            "cannot reach 127.0.0.1:9001",
        ),
        ("s3://shops", "https://127.0.0.1:9000", None, "no TLS"),
    ] {
        let wrong = store(
            &Place::parse(location, Some(endpoint), region, Some(&key)).unwrap(),
            "first",
        );
        refusal(client.claim(&wrong, "c1", "shop").await, words);
        refusal(client.read(&wrong, "1").await, words);
    }
    for (text, words) in [
        (KEY.replace("+1", "+2"), "does not accept the key"),
        (KEY.replace("sidekick", "hush"), "does not accept the key"),
        (
            KEY.replace("sidekick", "hu\u{1}sh"),
            "characters that are not valid in a key",
        ),
        ("hush".to_owned(), "holds no key"),
    ] {
        site.private("key", &text);
        refusal(client.create(&shop, "1", vec![1]).await, words);
    }
    site.private("key", KEY);

    for hours in [-1, 1] {
        let now = Utc::now() + TimeDelta::hours(hours);
        let call = Call::prepare(
            &shop.place,
            &Key::cluster_mark(),
            &Request::Read,
            client.clone(),
            now,
        );
        let reply = call.unwrap().send().await.unwrap();
        refusal(reply.answer(&Request::Read, &shop.place, &key), "its clock");
    }
    site.run("! cat /dev/zero >data/ballast");
    refusal(client.create(&shop, "1", vec![1]).await, "is full");
}

#[tokio::test]
#[ignore = "needs the program minio"]
async fn an_authority_counts_from_when_the_system_trusts_it() {
    let mut site = site();
    site.distrust_all();
    let names = ["localhost", "store.invalid"].map(str::to_owned);
    let own = rcgen::generate_simple_self_signed(names).unwrap();
    site.run("mkdir certs");
    site.private("certs/public.crt", &own.cert.pem());
    site.private("certs/private.key", &own.signing_key.serialize_pem());
    let (client, shop) = (
        Client::default(),
        store(&start(&mut site, "https://localhost:9000"), "first"),
    );
    refusal(client.inspect(&shop, "c1").await, "trusts its authority");
    site.run("cp certs/public.crt /etc/ssl/certs/ca-certificates.crt");
    client.claim(&shop, "c1", "shop").await.unwrap();
    assert!(client.create(&shop, "1", vec![1]).await.unwrap());
    let tunnelled = behind("https_proxy", &format!("ann:hush@{}", proxy().await));
    let far = place(SHOP, "https://store.invalid", &site.path("key"));
    let record = tunnelled.read(&store(&far, "first"), "1").await;
    assert_eq!(record.unwrap(), Some(vec![1]));
    let misnamed = place("s3://shops", "https://127.0.0.1:9000", &site.path("key"));
    refusal(
        client.inspect(&store(&misnamed, "first"), "c1").await,
        "not valid for name",
    );
}

/// Leads `ann:hush` to MinIO, which it alone knows as `store.invalid`. Returns its address.
async fn proxy() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(pass_on(client));
        }
    });
    address
}

async fn pass_on(mut client: TcpStream) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(client.read_u8().await?));
    }
    if !head.contains("proxy-authorization: Basic YW5uOmh1c2g=\r\n") {
        let refused = b"HTTP/1.1 407 No\r\ncontent-length: 0\r\n\r\n";
        return client.write_all(refused).await;
    }
    let mut minio = TcpStream::connect("127.0.0.1:9000").await?;
    if head.starts_with("CONNECT store.invalid:443 ") {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    } else {
        let (method, rest) = head.split_once(" http://store.invalid").unwrap();
        assert!(method != "GET" || rest.contains("cache-control: no-cache"));
        let head = format!("{method} {rest}");
        minio.write_all(head.as_bytes()).await?;
    }
    tokio::io::copy_bidirectional(&mut client, &mut minio).await?;
    Ok(())
}

fn behind(variable: &str, proxy: &str) -> Client {
    let value = |name: &str| (name == variable).then(|| format!("http://{proxy}"));
    Client::new(Proxies::from_variables(value))
}

#[tokio::test]
#[ignore = "needs the program minio"]
async fn a_proxy_leads_to_a_bucket_and_is_named_when_it_does_not() {
    let mut site = site();
    let near = store(&start(&mut site, PLAIN), "first");
    let at = |endpoint: &str| store(&place(SHOP, endpoint, &site.path("key")), "first");
    let (far, proxy) = (at("http://store.invalid"), proxy().await);
    let client = behind("http_proxy", &format!("ann:hush@{proxy}"));
    client.claim(&far, "c1", "shop").await.unwrap();
    assert!(client.create(&far, "1", vec![1]).await.unwrap());
    assert!(!client.create(&far, "1", vec![2]).await.unwrap());
    let record = Client::default().read(&near, "1").await;
    assert_eq!(record.unwrap(), Some(vec![1]));

    for scheme in ["http", "https"] {
        let far = at(&format!("{scheme}://store.invalid"));
        for (proxy, cause) in [
            (proxy.as_str(), "it responds with 407"),
            ("127.0.0.1:9001", "Connection refused"),
        ] {
            let client = behind(&format!("{scheme}_proxy"), &format!("bob:hush@{proxy}"));
            let words = format!("store.invalid through the proxy {proxy}: {cause}");
            refusal(client.inspect(&far, "c1").await, &words);
        }
    }
}

/// Passes each request on at once, and its answer after `delay`, or never. Returns its endpoint.
async fn bad_line(delay: Option<Duration>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut asked, mut back) = client.into_split();
                let (mut answers, mut on) =
                    TcpStream::connect("127.0.0.1:9000").await?.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut asked, &mut on).await });
                let first = answers.read_u8().await?;
                if let Some(delay) = delay {
                    tokio::time::sleep(delay).await;
                    back.write_u8(first).await?;
                    tokio::io::copy(&mut answers, &mut back).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    endpoint
}

#[tokio::test]
#[ignore = "needs the program minio"]
async fn a_late_answer_counts_and_a_lost_one_is_an_error() {
    let mut site = site();
    let (client, shop) = (Client::default(), store(&start(&mut site, PLAIN), "first"));
    client.claim(&shop, "c1", "shop").await.unwrap();
    let over = |line: String| store(&place(SHOP, &line, &site.path("key")), "first");

    let slow = over(bad_line(Some(Duration::from_secs(5))).await);
    assert!(client.create(&slow, "1", vec![1]).await.unwrap());

    let lossy = over(bad_line(None).await);
    refusal(client.create(&lossy, "2", vec![2]).await, "cannot reach");
    assert!(!client.create(&shop, "2", vec![2]).await.unwrap());
}
