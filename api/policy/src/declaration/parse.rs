//! Parses one file of a declaration, and merges it into the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_api_spec::UpstreamImage;
use trow_raft_types::clock;
use trow_raft_types::limits::PINS_MAX;

use super::name::robot_name;
use super::{Declaration, DeclaredPolicy, DeclaredRobot, PolicyName, RootContent, SecretLocation};
use crate::access::is_valid_name;
use crate::access::robot::{DEFAULT_OVERLAP, GROUPS_MAX, is_secret};
use crate::image_policy::check_name;
use crate::signature::sigstore::TrustRoot;
use crate::yaml::reader::{FieldValue, Fields, Reader};
use crate::yaml::{self, Syntax, Value};

pub(super) const TOP: &[&str] = &["version", "source", "policies", "robots"];
pub(super) const POLICIES: &[&str] =
    &["access", "image", "retention", "replication", "holdReplication", "trustRoots", "pins", "confirm"];
pub(super) const ROBOT: &[&str] =
    &["name", "groups", "expires", "overlap", "secretFile", "existingSecret", "secretKey"];
pub(super) const ROOT: &[&str] = &["name", "file", "json"];
pub(super) const CONFIRM: &[&str] = &["lockout", "adopt", "revive"];

pub(super) const NAME: &str = "the name must be at most 64 lower-case letters, digits, '.', '_' and '-'";
const EMPTY: &str = "is empty: set a value or omit the field";
const TWICE: &str = "is declared twice";
/// The maximum number of robot accounts. The leader reads the Secret of each one periodically.
const ROBOTS_MAX: usize = 1000;
const OVERLAP_MAX: Duration = Duration::from_secs(100 * 366 * 24 * 3600);
/// The key of a `kubernetes.io/basic-auth` Secret.
const DEFAULT_SECRET_KEY: &str = "password";

/// Adds a file to the declaration, and returns its errors.
pub(super) fn file(into: &mut Declaration, name: &str, text: &str) -> Vec<String> {
    let in_file = |error: &dyn std::fmt::Display| format!("{name}: {error}");
    let root = match yaml::parse_document(text, Syntax::Relaxed) {
        Ok(root) if matches!(root.value, Value::Null) => return vec![in_file(&"the file is empty")],
        Ok(root) => root,
        Err(errors) => return errors.iter().map(|error| in_file(error)).collect(),
    };
    if let Some(policy) = PolicyName::of_file(name) {
        return add_policy(into, policy, DeclaredPolicy::of_file(name, text));
    }
    let (mut r, mut errors) = (Reader::new(Syntax::Relaxed), Vec::new());
    if let Some(top) = r.fields(&FieldValue::new("", &root), TOP) {
        r.version(&top);
        if !["source", "policies", "robots"].iter().any(|key| top.has(key)) {
            let why = "the file declares nothing: add `policies` or `robots`. A file with only a policy must be named \
                       access.yaml, image.yaml, retention.yaml or replication.yaml";
            r.error("", top.at, why);
        }
        source(&mut r, &top, &mut into.source);
        list(&mut r, &top, "robots", &mut into.robots, robot);
        if let Some(fields) =
            r.not_empty(&top, "policies", EMPTY).and_then(|place| r.fields(&place, POLICIES))
        {
            errors = policies(&mut r, &fields, (name, text), into);
        }
    }
    let own = r.finish(()).err().unwrap_or_default();
    own.iter().map(|error| in_file(error)).chain(errors).collect()
}

fn add_policy(into: &mut Declaration, name: PolicyName, mut policy: DeclaredPolicy) -> Vec<String> {
    let invalid = policy.validate(name).err().unwrap_or_default();
    let mut errors: Vec<String> = invalid.iter().map(|error| policy.describe_error(error)).collect();
    if into.policies.contains_key(&name) {
        errors.push(policy.describe(&format!("the {name} policy {TWICE}")));
    }
    into.policies.insert(name, policy);
    errors
}

fn source(r: &mut Reader, top: &Fields<'_>, source: &mut String) -> Option<()> {
    let place = r.not_empty(top, "source", EMPTY)?;
    match r.text(&place)? {
        name if !is_valid_name(name) => r.error(&place.field, place.node.at, NAME),
        name if source.is_empty() || source == name => *source = name.to_owned(),
        _ => r.error(
            &place.field,
            place.node.at,
            format!("differs from {source}, which --source or another file sets"),
        ),
    }
    Some(())
}

/// Reads the fields of `policies`. Returns the errors in the policies themselves.
fn policies(
    r: &mut Reader,
    fields: &Fields<'_>,
    (file, text): (&str, &str),
    into: &mut Declaration,
) -> Vec<String> {
    let mut errors = Vec::new();
    for name in PolicyName::ALL {
        let Some(field) = fields.entries.iter().find(|field| field.key == name.as_str()) else { continue };
        match DeclaredPolicy::of_field(file, text, field) {
            Ok(policy) => errors.extend(add_policy(into, name, policy)),
            Err(why) => r.error(&fields.path_of(&field.key), field.at, why),
        }
    }
    into.holds_replication |= r.flag(fields.get("holdReplication")).unwrap_or_default();
    list(r, fields, "trustRoots", &mut into.trust_roots, trust_root);
    list(r, fields, "pins", &mut into.pins, pin);
    if let Some(confirm) = fields.get("confirm").and_then(|place| r.fields(&place, CONFIRM)) {
        if let Some(place) = confirm.get("lockout")
            && std::mem::replace(&mut into.confirmed_lockout, r.parsed(&place)).is_some()
        {
            r.error(&place.field, place.node.at, TWICE);
        }
        into.adopted.extend(r.items(confirm.get("adopt"), |r, place| r.parsed(&place)));
        into.revived.extend(r.items(confirm.get("revive"), |r, place| r.text(&place).map(str::to_owned)));
    }
    errors
}

/// Adds the items of a list to `all`. A field without a value is an error, because it may be a truncated file.
fn list<T: Default>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    all: &mut Option<T>,
    read: fn(&mut Reader, &FieldValue<'_>, &mut T) -> Option<()>,
) {
    let Some(field) = fields.entries.iter().find(|field| field.key == key) else { return };
    if !matches!(field.node.value, Value::List(_)) {
        let why = format!("found {}, expected a list: write [] for none", field.node.value.kind());
        return r.error(&fields.path_of(key), field.at, why);
    }
    let all = all.get_or_insert_default();
    r.items(fields.get(key), |r, place| read(r, &place, all));
}

/// Reads an optional string with `parse`, whose error is reported.
fn parsed<T>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    parse: fn(&str) -> Result<T, String>,
) -> Option<T> {
    let place = r.not_empty(fields, key, EMPTY)?;
    let text = r.text(&place)?;
    let parsed = if text.trim().is_empty() { Err(EMPTY.to_owned()) } else { parse(text) };
    parsed.map_err(|why| r.error(&place.field, place.node.at, why)).ok()
}

fn robot(r: &mut Reader, place: &FieldValue<'_>, all: &mut BTreeMap<String, DeclaredRobot>) -> Option<()> {
    let fields = r.fields(place, ROBOT)?;
    r.require(&fields, "name", "specify the account's name");
    r.require(&fields, "expires", "specify a date such as 2027-12-31, or never");
    let name = parsed(r, &fields, "name", |text| robot_name(text).ok_or_else(|| NAME.to_owned()));
    let (expires_at, secret) = (parsed(r, &fields, "expires", expiry), secret_location(r, &fields));
    let overlap = parsed(r, &fields, "overlap", overlap).unwrap_or(DEFAULT_OVERLAP);
    let groups = BTreeSet::from_iter(r.items(fields.get("groups"), |r, place| {
        let name = r.text(&place)?;
        if !is_valid_name(name) {
            r.error(&place.field, place.node.at, format!("{NAME}, without the group: prefix"));
        }
        Some(name.to_owned())
    }));
    if groups.len() > GROUPS_MAX {
        r.error(
            &fields.path_of("groups"),
            fields.at,
            format!("must not have more than {GROUPS_MAX} entries"),
        );
    }
    let robot =
        DeclaredRobot { groups: Vec::from_iter(groups), expires_at: expires_at?, overlap, secret: secret? };
    if all.insert(name?, robot).is_some() {
        r.error(&place.field, fields.at, format!("this robot account {TWICE}"));
    } else if all.len() == ROBOTS_MAX + 1 {
        r.error(&place.field, fields.at, format!("at most {ROBOTS_MAX} robot accounts can be declared"));
    }
    Some(())
}

fn expiry(text: &str) -> Result<Option<u64>, String> {
    if text == "never" {
        return Ok(None);
    }
    let time = if text.contains('T') { text.to_owned() } else { format!("{text}T00:00:00Z") };
    // The earliest times mean that a secret is disabled.
    let time = humantime::parse_rfc3339(&time).ok().map(clock::millis).filter(|time| *time > 1);
    let why = "expected a date such as 2027-12-31, a UTC time such as 2027-12-31T12:00:00Z, or never";
    time.map(Some).ok_or_else(|| why.to_owned())
}

fn overlap(text: &str) -> Result<Duration, String> {
    let overlap = crate::duration::parse_period(text).map_err(|why| why.to_string())?;
    (overlap <= OVERLAP_MAX).then_some(overlap).ok_or_else(|| "must not exceed 100 years".to_owned())
}

fn secret_location(r: &mut Reader, fields: &Fields<'_>) -> Option<SecretLocation> {
    match ["secretFile", "existingSecret", "secretKey"].map(|key| fields.has(key)) {
        [true, false, false] => parsed(r, fields, "secretFile", reference).map(SecretLocation::File),
        [false, true, _] => {
            let key =
                parsed(r, fields, "secretKey", reference).unwrap_or_else(|| DEFAULT_SECRET_KEY.to_owned());
            let name = parsed(r, fields, "existingSecret", |text| {
                let is_name =
                    text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-.".contains(&b));
                let is_name = is_name && text.len() <= 253 && !text.starts_with('.');
                reference(text).and_then(|name| {
                    is_name.then_some(name).ok_or_else(|| "expected the name of a Secret".to_owned())
                })
            })?;
            Some(SecretLocation::Kubernetes { name, key })
        }
        _ => {
            let why = "needs either `secretFile`, or `existingSecret` with an optional `secretKey`";
            r.error(fields.path_of("").trim_end_matches('.'), fields.at, why);
            None
        }
    }
}

/// Reads the location of a secret, which later messages repeat. It must therefore not be the secret itself.
fn reference(text: &str) -> Result<String, String> {
    match text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').any(is_secret) {
        true => Err(
            "this is a secret, which must not be in a declaration: generate a new one, and name its location"
                .to_owned(),
        ),
        false => Ok(text.to_owned()),
    }
}

fn trust_root(r: &mut Reader, place: &FieldValue<'_>, all: &mut BTreeMap<String, RootContent>) -> Option<()> {
    let fields = r.fields(place, ROOT)?;
    r.require(&fields, "name", "specify the name that `trustRoot` refers to");
    if fields.has("file") == fields.has("json") {
        r.error(&place.field, fields.at, "needs either `file` or `json`");
    }
    let name = parsed(r, &fields, "name", |text| check_name(text).map(|()| text.to_owned()));
    let json = parsed(r, &fields, "json", |text| {
        let json = super::normalized(text);
        TrustRoot::parse(&json).map(|_| RootContent::Json(json))
    });
    let content = parsed(r, &fields, "file", |text| Ok(RootContent::File(text.to_owned()))).or(json);
    if all.insert(name?, content?).is_some() {
        r.error(&place.field, fields.at, format!("this trust root {TWICE}"));
    }
    Some(())
}

fn pin(r: &mut Reader, place: &FieldValue<'_>, all: &mut BTreeSet<UpstreamImage>) -> Option<()> {
    if all.insert(r.parsed(place)?) && all.len() as u64 == PINS_MAX + 1 {
        r.error(&place.field, place.node.at, format!("at most {PINS_MAX} images can be pinned"));
    }
    Some(())
}
