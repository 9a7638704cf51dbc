terraform {
  required_providers {
    acp = { source = "acp.internal/acp/acp" }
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
