//! How an endpoint is declared.
//!
//! An endpoint is a struct of its path and query parameters that implements [`Endpoint`]. The server's router, the
//! OpenAPI document and the typed client all derive from that one declaration.

use std::marker::PhantomData;

use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use trow_api_policy::access::ClusterPermission;

/// The prefix of every path.
pub const BASE_PATH: &str = "/-/trow/v1/";

/// One operation of the admin API.
///
/// A field of the struct is a path parameter if [`PATH`](Self::PATH) names it, and a query parameter otherwise. In the
/// OpenAPI document, the first paragraph of the struct's doc comment is the summary, and the rest is the description.
pub trait Endpoint: Serialize + JsonSchema {
    /// The HTTP method.
    const METHOD: Method;
    /// The path below [`BASE_PATH`], with parameters in braces.
    const PATH: &'static str;
    /// Who can call the endpoint. There is deliberately no default.
    const ACCESS: Access;
    /// The format of the request body.
    type Body: Format;
    /// The format of a successful response.
    type Response: Format;
}

/// The permission that an endpoint requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The caller needs this cluster permission.
    Cluster(ClusterPermission),
    /// Any authenticated caller, and anonymous callers who have `view`.
    Authenticated,
    /// Any caller. The handler must limit its response to the repositories that the caller can pull from.
    PerRepository,
    /// Administrators, and people who manage any repository. The handler must limit the latter to what they manage.
    Manager,
    /// A single sign-on user with a console session or a token from `trow login`.
    SsoUser,
    /// A single sign-on user as for [`Access::SsoUser`], or a user in `auth.htpasswd`.
    Person,
    /// Any caller.
    Public,
}

impl Access {
    /// Requires the `view` permission.
    pub const VIEW: Access = Access::Cluster(ClusterPermission::View);
    /// Requires the `audit` permission.
    pub const AUDIT: Access = Access::Cluster(ClusterPermission::Audit);
    /// Requires the `scan` permission.
    pub const SCAN: Access = Access::Cluster(ClusterPermission::Scan);
    /// Requires the `replicate` permission.
    pub const REPLICATE: Access = Access::Cluster(ClusterPermission::Replicate);
    /// Requires the `admin` permission.
    pub const ADMIN: Access = Access::Cluster(ClusterPermission::Admin);
}

/// Implements [`Endpoint`]: `endpoint!(Type: METHOD "path", access, Body => Response)`.
macro_rules! endpoint {
    ($name:ty: $method:ident $path:literal, $access:expr, $body:ty => $response:ty) => {
        impl $crate::endpoint::Endpoint for $name {
            const METHOD: http::Method = http::Method::$method;
            const PATH: &'static str = $path;
            const ACCESS: $crate::endpoint::Access = $access;
            type Body = $body;
            type Response = $response;
        }
    };
}
pub(crate) use endpoint;

/// The format of a request or response body.
pub trait Format {
    /// Returns each possible media type with its schema.
    fn content(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)>;
}

/// No body.
pub struct Empty;
/// One JSON value.
pub struct Json<T>(PhantomData<fn() -> T>);
/// A stream with one JSON value on each line.
pub struct JsonLines<T>(PhantomData<fn() -> T>);
/// A policy in YAML or JSON.
pub struct Yaml;
/// A stream of bytes.
pub struct Binary;
/// One of two formats, depending on the request's parameters.
pub struct Either<A, B>(PhantomData<fn() -> (A, B)>);

impl Format for Empty {
    fn content(_: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        Vec::new()
    }
}

impl<T: JsonSchema> Format for Json<T> {
    fn content(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![("application/json", schemas.subschema_for::<T>())]
    }
}

impl<T: JsonSchema> Format for JsonLines<T> {
    fn content(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![("application/x-ndjson", schemas.subschema_for::<T>())]
    }
}

impl Format for Yaml {
    fn content(_: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![("text/plain", json_schema!({ "type": "string", "description": "A policy in YAML or JSON." }))]
    }
}

impl Format for Binary {
    fn content(_: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        vec![("application/octet-stream", json_schema!({ "type": "string", "format": "binary" }))]
    }
}

impl<A: Format, B: Format> Format for Either<A, B> {
    fn content(schemas: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
        [A::content(schemas), B::content(schemas)].concat()
    }
}
