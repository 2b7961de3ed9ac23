//! Parsers for per-registry flags of the form `NAME=VALUE,VALUE`.

use std::num::NonZeroU32;
use std::str::FromStr;

use super::address::Address;

/// The values for the registry with this name.
#[derive(Clone, Debug)]
pub struct Named<T> {
    pub(super) name: String,
    /// At least one.
    pub(super) values: Vec<T>,
}

/// Parses `NAME=URL,URL`. The name defaults to the first host and port.
pub(super) fn addresses(text: &str) -> Result<Named<Address>, String> {
    let (name, urls) = match text.split_once('=') {
        Some((name, urls)) if !name.contains('/') => (Some(parse_name(name)?), urls),
        _ => (None, text),
    };
    let values: Result<Vec<Address>, _> = urls.split(',').map(Address::from_str).collect();
    let values = values.map_err(|error| error.to_string())?;
    let name = name.or_else(|| values.first().map(|first| first.authority().to_owned()));
    Ok(Named { name: name.unwrap_or_default(), values })
}

/// Parses `NAME=PID,PID`.
pub(super) fn processes(text: &str) -> Result<Named<u32>, String> {
    let wrong = || "expected a registry's name and process ids, such as trow=101,102,103".to_owned();
    let (name, ids) = text.split_once('=').ok_or_else(wrong)?;
    let values: Result<_, _> = ids.split(',').map(|id| id.parse().map(NonZeroU32::get)).collect();
    Ok(Named { name: parse_name(name)?, values: values.map_err(|_| wrong())? })
}

/// Validates a registry name.
pub(super) fn parse_name(name: &str) -> Result<String, String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    if (1..=64).contains(&name.len()) && name.chars().all(allowed) {
        Ok(name.to_owned())
    } else {
        Err(format!("expected a name of up to 64 letters, digits, `-`, `_` and `.`, not {name:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_has_a_name_or_is_named_after_its_address() {
        let named = addresses("old=http://a:1,http://b:2").unwrap();
        assert_eq!((named.name.as_str(), named.values.len()), ("old", 2));
        assert_eq!(addresses("http://a:1").unwrap().name, "a:1");
        for bad in ["", "=http://a", "a=", "a b=http://a", "a=http://a,", "http://a?b=c"] {
            assert!(addresses(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn processes_need_a_name_and_ids() {
        assert_eq!(processes("trow=1,22").unwrap().values, [1, 22]);
        for bad in ["1", "trow=", "trow=0", "trow=-1", "trow=self", "=1"] {
            assert!(processes(bad).is_err(), "{bad}");
        }
    }
}
