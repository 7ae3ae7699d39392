//! OpenID Connect: the code flow with PKCE. The browser keeps the verifier, so the console stores nothing between the two steps.

mod es512;
mod freshness;
mod id_token;
pub(super) mod trial;

use anyhow::{Context, ensure};
use api::console::v1::{Guest, OpenId};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use jsonwebtoken::jwk::Jwk;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::{Url, form_urlencoded};
use utoipa::ToSchema;

use self::freshness::{Freshness, Vendor};
use self::id_token::{Expected, keys_in};
use crate::clock::unix_ms;
use crate::crypto::{random, sha256};
use crate::outbound;
use crate::problem::cut;
use crate::text::fill;

pub(super) const NAME: &str = "openid";
const CLOCK_TOLERANCE_S: u64 = 60;
const NAME_CHARS_MAX: usize = 48;
const SUBJECT_DIGITS: usize = 8;
/// Lists the claims that the provider has left out of a token.
const OMITTED_CLAIMS: &str = "_claim_names";

/// The discovery document.
#[derive(Deserialize)]
pub(super) struct Provider {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    jwks_uri: Option<String>,
    /// All of it.
    #[serde(skip)]
    document: Value,
}

/// The start of a login.
#[derive(Serialize, ToSchema)]
pub(super) struct OpenIdStart {
    /// Where the browser goes.
    url: String,
    /// The browser must return with the same value.
    state: String,
    /// The browser keeps this secret, and sends it with the code.
    proof: String,
}

/// Fills in what is left out, and refuses what cannot work.
pub(super) fn complete(settings: &mut OpenId) -> anyhow::Result<()> {
    ensure!(
        is_https(&settings.issuer),
        "issuer must be a URL that starts with https://"
    );
    ensure!(!settings.client_id.is_empty(), "client_id is missing");
    Freshness::of(settings)?;
    if Vendor::of(&settings.issuer) == Vendor::Google {
        // Google tells no groups, so each address is one.
        fill(&mut settings.groups_claim, "email");
        fill(&mut settings.scopes, "email profile");
    }
    fill(&mut settings.groups_claim, "groups");
    fill(&mut settings.scopes, "profile");
    outbound::tls(&settings.ca_pem).map(drop)
}

impl Provider {
    pub(super) async fn discover(settings: &OpenId) -> anyhow::Result<Provider> {
        let issuer = settings.issuer.trim_end_matches('/');
        let request =
            Request::get(format!("{issuer}/.well-known/openid-configuration")).body(Bytes::new())?;
        let document = ask(settings, request).await?;
        let mut provider: Provider =
            serde_json::from_value(document.clone()).context("read the discovery document")?;
        provider.document = document;
        ensure!(
            provider.issuer.trim_end_matches('/') == issuer,
            "the provider reports its issuer as {:?}",
            provider.issuer
        );
        let all_have_tls = [&provider.authorization_endpoint, &provider.token_endpoint]
            .into_iter()
            .chain(&provider.userinfo_endpoint)
            .chain(&provider.jwks_uri)
            .all(|url| is_https(url));
        ensure!(all_have_tls, "the provider names an endpoint without https");
        Ok(provider)
    }

    /// They are fetched for each login, so a provider may change them at any time.
    async fn keys(&self, settings: &OpenId) -> anyhow::Result<Vec<Jwk>> {
        let Some(uri) = &self.jwks_uri else {
            return Ok(Vec::new());
        };
        let request = Request::get(uri).body(Bytes::new())?;
        let set = ask(settings, request)
            .await
            .context("fetch the keys of the provider")?;
        Ok(keys_in(&set))
    }

    pub(super) fn start(&self, settings: &OpenId, own_page: &str) -> anyhow::Result<OpenIdStart> {
        let [state, proof] = [random::<32>(), random()].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
        let mut url = Url::parse_with_params(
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
            ],
        )?;
        if let Some(age_s) = Freshness::of(settings)?.age_s_max() {
            url.query_pairs_mut()
                .append_pair("prompt", "login")
                .append_pair("max_age", &age_s.to_string());
        }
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
        let token = tokens["id_token"]
            .as_str()
            .context("the provider sent no ID token")?;
        let (keys, nonce) = (self.keys(settings).await?, nonce_of(proof));
        let expected = Expected {
            settings,
            issuer: &self.issuer,
            keys: &keys,
            nonce: &nonce,
        };
        let claims = expected.claims_of(token)?;
        Freshness::of(settings)?.check(claims["auth_time"].as_u64(), unix_ms() / 1000)?;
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
        let mut more = ask(
            settings,
            Request::get(endpoint)
                .header(AUTHORIZATION, bearer)
                .body(Bytes::new())?,
        )
        .await?;
        ensure!(
            more["sub"] == claims["sub"],
            "the provider's user info and the ID token describe different users"
        );
        more[OMITTED_CLAIMS] = claims[OMITTED_CLAIMS].clone();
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
        "the provider responded with {} {}",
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

fn guest_of(claims: &Value, settings: &OpenId) -> anyhow::Result<Guest> {
    // Some providers send this claim as text.
    let verified = &claims["email_verified"];
    let is_unverified = verified.as_bool() == Some(false) || verified.as_str() == Some("false");
    ensure!(
        settings.groups_claim != "email" || !is_unverified,
        "the provider has not verified the mail address of this user"
    );
    let name = ["preferred_username", "email", "sub"]
        .iter()
        .find_map(|claim| claims[claim].as_str())
        .context("the provider sent no user name")?;
    let groups: Vec<String> = groups_in(claims, &settings.groups_claim)
        .into_iter()
        .map(str::to_owned)
        .collect();
    ensure!(
        !groups.is_empty() || claims[OMITTED_CLAIMS][&settings.groups_claim].is_null(),
        "the provider omitted this user's groups, as Entra ID does above 200. An administrator must limit the claim to \"Groups assigned to the application\", or use app roles"
    );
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
    fn with_google_a_verified_address_is_the_group() {
        let mut settings = OpenId {
            issuer: "https://accounts.google.com".to_owned(),
            client_id: "us".to_owned(),
            ..OpenId::default()
        };
        complete(&mut settings).unwrap();
        assert_eq!(settings.scopes, "email profile");
        let claims = |is_verified: bool| json!({"sub": "7", "email": "ann@example.com", "email_verified": is_verified});
        assert_eq!(
            guest_of(&claims(true), &settings).unwrap().groups,
            ["ann@example.com"]
        );
        assert!(guest_of(&claims(false), &settings).is_err());
        let as_text = json!({"sub": "7", "email": "ann@example.com", "email_verified": "false"});
        assert!(guest_of(&as_text, &settings).is_err());
    }

    #[test]
    fn omitted_groups_are_reported_unless_roles_are_used() {
        let claims = json!({"sub": "7", "_claim_names": {"groups": "src1"}, "roles": ["admin"]});
        let guest = |claim: &str| {
            guest_of(
                &claims,
                &OpenId {
                    groups_claim: claim.to_owned(),
                    ..OpenId::default()
                },
            )
        };
        assert!(
            guest("groups")
                .unwrap_err()
                .to_string()
                .contains("above 200")
        );
        assert_eq!(guest("roles").unwrap().groups, ["admin"]);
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
