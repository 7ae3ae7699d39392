//! What the dry run can tell of a provider without a login: from its discovery document and its keys.

use api::console::v1::OpenId;
use jsonwebtoken::Algorithm;
use serde_json::Value;

use super::freshness::Freshness;
use super::id_token::is_symmetric;
use super::{Provider, es512, texts};

#[derive(Debug, Default)]
pub(in crate::directory) struct Findings {
    /// Logins may fail because of these.
    pub(in crate::directory) risks: Vec<String>,
    pub(in crate::directory) notices: Vec<String>,
}

/// # Errors
/// The provider cannot be asked.
pub(in crate::directory) async fn try_provider(settings: &OpenId) -> anyhow::Result<Findings> {
    let provider = Provider::discover(settings).await?;
    let has_keys = !provider.keys(settings).await?.is_empty();
    judge(&provider.document, has_keys, settings)
}

fn judge(document: &Value, has_keys: bool, settings: &OpenId) -> anyhow::Result<Findings> {
    // Most lists are optional, so one that is missing says nothing.
    let lacks = |list: &str, word: &str| {
        let offered = texts(&document[list]);
        !offered.is_empty() && !offered.contains(&word)
    };
    let freshness = Freshness::of(settings)?;
    let has_secret = !settings.client_secret.is_empty();
    let algorithms = texts(&document["id_token_signing_alg_values_supported"]);
    let can_verify = algorithms
        .iter()
        .any(|&name| match name.parse::<Algorithm>() {
            Ok(algorithm) if is_symmetric(algorithm) => has_secret,
            Ok(_) => has_keys,
            Err(_) => name == es512::NAME && has_keys,
        });
    let mut findings = Findings::default();
    for (is_lacking, what) in [
        (
            lacks("response_types_supported", "code"),
            "the code flow; enable it there",
        ),
        (
            !(can_verify || algorithms.is_empty() && has_keys),
            "a key that this console can verify tokens with; configure it to sign with RS256 or ES256",
        ),
        (
            has_secret
                && lacks(
                    "token_endpoint_auth_methods_supported",
                    "client_secret_basic",
                ),
            "client_secret_basic, which the console uses to send its secret",
        ),
        (
            freshness != Freshness::Off && lacks("prompt_values_supported", "login"),
            "prompt=login; set fresh_login to off",
        ),
        (
            freshness == Freshness::Strict && lacks("claims_supported", "auth_time"),
            "the claim auth_time; set fresh_login to lenient or off",
        ),
    ] {
        if is_lacking {
            findings.risks.push(format!(
                "logins may fail, because the provider lacks {what}"
            ));
        }
    }
    findings.notices.push(freshness.notice().to_owned());
    // Providers leave out of these two lists what their administrators have added.
    for scope in settings.scopes.split_whitespace() {
        if lacks("scopes_supported", scope) {
            findings
                .notices
                .push(format!("the provider does not list the scope {scope}"));
        }
    }
    let claim = &settings.groups_claim;
    if lacks("claims_supported", claim) {
        findings.notices.push(format!(
            "the provider does not list the claim {claim}; unless you have added it there, no user gets a role"
        ));
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(fresh_login: &str) -> OpenId {
        OpenId {
            client_secret: "secret".to_owned(),
            scopes: "profile".to_owned(),
            groups_claim: "groups".to_owned(),
            fresh_login: fresh_login.to_owned(),
            ..OpenId::default()
        }
    }

    #[test]
    fn each_thing_that_a_provider_lacks_is_named() {
        for (list, offered, said) in [
            ("response_types_supported", "token", "the code flow"),
            ("id_token_signing_alg_values_supported", "ES256K", "a key"),
            (
                "token_endpoint_auth_methods_supported",
                "none",
                "client_secret_basic",
            ),
            ("prompt_values_supported", "none", "prompt=login"),
            ("claims_supported", "sub", "auth_time"),
        ] {
            let document = json!({ list: [offered] });
            let risks = judge(&document, true, &settings("")).unwrap().risks;
            assert!(risks.len() == 1 && risks[0].contains(said), "{risks:?}");
        }
        let risks = |has_keys| judge(&json!({}), has_keys, &settings("")).unwrap().risks;
        assert_eq!((risks(true).len(), risks(false).len()), (0, 1));
    }

    #[test]
    fn without_the_demand_for_a_new_login_only_notices_are_left() {
        let document = json!({"claims_supported": ["sub"], "scopes_supported": ["openid"], "prompt_values_supported": ["none"]});
        let findings = judge(&document, true, &settings("off")).unwrap();
        assert!(findings.risks.is_empty(), "{findings:?}");
        let notices = findings.notices.join("\n");
        for said in ["fresh_login is off", "scope profile", "claim groups"] {
            assert!(notices.contains(said), "{notices}");
        }
    }
}
