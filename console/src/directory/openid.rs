//! OpenID Connect: the code flow with PKCE. The browser keeps the verifier, so the console stores nothing between the two steps.
//!
//! The ID token comes straight from the provider over TLS, which stands in for the check of its signature (OpenID Connect Core, 3.1.3.7).

use anyhow::{Context, ensure};
use api::console::v1::{Guest, OpenId};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::{Url, form_urlencoded};
use utoipa::ToSchema;

use crate::clock::unix_ms;
use crate::crypto::{random, sha256};
use crate::outbound;
use crate::problem::cut;
use crate::text::fill;

pub(super) const NAME: &str = "openid";
const CLOCK_TOLERANCE_S: u64 = 60;
const LOGIN_AGE_S_MAX: u64 = 120;
const NAME_CHARS_MAX: usize = 48;
const SUBJECT_DIGITS: usize = 8;

/// The discovery document.
#[derive(Deserialize)]
pub(super) struct Provider {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
}

/// The beginning of a login.
#[derive(Serialize, ToSchema)]
pub(super) struct OpenIdStart {
    /// Where the browser goes.
    url: String,
    /// The browser must come back with the same.
    state: String,
    /// The browser keeps this secret, and sends it with the code.
    proof: String,
}

/// Fills in what is left out, and refuses what cannot work.
pub(super) fn complete(settings: &mut OpenId) -> anyhow::Result<()> {
    ensure!(
        is_https(&settings.issuer),
        "issuer must be a URL that begins with https://"
    );
    ensure!(!settings.client_id.is_empty(), "client_id is missing");
    fill(&mut settings.groups_claim, "groups");
    fill(&mut settings.scopes, "profile");
    outbound::tls(&settings.ca_pem).map(drop)
}

impl Provider {
    pub(super) async fn discover(settings: &OpenId) -> anyhow::Result<Provider> {
        let issuer = settings.issuer.trim_end_matches('/');
        let request =
            Request::get(format!("{issuer}/.well-known/openid-configuration")).body(Bytes::new())?;
        let provider: Provider = serde_json::from_value(ask(settings, request).await?)
            .context("read the discovery document")?;
        ensure!(
            provider.issuer.trim_end_matches('/') == issuer,
            "the provider calls itself {:?}",
            provider.issuer
        );
        let all_have_tls = [&provider.authorization_endpoint, &provider.token_endpoint]
            .into_iter()
            .chain(&provider.userinfo_endpoint)
            .all(|url| is_https(url));
        ensure!(all_have_tls, "the provider names an endpoint without https");
        Ok(provider)
    }

    pub(super) fn start(&self, settings: &OpenId, own_page: &str) -> anyhow::Result<OpenIdStart> {
        let [state, proof] = [random::<32>(), random()].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
        let url = Url::parse_with_params(
            &self.authorization_endpoint,
            [
                ("response_type", "code"),
                ("client_id", &settings.client_id),
                ("redirect_uri", own_page),
                ("scope", &format!("openid {}", settings.scopes)),
                ("state", &state),
                ("nonce", &nonce_of(&proof)),
                (
                    "code_challenge",
                    &URL_SAFE_NO_PAD.encode(digest(&SHA256, proof.as_bytes())),
                ),
                ("code_challenge_method", "S256"),
                // A new ticket wakes the right to change, so one click at a deserted desk must not make one.
                ("prompt", "login"),
                ("max_age", &LOGIN_AGE_S_MAX.to_string()),
            ],
        )?;
        Ok(OpenIdStart {
            url: url.into(),
            state,
            proof,
        })
    }

    pub(super) async fn finish(
        &self,
        settings: &OpenId,
        own_page: &str,
        code: &str,
        proof: &str,
    ) -> anyhow::Result<Guest> {
        let tokens = ask(
            settings,
            self.token_request(settings, own_page, code, proof)?,
        )
        .await?;
        let claims = claims_of(&tokens).context("the provider sent no ID token")?;
        check_claims(
            &claims,
            &self.issuer,
            &settings.client_id,
            proof,
            unix_ms() / 1000,
        )?;
        let Some(endpoint) = self
            .userinfo_endpoint
            .as_ref()
            .filter(|_| groups_in(&claims, &settings.groups_claim).is_empty())
        else {
            return guest_of(&claims, settings);
        };
        let bearer = format!(
            "Bearer {}",
            tokens["access_token"].as_str().unwrap_or_default()
        );
        let more = ask(
            settings,
            Request::get(endpoint)
                .header(AUTHORIZATION, bearer)
                .body(Bytes::new())?,
        )
        .await?;
        ensure!(
            more["sub"] == claims["sub"],
            "the provider describes another person than the ID token does"
        );
        guest_of(&more, settings)
    }

    fn token_request(
        &self,
        settings: &OpenId,
        own_page: &str,
        code: &str,
        proof: &str,
    ) -> http::Result<Request<Bytes>> {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs([
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", own_page),
            ("code_verifier", proof),
        ]);
        let mut request = Request::post(&self.token_endpoint)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if settings.client_secret.is_empty() {
            form.append_pair("client_id", &settings.client_id);
        } else {
            let parts = [&settings.client_id, &settings.client_secret]
                .map(|part| form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>());
            request = request.header(
                AUTHORIZATION,
                format!("Basic {}", STANDARD.encode(parts.join(":"))),
            );
        }
        request.body(form.finish().into())
    }
}

async fn ask(settings: &OpenId, request: Request<Bytes>) -> anyhow::Result<Value> {
    let answer = outbound::send(request, &settings.ca_pem).await?;
    let json: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    ensure!(
        answer.status().is_success(),
        "the provider answers {} {}",
        answer.status(),
        json["error"].as_str().unwrap_or_default()
    );
    Ok(json)
}

fn is_https(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.scheme() == "https")
}

/// Ties the ID token to the browser, also with a provider that ignores PKCE.
fn nonce_of(proof: &str) -> String {
    sha256(format!("nonce {proof}").as_bytes())
}

fn claims_of(tokens: &Value) -> Option<Value> {
    let payload = tokens["id_token"].as_str()?.split('.').nth(1)?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

fn check_claims(
    claims: &Value,
    issuer: &str,
    client: &str,
    proof: &str,
    now_s: u64,
) -> anyhow::Result<()> {
    ensure!(
        claims["iss"] == issuer && claims["sub"].is_string(),
        "the ID token is from another issuer, or names nobody"
    );
    let is_ours = texts(&claims["aud"]).contains(&client)
        && claims.get("azp").is_none_or(|party| party == client);
    ensure!(is_ours, "the ID token is for another client");
    ensure!(
        claims["nonce"] == nonce_of(proof),
        "the ID token belongs to another login"
    );
    ensure!(
        claims["exp"].as_u64() > Some(now_s.saturating_sub(CLOCK_TOLERANCE_S)),
        "the ID token has expired; compare the clocks"
    );
    // Whoever sits at the browser can take `prompt` out of the URL.
    ensure!(
        claims["auth_time"].as_u64()
            > Some(now_s.saturating_sub(LOGIN_AGE_S_MAX + CLOCK_TOLERANCE_S)),
        "the ID token shows no login just now; the provider must send the claim auth_time"
    );
    Ok(())
}

fn guest_of(claims: &Value, settings: &OpenId) -> anyhow::Result<Guest> {
    let name = ["preferred_username", "email", "sub"]
        .iter()
        .find_map(|claim| claims[claim].as_str())
        .context("the provider names nobody")?;
    let groups = groups_in(claims, &settings.groups_claim)
        .into_iter()
        .map(str::to_owned)
        .collect();
    Ok(Guest {
        directory: NAME.to_owned(),
        // People may choose their names there; only the subject is unique.
        name: format!(
            "{} #{:.SUBJECT_DIGITS$}",
            cut(name, NAME_CHARS_MAX),
            sha256(claims["sub"].to_string().as_bytes())
        ),
        groups,
    })
}

/// `claim` is a name, or a path with dots such as `realm_access.roles`.
fn groups_in<'a>(claims: &'a Value, claim: &str) -> Vec<&'a str> {
    texts(
        claims
            .get(claim)
            .unwrap_or_else(|| claim.split('.').fold(claims, |value, name| &value[name])),
    )
}

/// A claim may be one text or a list.
fn texts(value: &Value) -> Vec<&str> {
    let all = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    all.iter().filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_counts_only_for_its_issuer_client_login_and_time() {
        let good = json!({"iss": "https://id", "sub": "7", "aud": ["other", "us"], "nonce": nonce_of("proof"), "exp": 1000, "auth_time": 990});
        let check = |claims: &Value| check_claims(claims, "https://id", "us", "proof", 1000);
        check(&good).unwrap();
        for (claim, wrong) in [
            ("iss", json!("https://other")),
            ("sub", Value::Null),
            ("aud", json!("other")),
            ("azp", json!("other")),
            ("nonce", json!(nonce_of("other"))),
            ("exp", json!(940)),
            ("exp", Value::Null),
            ("auth_time", json!(820)),
            ("auth_time", Value::Null),
        ] {
            let mut claims = good.clone();
            claims[claim] = wrong;
            assert!(check(&claims).is_err(), "{claims}");
        }
    }

    #[test]
    fn groups_are_found_by_name_or_by_path() {
        let claims =
            json!({"https://example.com/role": "one", "realm_access": {"roles": ["two", 3]}});
        assert_eq!(groups_in(&claims, "https://example.com/role"), ["one"]);
        assert_eq!(groups_in(&claims, "realm_access.roles"), ["two"]);
        assert!(groups_in(&claims, "groups").is_empty());
    }
}
