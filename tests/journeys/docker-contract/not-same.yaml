# The keys that are changed or refused. They need no case as long as the plan says so.
# Give no value that has a whole volume, network, config or secret refused: that would excuse all of its keys.
name: not-same
x-hook: &hook [{command: "true"}]
services:
  built:
    build:
      context: build
      dockerfile: Other
      additional_contexts: {a: build}
      entitlements: [network.host]
      extra_hosts: ["a:192.0.2.1"]
      isolation: default
      network: host
      no_cache_filter: [a]
      platforms: [linux/amd64]
      privileged: true
      provenance: true
      pull: true
      sbom: true
      secrets: [{source: a, target: a, uid: "1", gid: "1", mode: 0o400}]
      shm_size: 1m
      ssh: [default]
      ulimits: {nofile: {soft: 1, hard: 1}}
  provided: {provider: {type: a, options: {a: b}}}
  other:
    image: box
    blkio_config: {weight: 10}
    cgroup_parent: a
    configs: [a]
    cpu_count: 1
    cpu_percent: 1
    cpu_period: 1000
    cpu_quota: 1000
    cpu_rt_period: 1000
    cpu_rt_runtime: 1000
    cpu_shares: 2
    cpuset: "0"
    credential_spec: {config: a, file: a, registry: a}
    deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}], generic_resources: [{discrete_resource_spec: {kind: a, value: 1}}]}}}
    device_cgroup_rules: ["c 1:3 r"]
    dns_opt: [rotate]
    domainname: a
    external_links: [a]
    gpus: all
    isolation: default
    mem_swappiness: 1
    memswap_limit: 1g
    models: {a: {endpoint_var: A, model_var: B}}
    networks: {a: {driver_opts: {a: b}, gw_priority: 1, interface_name: a, link_local_ips: [169.254.0.1], priority: 1}}
    oom_kill_disable: true
    oom_score_adj: 1
    pid: host
    post_start: *hook
    pre_start: *hook
    pre_stop: *hook
    privileged: true
    secrets: [a]
    storage_opt: {size: 1g}
    use_api_socket: true
    userns_mode: host
    uts: host
    volumes: [{type: bind, source: ./host, target: /a, bind: {create_host_path: false, propagation: shared, recursive: disabled}, image: {subpath: a}}]
    volumes_from: [built]
networks:
  a:
    driver_opts: {a: b}
    enable_ipv4: false
    ipam: {driver: a, options: {a: b}, config: [{subnet: 10.79.3.0/24, ip_range: 10.79.3.0/25, aux_addresses: {a: 10.79.3.2}}]}
configs: {a: {content: a, template_driver: a}}
secrets: {a: {file: host/note, driver: a, driver_opts: {a: b}, template_driver: a}}
models: {a: {model: a, name: a, context_size: 1, runtime_flags: [a]}}
