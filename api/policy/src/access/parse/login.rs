//! Parses the `login` field of an OIDC provider.

use super::{EMPTY, list};
use crate::access::principal::Principal;
use crate::access::{AccessPolicy, LoginSettings};
use crate::yaml::reader::{FieldValue, Fields, Reader};
use crate::yaml::{Field, Position};

const DEFAULT_SCOPES: [&str; 4] = ["openid", "email", "profile", "offline_access"];
/// The parameters of the authorization request that Trow sets or depends on.
const RESERVED_PARAMS: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

pub(super) fn settings(r: &mut Reader, place: &FieldValue<'_>) -> Option<LoginSettings> {
    let fields = r.fields(place, &["console", "scopes", "username", "userinfo", "params"])?;
    r.require(&fields, "console", "specify the console's URL, such as https://trow.example.com/ui/");
    let console = r.not_empty(&fields, "console", EMPTY).and_then(|place| console(r, &place));
    let username = r.not_empty(&fields, "username", EMPTY).and_then(|place| r.text(&place));
    let (scopes, params) = (scopes(r, &fields), params(r, &fields).unwrap_or_default());
    let userinfo = r.flag(fields.get("userinfo")).unwrap_or_default();
    Some(LoginSettings {
        console: console?,
        scopes,
        username: username.unwrap_or("email").to_owned(),
        userinfo,
        params,
    })
}

/// Checks that only one provider has `login`, and converts its usernames in groups and rules to lowercase.
pub(super) fn finish(r: &mut Reader, policy: &mut AccessPolicy) {
    let mut providers = policy.issuers.iter().filter(|issuer| issuer.login.is_some());
    let Some(first) = providers.next() else { return };
    for other in providers {
        let why = format!("only one provider can have `login`, and {} already does", first.name);
        r.error(&format!("issuers.{}.login", other.name), Position { line: other.line, column: 1 }, why);
    }
    let members = policy.groups.iter_mut().flat_map(|group| &mut group.members);
    for who in members.chain(policy.rules.iter_mut().flat_map(|rule| &mut rule.who)) {
        if let Principal::Subject { issuer, pattern } = who
            && *issuer == first.name
        {
            pattern.make_ascii_lowercase();
        }
    }
}

fn console(r: &mut Reader, place: &FieldValue<'_>) -> Option<String> {
    let text = r.text(place)?.trim_end_matches('/');
    let is_url = text.parse::<http::Uri>().is_ok_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|host| !host.is_empty())
    });
    if !is_url || !text.is_ascii() || text.contains(['?', '#', '@']) || text.ends_with("/callback") {
        let why =
            "expected the console's URL without a query or `callback`, such as https://trow.example.com/ui/";
        r.error(&place.field, place.node.at, why);
    }
    Some(format!("{text}/"))
}

fn scopes(r: &mut Reader, fields: &Fields<'_>) -> Vec<String> {
    let scopes = list(r, fields, "scopes", |r, place| {
        let text = r.text(&place)?;
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            r.error(&place.field, place.node.at, "expected one scope: separate scopes with commas");
        }
        Some(text.to_owned())
    });
    let Some(place) = fields.get("scopes") else { return DEFAULT_SCOPES.map(str::to_owned).to_vec() };
    if !scopes.is_empty() && !scopes.iter().any(|scope| scope == "openid") {
        r.error(&place.field, place.node.at, "must include openid");
    }
    scopes
}

fn params(r: &mut Reader, fields: &Fields<'_>) -> Option<Vec<(String, String)>> {
    let params = r.fields(&fields.get("params")?, &[])?;
    let param = |field: &&Field| {
        let place = FieldValue { field: params.path_of(&field.key), node: &field.node };
        if RESERVED_PARAMS.contains(&field.key.as_str()) {
            r.error(&place.field, field.at, "this parameter cannot be changed: remove it");
        }
        Some((field.key.clone(), r.text(&place)?.to_owned()))
    };
    Some(params.entries.iter().filter_map(param).collect())
}
