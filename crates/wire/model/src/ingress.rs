//! An ingress: HTTP load balancer for a host name.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    host_name::HostName,
    resource::{BoundedU32, Claim, Home, NoStats, Resource},
};

/// Spec of an ingress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct IngressSpec {
    /// The nodes that accept requests. Default: every node whose roles allow it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// Host name of the requests, for example `shop.example.org`. A host that has no ingress yet needs the scope `admin`.
    pub host: HostName,
    /// Beginning of the URL path. Default: `/`.
    #[serde(default = "root")]
    pub path: String,
    /// The systems that receive the requests in turn, on any node.
    pub systems: Vec<Name>,
    /// HTTP port of the systems. Default: 80.
    #[serde(default = "http")]
    pub port: BoundedU32<1, 65535>,
    /// Use HTTPS. `acme` orders and renews the certificate automatically. Otherwise this is a directory of the nodes with
    /// `fullchain.pem` and `privkey.pem`, which the user `acp-nginx` can read. A directory needs the scope `admin`.
    /// Default: HTTP only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<String>,
    /// For `acme`: the issuer of the certificate. Default: `default`, which is Let's Encrypt unless you change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<Name>,
}

impl IngressSpec {
    /// Whether its certificate is ordered automatically.
    pub fn uses_acme(&self) -> bool {
        self.tls.as_deref() == Some("acme")
    }
}

fn root() -> String {
    "/".to_owned()
}

fn http() -> BoundedU32<1, 65535> {
    BoundedU32::new(80).expect("it is a port")
}

/// Status of an ingress on a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IngressStatus {
    /// Why it does not work, or not for all systems, as a sentence; empty if it does.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
    /// The systems that this node forwards requests to, also on other nodes; none if it accepts no requests.
    #[serde(default)]
    pub backends: Vec<Name>,
    /// The systems of this node to which it passes on the requests that other nodes have taken.
    #[serde(default)]
    pub relayed: Vec<Name>,
    /// Every node that takes requests for it, as far as this one knows.
    #[serde(default)]
    pub served_by: Vec<Name>,
}

impl Resource for IngressSpec {
    const KIND: Kind = Kind::Ingress;
    const OWNER: &'static str = "ingress";
    const OPEN_FIELDS: &'static str = "nodes host path systems port tls issuer";
    type Status = IngressStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("HOST", "/spec/host"),
        ("PATH", "/spec/path"),
        ("SYSTEMS", "/spec/systems"),
        ("PORT", "/spec/port"),
        ("SERVED BY", "/status/served_by"),
        ("REASON", "/status/reason"),
    ];

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        self.systems.iter_mut().for_each(|system| each(Kind::System, system));
        self.issuer.iter_mut().for_each(|issuer| each(Kind::Issuer, issuer));
    }

    fn claims(&self, _name: &Name) -> Vec<Claim> {
        vec![Claim::Path(self.host.clone(), self.path.clone())]
    }
}
