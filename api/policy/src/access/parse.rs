//! Parses the access policy. An empty field is an error, because it would appear to grant or protect something.

mod login;

use super::pattern::RepoPattern;
use super::principal::Principal;
use super::{
    AccessPolicy, ClusterPermission, Group, ImmutabilityRule, OidcProvider, Rule, Verb, is_valid_name,
};
use crate::yaml::reader::{FieldValue, Fields, Invalid, Reader};
use crate::yaml::{Field, Node, Syntax, Value};

const EMPTY: &str = "is empty: set a value or omit the field";
const NAME: &str = "the name must be at most 64 lower-case letters, digits, '.', '_' and '-'";
/// The maximum number of OIDC providers. Every node fetches the keys of each one.
const PROVIDERS_MAX: usize = 64;

pub(super) fn document(root: &Node, syntax: Syntax) -> Result<AccessPolicy, Vec<Invalid>> {
    let mut r = Reader::new(syntax);
    let Some(top) =
        r.fields(&FieldValue::new("", root), &["version", "issuers", "groups", "rules", "immutable"])
    else {
        return r.finish(AccessPolicy::default());
    };
    r.version(&top);
    // Track providers by name, so that an invalid one is not reported again at every reference to it.
    let mut known = Vec::new();
    let issuers = named_entries(&mut r, top.get("issuers"), |r, field, place| {
        known.push(field.key.clone());
        if known.len() == PROVIDERS_MAX + 1 {
            r.error(&place.field, field.at, format!("at most {PROVIDERS_MAX} issuers are supported"));
        }
        issuer(r, field, &place)
    });
    known.truncate(PROVIDERS_MAX);
    for (at, issuer) in issuers.iter().enumerate().take(PROVIDERS_MAX) {
        if let Some(first) =
            issuers[..at].iter().find(|it| it.url == issuer.url && it.audience == issuer.audience)
        {
            let (field, at) =
                (format!("issuers.{}", issuer.name), crate::yaml::Position { line: issuer.line, column: 1 });
            r.error(
                &field,
                at,
                format!("is the same as {}, so their tokens cannot be distinguished", first.name),
            );
        }
    }
    let mut document = AccessPolicy {
        groups: named_entries(&mut r, top.get("groups"), |r, field, place| {
            Some(group(r, field, place, &known))
        }),
        rules: r.items(top.get("rules"), |r, place| rule(r, &place, &known)),
        immutable: r.items(top.get("immutable"), |r, place| immutable(r, &place)),
        issuers,
    };
    login::finish(&mut r, &mut document);
    r.finish(document)
}

/// Parses each entry of a mapping whose keys are names.
fn named_entries<T>(
    r: &mut Reader,
    map: Option<FieldValue<'_>>,
    mut read: impl FnMut(&mut Reader, &Field, FieldValue<'_>) -> Option<T>,
) -> Vec<T> {
    let Some(fields) = map.and_then(|map| r.fields(&map, &[])) else { return Vec::new() };
    let one = |field: &&Field| {
        let place = FieldValue { field: fields.path_of(&field.key), node: &field.node };
        if !is_valid_name(&field.key) {
            r.error(&place.field, field.at, NAME);
        }
        read(r, field, place)
    };
    fields.entries.iter().filter_map(one).collect()
}

fn issuer(r: &mut Reader, field: &Field, place: &FieldValue<'_>) -> Option<OidcProvider> {
    if field.key == "group" {
        r.error(&place.field, field.at, "this name is reserved for group:NAME: rename the issuer");
    }
    let fields = r.fields(place, &["url", "kubernetes", "audience", "ca", "keys", "login"])?;
    r.require(&fields, "audience", "specify the audience (aud) of tokens for this registry");
    let is_kubernetes = r.flag(fields.get("kubernetes")).unwrap_or_default();
    let mut text = |key| {
        let place = r.not_empty(&fields, key, EMPTY)?;
        let text = r.text(&place)?;
        if text.trim().is_empty() {
            r.error(&place.field, place.node.at, EMPTY);
        }
        Some(text.to_owned())
    };
    let (url, audience, ca) = (text("url"), text("audience"), text("ca"));
    // Users paste the key set verbatim, and JSON is valid YAML.
    let keys = r.not_empty(&fields, "keys", EMPTY).map(|place| match &place.node.value {
        Value::Text(text) => text.clone(),
        other => other.to_json().to_string(),
    });
    let login = r.not_empty(&fields, "login", EMPTY).and_then(|place| {
        if is_kubernetes {
            r.error(&place.field, place.node.at, "people cannot log in with the Kubernetes provider");
        }
        login::settings(r, &place)
    });
    match (&url, is_kubernetes) {
        (Some(_), true) | (None, false) => {
            r.error(&place.field, field.at, "requires either `url` or `kubernetes: true`")
        }
        (Some(url), _) if (keys.is_none() || login.is_some()) && !is_secure_url(url) => {
            let at = fields.get("url").map_or(field.at, |place| place.node.at);
            r.error(
                &fields.path_of("url"),
                at,
                "expected the provider's iss claim, an https:// URL without a query",
            );
        }
        _ => {}
    }
    Some(OidcProvider {
        name: field.key.clone(),
        url,
        audience: audience?,
        ca,
        keys,
        login,
        line: field.at.line,
    })
}

/// Returns whether keys can safely be fetched from `url`. Without TLS they could be forged, so plain HTTP is
/// allowed only for loopback addresses.
pub(super) fn is_secure_url(url: &str) -> bool {
    let Ok(uri) = url.parse::<http::Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_plain = !host.is_empty() && !url.contains(['?', '#', '@']);
    is_plain && (uri.scheme_str() == Some("https") || uri.scheme_str() == Some("http") && is_loopback)
}

fn group(r: &mut Reader, field: &Field, place: FieldValue<'_>, issuers: &[String]) -> Group {
    let list = Some(place).filter(|place| !matches!(place.node.value, Value::Null));
    let members = r.items(list, |r, place| {
        let member = who(r, &place, issuers)?;
        if member.is_unrestricted()
            || matches!(member, Principal::Group(_) | Principal::Mirror | Principal::ScopedRobots(_))
        {
            r.error(
                &place.field,
                place.node.at,
                format!("{member} cannot be a group member: list it directly in the rule"),
            );
        }
        Some(member)
    });
    Group { name: field.key.clone(), at: field.at, members }
}

fn who(r: &mut Reader, place: &FieldValue<'_>, issuers: &[String]) -> Option<Principal> {
    let who = match &place.node.value {
        // YAML reads `group: dev` as a mapping.
        Value::Mapping(fields)
            if fields.len() == 1 && (fields[0].key == "group" || issuers.contains(&fields[0].key)) =>
        {
            let name = if let Value::Text(name) = &fields[0].node.value { name } else { "NAME" };
            let why =
                format!("remove the space after the colon: write {:?}", format!("{}:{name}", fields[0].key));
            r.error(&place.field, place.node.at, why);
            return None;
        }
        Value::Mapping(_) => claims(r, place)?,
        _ => r.parsed(place)?,
    };
    if let Some(issuer) = who.issuer().filter(|issuer| !issuers.iter().any(|known| known == issuer)) {
        r.error(&place.field, place.node.at, format!("unknown issuer {issuer:?}: add it to `issuers`"));
    }
    Some(who)
}

fn claims(r: &mut Reader, place: &FieldValue<'_>) -> Option<Principal> {
    let fields = r.fields(place, &["issuer", "claims"])?;
    r.require(&fields, "issuer", "specify a name from `issuers`");
    r.require(&fields, "claims", "specify the claims that a token must have");
    let issuer = r.not_empty(&fields, "issuer", EMPTY).and_then(|place| r.text(&place));
    let stated = r.not_empty(&fields, "claims", "is empty, so every token of the issuer would match")?;
    let stated = r.fields(&stated, &[])?;
    let claim = |field: &&Field| {
        let value = match &field.node.value {
            Value::Bool(flag) => flag.to_string(),
            _ => r.text(&FieldValue { field: stated.path_of(&field.key), node: &field.node })?.to_owned(),
        };
        Some((field.key.clone(), value))
    };
    let claims = stated.entries.iter().filter_map(claim).collect();
    Some(Principal::Claims { issuer: issuer?.to_owned(), claims })
}

fn rule(r: &mut Reader, place: &FieldValue<'_>, issuers: &[String]) -> Option<Rule> {
    let fields = r.fields(place, &["who", "can", "repos", "except", "cluster"])?;
    r.require(&fields, "who", "list users, groups, robot accounts or `anyone`");
    if ["can", "repos", "except"].iter().any(|key| fields.has(key)) || !fields.has("cluster") {
        r.require(&fields, "can", "list one or more of pull, create, push, delete and manage");
        r.require(&fields, "repos", "list repositories, or use [\"**\"] for all");
    }
    let rule = Rule {
        name: place.field.clone(),
        line: Some(place.node.at.line),
        who: list(r, &fields, "who", |r, place| who(r, &place, issuers)),
        can: list(r, &fields, "can", |r, place| r.one_of(Some(place), &Verb::ALL)),
        repos: list(r, &fields, "repos", |r, place| r.parsed(&place)),
        except: list(r, &fields, "except", |r, place| r.parsed(&place)),
        cluster: list(r, &fields, "cluster", |r, place| r.one_of(Some(place), &ClusterPermission::ALL)),
    };
    let is_unrestricted = rule.who.iter().any(Principal::is_unrestricted);
    if is_unrestricted && rule.cluster.contains(&ClusterPermission::Admin) {
        r.error(
            &place.field,
            fields.at,
            "would allow anyone to administer the cluster: list specific users or groups",
        );
    }
    if is_unrestricted && rule.cluster.contains(&ClusterPermission::Scan) {
        let why =
            "would allow anyone to pull every image and to forge scan results: list the worker's account";
        r.error(&place.field, fields.at, why);
    }
    if is_unrestricted && rule.cluster.contains(&ClusterPermission::Replicate) {
        let why =
            "would allow anyone to pull every image and to read all accounts: list the secondary's account";
        r.error(&place.field, fields.at, why);
    }
    if is_unrestricted && rule.can.contains(&Verb::Manage) {
        r.error(
            &place.field,
            fields.at,
            "`anyone` cannot manage repositories: list specific users or groups",
        );
    }
    let grants_only_pull = rule.cluster.is_empty() && rule.can.iter().all(|verb| *verb == Verb::Pull);
    if let Some(who) = rule
        .who
        .iter()
        .find(|who| (who.is_scoped_robots() || **who == Principal::Mirror) && !grants_only_pull)
    {
        let why =
            format!("{who} can be granted only `can: [pull]`: move the other permissions to a separate rule");
        r.error(&place.field, fields.at, why);
    }
    if rule.cluster.contains(&ClusterPermission::Admin) && fields.has("repos") {
        r.error(
            &place.field,
            fields.at,
            "admin applies to all repositories and ignores `repos`: move it to a separate rule, or use `can`",
        );
    }
    Some(rule)
}

fn immutable(r: &mut Reader, place: &FieldValue<'_>) -> Option<ImmutabilityRule> {
    let fields = r.fields(place, &["repos", "tags"])?;
    r.require(&fields, "repos", "list repositories, or use [\"**\"] for all");
    r.require(&fields, "tags", "list tags, or use [\"*\"] for all");
    let repos = list(r, &fields, "repos", |r, place| {
        let pattern: RepoPattern = r.parsed(&place)?;
        if pattern.has_user() || pattern.has_namespace() {
            r.error(
                &place.field,
                place.node.at,
                "tag immutability does not depend on the caller: use * for that segment",
            );
        }
        Some(pattern)
    });
    let tags = list(r, &fields, "tags", |r, place| {
        let text = r.text(&place)?;
        if text.replace('*', "x").parse::<trow_raft_types::Tag>().is_err() {
            r.error(&place.field, place.node.at, "expected a tag pattern such as v*");
        }
        Some(text.to_owned())
    });
    Some(ImmutabilityRule { line: place.node.at.line, repos, tags })
}

fn list<T>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    read: impl FnMut(&mut Reader, FieldValue<'_>) -> Option<T>,
) -> Vec<T> {
    let list = r.not_empty(fields, key, EMPTY);
    r.items(list, read)
}
