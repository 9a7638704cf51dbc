//! Interfaces and methods, and the macro that declares them.

use acp_wire_model::user::UserScope;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use zlink::{idl, introspect::Type};

use crate::layout::lay_out;

/// Type of reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// One reply.
    Once,
    /// Any number of replies if called with `more`; otherwise only the first one.
    Stream,
    /// One reply, then the connection carries raw bytes in both directions (`upgrade`).
    Upgrade,
}

/// Permission that a caller needs. Local root has all scopes (policy `local-root-is-admin`), members of the socket's
/// group have [`Scope::Read`] (policy `local-group-reads`). An API key has its own scope and all those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Scope {
    /// Sends messages, reads nothing.
    Send,
    /// Reads, changes nothing.
    Read,
    /// Changes power states, and makes snapshots and backups.
    Operate,
    /// Gets into guests: runs programs, copies files, and uses consoles and tunnels.
    Exec,
    /// Changes specs, volumes and images.
    Write,
    /// Changes the node itself.
    Admin,
    /// Only for callers that a method lists. No key has it.
    Internal,
}

impl From<UserScope> for Scope {
    fn from(scope: UserScope) -> Self {
        match scope {
            UserScope::Read => Self::Read,
            UserScope::Operate => Self::Operate,
            UserScope::Exec => Self::Exec,
            UserScope::Write => Self::Write,
            UserScope::Admin => Self::Admin,
        }
    }
}

impl std::fmt::Display for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// Callers of a method: everybody with the scope, and the listed ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Scope that a person or key needs.
    pub scope: Scope,
    /// Callers that need no scope: daemons of this node by name (not needed for read-only methods), and among
    /// principals without a key `node` (any member), `renewal` and `joining_node`.
    pub callers: &'static [&'static str],
}

/// Object that a method acts on. Permissions on single objects are checked for it, and calls for a system go to its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Not declared, which only methods with [`Scope::Internal`] may do.
    Internal,
    /// The cluster as a whole.
    Cluster,
    /// All objects: each caller gets those that they may read.
    Rows,
    /// One object, which may be created by the call.
    Object {
        /// Its kind; `object`: the request has a field `kind`.
        kind: &'static str,
        /// Fields of the request that name the object: together, with a slash in between. None: the object that the
        /// daemon works for, which is its node, or the system of a `vmm`.
        fields: &'static [&'static str],
    },
}

impl Target {
    /// Reads the words of a declaration: none, `cluster`, `rows`, or a kind and its fields.
    pub const fn new(words: &'static [&'static str]) -> Self {
        match words {
            [] => Self::Internal,
            [word] if matches!(word.as_bytes(), b"cluster") => Self::Cluster,
            [word] if matches!(word.as_bytes(), b"rows") => Self::Rows,
            [kind, fields @ ..] => Self::Object { kind, fields },
        }
    }

    /// Returns the field that names a system, if calls go to the node of that system.
    pub const fn system_field(self) -> Option<&'static str> {
        match self {
            Self::Object { kind, fields: [first, rest @ ..] } => match (kind.as_bytes(), rest) {
                (b"system" | b"snapshot", _) => Some(first),
                (b"backup" | b"replica", [system, ..]) => Some(system),
                _ => None,
            },
            Self::Object { .. } | Self::Internal | Self::Cluster | Self::Rows => None,
        }
    }

    /// Returns the fields of the request that name the object.
    pub const fn fields(self) -> &'static [&'static str] {
        match self {
            Self::Object { fields, .. } => fields,
            Self::Internal | Self::Cluster | Self::Rows => &[],
        }
    }
}

/// REST operation and command of a method.
#[derive(Clone, Copy, Debug)]
pub struct Verb {
    /// HTTP method, for example `POST`.
    pub http: &'static str,
    /// ID of the operation, for example `parkNode`.
    pub id: &'static str,
    /// Path below `/v1`. A parameter is the field of the request with this name, or else the first field of the target.
    pub path: &'static str,
    /// Words of the `acpctl` command, for example `node park`; empty: there is none, or it has other arguments than the
    /// request. It begins with `--yes` if the command asks for confirmation.
    pub command: &'static str,
}

/// A method of an interface as a type, which connects its name with its request and reply.
pub trait Method: Send + Sync + 'static {
    /// Its interface, for example `acp.cluster`.
    const INTERFACE: &'static str;
    /// Its full name, for example `acp.cluster.Get`.
    const NAME: &'static str;
    /// Its type of reply.
    const FLAVOR: Flavor;
    /// Its callers.
    const ACCESS: Access;
    /// The object that it acts on.
    const TARGET: Target;
    /// Its operation in the REST API, if it has one.
    const VERB: Option<Verb>;
    /// Whether a caller can ask for its [`Plan`](crate::plan::Plan) instead of its effect.
    const HAS_PLAN: bool;
    /// Its documentation.
    const DOC: &'static [&'static str];
    /// Type of `details` in its plan.
    type Details: Serialize + DeserializeOwned + 'static;
    /// Parameters of the call.
    type Request: Serialize + DeserializeOwned + Type + Send + Sync + std::fmt::Debug + 'static;
    /// Parameters of a reply.
    type Reply: Serialize + DeserializeOwned + Type + Send + Sync + std::fmt::Debug + 'static;

    // These functions have no type parameters, so this crate compiles them once for all daemons, clients and tests.

    /// Parses a request from JSON.
    fn read_request(text: &str) -> serde_json::Result<Self::Request>;
    /// Parses a reply from JSON.
    fn read_reply(text: &str) -> serde_json::Result<Self::Reply>;
    /// Encodes a request as JSON.
    fn write_request(request: &Self::Request) -> serde_json::Result<Box<RawValue>>;
    /// Encodes a reply as JSON.
    fn write_reply(reply: &Self::Reply) -> serde_json::Result<Box<RawValue>>;
}

/// Receives the types of all methods with an operation in the REST API.
#[cfg(feature = "openapi")]
pub trait Visitor {
    /// Receives a method.
    fn visit<M: Method<Request: utoipa::ToSchema, Reply: utoipa::ToSchema, Details: utoipa::ToSchema>>(&mut self);
}

/// Request or reply without parameters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Empty {}

/// Description of a method.
#[derive(Clone, Copy, Debug)]
pub struct MethodDescription {
    /// Full name.
    pub name: &'static str,
    /// Type of reply.
    pub flavor: Flavor,
    /// Callers.
    pub access: Access,
    /// The object that it acts on.
    pub target: Target,
    /// Its operation in the REST API, if it has one.
    pub verb: Option<Verb>,
    /// Whether it has a plan.
    pub has_plan: bool,
    /// Documentation.
    pub doc: &'static [&'static str],
    /// Checks whether a text is a valid request, as a daemon would.
    pub reads: fn(&str) -> serde_json::Result<()>,
    input: &'static idl::Type<'static>,
    output: &'static idl::Type<'static>,
}

impl MethodDescription {
    /// Describes the method `M`.
    pub const fn of<M: Method>() -> Self {
        Self {
            name: M::NAME,
            flavor: M::FLAVOR,
            access: M::ACCESS,
            target: M::TARGET,
            verb: M::VERB,
            has_plan: M::HAS_PLAN,
            doc: M::DOC,
            reads: |text| M::read_request(text).map(drop),
            input: <M::Request as Type>::TYPE,
            output: <M::Reply as Type>::TYPE,
        }
    }

    /// Returns the name without its interface.
    pub fn short_name(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or(self.name)
    }

    /// Returns the service that the method's interface is named after.
    pub fn service(&self) -> &'static str {
        let interface = self.name.rsplit_once('.').map_or(self.name, |(interface, _method)| interface);
        interface.rsplit('.').next().unwrap_or(interface)
    }

    /// Whether only controllers accept a call, because it concerns several nodes.
    pub fn is_for_controllers(&self) -> bool {
        self.service() == "cluster" && self.access.scope != Scope::Read
    }

    /// Whether a call can change anything. Some methods need a higher scope than `read`, and still only read.
    pub fn is_change(&self) -> bool {
        is_change(self.name, self.access, self.verb)
    }

    /// Returns the fields of the request.
    pub fn fields(&self) -> impl Iterator<Item = &'static idl::Field<'static>> + use<> {
        self.input.as_object().expect("requests are structs").iter()
    }

    /// Returns the parameters in the path of the REST operation, each with its field of the request.
    pub fn path_fields(&self) -> Vec<(&'static str, &'static str)> {
        let path = self.verb.map_or("", |verb| verb.path);
        let target = self.target.fields().first().copied().unwrap_or_default();
        let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let field = |name| if self.fields().any(|field| field.name() == name) { name } else { target };
        names.map(|name| (name, field(name))).collect()
    }

    /// Returns the positional arguments of the command, each with the fields that it contains, separated by slashes: the
    /// target, then required texts and numbers, or the only field of the request if that is an optional text.
    /// Everything else is an option.
    pub fn words(&self) -> Vec<String> {
        let target = self.target.fields();
        let is_only = self.fields().count() == 1;
        let is_word = |field: &&idl::Field<'_>| {
            let is_measure = ["_ms", "_bytes"].iter().any(|unit| field.name().ends_with(unit));
            let is_text = match field.ty() {
                idl::Type::String | idl::Type::Int => true,
                idl::Type::Optional(inner) => is_only && matches!(inner.inner(), idl::Type::String),
                _ => false,
            };
            is_text && !is_measure && !target.contains(&field.name().as_ref())
        };
        let others = self.fields().filter(is_word).map(|field| field.name().to_string());
        (!target.is_empty()).then(|| target.join("/")).into_iter().chain(others).collect()
    }

    /// Returns the field of the reply with the items, if the method returns nothing but a list of objects.
    pub fn list(&self) -> Option<String> {
        match &fields(self.output)[..] {
            [field] => match field.ty() {
                idl::Type::Array(item) => item.inner().as_object().map(|_fields| field.name().to_string()),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether the reply contains a secret, which is shown once and not stored.
    pub fn has_secret(&self) -> bool {
        fields(self.output).iter().any(|field| field.name() == "secret")
    }

    /// Whether the reply contains the job that the method has started.
    pub fn starts_job(&self) -> bool {
        fields(self.output).iter().any(|field| field.name() == "job" && matches!(field.ty(), idl::Type::Optional(_)))
    }

    fn to_idl(self) -> idl::Method<'static> {
        let comments = self.doc.iter().map(|line| idl::Comment::new(line.trim())).collect();
        idl::Method::new_owned(self.short_name(), fields(self.input), fields(self.output), comments)
            .expect("method names are checked by a test")
    }
}

/// Whether a method only reads. Some of these need a higher scope than `read`, because guests print secrets.
pub fn is_question(name: &str, access: Access) -> bool {
    use crate::{cluster, framework, hypervisor, vmm};
    let others = [
        cluster::PlanBatch::NAME,
        framework::ReadLog::NAME,
        hypervisor::ReadOutput::NAME,
        vmm::ReadConsole::NAME,
        vmm::TakeScreenshot::NAME,
    ];
    access.scope == Scope::Read || others.contains(&name)
}

/// See [`MethodDescription::is_change`].
pub fn is_change(name: &str, access: Access, verb: Option<Verb>) -> bool {
    !is_question(name, access) && name != crate::cluster::Plan::NAME && verb.is_none_or(|verb| verb.http != "GET")
}

fn fields(ty: &'static idl::Type<'static>) -> Vec<idl::Parameter<'static>> {
    match ty {
        idl::Type::Object(fields) => fields.iter().cloned().collect(),
        other => panic!("requests and replies are structs, not {other}"),
    }
}

/// Description of an interface.
#[derive(Clone, Debug)]
pub struct Interface {
    /// Its name, for example `acp.cluster`.
    pub name: &'static str,
    /// Its documentation.
    pub doc: &'static [&'static str],
    /// Its methods in the order of their declaration.
    pub methods: Vec<MethodDescription>,
    /// Its errors; only `acp.error` has any.
    pub errors: Vec<idl::Error<'static>>,
}

impl Interface {
    /// Returns the interface in Varlink's definition language.
    pub fn to_idl(&self) -> String {
        let comments = self.doc.iter().map(|line| idl::Comment::new(line.trim())).collect();
        let methods = self.methods.iter().map(|method| method.to_idl()).collect();
        let interface = idl::Interface::new_owned(self.name, methods, Vec::new(), self.errors.clone(), comments);
        lay_out(&format!("{}\n", interface.expect("interface names are checked by a test")))
    }
}

/// Passes a method to a visitor if its declaration has a REST operation.
#[cfg(feature = "openapi")]
macro_rules! visit {
    ($visitor:ident $method:ident $id:ident) => {
        $visitor.visit::<$method>()
    };
}

/// Expands to the first of some types.
macro_rules! first_type {
    ($first:ty $(, $others:ty)*) => {
        $first
    };
}

/// Declares an interface: its methods as types implementing [`Method`], and `interface()` that describes it.
///
/// A line contains the type of reply, name, request, reply, scope and callers, then the [`Target`], and optionally the
/// REST operation with the words of the command: `..., node name => POST parkNode "/nodes/{node}/park" "node park";`
/// A method with a plan has the type of its details after the reply: `-> StartedJob | Empty`.
macro_rules! interface {
    (
        $(#[doc = $interface_doc:expr])*
        $interface:literal;
        $(
            $(#[doc = $doc:expr])*
            $flavor:ident $method:ident($request:ty) -> $reply:ty $(| $details:ty)?, $scope:ident, $callers:expr
                $(, $target:ident $($field:ident)*)?
                $(=> $http:ident $id:ident $path:literal $($command:literal)?)?;
        )*
    ) => {
        $(
            $(#[doc = $doc])*
            #[derive(Clone, Copy, Debug)]
            pub struct $method;

            impl $crate::Method for $method {
                const INTERFACE: &'static str = $interface;
                const NAME: &'static str = concat!($interface, ".", stringify!($method));
                const FLAVOR: $crate::Flavor = $crate::Flavor::$flavor;
                const ACCESS: $crate::Access =
                    $crate::Access { scope: $crate::Scope::$scope, callers: &$callers };
                const TARGET: $crate::Target =
                    $crate::Target::new(&[$(stringify!($target), $(stringify!($field)),*)?]);
                const VERB: Option<$crate::Verb> = [$(Some($crate::Verb {
                    http: stringify!($http),
                    id: stringify!($id),
                    path: $path,
                    command: concat!($($command)?),
                }),)? None][0];
                const DOC: &'static [&'static str] = &[$($doc),*];
                const HAS_PLAN: bool = !stringify!($($details)?).is_empty();
                type Details = first_type!($($details,)? $crate::Empty);
                type Request = $request;
                type Reply = $reply;

                fn read_request(text: &str) -> serde_json::Result<$request> {
                    serde_json::from_str(text)
                }

                fn read_reply(text: &str) -> serde_json::Result<$reply> {
                    serde_json::from_str(text)
                }

                fn write_request(request: &$request) -> serde_json::Result<Box<serde_json::value::RawValue>> {
                    serde_json::value::to_raw_value(request)
                }

                fn write_reply(reply: &$reply) -> serde_json::Result<Box<serde_json::value::RawValue>> {
                    serde_json::value::to_raw_value(reply)
                }
            }
        )*

        /// Describes this interface.
        pub fn interface() -> $crate::Interface {
            $crate::Interface {
                name: $interface,
                doc: &[$($interface_doc),*],
                methods: vec![$($crate::MethodDescription::of::<$method>()),*],
                errors: Vec::new(),
            }
        }

        /// Passes the methods with an operation in the REST API to a visitor.
        #[cfg(feature = "openapi")]
        pub fn visit<V: $crate::Visitor>(visitor: &mut V) -> &mut V {
            $($(visit!(visitor $method $id);)?)*
            visitor
        }
    };
}
