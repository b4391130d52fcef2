//! Route specifications: the properties that the route table declares for each route.

use super::{Method, Route};
use floe_model::acl::{Area, Capability, Level, VariableCapability};

/// The permission that a route requires. The first path parameter identifies the object.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Permission {
    /// No permission is required, and the token is not looked up.
    Public,
    /// The token must be valid; the handler does any further permission checks.
    Handler,
    /// A capability in the namespace that the query names.
    Namespace(Capability),
    /// A capability in the namespace of an allocation.
    Alloc(Capability),
    /// A capability in the namespace of an evaluation.
    Eval(Capability),
    /// A capability in the namespace of a deployment.
    Deployment(Capability),
    /// Access to objects that belong to no namespace, such as nodes.
    Area(Area, Level),
    /// A capability on a variable.
    Variable(VariableCapability),
    /// Requires a loopback connection or an agent's certificate.
    LocalOrMember,
    /// A management token.
    Management,
}

impl Permission {
    /// Whether the permission guards cluster administration or secrets. Such requests are never forwarded through a client agent.
    pub const fn is_privileged(self) -> bool {
        matches!(self, Self::Management | Self::Area(Area::Operator, _) | Self::Variable(_))
    }
}

impl std::fmt::Display for Permission {
    /// Formats the permission as Markdown, for the API reference.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Public => f.write_str("none"),
            Self::Handler => f.write_str("see description"),
            Self::Namespace(capability) | Self::Alloc(capability) | Self::Eval(capability) | Self::Deployment(capability) => {
                write!(f, "`{capability}`")
            }
            Self::Area(area, level) => f.write_str(&format!("`{area:?}:{level}`").to_lowercase()),
            Self::Variable(capability) => write!(f, "variable `{capability}`"),
            Self::LocalOrMember => f.write_str("loopback or cluster member"),
            Self::Management => f.write_str("management token"),
        }
    }
}

/// The agent that serves a route, which determines where a request is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Any server. Clients forward the request.
    Server,
    /// The agent that receives the request.
    Agent,
    /// The node that receives the request, or the one that `node_id` names.
    Node,
    /// The node that holds the allocation or file.
    Owner,
}

/// Marker type for a request or response body that is not JSON.
#[derive(Clone, Copy, Debug)]
pub struct Raw;

/// Marker type for a response that streams JSON values, one per line.
#[derive(Clone, Copy, Debug)]
pub struct Lines<T>(std::marker::PhantomData<T>);

/// One entry of the route table.
#[derive(Clone, Copy, Debug)]
pub struct RouteSpec {
    /// The name of the endpoint type.
    pub name: &'static str,
    /// The section in the API reference.
    pub section: &'static str,
    /// The description, as Markdown.
    pub summary: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The path pattern. `{name}` matches one segment, and `{name*}` one or more.
    pub path: &'static str,
    /// The required permission.
    pub permission: Permission,
    /// Which agent responds.
    pub served_by: ServedBy,
    /// Optional properties.
    pub options: Options,
}

impl RouteSpec {
    /// Whether servers reject the request when a client agent forwards it, regardless of its token.
    pub fn is_restricted(&self) -> bool {
        self.options.restricted || self.permission.is_privileged()
    }

    /// The path, with its parameters replaced in order.
    pub fn path_with(&self, values: &[&str]) -> String {
        let mut values = values.iter();
        let fill = |segment: &str| match segment.starts_with('{').then(|| values.next()).flatten() {
            Some(value) => crate::client::escape(value),
            None => segment.to_owned(),
        };
        self.path.split('/').map(fill).collect::<Vec<_>>().join("/")
    }
}

/// The optional properties of a route. In the table, each is written as a call of the method of the same name.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the methods document the fields")]
pub struct Options {
    pub blocking: bool,
    pub list: bool,
    pub idempotent: bool,
    pub restricted: bool,
    pub websocket: bool,
    pub slow: bool,
    pub max_body: usize,
    pub query: &'static str,
    pub aliases: &'static [(Method, &'static str)],
}

impl Options {
    pub(super) const DEFAULT: Self = Self {
        blocking: false,
        list: false,
        idempotent: false,
        restricted: false,
        websocket: false,
        slow: false,
        max_body: crate::MAX_BODY_BYTES,
        query: "",
        aliases: &[],
    };

    /// The route waits for a storage provider, so clients allow it several minutes.
    pub(super) const fn slow(self) -> Self {
        Self { slow: true, ..self }
    }
    /// The route accepts `index`, `wait` and `stale`.
    pub(super) const fn blocking(self) -> Self {
        Self { blocking: true, ..self }
    }
    /// The route is a blocking query that also supports filters and pagination.
    pub(super) const fn list(self) -> Self {
        Self { list: true, ..self.blocking() }
    }
    /// The route accepts an idempotency token.
    pub(super) const fn idempotent(self) -> Self {
        Self { idempotent: true, ..self }
    }
    /// Servers reject the request when a client agent forwards it. A privileged permission implies this.
    pub(super) const fn restricted(self) -> Self {
        Self { restricted: true, ..self }
    }
    /// The route upgrades to a WebSocket. Its request and response types describe the frames.
    pub(super) const fn websocket(self) -> Self {
        Self { websocket: true, ..self }
    }
    /// The request body limit, in bytes.
    pub(super) const fn max_body(self, max_body: usize) -> Self {
        Self { max_body, ..self }
    }
    /// Route-specific query parameters, separated by spaces: `name`, `name:bool`, `name:int` or `name:list`.
    pub(super) const fn query(self, query: &'static str) -> Self {
        Self { query, ..self }
    }
    /// Alternative methods and paths for the route.
    pub(super) const fn aliases(self, aliases: &'static [(Method, &'static str)]) -> Self {
        Self { aliases, ..self }
    }
}

/// A route with its path parameters and body types, for [`ApiClient::call`](crate::ApiClient::call).
pub trait Endpoint {
    /// The request body; `()` for none.
    type Request;
    /// The response body.
    type Response;
    /// The endpoint's entry in the route table.
    const SPEC: &'static RouteSpec;
    /// The escaped path.
    fn path(&self) -> String;
}

/// Builds a route from its decoded path parameters.
pub(super) type Constructor = fn(&mut dyn FnMut() -> String) -> Route;
