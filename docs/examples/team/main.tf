terraform {
  required_providers {
    acp = { source = "acp.internal/acp/acp", version = "0.1.0-rc.1" }
  }
}

variable "debian" {
  description = "File or URL of a Debian cloud image"
}

variable "python" {
  description = "File or docker:// URL of a container image with Python"
}

variable "project" { default = "shop" }
variable "network" { default = "default" }
variable "uplink" { default = "lan" }
variable "ssh_key" { default = "~/.ssh/id_ed25519.pub" }
variable "motto" { default = "Hello" }
variable "user_data" { default = "#cloud-config\ntimezone: UTC\n" }
variable "pages_size" { default = "64MiB" }

resource "acp_image" "debian" {
  name = "debian.${var.project}"
  from = var.debian
}

resource "acp_image" "python" {
  name = "python.${var.project}"
  from = var.python
}

# `web` is behind NAT, and `edge` gets its address from the DHCP server of the LAN.
resource "acp_system" "machine" {
  for_each     = { web = var.network, edge = var.uplink }
  name         = "${each.key}.${var.project}"
  running      = true
  wait_for     = "port:22"
  memory_bytes = "512MiB"
  disks        = { root = { image = acp_image.debian.name } }
  nics         = { lan = { network = each.value } }
  vm           = { cloud_init = { keys = [trimspace(file(pathexpand(var.ssh_key)))], user_data = var.user_data } }
  notes        = { tags = { role = "machine", motto = var.motto } }
}

# The pages outlive the container.
resource "acp_volume" "pages" {
  name       = "pages.${var.project}"
  size_bytes = var.pages_size
  has_files  = true
}

resource "acp_system" "app" {
  name     = "app.${var.project}"
  type     = "container"
  running  = true
  wait_for = "healthy"
  disks = {
    root  = { image = acp_image.python.name }
    own   = { size_bytes = "1GiB", mount = "/" }
    pages = { pool = acp_volume.pages.pool, volume = acp_volume.pages.name, mount = "/srv" }
  }
  nics = { lan = { network = var.network } }
  container = {
    command      = "python3 -m http.server 8080 --directory /srv"
    env          = { MOTTO = var.motto }
    health_check = { probe = "http:8080/" }
  }
  notes = { tags = { role = "container", motto = var.motto } }
}

output "addresses" {
  value = { for name, system in merge(acp_system.machine, { app = acp_system.app }) : name => system.addresses[0] }
}
