//! The compact encoding of a queued pull. The request path only copies strings. The writer then formats many
//! pulls in a row, while the formatting code is in the CPU cache.
//!
//! A pull is encoded as a zero byte (which no JSON record starts with), three numbers and length-prefixed
//! strings. The encoding never leaves the process.

use std::net::IpAddr;

use trow_api_admin::text::truncate;
use trow_api_oci::audit::{RequestEvent, RequestKind};

/// The length limit for client-supplied names, in bytes.
pub(crate) const NAME_MAX: usize = 512;

/// The cluster ID, the record ID and the time.
type Header = [u64; 3];

/// Appends an encoded pull. `request` is its request ID.
pub(crate) fn encode(to: &mut Vec<u8>, numbers: Header, request: &str, event: &RequestEvent<'_>) {
    to.push(0);
    numbers.iter().for_each(|number| to.extend_from_slice(&number.to_ne_bytes()));
    let mut field = |bytes: &[u8]| {
        to.extend_from_slice(&(bytes.len() as u16).to_ne_bytes());
        to.extend_from_slice(bytes);
    };
    match event.client_ip {
        Some(IpAddr::V4(address)) => field(&address.octets()),
        Some(IpAddr::V6(address)) => field(&address.octets()),
        None => field(&[]),
    }
    let RequestEvent { actor: who, token, user_agent: agent, registry, repository, tag, digest, .. } = *event;
    for text in [Some(request), who, token, agent, registry, repository, tag, digest] {
        field(truncate(text.unwrap_or_default(), NAME_MAX).as_bytes());
    }
}

/// Decodes and removes the pull at the front of `queued`, if there is one.
pub(crate) fn decode<'a>(queued: &mut &'a [u8]) -> Option<(Header, &'a str, RequestEvent<'a>)> {
    let mut rest: &'a [u8] = queued.strip_prefix(&[0])?;
    let mut number = || Some(u64::from_ne_bytes(rest.split_off(..8)?.try_into().ok()?));
    let numbers = [number()?, number()?, number()?];
    let mut field = || {
        let length = u16::from_ne_bytes(rest.split_off(..2)?.try_into().ok()?);
        rest.split_off(..usize::from(length))
    };
    let address = field()?;
    let from =
        <[u8; 4]>::try_from(address).map(IpAddr::from).or(<[u8; 16]>::try_from(address).map(IpAddr::from));
    let [request, who, token, agent, registry, repository, tag, digest] =
        std::array::from_fn(|_| std::str::from_utf8(field()?).ok());
    *queued = rest;
    let pull = RequestEvent::new(RequestKind::Pulled);
    let event = RequestEvent {
        actor: who,
        token,
        client_ip: from.ok(),
        user_agent: agent,
        registry,
        repository,
        tag,
        digest,
        ..pull
    };
    Some((numbers, request.unwrap_or_default(), event))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_pull_comes_back_as_it_was(
            (numbers, from) in any::<(Header, Option<IpAddr>)>(),
            texts in prop::array::uniform8("(?s).{0,20}"),
        ) {
            let [request, who, token, agent, registry, repository, tag, digest] = texts.each_ref().map(|text| Some(&**text));
            let pull = RequestEvent::new(RequestKind::Pulled);
            let event = RequestEvent { actor: who, token, client_ip: from, user_agent: agent, registry, repository, tag, digest, ..pull };
            let mut queued = Vec::new();
            encode(&mut queued, numbers, request.unwrap(), &event);
            queued.extend_from_slice(b"{}\n");
            let mut rest = &queued[..];
            prop_assert_eq!(format!("{:?}", decode(&mut rest)), format!("{:?}", Some((numbers, request.unwrap(), event))));
            prop_assert!(decode(&mut rest).is_none());
            prop_assert_eq!(rest, b"{}\n");
        }
    }
}
