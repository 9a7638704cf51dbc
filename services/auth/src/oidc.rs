//! Client for OpenID Connect: discovery, the authorization code flow with PKCE, refresh, and the check of ID tokens.
//!
//! **Invariant**: a secret is sent only over TLS or to this host, and is passed to `curl` on its standard input.

use std::time::Duration;

use acp_base::{Failure, to_base64};
use acp_io_command::Command;
use acp_wire_model::{
    provider::{ProviderSpec, is_secure_url},
    resource::Secret,
};
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header, jwk::Jwk};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{app::denied, vault::sha256};

/// Time limit of a request.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Allowed difference between the clocks in seconds.
const LEEWAY_S: u64 = 300;
/// Maximum length of a provider's error text in characters.
const ERROR_CHARS_MAX: usize = 200;

/// Configuration that a provider publishes.
#[derive(Debug, Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// Random values of one sign-in.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) redirect_uri: String,
    pub(crate) state: String,
    pub(crate) nonce: String,
    pub(crate) verifier: String,
}

/// Response of the token endpoint.
#[derive(Debug, Deserialize)]
pub(crate) struct Tokens {
    id_token: Option<Secret>,
    access_token: Option<Secret>,
    pub(crate) refresh_token: Option<Secret>,
}

/// Verified statements of a provider about a user.
#[derive(Debug)]
pub(crate) struct Claims {
    pub(crate) subject: String,
    /// Groups from the ID token and from userinfo, since some providers have them in only one; `None` without the claim.
    pub(crate) groups: Option<Vec<String>>,
    /// All claims.
    pub(crate) all: Value,
}

/// A provider with its configuration.
#[derive(Debug)]
pub(crate) struct Provider<'a> {
    spec: &'a ProviderSpec,
    client_id: &'a str,
    discovery: Discovery,
}

impl<'a> Provider<'a> {
    /// Fetches the configuration of a provider.
    pub(crate) async fn discover(spec: &'a ProviderSpec) -> Result<Self, Failure> {
        let (Some(issuer), Some(client_id)) = (&spec.issuer, &spec.client_id) else {
            return Err(Failure::invalid("it is not an identity provider"));
        };
        let issuer = issuer.trim_end_matches('/');
        let discovery: Discovery = get(&format!("{issuer}/.well-known/openid-configuration"), &[]).await?;
        // Providers differ in the final slash, and operators cannot guess it.
        if discovery.issuer.trim_end_matches('/') != issuer {
            let text = format!("it calls itself {}: use that as the issuer", printable(&discovery.issuer));
            return Err(Failure::precondition(text));
        }
        check_url(&discovery.authorization_endpoint)?;
        Ok(Self { spec, client_id, discovery })
    }

    /// Returns the address at which a browser signs in.
    pub(crate) fn authorization_url(&self, attempt: &Attempt) -> String {
        let supported = &self.discovery.scopes_supported;
        let usual = ["profile", "email", "groups", "offline_access"].into_iter();
        let scopes: Vec<&str> = match self.spec.scopes.is_empty() {
            true => usual.filter(|scope| supported.iter().any(|one| one == scope)).collect(),
            false => self.spec.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid").collect(),
        };
        let query = form(&[
            ("response_type", "code"),
            ("client_id", self.client_id),
            ("redirect_uri", &attempt.redirect_uri),
            ("scope", &[&["openid"], &scopes[..]].concat().join(" ")),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &BASE64URL_NOPAD.encode(&sha256(&attempt.verifier))),
            ("code_challenge_method", "S256"),
        ]);
        let endpoint = &self.discovery.authorization_endpoint;
        format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' })
    }

    /// Redeems an authorization code.
    pub(crate) async fn redeem(&self, attempt: &Attempt, code: &Secret) -> Result<(Tokens, Claims), Failure> {
        let fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code.reveal()),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        let tokens =
            self.tokens(fields).await?.ok_or_else(|| denied("it has refused the authorization code: start again"))?;
        let claims = self.claims(&tokens, Some(&attempt.nonce)).await?;
        Ok((tokens, claims.ok_or_else(|| denied("it has sent no ID token"))?))
    }

    /// Uses a refresh token. Returns `None` if the provider refuses it, for example because the account is closed.
    pub(crate) async fn refresh(&self, token: &Secret) -> Result<Option<Tokens>, Failure> {
        self.tokens(vec![("grant_type", "refresh_token"), ("refresh_token", token.reveal())]).await
    }

    /// Calls the token endpoint. Only `invalid_grant` concerns the user: a wrong client secret closes no account.
    async fn tokens(&self, mut fields: Vec<(&str, &str)>) -> Result<Option<Tokens>, Failure> {
        let methods = &self.discovery.token_endpoint_auth_methods_supported;
        let has_basic = methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let mut options = Vec::new();
        match self.spec.client_secret.as_ref().map(Secret::reveal) {
            Some(secret) if has_basic => {
                let escaped = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                let login = to_base64(format!("{}:{}", escaped(self.client_id), escaped(secret)).as_bytes());
                options.push(("header", format!("Authorization: Basic {login}")));
            }
            Some(secret) => fields.extend([("client_id", self.client_id), ("client_secret", secret)]),
            None => fields.push(("client_id", self.client_id)),
        }
        options.push(("data-raw", form(&fields)));
        let url = &self.discovery.token_endpoint;
        match fetch(url, &options).await? {
            (400..500, body) if body["error"] == "invalid_grant" => Ok(None),
            response => parse(url, response).map(Some),
        }
    }

    /// Returns the claims of the ID token and of userinfo; `None` if there are none, which a refresh allows.
    pub(crate) async fn claims(&self, tokens: &Tokens, nonce: Option<&str>) -> Result<Option<Claims>, Failure> {
        let mut sources = Vec::new();
        match &tokens.id_token {
            Some(token) => sources.push(self.verify(token.reveal(), nonce).await?),
            None if nonce.is_some() => return Ok(None),
            None => {}
        }
        if let (Some(url), Some(token)) = (&self.discovery.userinfo_endpoint, &tokens.access_token) {
            match fetch(url, &[("header", format!("Authorization: Bearer {}", token.reveal()))]).await? {
                // The token is not meant for this endpoint, or the response is not JSON.
                (401 | 403, _) | (200, Value::Null) => {}
                response => sources.push(parse(url, response)?),
            }
        }
        let Some(subject) = sources.first().map(|claims| claims["sub"].as_str().unwrap_or_default().to_owned()) else {
            return Ok(None);
        };
        if subject.is_empty() || sources.iter().any(|claims| claims["sub"] != subject.as_str()) {
            return Err(denied("its ID token and its userinfo do not name the same user"));
        }
        let claim = self.spec.groups_claim.as_deref().unwrap_or("groups");
        let groups =
            sources.iter().filter_map(|claims| groups_in(claims, claim)).reduce(|one, other| [one, other].concat());
        let all = sources.into_iter().rev().filter_map(|claims| claims.as_object().cloned()).flatten().collect();
        Ok(Some(Claims { subject, groups, all: Value::Object(all) }))
    }

    /// Verifies an ID token. The keys are fetched each time, so a rotated key is always known.
    async fn verify(&self, token: &str, nonce: Option<&str>) -> Result<Value, Failure> {
        let invalid = |reason: &dyn std::fmt::Display| denied(format!("its ID token is invalid: {reason}"));
        crate::signatures::install();
        let header = decode_header(token).map_err(|error| invalid(&error))?;
        if matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
            return Err(invalid(&"it is signed with the client secret; select a signing key at the provider"));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.discovery.issuer]);
        validation.set_audience(&[self.client_id]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        (validation.leeway, validation.validate_nbf) = (LEEWAY_S, true);
        let set: Value = get(&self.discovery.jwks_uri, &[]).await?;
        // The set may contain keys of types that cannot be parsed.
        let keys = set["keys"].as_array().into_iter().flatten().filter_map(|key| Jwk::deserialize(key).ok());
        let mut result = Err(invalid(&"the provider does not publish its key"));
        for key in keys.filter(|key| header.kid.is_none() || key.common.key_id == header.kid) {
            let decoded = DecodingKey::from_jwk(&key).and_then(|key| decode::<Value>(token, &key, &validation));
            result = result.or(decoded.map(|token| token.claims).map_err(|error| invalid(&error)));
        }
        let claims = result?;
        if nonce.is_some_and(|nonce| claims["nonce"] != nonce) {
            return Err(invalid(&"its nonce belongs to another sign-in"));
        }
        if claims["azp"].as_str().is_some_and(|party| party != self.client_id) {
            return Err(invalid(&"it was issued to another client"));
        }
        Ok(claims)
    }
}

/// Returns the groups in a claim: a list, a single text, or the keys of an object. The name of a claim can be a URL
/// with dots, or a path.
fn groups_in(claims: &Value, claim: &str) -> Option<Vec<String>> {
    match claims.get(claim).or_else(|| claim.split('.').try_fold(claims, |value, key| value.get(key)))? {
        Value::Array(groups) => Some(groups.iter().filter_map(|group| group.as_str().map(str::to_owned)).collect()),
        Value::String(group) => Some(vec![group.clone()]),
        Value::Object(groups) => Some(groups.keys().cloned().collect()),
        _ => None,
    }
}

fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// Shortens a text of the provider for messages.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|character| !character.is_control()).take(ERROR_CHARS_MAX).collect()
}

fn check_url(url: &str) -> Result<(), Failure> {
    let text = || format!("it names the address {}, which does not use TLS; check its proxy settings", printable(url));
    if is_secure_url(url) { Ok(()) } else { Err(Failure::precondition(text())) }
}

async fn get<T: DeserializeOwned>(url: &str, options: &[(&str, String)]) -> Result<T, Failure> {
    parse(url, fetch(url, options).await?)
}

fn parse<T: DeserializeOwned>(url: &str, (status, body): (u16, Value)) -> Result<T, Failure> {
    if status != 200 {
        let said = ["error", "error_description"].iter().filter_map(|field| body[field].as_str());
        let said: String = said.map(|text| format!(": {}", printable(text))).collect();
        return Err(Failure::precondition(format!("{url} answers with status {status}{said}")));
    }
    // The message of the parser could contain a token.
    T::deserialize(body)
        .map_err(|_error| Failure::precondition(format!("{url} does not answer as OpenID Connect requires")))
}

/// Sends a request with these options of `curl`. Returns the status, and the body; null if that is not JSON.
async fn fetch(url: &str, options: &[(&str, String)]) -> Result<(u16, Value), Failure> {
    check_url(url)?;
    let usual = [("url", url.to_owned()), ("header", "Accept: application/json".to_owned())];
    let mut settings = format!(
        "silent\nshow-error\ngloboff\nmax-time = {}\nwrite-out = \"\\n%{{http_code}}\"\n",
        REQUEST_LIMIT.as_secs()
    );
    for (option, value) in usual.iter().chain(options) {
        let value: String = value.chars().filter(|character| !character.is_control()).collect();
        settings += &format!("{option} = \"{}\"\n", value.replace('\\', "\\\\").replace('"', "\\\""));
    }
    let curl = Command::new("curl").args(["--disable", "--config", "-"]).stdin(settings);
    let output = curl.stdout_bytes_max(RESPONSE_BYTES_MAX).time_limit(REQUEST_LIMIT * 2).run().await;
    let output = output.map_err(|error| Failure::precondition(acp_base::sentence(&error)))?;
    let text = output.text();
    match text.rsplit_once('\n').unwrap_or(("", &text)) {
        (body, status) if output.status.success() => {
            Ok((status.trim().parse().unwrap_or(0), serde_json::from_str(body).unwrap_or_default()))
        }
        _failed => {
            let said = printable(output.stderr.lines().next().unwrap_or_default());
            let hint = if said.contains("(60)") {
                "; add its certificate authority to the hosts of all controllers"
            } else {
                ""
            };
            Err(Failure::precondition(format!("{url} does not answer: {said}{hint}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_are_found_in_the_forms_that_providers_use() {
        let claims =
            json!({"one": "/a b", "realm": {"roles": ["a", 7]}, "https://x.org/groups": ["a"], "keys": {"a": {}}});
        assert_eq!(groups_in(&claims, "one"), Some(vec!["/a b".to_owned()]));
        for claim in ["realm.roles", "https://x.org/groups", "keys"] {
            assert_eq!(groups_in(&claims, claim), Some(vec!["a".to_owned()]), "{claim}");
        }
        assert_eq!(groups_in(&claims, "groups"), None);
    }
}
