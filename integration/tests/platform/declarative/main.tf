terraform {
  required_providers {
    docker = {
      # conda-forge installs `kreuzwerker/docker` under this name.
      source = "registry.terraform.io/hashicorp/docker"
    }
  }
}

variable "restart" {
  default = "no"
}

resource "docker_network" "plain" {
  name = "plain"
}

resource "docker_network" "back" {
  name = "back"
  ipam_config {
    subnet  = "198.51.100.0/24"
    gateway = "198.51.100.1"
  }
  labels {
    label = "tier"
    value = "back"
  }
}

resource "docker_network" "mesh" {
  name       = "mesh"
  driver     = "overlay"
  attachable = true
}

resource "docker_volume" "data" {
  name = "data"
  labels {
    label = "backup"
    value = "daily"
  }
}

data "docker_image" "busybox" {
  name = "busybox:latest"
}

resource "docker_container" "db" {
  name        = "store"
  image       = data.docker_image.busybox.id
  command     = ["sleep", "900"]
  env         = ["constraint:node==n2", "A=1"]
  stop_signal = "SIGKILL"
  memory      = 64
  memory_swap = 128
  networks_advanced {
    name    = docker_network.back.name
    aliases = ["db"]
  }
  volumes {
    volume_name    = docker_volume.data.name
    container_path = "/data"
  }
  healthcheck {
    test     = ["CMD-SHELL", "true"]
    interval = "5s"
  }
}

resource "docker_container" "app" {
  name        = "app"
  image       = data.docker_image.busybox.id
  command     = ["sleep", "900"]
  env         = ["constraint:node==n3"]
  stop_signal = "SIGKILL"
  init        = false
  restart     = var.restart
  dns_search  = ["example.test"]
  networks_advanced {
    name = docker_network.back.name
  }
  networks_advanced {
    name = docker_network.plain.id
  }
  capabilities {
    drop = ["CAP_MKNOD"]
  }
}

resource "docker_container" "web" {
  name        = "web"
  image       = data.docker_image.busybox.id
  command     = ["httpd", "-f"]
  stop_signal = "SIGKILL"
  ports {
    internal = 80
    external = 8031
  }
  # The line that the manual asks for.
  lifecycle { ignore_changes = [ports[0].ip] }
}

resource "docker_secret" "token" {
  name = "token"
  data = base64encode("value")
}

resource "docker_config" "settings" {
  name = "settings"
  data = base64encode("a = 1")
}

resource "docker_service" "api" {
  name = "api"
  mode {
    replicated {
      replicas = 3
    }
  }
  task_spec {
    container_spec {
      image       = "busybox:latest"
      args        = ["sleep", "900"]
      stop_signal = "SIGKILL"
      env         = { A = "1" }
      secrets {
        secret_id   = docker_secret.token.id
        secret_name = docker_secret.token.name
        file_name   = "/run/secrets/token"
      }
      configs {
        config_id   = docker_config.settings.id
        config_name = docker_config.settings.name
        file_name   = "/settings"
      }
    }
    networks_advanced {
      id = docker_network.mesh.id
    }
  }
  endpoint_spec {
    ports {
      target_port    = 80
      published_port = 8032
    }
  }
}
