terraform {
  required_providers {
    acp = { source = "acp.internal/acp/acp", version = "0.1.0-rc.1" }
  }
}

variable "scope" { default = "read" }

resource "acp_key" "dashboard" {
  name  = "dashboard"
  scope = var.scope
}

output "secret" {
  value     = acp_key.dashboard.secret
  sensitive = true
}
