//! Reads `[audit]`, and the event sinks in `[events.NAME]`.

use std::time::Duration;

use trow_api_admin::audit::filter::{self, RepoFilter};
use trow_api_admin::audit::record::kind;
use trow_api_spec::Host;
use trow_audit::AuditSettings;
use trow_audit::events::filter::ImageFilter;
use trow_audit::events::sink::{EventSinkSettings, SecretUrl, read_secret, read_token};
use trow_raft_types::Tag;
use trow_raft_types::limits::EVENT_SINKS_MAX;
use trow_tls::trusted_certificates;

use super::reader::{Reader, format_key};
use super::value::ByteSize;

/// Reads `[audit]`.
pub(super) fn audit_log(r: &mut Reader) -> AuditSettings {
    let settings = AuditSettings {
        pulls: r.or("audit.pulls", true),
        addresses: r.or("audit.addresses", true),
        keep: r.or("audit.keep", Duration::from_secs(90 * 24 * 3600)),
        max_size: r.or("audit.max_size", ByteSize(1 << 30)).0,
        stdout: r.or("audit.stdout", false),
    };
    if settings.keep < Duration::from_secs(60) {
        r.problem("audit.keep", "must be at least 1m, because events are delivered from the audit log");
    }
    if settings.max_size < 1 << 20 {
        r.problem("audit.max_size", "must be at least 1MiB");
    }
    settings
}

/// Reads the event sinks.
pub(super) fn event_sinks(r: &mut Reader) -> Vec<EventSinkSettings> {
    let names = r.tables("events");
    if names.len() > EVENT_SINKS_MAX {
        r.problem("events", format!("at most {EVENT_SINKS_MAX} event sinks are supported"));
    }
    names.into_iter().filter_map(|name| event_sink(r, name)).collect()
}

fn path(name: &str, key: &str) -> [String; 3] {
    ["events", name, key].map(str::to_owned)
}

fn event_sink(r: &mut Reader, name: String) -> Option<EventSinkSettings> {
    let at = |key| path(&name, key);
    if !trow_api_policy::access::is_valid_name(&name) {
        let why = "an event sink name must be at most 64 lower-case letters, digits, '.', '_' and '-'";
        r.problem(format_key(&at("")[..2]), why);
    }
    // The URL may contain a secret, so it is not echoed in the error.
    let url: Option<SecretUrl> = r.at::<String>(&at("url")).and_then(|text| text.parse().ok());
    if url.is_none() {
        r.problem(format_key(&at("url")), "expected the http:// or https:// URL to post events to");
    }
    let mut list = |key, default: &str| {
        let list: Vec<String> = r.at(&at(key)).unwrap_or_else(|| vec![default.to_owned()]);
        if list.is_empty() {
            r.problem(
                format_key(&at(key)),
                format!("is empty, so nothing would be sent: omit it to use {default:?}"),
            );
        }
        list
    };
    let (types, repos) = (list("types", "image.pushed"), list("repos", "**"));
    let types = types.iter().map(|written| filter::expand_types(written, &[kind::CHANGES, &[kind::GAP]]));
    let types = types.collect::<Result<Vec<_>, _>>().map_err(|why| r.problem(format_key(&at("types")), why));
    let repos = repos.into_iter().map(RepoFilter::try_from).collect::<Result<_, _>>();
    let repos = repos.map_err(|why| r.problem(format_key(&at("repos")), why.to_string()));
    let (secret_file, ca_file) = (r.at(&at("secret_file")), r.at(&at("ca_file")));
    let send_secret = r.at(&at("send_secret")).unwrap_or(false);
    let use_proxy = r.at(&at("use_proxy")).unwrap_or(false);
    let proxy = url.as_ref().filter(|_| use_proxy).and_then(|url| r.proxies().for_url(url.expose()));
    let proxy = proxy.map(SecretUrl::from);
    let (images, token_file) = (image_filter(r, &name), r.at(&at("token_file")));
    if token_file.is_some() && url.as_ref().is_some_and(|url| !url.expose().username().is_empty()) {
        r.problem(
            format_key(&at("token_file")),
            "conflicts with the credentials in the URL: remove one of them",
        );
    }
    let origin = r.at::<String>(&at("origin")).and_then(|text| {
        let header = text.parse::<Host>().ok().and_then(|_| text.parse().ok());
        if header.is_none() {
            r.problem(format_key(&at("origin")), "expected a host name such as trow.example.com");
        }
        header
    });
    let (types, repos) = (types.ok()?.concat(), repos.ok()?);
    Some(EventSinkSettings {
        url: url?,
        types,
        repos,
        images,
        token_file,
        origin,
        secret_file,
        send_secret,
        ca_file,
        proxy,
        name,
    })
}

fn image_filter(r: &mut Reader, name: &str) -> ImageFilter {
    let mut list = |key| {
        let list: Option<Vec<String>> = r.at(&path(name, key));
        if list.as_ref().is_some_and(Vec::is_empty) {
            r.problem(
                format_key(&path(name, key)),
                "is empty, so nothing would be sent: omit it to send all",
            );
        }
        list.unwrap_or_default()
    };
    let (tags, media_types, artifact_types) = (list("tags"), list("media_types"), list("artifact_types"));
    if let Some(bad) = tags.iter().find(|tag| tag.replace('*', "x").parse::<Tag>().is_err()) {
        r.problem(format_key(&path(name, "tags")), format!("expected a tag pattern such as v*, not {bad:?}"));
    }
    let skip_attachments = !r.at(&path(name, "attachments")).unwrap_or(true);
    ImageFilter { tags, media_types, artifact_types, skip_attachments }
}

/// Validates the files that the event sinks refer to.
pub(super) fn check(receivers: &[EventSinkSettings], r: &mut Reader) {
    for receiver in receivers {
        let key = |key| format_key(&path(&receiver.name, key));
        match receiver.secret_file.as_deref().map(read_secret) {
            Some(Err(why)) => r.problem(key("secret_file"), why),
            None if receiver.send_secret => r.problem(key("secret_file"), "required with send_secret"),
            _ => {}
        }
        if let Some(Err(why)) = receiver.token_file.as_deref().map(read_token) {
            r.problem(key("token_file"), why);
        }
        if let Some(Err(why)) = receiver.ca_file.as_deref().map(trusted_certificates::read) {
            r.problem(key("ca_file"), why);
        }
    }
}
