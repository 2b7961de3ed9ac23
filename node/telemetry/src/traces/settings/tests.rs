//! Variables as they are set for all programs of a cluster, and what Trow makes of them.

use super::Protocol::{Grpc, Http};
use super::*;

fn config(flag: Option<&str>, variables: &[(&str, &str)]) -> TraceConfig {
    let of = |name: &str| {
        let name = name.strip_prefix("OTEL_").expect("a variable of OpenTelemetry");
        variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    };
    read(flag, &of).unwrap()
}

/// The settings, when every variable can be used.
fn settings(flag: Option<&str>, variables: &[(&str, &str)]) -> Settings {
    let config = config(flag, variables);
    assert_eq!(config.unusable, [], "{variables:?}");
    config.settings.unwrap_or_else(|| panic!("{variables:?} is no collector"))
}

#[test]
fn addresses_are_those_of_the_specification() {
    const ALL: &str = "EXPORTER_OTLP_ENDPOINT";
    const TRACES: &str = "EXPORTER_OTLP_TRACES_ENDPOINT";
    for (variables, url, protocols) in [
        (&[(ALL, "http://collector:4318")][..], "http://collector:4318/v1/traces", &[Http, Grpc][..]),
        (&[(ALL, "http://collector:4317")], "http://collector:4317/v1/traces", &[Grpc, Http]),
        (&[(ALL, "http://collector:4318/mine/")], "http://collector:4318/mine/v1/traces", &[Http, Grpc]),
        (&[(ALL, "https://collector.example.com")], "https://collector.example.com/v1/traces", &[Http, Grpc]),
        (&[(ALL, "https://collector:4317")], "https://collector:4317/v1/traces", &[Grpc, Http]),
        (&[(ALL, "http://collector:9999")], "http://collector:9999/v1/traces", &[Grpc, Http]),
        // One for traces is taken as it is, and wins.
        (&[(TRACES, "http://collector:4318")], "http://collector:4318/", &[Http, Grpc]),
        (&[(ALL, "http://a:1"), (TRACES, "http://b:2/x")], "http://b:2/x", &[Http, Grpc]),
        (&[(ALL, "http://a:4317"), (TRACES, " ")], "http://a:4317/v1/traces", &[Grpc, Http]),
        // Without a scheme, as gRPC has them.
        (&[(ALL, "collector:4317")], "https://collector:4317/v1/traces", &[Grpc, Http]),
        (
            &[(ALL, "collector:4317"), ("EXPORTER_OTLP_INSECURE", "true")],
            "http://collector:4317/v1/traces",
            &[Grpc, Http],
        ),
        (
            &[(ALL, "http://a:4317"), ("EXPORTER_OTLP_PROTOCOL", "http/protobuf")],
            "http://a:4317/v1/traces",
            &[Http],
        ),
        (
            &[(ALL, "http://a:4318"), ("EXPORTER_OTLP_TRACES_PROTOCOL", "GRPC")],
            "http://a:4318/v1/traces",
            &[Grpc],
        ),
        (
            &[(ALL, "http://a:4318"), ("EXPORTER_OTLP_PROTOCOL", "http/json")],
            "http://a:4318/v1/traces",
            &[Http],
        ),
    ] {
        let settings = settings(None, variables);
        assert_eq!((settings.url.as_str(), &*settings.protocols), (url, protocols), "{variables:?}");
        assert_eq!(settings.tls.is_some(), url.starts_with("https:"), "{variables:?}");
    }
}

#[test]
fn the_flag_wins_over_the_variables() {
    let others =
        [("EXPORTER_OTLP_ENDPOINT", "https://all:4318"), ("EXPORTER_OTLP_PROTOCOL", "http/protobuf")];
    for (own, url, first) in [
        ("http://127.0.0.1:4317", "http://127.0.0.1:4317/v1/traces", Grpc),
        ("http://127.0.0.1:4318", "http://127.0.0.1:4318/v1/traces", Http),
        ("http://127.0.0.1:4318/v1/traces", "http://127.0.0.1:4318/v1/traces", Http),
    ] {
        let settings = settings(Some(own), &others);
        assert_eq!((settings.url.as_str(), settings.protocols[0]), (url, first));
        assert_eq!(settings.protocols.len(), 2, "the variable is about the collector of all programs");
    }
    assert!(config(Some(""), &others).settings.is_none());
    for none in ["127.0.0.1:4317", "ftp://a", "http://", "http:/a b", "x"] {
        let why = read(Some(none), &|_| None).unwrap_err();
        assert!(why.contains("http://127.0.0.1:4317"), "{none}: {why}");
    }
}

#[test]
fn tracing_can_be_off_for_everybody() {
    let endpoint = ("EXPORTER_OTLP_ENDPOINT", "http://collector:4318");
    for variables in [
        &[][..],
        &[("EXPORTER_OTLP_ENDPOINT", "")],
        &[endpoint, ("SDK_DISABLED", "True")],
        &[endpoint, ("TRACES_EXPORTER", "none")],
    ] {
        let config = config(None, variables);
        assert!(config.settings.is_none() && config.unusable.is_empty(), "{variables:?}: {config:?}");
    }
    for on in [("SDK_DISABLED", "false"), ("TRACES_EXPORTER", "console, otlp"), ("TRACES_EXPORTER", "")] {
        settings(None, &[endpoint, on]);
    }
}

#[test]
fn what_cannot_be_used_is_reported_and_counts_as_not_set() {
    let endpoint = ("EXPORTER_OTLP_ENDPOINT", "http://collector:4318");
    for (name, value) in [
        ("SDK_DISABLED", "1"),
        ("TRACES_EXPORTER", "zipkin"),
        ("EXPORTER_OTLP_TRACES_ENDPOINT", "unix:///run/collector"),
        ("EXPORTER_OTLP_PROTOCOL", "thrift"),
        ("EXPORTER_OTLP_TIMEOUT", "5s"),
        ("EXPORTER_OTLP_TRACES_TIMEOUT", "-1"),
        ("EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("EXPORTER_OTLP_HEADERS", "authorization"),
        ("EXPORTER_OTLP_HEADERS", "a b=c"),
        ("EXPORTER_OTLP_HEADERS", "a=%zz"),
        ("TRACES_SAMPLER", "jaeger_remote"),
        ("RESOURCE_ATTRIBUTES", "host"),
    ] {
        let config = config(None, &[endpoint, (name, value)]);
        let [unusable] = config.unusable.as_slice() else { panic!("{name}={value}: {:?}", config.unusable) };
        assert_eq!(unusable.variable, format!("OTEL_{name}"));
        let settings = config.settings.unwrap_or_else(|| panic!("{name}={value} ends tracing"));
        assert_eq!((settings.url.port(), settings.timeout, settings.headers.len()), (Some(4318), TIMEOUT, 0));
    }
    // Nor does anything end the program where the address itself is wrong.
    for wrong in ["ftp://collector", "https://", "http://a b", "\u{fffd}"] {
        let config = config(None, &[("EXPORTER_OTLP_ENDPOINT", wrong)]);
        assert_eq!((config.settings.is_none(), config.unusable.len()), (true, 1), "{wrong}");
    }
    let secure = ("EXPORTER_OTLP_ENDPOINT", "https://collector:4318");
    let config = config(None, &[secure, ("EXPORTER_OTLP_CERTIFICATE", "/nowhere.crt")]);
    assert!(config.unusable[0].why.contains("/nowhere.crt"), "{config:?}");
}

#[test]
fn headers_times_and_names_are_taken_and_no_secret_is_shown() {
    let endpoint = ("EXPORTER_OTLP_ENDPOINT", "http://collector:4318");
    let settings = settings(
        None,
        &[
            endpoint,
            ("EXPORTER_OTLP_HEADERS", "X-Team = a%2Cb ,Authorization=Basic%20c2VjcmV0==,"),
            ("EXPORTER_OTLP_TIMEOUT", "2500"),
            ("RESOURCE_ATTRIBUTES", "service.name=other,service.instance.id=n%201"),
        ],
    );
    assert_eq!(settings.headers["x-team"], "a,b");
    assert_eq!(settings.headers["authorization"], "Basic c2VjcmV0==");
    assert!(!format!("{settings:?}").contains("c2VjcmV0"));
    assert_eq!(settings.timeout, Duration::from_millis(2500));
    let of = |settings: &Settings, key: &'static str| {
        settings.resource.get(&opentelemetry::Key::new(key)).map(|value| value.to_string())
    };
    assert_eq!(of(&settings, "service.instance.id").as_deref(), Some("n 1"));
    assert_eq!(of(&settings, "service.name").as_deref(), Some("other"));
    let named = super::tests::settings(
        None,
        &[endpoint, ("SERVICE_NAME", "mine"), ("RESOURCE_ATTRIBUTES", "service.name=x")],
    );
    assert_eq!(of(&named, "service.name").as_deref(), Some("mine"));
    assert_eq!(of(&super::tests::settings(None, &[endpoint]), "service.name").as_deref(), Some("trow"));

    let endless = super::tests::settings(None, &[endpoint, ("EXPORTER_OTLP_TIMEOUT", "0")]);
    assert_eq!(endless.timeout, TIMEOUT_MAX);
}

#[test]
fn samplers_are_those_that_can_be_asked_for() {
    let endpoint = ("EXPORTER_OTLP_ENDPOINT", "http://collector:4318");
    for (name, argument, sampler) in [
        ("", "", "ParentBased(AlwaysOn)"),
        ("always_on", "", "AlwaysOn"),
        ("Always_Off", "", "AlwaysOff"),
        ("traceidratio", "0.25", "TraceIdRatioBased(0.25)"),
        ("parentbased_traceidratio", "0.5", "ParentBased(TraceIdRatioBased(0.5))"),
        ("parentbased_traceidratio", "", "ParentBased(TraceIdRatioBased(1.0))"),
        ("parentbased_always_off", "", "ParentBased(AlwaysOff)"),
    ] {
        let settings =
            settings(None, &[endpoint, ("TRACES_SAMPLER", name), ("TRACES_SAMPLER_ARG", argument)]);
        assert_eq!(format!("{:?}", settings.sampler), sampler);
    }
    let wrong = config(None, &[endpoint, ("TRACES_SAMPLER", "traceidratio"), ("TRACES_SAMPLER_ARG", "2")]);
    assert_eq!(wrong.unusable[0].variable, "OTEL_TRACES_SAMPLER_ARG");
}
