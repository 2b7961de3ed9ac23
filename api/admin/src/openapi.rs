//! Generates the OpenAPI document from endpoint declarations.

use std::borrow::Cow;

use aide::generate::{self, GenContext};
use aide::openapi::{
    Components, Info, MediaType, OpenApi, Operation, Parameter, PathItem, ReferenceOr, RequestBody, Response,
    Responses, SchemaObject, SecurityScheme, Server, StatusCode, Tag,
};
use aide::operation::{ParamLocation, parameters_from_schema};
use aide::transform::TransformOpenApi;
use http::Method;
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};

use crate::endpoint::{Access, BASE_PATH, Endpoint, Format, Json};
use crate::types::errors::ErrorResponse;

/// The extension field that states an operation's permission.
pub const PERMISSION: &str = "x-trow-permission";

/// What the document needs of an endpoint. It is not generic, so that the code below is compiled once.
pub struct Description {
    tag: &'static str,
    method: Method,
    path: &'static str,
    access: Access,
    name: fn() -> Cow<'static, str>,
    parameters: fn(&mut SchemaGenerator) -> Schema,
    body: Content,
    response: Content,
}

/// [`Format::content`] of a body's format.
type Content = fn(&mut SchemaGenerator) -> Vec<(&'static str, Schema)>;

impl Description {
    /// Describes the endpoint `E`, under a tag.
    pub fn of<E: Endpoint>(tag: &'static str) -> Description {
        Description {
            tag,
            method: E::METHOD,
            path: E::PATH,
            access: E::ACCESS,
            name: E::schema_name,
            parameters: E::json_schema,
            body: E::Body::content,
            response: E::Response::content,
        }
    }
}

/// Returns the document for the given endpoints.
pub fn document(endpoints: &[Description]) -> OpenApi {
    let mut api = OpenApi {
        info: Info {
            title: "Trow admin API".to_owned(),
            version: "1".to_owned(),
            description: Some("Manages a Trow cluster. Any node serves any request.".to_owned()),
            ..Info::default()
        },
        servers: vec![Server { url: BASE_PATH.trim_end_matches('/').to_owned(), ..Server::default() }],
        ..OpenApi::default()
    };
    let schemas = generate::in_context(|context| {
        let settings =
            SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
        context.schema = settings.into_generator();
        endpoints.iter().for_each(|endpoint| add(&mut api, context, endpoint));
        context.schema.take_definitions(true)
    });
    let schemas =
        schemas.into_iter().filter_map(|(name, schema)| Some((name, object(schema.try_into().ok()?))));
    api.components = Some(Components { schemas: schemas.collect(), ..Components::default() });

    let scheme = |scheme: &str, description: &str| SecurityScheme::Http {
        scheme: scheme.to_owned(),
        bearer_format: None,
        description: Some(description.to_owned()),
        extensions: Default::default(),
    };
    let _ = TransformOpenApi::new(&mut api)
        .security_scheme(
            "bearer",
            scheme("bearer", "The admin token, a login token, a personal access token or an OIDC token."),
        )
        .security_scheme("basic", scheme("basic", "A user or a robot account."))
        .security_requirement("bearer")
        .security_requirement("basic")
        .strip_null_from_query_params();
    api
}

/// Adds an endpoint to a document.
fn add(api: &mut OpenApi, context: &mut GenContext, endpoint: &Description) {
    let tag = endpoint.tag;
    if api.tags.iter().all(|known| known.name != tag) {
        api.tags.push(Tag { name: tag.to_owned(), ..Tag::default() });
    }
    let operation = Operation { tags: vec![tag.to_owned()], ..operation(context, endpoint) };
    let paths = &mut api.paths.get_or_insert_default().paths;
    let item =
        paths.entry(format!("/{}", endpoint.path)).or_insert_with(|| ReferenceOr::Item(PathItem::default()));
    let item = item.as_item_mut().expect("paths are never references");
    *match endpoint.method.clone() {
        Method::GET => &mut item.get,
        Method::PUT => &mut item.put,
        Method::POST => &mut item.post,
        Method::DELETE => &mut item.delete,
        other => unreachable!("no endpoint uses {other}"),
    } = Some(operation);
}

fn operation(context: &mut GenContext, endpoint: &Description) -> Operation {
    let schema = (endpoint.parameters)(&mut context.schema);
    let text = schema.get("description").and_then(|text| text.as_str()).unwrap_or_default();
    let (summary, description) =
        text.split_once("\n\n").map_or((text, None), |(first, rest)| (first, Some(rest)));
    let permission = match endpoint.access {
        Access::Cluster(permission) => permission.to_string(),
        Access::Authenticated => "authenticated".to_owned(),
        Access::PerRepository => "pull".to_owned(),
        Access::Manager => "manage".to_owned(),
        Access::SsoUser => "sso".to_owned(),
        Access::Person => "person".to_owned(),
        Access::Public => "none".to_owned(),
    };
    let body = content(context, endpoint.body).map(|content| RequestBody {
        content: content.collect(),
        required: true,
        ..RequestBody::default()
    });
    let success = response(context, endpoint.response, "Success.");
    let error = response(context, Json::<ErrorResponse>::content, "An error.");
    Operation {
        operation_id: Some((endpoint.name)().into_owned()),
        summary: Some(summary.to_owned()),
        description: description.map(str::to_owned),
        parameters: parameters(context, &schema, endpoint.path).into_iter().map(ReferenceOr::Item).collect(),
        request_body: body.map(ReferenceOr::Item),
        responses: Some(Responses {
            responses: [(StatusCode::Code(200), success)].into_iter().collect(),
            default: Some(error),
            ..Responses::default()
        }),
        // An empty requirement means that anonymous callers are accepted too.
        security: match endpoint.access {
            Access::PerRepository | Access::Public => [None, Some("bearer"), Some("basic")]
                .map(|scheme| scheme.map(|name| (name.to_owned(), Vec::new())).into_iter().collect())
                .into(),
            Access::Cluster(_)
            | Access::Authenticated
            | Access::Manager
            | Access::SsoUser
            | Access::Person => Vec::new(),
        },
        extensions: [(PERMISSION.to_owned(), permission.into())].into_iter().collect(),
        ..Operation::default()
    }
}

fn parameters(context: &mut GenContext, schema: &Schema, path: &str) -> Vec<Parameter> {
    let is_in_path = |it: &Parameter| path.contains(&format!("{{{}}}", it.parameter_data_ref().name));
    let in_path = parameters_from_schema(context, schema.clone(), ParamLocation::Path);
    let in_query = parameters_from_schema(context, schema.clone(), ParamLocation::Query);
    in_path.into_iter().filter(is_in_path).chain(in_query.into_iter().filter(|it| !is_in_path(it))).collect()
}

fn response(context: &mut GenContext, format: Content, description: &str) -> ReferenceOr<Response> {
    let content = content(context, format).into_iter().flatten().collect();
    ReferenceOr::Item(Response { description: description.to_owned(), content, ..Response::default() })
}

/// Returns the media types of a format, or `None` for an empty body.
fn content(
    context: &mut GenContext,
    format: Content,
) -> Option<impl Iterator<Item = (String, MediaType)> + use<>> {
    let media_type = |(name, schema): (&str, Schema)| {
        (name.to_owned(), MediaType { schema: Some(object(schema)), ..MediaType::default() })
    };
    let content = format(&mut context.schema);
    (!content.is_empty()).then(|| content.into_iter().map(media_type))
}

fn object(json_schema: Schema) -> SchemaObject {
    SchemaObject { json_schema, example: None, external_docs: None }
}
