//! Settings for cloud-init.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Configuration for cloud-init at the guest's first start. The password and the user data are secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CloudSpec {
    /// Public SSH keys for the default user of the image, for example `debian`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Password of this user for the console, as a hash of `openssl passwd -6`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Additional configuration: a script, or a text that begins with `#cloud-config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_data: Option<String>,
    /// Network configuration in a format of cloud-init. It replaces the one that ACP generates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_config: Option<String>,
}
