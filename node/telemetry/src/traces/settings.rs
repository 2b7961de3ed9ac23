//! Where traces go and how: `--otlp-endpoint`, and the variables of OpenTelemetry's specification.
//!
//! A variable for traces wins over the one for all signals. An empty variable counts as not set. So does one that cannot be
//! used, with a warning: these variables are often set for a whole cluster, and must not end its registry. Values that may be
//! secrets are never repeated.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::Sampler;
use rustls::ClientConfig;
use trow_api_spec::text::decode;
use url::Url;

use super::tls;

/// How long a batch may take, by default, as in the specification.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time that can be set.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// Added to an address that is for all signals.
const PATH: &str = "/v1/traces";

/// How spans are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Http,
}

/// Where spans are sent and how.
#[derive(Debug)]
pub struct Settings {
    /// The collector. Over HTTP spans are posted to this very URL.
    pub(super) url: Url,
    /// The protocols to try, in this order: both, unless one is set.
    pub(super) protocols: Vec<Protocol>,
    pub(super) headers: HeaderMap,
    pub(super) timeout: Duration,
    /// For https.
    pub(super) tls: Option<ClientConfig>,
    pub(super) sampler: Sampler,
    pub(super) resource: Resource,
}

/// A variable that is not used.
#[derive(Debug, PartialEq, Eq)]
pub struct Unusable {
    pub(super) variable: String,
    pub(super) why: String,
}

impl Unusable {
    /// A problem with the collector, however it was named.
    pub(super) fn collector(why: impl Display) -> Unusable {
        Unusable { variable: "OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(), why: why.to_string() }
    }
}

/// The configuration of traces.
#[derive(Debug, Default)]
pub struct TraceConfig {
    /// `None` without a collector.
    pub settings: Option<Settings>,
    /// Variables to warn about.
    pub unusable: Vec<Unusable>,
}

/// Reads the address in `--otlp-endpoint`.
///
/// # Errors
/// It is no address.
pub fn parse_endpoint(text: &str) -> Result<Url, String> {
    let url = text.contains("://").then(|| endpoint(text, "http").ok()).flatten();
    url.ok_or_else(|| format!("expected a URL such as http://127.0.0.1:4317, not {text:?}"))
}

/// Reads the configuration. `flag` is the value of `--otlp-endpoint`; an empty one turns traces off.
///
/// # Errors
/// `flag` is no address.
pub(super) fn read(
    flag: Option<&str>,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<TraceConfig, String> {
    let mut reader = Reader { variable, unusable: Vec::new() };
    let settings = reader.settings(flag)?;
    Ok(TraceConfig { settings, unusable: reader.unusable })
}

struct Reader<'a> {
    variable: &'a dyn Fn(&str) -> Option<String>,
    unusable: Vec<Unusable>,
}

impl Reader<'_> {
    fn settings(&mut self, flag: Option<&str>) -> Result<Option<Settings>, String> {
        if flag == Some("") || self.one("OTEL_SDK_DISABLED", boolean) == Some(true) {
            return Ok(None);
        }
        if flag.is_none() && self.one("OTEL_TRACES_EXPORTER", exporter) == Some(false) {
            return Ok(None);
        }
        let Some((url, protocols)) = self.collector(flag)? else { return Ok(None) };
        self.one("OTEL_EXPORTER_OTLP_COMPRESSION", compression);
        let timeout = self.for_traces("TIMEOUT", milliseconds).unwrap_or(TIMEOUT);
        let headers = self.for_traces("HEADERS", headers).unwrap_or_default();
        let tls = if url.scheme() == "https" { self.tls() } else { None };
        if url.scheme() == "https" && tls.is_none() {
            return Ok(None);
        }
        let (sampler, resource) = (self.sampler(), self.resource());
        Ok(Some(Settings { url, protocols, headers, timeout, tls, sampler, resource }))
    }

    /// The collector's address, and the protocols to try.
    fn collector(&mut self, flag: Option<&str>) -> Result<Option<(Url, Vec<Protocol>)>, String> {
        if let Some(flag) = flag {
            let url = parse_endpoint(flag)?;
            // Ignore the protocol variable: it may be meant for another collector, the one that other
            // programs use.
            let protocols = protocols(&url, None);
            let is_whole = url.path().ends_with(PATH);
            return Ok(Some((if is_whole { url } else { below(&url) }, protocols)));
        }
        let scheme = match self.for_traces("INSECURE", boolean) {
            Some(true) => "http",
            _ => "https",
        };
        let whole = self.one("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", |text| endpoint(text, scheme));
        let (url, is_whole) = match whole {
            Some(url) => (url, true),
            None => match self.one("OTEL_EXPORTER_OTLP_ENDPOINT", |text| endpoint(text, scheme)) {
                Some(url) => (url, false),
                None => return Ok(None),
            },
        };
        let protocols = protocols(&url, self.for_traces("PROTOCOL", protocol));
        Ok(Some((if is_whole { url } else { below(&url) }, protocols)))
    }

    fn tls(&mut self) -> Option<ClientConfig> {
        let file = |text: &str| tls::certificates(Path::new(text));
        let authorities = self.for_traces("CERTIFICATE", file);
        let mut config = match tls::client(authorities) {
            Ok(config) => config,
            Err(why) => {
                self.unusable.push(Unusable { variable: "OTEL_EXPORTER_OTLP_CERTIFICATE".to_owned(), why });
                return None;
            }
        };
        if let Some(chain) = self.for_traces("CLIENT_CERTIFICATE", file) {
            let identity = |text: &str| tls::identity(chain.clone(), Path::new(text));
            if let Some(identity) = self.for_traces("CLIENT_KEY", identity) {
                config.client_auth_cert_resolver = identity;
            }
        }
        Some(config)
    }

    fn sampler(&mut self) -> Sampler {
        let named = self.one("OTEL_TRACES_SAMPLER", |text| {
            let name = text.to_ascii_lowercase();
            let (by_parent, name) = match name.strip_prefix("parentbased_") {
                Some(name) => (true, name),
                None => (false, &*name),
            };
            match name {
                "always_on" | "always_off" | "traceidratio" => Ok((by_parent, name.to_owned())),
                _ => Err(format!("unknown sampler {text:?}")),
            }
        });
        let (by_parent, name) = named.unwrap_or_else(|| (true, "always_on".to_owned()));
        let root = match &*name {
            "always_off" => Sampler::AlwaysOff,
            "traceidratio" => {
                let share = self.one("OTEL_TRACES_SAMPLER_ARG", |text| {
                    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
                    share.ok_or_else(|| format!("expected a number from 0 to 1, not {text:?}"))
                });
                Sampler::TraceIdRatioBased(share.unwrap_or(1.0))
            }
            _ => Sampler::AlwaysOn,
        };
        if by_parent { Sampler::ParentBased(Box::new(root)) } else { root }
    }

    fn resource(&mut self) -> Resource {
        let attributes = self.one("OTEL_RESOURCE_ATTRIBUTES", pairs).unwrap_or_default();
        let named =
            attributes.iter().rev().find(|(key, _)| key == "service.name").map(|(_, name)| name.clone());
        let service = self.one("OTEL_SERVICE_NAME", |text| Ok(text.to_owned())).or(named);
        let attributes = attributes.into_iter().map(|(key, value)| KeyValue::new(key, value));
        let resource = Resource::builder().with_attributes(attributes);
        resource.with_service_name(service.unwrap_or_else(|| "trow".to_owned())).build()
    }

    /// The value of one variable.
    fn one<T>(&mut self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let text = (self.variable)(name)?;
        let text = text.trim();
        if text.is_empty() {
            return None;
        }
        let parsed = parse(text);
        parsed.map_err(|why| self.unusable.push(Unusable { variable: name.to_owned(), why })).ok()
    }

    /// The value of the variable for traces, else of the one for all signals.
    fn for_traces<T>(&mut self, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let for_traces = self.one(&format!("OTEL_EXPORTER_OTLP_TRACES_{key}"), &parse);
        for_traces.or_else(|| self.one(&format!("OTEL_EXPORTER_OTLP_{key}"), &parse))
    }
}

fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err(format!("expected true or false, not {text:?}")),
    }
}

/// Whether spans are exported to a collector.
fn exporter(text: &str) -> Result<bool, String> {
    let names: Vec<String> = text.split(',').map(|name| name.trim().to_ascii_lowercase()).collect();
    match names.as_slice() {
        names if names.iter().any(|name| name == "otlp") => Ok(true),
        [none] if none == "none" => Ok(false),
        _ => Err(format!("the only supported exporter is otlp, not {text:?}")),
    }
}

fn compression(text: &str) -> Result<(), String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(());
    }
    Err("compression is not supported".to_owned())
}

fn milliseconds(text: &str) -> Result<Duration, String> {
    let number =
        text.parse::<u64>().map_err(|_| format!("expected a number of milliseconds, not {text:?}"))?;
    // 0 means no limit.
    Ok(if number == 0 { TIMEOUT_MAX } else { Duration::from_millis(number).min(TIMEOUT_MAX) })
}

fn protocol(text: &str) -> Result<Protocol, String> {
    match text.to_ascii_lowercase().as_str() {
        "grpc" => Ok(Protocol::Grpc),
        // Collectors accept both encodings, and tell them apart by the content type.
        "http/protobuf" | "http/json" => Ok(Protocol::Http),
        _ => Err(format!("expected grpc or http/protobuf, not {text:?}")),
    }
}

/// The protocols to try. If none is set, the likelier one comes first: gRPC, unless the address looks like one for HTTP.
fn protocols(url: &Url, set: Option<Protocol>) -> Vec<Protocol> {
    let is_http = match url.port() {
        Some(4317) => false,
        Some(4318) => true,
        _ => url.scheme() == "https" || url.path() != "/",
    };
    match set {
        Some(protocol) => vec![protocol],
        None if is_http => vec![Protocol::Http, Protocol::Grpc],
        None => vec![Protocol::Grpc, Protocol::Http],
    }
}

/// Reads an address. One without a scheme gets `scheme`.
fn endpoint(text: &str, scheme: &str) -> Result<Url, String> {
    let whole = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    let url =
        Url::parse(&whole).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
    // The text is not repeated, because it may have a password.
    url.ok_or_else(|| {
        "expected an address such as http://127.0.0.1:4317 or https://collector:4318".to_owned()
    })
}

/// The URL for traces, given the base URL for all signals.
fn below(url: &Url) -> Url {
    let mut whole = url.clone();
    whole.set_path(&format!("{}{PATH}", url.path().trim_end_matches('/')));
    whole
}

fn headers(text: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (at, (name, value)) in pairs(text)?.into_iter().enumerate() {
        let wrong =
            |what: &dyn Display| format!("the {what} of header {} contains invalid characters", at + 1);
        let name = HeaderName::try_from(name).map_err(|_| wrong(&"name"))?;
        let mut value = HeaderValue::try_from(value).map_err(|_| wrong(&"value"))?;
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

/// Reads `key=value,key=value` with percent-encoding, as in W3C's `baggage`.
fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let pair = |entry: &str| {
        let (key, value) = entry.split_once('=')?;
        let (key, value) = (decode(key.trim())?.into_owned(), decode(value.trim())?.into_owned());
        (!key.is_empty()).then_some((key, value))
    };
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).enumerate();
    let all = entries.map(|(at, entry)| {
        pair(entry).ok_or_else(|| format!("entry {} must have the form <key>=<value>", at + 1))
    });
    all.collect()
}

#[cfg(test)]
mod tests;
