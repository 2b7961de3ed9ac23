//! The value types of settings, and their syntax.
//!
//! The same parser reads values from the file, environment variables and flags. Its errors say what
//! was expected.

use std::fmt::Display;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use reqwest::Url;
use toml::Value;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::WithoutQuorum;
use trow_api_oci::auth::Network;
use trow_api_policy::size::bytes;
use trow_api_spec::pattern::Pattern;
use trow_api_spec::{Host, InvalidHost};
use trow_scan::DatabaseName;

/// A setting's type. Variables and flags arrive as strings, so every type accepts strings.
pub(super) trait Setting: Sized {
    /// Parses a value.
    ///
    /// # Errors
    /// Returns a description of the expected value, which is shown after the setting's name.
    fn read(value: &Value) -> Result<Self, String>;
}

/// A size in bytes, written as `"64MiB"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// A rate in bytes per second, written as `"100MiB/s"`; `"0"` means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteRate(pub u64);

/// A percentage, written as `"90%"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Percent(pub u8);

fn text<'a>(value: &'a Value, expected: &str) -> Result<&'a str, String> {
    value.as_str().ok_or_else(|| format!("expected {expected} as a string, found {}", value.type_str()))
}

impl Setting for String {
    fn read(value: &Value) -> Result<Self, String> {
        text(value, "text").map(str::to_owned)
    }
}

impl Setting for PathBuf {
    fn read(value: &Value) -> Result<Self, String> {
        match text(value, "a path")? {
            "" => Err("expected a path, found an empty string".to_owned()),
            path => Ok(path.into()),
        }
    }
}

impl Setting for trow_raft_types::ClusterId {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "a cluster id")?;
        text.parse().map_err(|_| format!("expected a cluster id of 16 lower-case hex digits, not {text:?}"))
    }
}

impl Setting for bool {
    fn read(value: &Value) -> Result<Self, String> {
        match value {
            Value::Boolean(value) => Ok(*value),
            Value::String(text) if text == "true" => Ok(true),
            Value::String(text) if text == "false" => Ok(false),
            _ => Err("expected true or false".to_owned()),
        }
    }
}

impl Setting for u64 {
    fn read(value: &Value) -> Result<Self, String> {
        let number = match value {
            Value::Integer(number) => u64::try_from(*number).ok(),
            Value::String(text) => text.parse().ok(),
            _ => None,
        };
        number.ok_or_else(|| "expected a non-negative integer".to_owned())
    }
}

impl Setting for SocketAddr {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "an address")?;
        let error = || {
            format!(
                "expected an IP address and a port such as \"127.0.0.1:5000\" or \"[::]:5000\", not {text:?}"
            )
        };
        match text.strip_prefix("localhost:") {
            Some(port) => Ok(SocketAddr::from(([127, 0, 0, 1], port.parse().map_err(|_| error())?))),
            None => text.parse().map_err(|_| error()),
        }
    }
}

impl Setting for Duration {
    fn read(value: &Value) -> Result<Self, String> {
        duration(text(value, "a duration such as \"10m\"")?)
    }
}

/// A range of durations, written as `"500ms..800ms"`.
impl Setting for Range<Duration> {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "a range of durations")?;
        let (low, high) = text
            .split_once("..")
            .ok_or_else(|| format!("expected a range such as \"500ms..800ms\", not {text:?}"))?;
        let (low, high) = (duration(low)?, duration(high)?);
        if low >= high {
            return Err(format!("the range {text:?} is empty: the first duration must be the shorter one"));
        }
        Ok(low..high)
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    trow_api_policy::duration::parse(text)
        .map_err(|_| format!("expected a duration such as \"10m\", \"2s\" or \"150ms\", not {text:?}"))
}

impl Setting for ByteSize {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "a size such as \"64MiB\"")?;
        let size = bytes(text);
        size.map(ByteSize)
            .ok_or_else(|| format!("expected a size such as \"64MiB\" or \"2GiB\", not {text:?}"))
    }
}

impl Setting for ByteRate {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "a rate such as \"100MiB/s\"")?;
        let rate = if text == "0" {
            Some(0)
        } else {
            text.strip_suffix("/s").filter(|size| !is_bits(size)).and_then(bytes)
        };
        let error = || format!("expected a rate such as \"100MiB/s\", or \"0\" for no limit, not {text:?}");
        rate.map(ByteRate).ok_or_else(error)
    }
}

/// Returns whether a unit is written like `Mb`, which in a rate usually means megabits.
fn is_bits(size: &str) -> bool {
    size.strip_suffix('b')
        .is_some_and(|size| size.trim_end_matches('i').ends_with(|c: char| c.is_ascii_uppercase()))
}

impl Setting for Percent {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "a percentage such as \"90%\"")?;
        let percent = text.strip_suffix('%').and_then(|digits| digits.parse().ok()).filter(|p| *p <= 100);
        percent.map(Percent).ok_or_else(|| format!("expected a percentage such as \"90%\", not {text:?}"))
    }
}

impl Setting for WithoutQuorum {
    fn read(value: &Value) -> Result<Self, String> {
        match text(value, "\"stale\" or \"reject\"")? {
            "stale" => Ok(WithoutQuorum::Stale),
            "reject" | "refuse" => Ok(WithoutQuorum::Refuse),
            other => Err(format!("expected \"stale\" or \"reject\", not {other:?}")),
        }
    }
}

/// A list. In a variable its items are separated by commas.
impl Setting for Vec<String> {
    fn read(value: &Value) -> Result<Self, String> {
        match value {
            Value::Array(items) => items
                .iter()
                .map(|item| {
                    item.as_str().map(str::to_owned).ok_or_else(|| "expected a list of strings".to_owned())
                })
                .collect(),
            Value::String(list) => Ok(list
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .map(str::to_owned)
                .collect()),
            _ => Err("expected a list of strings".to_owned()),
        }
    }
}

/// A registry, by the name that clients use.
impl Setting for Host {
    fn read(value: &Value) -> Result<Self, String> {
        text(value, "a registry host")?.parse().map_err(|error: InvalidHost| error.to_string())
    }
}

/// An empty string means no URL.
impl Setting for Option<Url> {
    fn read(value: &Value) -> Result<Self, String> {
        if value.as_str() == Some("") { Ok(None) } else { Url::read(value).map(Some) }
    }
}

impl Setting for Url {
    fn read(value: &Value) -> Result<Self, String> {
        let text = text(value, "an address such as \"https://registry.example.com\"")?;
        let url: Option<Url> = text.parse().ok();
        let plain = |url: &Url| {
            matches!(url.scheme(), "https" | "http")
                && url.has_host()
                && url.username().is_empty()
                && url.password().is_none()
                && url.query().is_none()
                && url.fragment().is_none()
        };
        url.filter(plain).ok_or_else(|| {
            "expected an https:// or http:// URL with only a host and an optional path".to_owned()
        })
    }
}

impl Setting for Vec<Url> {
    fn read(value: &Value) -> Result<Self, String> {
        Vec::<String>::read(value)?.into_iter().map(|text| Url::read(&Value::String(text))).collect()
    }
}

impl Setting for Vec<Pattern> {
    fn read(value: &Value) -> Result<Self, String> {
        parse_list(value)
    }
}

impl Setting for Vec<Platform> {
    fn read(value: &Value) -> Result<Self, String> {
        parse_list(value)
    }
}

impl Setting for DatabaseName {
    fn read(value: &Value) -> Result<Self, String> {
        text(value, "an image name")?.parse()
    }
}

impl Setting for Vec<Network> {
    fn read(value: &Value) -> Result<Self, String> {
        parse_list(value)
    }
}

/// Parses each item of a list. The error lists all invalid items.
fn parse_list<T: FromStr<Err: Display>>(value: &Value) -> Result<Vec<T>, String> {
    let texts: Vec<String> = Setting::read(value)?;
    let (mut items, mut wrong) = (Vec::new(), Vec::new());
    for text in &texts {
        match text.parse::<T>() {
            Ok(item) => items.push(item),
            Err(error) => wrong.push(format!("{text:?}: {error}")),
        }
    }
    if wrong.is_empty() { Ok(items) } else { Err(wrong.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read<T: Setting>(text: &str) -> Result<T, String> {
        T::read(&Value::String(text.to_owned()))
    }

    #[test]
    fn units_are_read_and_required() {
        assert_eq!(read("64MiB"), Ok(ByteSize(64 << 20)));
        assert_eq!(read("1TB"), Ok(ByteSize(1_000_000_000_000)));
        assert_eq!(read("100MiB/s"), Ok(ByteRate(100 << 20)));
        assert_eq!(read("0"), Ok(ByteRate(0)));
        assert_eq!(read("90%"), Ok(Percent(90)));
        assert_eq!(read("150ms"), Ok(Duration::from_millis(150)));
        for bad in ["64", "MiB", "-1MiB", "99999999999TiB", ""] {
            assert!(read::<ByteSize>(bad).is_err(), "{bad:?}");
        }
        assert!(read::<Percent>("101%").is_err());
        assert!(read::<Duration>("10").is_err());
        assert!(read::<ByteRate>("100MiB").is_err());
        assert_eq!(read("1.5Gi"), Ok(ByteSize(3 << 29)));
        assert_eq!(read("100mb/s"), Ok(ByteRate(100_000_000)));
        assert!(read::<ByteRate>("100Mb/s").is_err());
    }

    #[test]
    fn a_range_must_not_be_empty() {
        assert_eq!(read("500ms..1s"), Ok(Duration::from_millis(500)..Duration::from_secs(1)));
        assert!(read::<Range<Duration>>("1s..500ms").is_err());
        assert!(read::<Range<Duration>>("1s").is_err());
    }

    #[test]
    fn an_address_has_an_ip_and_a_port() {
        assert!(read::<SocketAddr>("[::]:5000").is_ok());
        assert_eq!(read("localhost:5000"), Ok(SocketAddr::from(([127, 0, 0, 1], 5000))));
        for bad in ["5000", ":5000", "example.org:5000", "127.0.0.1", "127.0.0.1:70000"] {
            assert!(read::<SocketAddr>(bad).is_err(), "{bad:?}");
        }
    }
}
