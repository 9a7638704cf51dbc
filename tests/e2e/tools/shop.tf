variable "size" { default = "64MiB" }
variable "cpus" { default = null }
variable "running" { default = true }
variable "workers" { default = 0 }

data "acp_image" "demo" {
  name = "demo"
}

resource "acp_firewall" "shop" {
  name  = "shop"
  rules = { web = { protocol = "tcp", port = 80, direction = "in" }, all = { direction = "out" } }
  lifecycle {
    create_before_destroy = true
  }
}

resource "acp_network" "shop" {
  name    = "shop"
  address = "10.97.7.1/24"
}

resource "acp_pool" "shop" {
  name          = "shop"
  reserve_bytes = 1048576
}

resource "acp_share" "shop" {
  name = "shop"
  pool = acp_pool.shop.id
}

# Several values are spelled differently from how the cluster stores them.
resource "acp_system" "shop" {
  name         = "shop"
  running      = var.running
  cpus         = var.cpus
  memory_bytes = "131072KiB"
  disks        = { root = { image = data.acp_image.demo.name }, data = { size_bytes = var.size } }
  nics = {
    lan = { network = acp_network.shop.name, firewall = acp_firewall.shop.name, mac = "52:54:00:AA:BB:0C", trusted = false }
  }
  vm = { cloud_init = { password = "$6$salt$hush" } }
  notes = { description = "", tags = { prod = "", rack = 12 } }
}

resource "acp_system" "worker" {
  count = var.workers
  name  = "worker-${count.index}"
  disks = { root = { image = "demo" } }
  nics  = { lan = { network = acp_network.shop.name } }
}

resource "acp_zone" "shop" {
  name    = "shop"
  domain  = "shop.example.org"
  records = { www = { to = acp_system.shop.nics.lan.address } }
}

resource "acp_schedule" "shop" {
  name    = "shop"
  systems = "none-*"
  keep    = "daily=7,last=3"
}

resource "acp_pipeline" "shop" {
  name        = "shop"
  inputs      = ["order"]
  to          = "https://example.org/hush"
  environment = { TOKEN = "hush" }
}

resource "acp_rule" "shop" {
  name = "shop"
  object_kind = "system"
  condition = "state=paused"
}

resource "acp_mute" "shop" {
  name = "shop"
  filter = "at=n9"
}
