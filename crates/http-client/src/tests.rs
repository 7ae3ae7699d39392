//! Servers and proxies are tasks of the test, on loopback. Only such a proxy could make sense of the name `hooks.invalid`.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use rustls::pki_types::PrivateKeyDer;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::{Connection, Error, Origin, Proxies, Step, Trust, tcp_outward, trusting};

const HELLO: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
const TUNNEL: &str = "HTTP/1.1 200 Connection established\r\n\r\n";
/// `ann:pass word`.
const CREDENTIALS: &str = "proxy-authorization: Basic YW5uOnBhc3Mgd29yZA==\r\n";

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns the head of the request.
async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), answer: &str) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()));
    }
    stream.write_all(answer.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    head
}

async fn respond_once(listener: &TcpListener, answer: &str) -> String {
    respond(&mut listener.accept().await.unwrap().0, answer).await
}

fn certified(name: &str) -> (TlsAcceptor, Trust) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(crate::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key);
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    (acceptor, trusting(roots))
}

fn environment(variables: &[(&str, &str)]) -> Proxies {
    Proxies::from_variables(|wanted| {
        let found = variables.iter().find(|(name, _)| *name == wanted);
        found.map(|(_, value)| (*value).to_owned())
    })
}

fn proxy_at(variable: &str, address: SocketAddr) -> Proxies {
    let url = format!("http://ann:pass%20word@{address}");
    environment(&[(variable, url.as_str())])
}

/// Takes a body as long as that of `HELLO`, and no longer one.
async fn get(url: &str, proxies: &Proxies, trust: Option<Trust>) -> Result<Response<Bytes>, Error> {
    let request = Request::get(url).body(Bytes::new()).unwrap();
    let origin = Origin::of(request.uri()).unwrap();
    let connection = Connection::outward(&origin, proxies, trust).await?;
    connection.send(request).await?.read("hello".len()).await
}

#[tokio::test]
async fn a_proxy_gets_the_whole_url_of_a_plain_request() {
    let (proxy, address) = listen().await;
    let proxies = proxy_at("http_proxy", address);
    let (answer, head) = tokio::join!(
        get("http://hooks.invalid/in?key=1", &proxies, None),
        respond_once(&proxy, HELLO)
    );
    assert_eq!(answer.unwrap().into_body(), "hello");
    assert!(
        head.starts_with("GET http://hooks.invalid/in?key=1 HTTP/1.1\r\n"),
        "{head}"
    );
    assert!(head.contains("host: hooks.invalid\r\n"), "{head}");
    assert!(head.contains(CREDENTIALS), "{head}");
}

#[tokio::test]
async fn in_a_tunnel_the_proxy_sees_no_path_and_the_server_no_password() {
    let (proxy, address) = listen().await;
    let proxies = proxy_at("https_proxy", address);
    let (acceptor, trust) = certified("hooks.invalid");
    let serve = async {
        let mut stream = proxy.accept().await.unwrap().0;
        let outer = respond(&mut stream, TUNNEL).await;
        let mut stream = acceptor.accept(stream).await.unwrap();
        let inner = respond(&mut stream, HELLO).await;
        (outer, inner, stream)
    };
    let (answer, (outer, inner, _open)) = tokio::join!(
        get("https://hooks.invalid/secret", &proxies, Some(trust)),
        serve
    );
    assert_eq!(answer.unwrap().into_body(), "hello");
    assert!(
        outer.starts_with("CONNECT hooks.invalid:443 HTTP/1.1\r\n"),
        "{outer}"
    );
    assert!(
        outer.contains(CREDENTIALS) && !outer.contains("secret"),
        "{outer}"
    );
    assert!(inner.starts_with("GET /secret HTTP/1.1\r\n"), "{inner}");
    assert!(!inner.contains("proxy-authorization"), "{inner}");
}

#[tokio::test]
async fn a_bare_tunnel_carries_what_the_caller_writes() {
    let (proxy, address) = listen().await;
    let proxies = proxy_at("https_proxy", address);
    let serve = async {
        let mut stream = proxy.accept().await.unwrap().0;
        let head = respond(&mut stream, TUNNEL).await;
        (head, stream.read_u8().await.unwrap())
    };
    let call = async {
        let mut stream = tcp_outward("hooks.invalid", 9454, &proxies).await.unwrap();
        stream.write_u8(7).await.unwrap();
    };
    let ((), (head, byte)) = tokio::join!(call, serve);
    assert!(head.starts_with("CONNECT hooks.invalid:9454 "), "{head}");
    assert_eq!(byte, 7);
}

#[tokio::test]
async fn a_tunnel_to_another_server_fails_at_the_certificate() {
    let (proxy, address) = listen().await;
    let proxies = proxy_at("https_proxy", address);
    let (acceptor, trust) = certified("other.invalid");
    let serve = async {
        let mut stream = proxy.accept().await.unwrap().0;
        respond(&mut stream, TUNNEL).await;
        acceptor.accept(stream).await.is_ok()
    };
    let (answer, is_accepted) =
        tokio::join!(get("https://hooks.invalid/", &proxies, Some(trust)), serve);
    assert_eq!(
        answer.unwrap_err().step,
        Step::Tls("hooks.invalid:443".to_owned())
    );
    assert!(!is_accepted);
}

#[tokio::test]
async fn a_proxy_that_cannot_be_used_is_named_without_its_password() {
    let (proxy, address) = listen().await;
    let proxies = proxy_at("https_proxy", address);
    let refusal = "HTTP/1.1 407 No\r\ncontent-length: 0\r\n\r\n";
    let (refused, _) = tokio::join!(
        get("https://hooks.invalid/", &proxies, None),
        respond_once(&proxy, refusal)
    );
    let socks = format!("socks5://ann:pass@word@{address}");
    let proxies = environment(&[("https_proxy", socks.as_str())]);
    let unknown = get("https://hooks.invalid/", &proxies, None).await;
    for (answer, cause) in [
        (
            refused,
            "it responds with 407 Proxy Authentication Required",
        ),
        (unknown, "its URL must start with http://"),
    ] {
        let error = answer.unwrap_err();
        assert_eq!(error.step, Step::Proxy(address.to_string()));
        assert_eq!(error.cause.to_string(), cause);
    }
}

#[test]
fn the_variables_choose_the_proxy() {
    let chosen = |exceptions: &str, url: &str| {
        let proxies = environment(&[
            ("https_proxy", "secure.invalid:1"),
            ("HTTPS_PROXY", "ignored.invalid:1"),
            ("HTTP_PROXY", "http://plain.invalid:1"),
            ("no_proxy", exceptions),
        ]);
        let origin = Origin::of(&url.parse().unwrap()).unwrap();
        let proxy = proxies.for_origin(&origin);
        proxy.map(|proxy| proxy.uri().host().unwrap().to_owned())
    };
    for (exceptions, url, proxy) in [
        ("", "https://a.invalid", Some("secure.invalid")),
        ("", "http://a.invalid", Some("plain.invalid")),
        ("", "http://localhost:8080", None),
        ("", "https://127.0.0.2", None),
        ("", "https://[::1]", None),
        ("b.invalid, a.invalid", "https://id.a.invalid", None),
        ("a.invalid", "https://ba.invalid", Some("secure.invalid")),
        ("192.0.2.0/24", "http://192.0.2.7", None),
        ("*", "https://a.invalid", None),
        ("*", "https://192.0.2.7", None),
        ("*", "https://[2001:db8::7]", None),
    ] {
        assert_eq!(chosen(exceptions, url).as_deref(), proxy, "{url}");
    }
}

#[tokio::test]
async fn nothing_is_followed_repeated_or_read_without_limit() {
    let (server, address) = listen().await;
    let (url, proxies) = (format!("http://{address}/in"), environment(&[]));
    let redirect = format!("HTTP/1.1 307 Go\r\nlocation: {url}\r\ncontent-length: 0\r\n\r\n");
    for (said, expected) in [
        (redirect.as_str(), Ok(307)),
        ("", Err(Step::Send)),
        ("HTTP/1.0 200 OK\r\n\r\nhello!", Err(Step::Read)),
    ] {
        let serve = async {
            respond_once(&server, said).await;
            server.accept().await
        };
        let answer = tokio::select! {
            answer = get(&url, &proxies, None) => answer,
            _ = serve => panic!("a second request after {said:?}"),
        };
        let status = answer.map(|answer| answer.status().as_u16());
        assert_eq!(status.map_err(|error| error.step), expected);
    }
}

#[tokio::test]
async fn a_direct_request_takes_the_address_that_answers_and_keeps_its_host() {
    let (server, address) = listen().await;
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let addresses = [closed.local_addr().unwrap(), address];
    let origin = Origin::new(false, "store.invalid", None);
    let ask = async {
        let request = Request::get("/key").header("host", "as-signed");
        let proxies = Proxies::default();
        let connection = Connection::looked_up(&origin, &proxies, &addresses, None);
        let connection = connection.await.unwrap();
        connection.send(request.body(Bytes::new()).unwrap()).await
    };
    let (answer, head) = tokio::join!(ask, respond_once(&server, HELLO));
    assert!(answer.unwrap().status().is_success());
    assert!(
        head.starts_with("GET /key HTTP/1.1\r\nhost: as-signed\r\n"),
        "{head}"
    );
}
