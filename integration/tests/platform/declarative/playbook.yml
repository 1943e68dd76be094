- hosts: localhost
  gather_facts: false
  tasks:
    - community.docker.docker_network:
        name: back
        ipam_config: [{subnet: 198.51.100.0/24, gateway: 198.51.100.1}]
        labels: {tier: back}
    - community.docker.docker_network:
        name: dual
        attachable: false
        enable_ipv6: true
        ipam_config: [{subnet: "2001:db8::/64"}]
    - community.docker.docker_network: {name: mesh, driver: overlay, attachable: true}
    - community.docker.docker_volume:
        name: data
        labels: {backup: daily}

    # Each test host has another image under the tag `busybox`.
    - community.docker.docker_image_tag: {name: "busybox:latest", repository: ["app:1"], existing_images: keep}
    - community.docker.docker_container:
        name: store
        image: app:1
        command: [sleep, "900"]
        stop_signal: SIGKILL
        env: {"constraint:node": "=n2", A: "1"}
        networks: [{name: back, aliases: [db]}]
        volumes: ["data:/data"]
        memory: 64M
        cpus: 0.3333
        restart_policy: unless-stopped
        healthcheck: {test: [CMD-SHELL, "true"], interval: 5s}
    - community.docker.docker_container:
        name: app
        image: app:1
        command: [sleep, "900"]
        stop_signal: SIGKILL
        container_default_behavior: compatibility
        env: {"constraint:node": "=n3"}
        networks: [{name: back}, {name: dual}]
        cpu_quota: "{{ quota }}"
        dns_search_domains: [example.test]
        comparisons: {networks: strict}
    - community.docker.docker_container:
        name: web
        image: app:1
        command: [httpd, -f]
        stop_signal: SIGKILL
        published_ports: ["8031:80"]
        log_driver: json-file
        log_options: {max-size: 1m}
        comparisons: {"*": strict}

    - community.docker.docker_secret: {name: token, data: value}
    - community.docker.docker_config: {name: settings, data: a = 1}
    - community.docker.docker_swarm_service:
        name: api
        image: busybox:latest
        args: [sleep, "900"]
        stop_signal: SIGKILL
        replicas: 3
        env: {A: "1"}
        networks: [mesh]
        secrets: [{secret_name: token}]
        configs: [{config_name: settings, filename: /settings}]
        publish: [{published_port: 8032, target_port: 80}]
    - community.docker.docker_stack:
        name: shop
        compose: [stack.yml]
        resolve_image: never
