//! The typed client: turns endpoints into requests, and responses into their types.
//!
//! It does no I/O. The CLI sends a [`Call`] over HTTP, and the console passes it to the router in the same process.

use std::fmt::{self, Write as _};
use std::marker::PhantomData;

use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::endpoint::{Access, BASE_PATH, Binary, Empty, Endpoint, Json, Yaml};

/// A request whose response has the format `R`.
pub struct Call<R> {
    /// The HTTP method.
    pub method: Method,
    /// The absolute path with the query, percent-encoded.
    pub uri: String,
    /// The request body.
    pub body: Bytes,
    /// Whether the endpoint can change anything.
    pub is_change: bool,
    response: PhantomData<fn() -> R>,
}

/// A [`Call`], or an endpoint that needs no body.
pub trait IntoCall {
    /// The format of a successful response.
    type Response;

    /// Returns the request.
    fn into_call(self) -> Call<Self::Response>;
}

impl<R> IntoCall for Call<R> {
    type Response = R;

    fn into_call(self) -> Call<R> {
        self
    }
}

impl<E: Endpoint<Body = Empty>> IntoCall for E {
    type Response = E::Response;

    fn into_call(self) -> Call<E::Response> {
        Call::new(&self, Bytes::new())
    }
}

impl<R> Call<R> {
    /// Returns a request with a JSON body.
    pub fn json<T: Serialize>(endpoint: impl Endpoint<Body = Json<T>, Response = R>, body: &T) -> Call<R> {
        Call::new(&endpoint, serde_json::to_vec(body).expect("request types serialize to JSON").into())
    }

    /// Returns a request whose body is a policy.
    pub fn yaml(endpoint: impl Endpoint<Body = Yaml, Response = R>, policy: String) -> Call<R> {
        Call::new(&endpoint, policy.into())
    }

    /// Returns a request whose body the sender supplies as a stream.
    pub fn streamed(endpoint: impl Endpoint<Body = Binary, Response = R>) -> Call<R> {
        Call::new(&endpoint, Bytes::new())
    }

    fn new<E: Endpoint<Response = R>>(endpoint: &E, body: Bytes) -> Call<R> {
        let is_change = E::METHOD != Method::GET
            && [Access::ADMIN, Access::PerRepository, Access::Manager, Access::SsoUser, Access::Person]
                .contains(&E::ACCESS);
        Call { method: E::METHOD, uri: uri(endpoint), body, is_change, response: PhantomData }
    }
}

impl<T: DeserializeOwned> Call<Json<T>> {
    /// Parses the body of a successful response.
    ///
    /// # Errors
    /// The body is not a `T`.
    pub fn decode(&self, body: &[u8]) -> serde_json::Result<T> {
        serde_json::from_slice(body)
    }
}

impl<R> Clone for Call<R> {
    fn clone(&self) -> Self {
        Call { method: self.method.clone(), uri: self.uri.clone(), body: self.body.clone(), ..*self }
    }
}

/// Returns the absolute path and query of a request.
///
/// Parameters that are `None` or `false` are omitted, so that an older server accepts a request that does not use a
/// newer parameter. A list repeats its parameter.
pub fn uri<E: Endpoint>(endpoint: &E) -> String {
    uri_with_parameters(E::PATH, serde_json::to_value(endpoint))
}

// Not generic, so that it is compiled once and not for each endpoint.
fn uri_with_parameters(path: &str, endpoint: serde_json::Result<Value>) -> String {
    let (mut path, mut query) = (format!("{BASE_PATH}{path}"), String::new());
    let Ok(Value::Object(parameters)) = endpoint else {
        unreachable!("an endpoint is a struct with named fields");
    };
    for (name, value) in parameters {
        let values = match value {
            Value::Null | Value::Bool(false) => Vec::new(),
            Value::Array(values) => values,
            value => vec![value],
        };
        for value in values {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let placeholder = format!("{{{name}}}");
            if path.contains(&placeholder) {
                path = path.replace(&placeholder, &Encoded(&text, b"-._~:").to_string());
            } else {
                let separator = if query.is_empty() { '?' } else { '&' };
                let _ = write!(query, "{separator}{name}={}", Encoded(&text, b"-._~:/@*"));
            }
        }
    }
    path + &query
}

/// Text that is percent-encoded, except for letters, digits and the given punctuation.
struct Encoded<'a>(&'a str, &'a [u8]);

impl fmt::Display for Encoded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.bytes().try_for_each(|byte| match byte.is_ascii_alphanumeric() || self.1.contains(&byte) {
            true => f.write_char(char::from(byte)),
            false => write!(f, "%{byte:02X}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::audit::QueryAudit;
    use crate::endpoints::cache::ListCachedImages;
    use crate::endpoints::cluster::{DrainMember, GetStatus};

    #[test]
    fn unset_parameters_are_omitted() {
        assert_eq!(uri(&ListCachedImages::default()), "/-/trow/v1/cache");
        assert_eq!(uri(&GetStatus { shared: false }), "/-/trow/v1/status");
        assert_eq!(uri(&GetStatus { shared: true }), "/-/trow/v1/status?shared=true");
    }

    #[test]
    fn a_value_cannot_end_its_path_segment_or_query_parameter() {
        let drain = DrainMember { node: "a/b?{node}#".to_owned() };
        assert_eq!(uri(&drain), "/-/trow/v1/members/a%2Fb%3F%7Bnode%7D%23/drain");
        let after = Some("f/a:1&n=1 +ü".to_owned());
        let list = ListCachedImages { n: Some(5), after, ..Default::default() };
        assert_eq!(uri(&list), "/-/trow/v1/cache?n=5&after=f/a:1%26n%3D1%20%2B%C3%BC");
    }

    #[test]
    fn a_list_repeats_its_parameter() {
        let types = vec!["login.*".to_owned(), "image.pushed".to_owned()];
        let query = QueryAudit { types, ..Default::default() };
        assert_eq!(uri(&query), "/-/trow/v1/audit?type=login.*&type=image.pushed");
    }
}
