# Each service prints what its keys have caused. `show NAME COMMAND` prints one line, and `start` counts the starts.
# The journey reads the ports, runs `up` again with another ROUND, creates host/go, and stops `terminal`.
name: contract
x-box: &box
  image: box
  stop_signal: SIGKILL
  healthcheck: {disable: true}
  entrypoint: [/bin/observe]
services:
  defaults:
    <<: *box
    hostname: web
    mem_limit: 256m
    command:
      - |
        show pid 'echo $$$$'; show id id; show umask umask; show environment 'env | sort'; show directory pwd
        show streams 'for i in 0 1 2; do readlink /proc/$$$$/fd/$$i | cut -d: -f1; done'
        show rights 'grep -E "^(Cap|NoNewPrivs|Seccomp:)" /proc/self/status'
        show setuid '/probe/id -u'; show file-capability 'touch /tmp/f; /probe/chown 5 /tmp/f; stat -c %u /tmp/f'
        show high-owner 'stat -c %u /probe/high'; show layers 'ls /probe/replaced; test -e /probe/deleted || echo deleted'
        show hostname 'hostname; wc -c </etc/hostname'; show own-address 'ip -o address show eth0 | grep -cF " $$(hostname -i)/"'
        show resolver 'nslookup -type=a defaults. 127.0.0.11 | grep -cF "$$(hostname -i)"'
        show volume 'stat -c %u /data; ls /data'; show top 'stat -c %a /; ls -A /'; show run 'ls -A /run'
        show memory 'cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>&-'
        show devices 'ls /dev'; show keys 'wc -c </proc/keys'; show user-namespace 'unshare -U true'
        show shared-memory 'stat -f -c %b /dev/shm'; show ids 'grep -c 4294967295 /proc/self/uid_map'
        show open-files 'test $$(ulimit -n) = $$(ulimit -Hn) && echo highest'
        echo 'reopen: yes' >/dev/stdout
  root:
    <<: *box
    user: root
    restart: always
    volumes: ["./host:/host"]
    command:
      - |
        show rights 'grep ^Cap /proc/self/status'; show home 'echo $$HOME'
        show hosts 'echo 192.0.2.1 extra >>/etc/hosts; tail -n 1 /etc/hosts'; show mount 'mount -t tmpfs x /tmp'
        show limits 'for file in memory.max memory/memory.limit_in_bytes; do test -e /sys/fs/cgroup/$$file && echo 1G >/sys/fs/cgroup/$$file && echo lifted; done 2>&-'
        show port-53 'httpd -p 53 && echo bound'; show name-server 'grep ^nameserver /etc/resolv.conf'
        start; test -e /host/go || { await_go; exit 0; }
  program:
    <<: *box
    extends: {file: base.yaml, service: base}
    env_file: [{path: program.env, format: raw}, {path: missing.env, required: false}]
    user: "1234:55"
    group_add: ["66", video]
    working_dir: /new/place
    environment: {A: "two\nlines", PATH: /bin, CONTAINERS_CONF: /none}
    extra_hosts: ["printer:192.0.2.9"]
    dns: 198.18.8.1
    dns_search: example.org
    sysctls: {net.core.somaxconn: 777}
    init: true
    command:
      - |
        show id id; show users 'cat /etc/passwd'; show directory pwd; show environment 'env | grep -v ^HOSTNAME | sort'
        show init 'test $$$$ != 1 && echo yes'; show hosts 'grep printer /etc/hosts'; show sysctl 'cat /proc/sys/net/core/somaxconn'
        show search 'grep -c "^search.*example.org" /etc/resolv.conf'; show name-server 'grep ^nameserver /etc/resolv.conf'
        show service-name 'timeout 5 wget http://program:1 2>&1 | grep -c refused'
        show upstream 'address wiki.example.org.'; show short-name 'timeout 5 wget http://wiki:1 2>&1 | grep -c refused'
  hardened:
    <<: *box
    user: root
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ulimits: {nofile: 777, core: {soft: 0, hard: 1024}}
    pids_limit: 50
    cpus: 0.5
    shm_size: 8m
    tmpfs: ["/tmp:size=1m,mode=750,uid=7", "/run:exec"]
    command:
      - |
        show rights 'grep -E "^(Cap|NoNewPrivs)" /proc/self/status'; show write 'touch /file /etc/hosts'
        show ulimits 'grep -E "open files|core file" /proc/self/limits'; show shared-memory 'stat -f -c %b /dev/shm'
        show tasks 'cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>&-'
        show processors 'cat /sys/fs/cgroup/cpu.max /sys/fs/cgroup/cpu/cpu.cfs_quota_us 2>&-'
        show tmpfs 'stat -c "%a %u" /tmp; grep -E " /(tmp|run) " /proc/mounts | sort | grep -oE "noexec|size=[0-9a-z]*"'
  gateway:
    <<: *box
    user: root
    cap_drop: [NET_RAW]
    cap_add: [NET_ADMIN]
    devices: ["/dev/zero:/dev/stick:rw"]
    mac_address: 02:00:00:00:00:07
    cgroup: private
    ipc: private
    command:
      - |
        show rights 'grep ^CapEff /proc/self/status'; show address 'ip address add 192.0.2.7/32 dev lo && echo added'
        show device 'od -An -tx1 -N2 /dev/stick; echo x >/dev/stick'; show mac 'ip link | grep -c 02:00:00:00:00:07'
        show cgroup 'cut -d: -f3 /proc/self/cgroup | sort -u'; show host-ipc 'readlink /proc/self/ns/ipc | grep -c 4026531839'
  sidecar:
    <<: *box
    network_mode: service:gateway
    volumes: ["./host:/host"]
    deploy:
      resources: {limits: {cpus: "0.25", memory: 96m, pids: 40}}
      restart_policy: {condition: on-failure, max_attempts: 1}
    command:
      - |
        until ip address | grep -q 192.0.2.7; do sleep 0.2; done; echo 'network: shared'
        show limits 'cd /sys/fs/cgroup; cat cpu.max cpu/cpu.cfs_quota_us memory.max memory/memory.limit_in_bytes pids.max pids/pids.max 2>&-'
        start; await_go; exit 1
  terminal:
    <<: *box
    tty: true
    network_mode: none
    stop_signal: SIGUSR1
    stop_grace_period: 3s
    command:
      - |
        show streams 'readlink /proc/$$$$/fd/1; echo $$TERM'; show interfaces 'ip -o link show up | cut -d: -f2'
        trap 'echo signal: caught; sleep 1; echo grace: begun; sleep 7; echo grace: exceeded' USR1
        echo 'end: yes'; sleep 3600 & wait
  job:
    <<: *box
    user: root
    volumes: ["shared:/shared"]
    logging: {driver: json-file, options: {max-size: 100k, max-file: "2"}}
    command:
      - |
        echo 'oldest-line: kept'; seq 100000; sleep 3; touch /shared/done; echo 'end: yes'; exit
  server:
    <<: *box
    container_name: front-desk
    hostname: lobby
    volumes: ["shared:/shared"]
    user: root
    networks:
      front: {aliases: [www], ipv4_address: 10.79.1.9, ipv6_address: "fd00:79::9", mac_address: "02:00:00:00:00:09"}
      rear:
    ports: ["8080:80", "127.0.0.1:8081:80", "8082-8083:82-83", "8084:84/udp"]
    # The first probe hangs, and the next four fail. With any default, the service is not healthy within 30 s.
    healthcheck:
      test: 'date +%s >>/shared/probes; case $$(wc -l </shared/probes) in 1) exec sleep 99 ;; [2-5]) exit 1 ;; esac'
      interval: 1s
      timeout: 2s
      retries: 9
    command:
      - |
        for port in 80 82 83; do mkdir /tmp/$$port; echo $$port >/tmp/$$port/index.html; httpd -p $$port -h /tmp/$$port; done
        show addresses 'ip address | grep -oE "(10.79.1.|fd00:79::)[0-9]*/[0-9]*"'; show mac 'ip link | grep -c 02:00:00:00:00:09'
        show broadcast 'ip address | grep -c "brd 10.79.1.255"'; show route 'ip route | grep -o "default via [^ ]*"'
        show outside 'nc -w 2 198.18.8.1 1 2>&1 | grep -c "Connection refused"'
        (until grep -q '^Udp: [0-9]* [1-9]' /proc/net/snmp; do sleep 0.2; done; echo 'datagram: received') &
  client:
    <<: *box
    build: {context: build, dockerfile: Other, target: wanted, args: {WORD: given}}
    image: built
    pull_policy: build
    networks: [rear]
    links: ["server:linked"]
    stdin_open: true
    volumes: ["shared:/shared:ro"]
    depends_on:
      server: {condition: service_healthy}
      job: {condition: service_completed_successfully}
      replica: {condition: service_healthy}
      fresh: {condition: service_started, restart: true}
      unselected: {condition: service_started, required: false}
    command:
      - |
        start; show build 'cat /word'; show input 'readlink /proc/$$$$/fd/0 | cut -d: -f1'
        show job 'ls /shared/done'; show read-only 'touch /shared/new'
        show healthy 'set -- $$(cat /shared/probes); test $$# -gt 5 && test $$(($$6 - $$1)) -lt 30 && echo yes'
        for name in server front-desk lobby linked www replica unselected zero contract-replica-1 server.private; do
            show name-$$name 'address $$name. | wc -l'
        done
        show outside 'nc -w 2 198.18.8.1 1 2>&1 | grep -c "Connection refused"'
  replica:
    <<: *box
    deploy: {replicas: 2}
    networks: [rear]
    # Without the start period, the first failure would keep the client from starting.
    healthcheck: {test: [CMD, sh, -c, "! mkdir /tmp/probed"], interval: 1s, retries: 1, start_period: 1m}
    command: [":"]
  unselected: {<<: *box, networks: [rear], profiles: [other]}
  zero: {<<: *box, networks: [rear], scale: 0}
  fresh:
    <<: *box
    image: $REGISTRY/fresh:1
    pull_policy: always
    environment: [ROUND]
    networks: [front, existing]
    command:
      - |
        test $$ROUND = 2 || exec sleep 3600
        show version 'echo $$VERSION'; show alias 'address www.'; show external 'ip address | grep -c "inet 10.79.2."'
  files:
    <<: *box
    # With a user, Docker would give it all configs and secrets that have an owner.
    image: base
    volumes:
      - "./host:/host:ro"
      - "./missing:/missing"
      - "bound:/bound"
      - "kept:/kept"
      - "filled:/probe/replaced"
      - /anonymous
      - {type: volume, source: empty, target: /data, volume: {nocopy: true}}
      - {type: tmpfs, target: /memory, tmpfs: {size: 2m, mode: 0o750}}
    configs: [file, variable, {source: text, target: /etc/text, uid: "5", gid: "6", mode: 0o640}]
    secrets: [file, {source: variable, target: renamed, uid: "7", gid: "8", mode: 0o400}]
    command:
      - |
        show bind 'cat /host/note /bound/note; touch /host/new /missing/new'; show external 'ls /kept'
        show volumes 'ls /probe/replaced /data; grep -c " /anonymous " /proc/mounts'
        show tmpfs 'stat -c %a /memory; grep " /memory " /proc/mounts | grep -oE "noexec|size=[0-9a-z]*"'
        for file in /file /variable /etc/text /run/secrets/file /run/secrets/renamed; do show $$file 'stat -c "%a %u:%g" $$file; cat $$file'; done
networks:
  front:
    driver: bridge
    enable_ipv6: true
    ipam: {config: [{subnet: 10.79.1.0/24, gateway: 10.79.1.254}, {subnet: "fd00:79::/64"}]}
  rear: {internal: true, name: private}
  existing: {external: true}
volumes:
  shared:
  empty:
  filled:
  bound: {driver: local, driver_opts: {type: none, o: bind, device: $FILES/host}}
  kept: {external: true, name: older}
configs: {file: {file: host/note}, variable: {environment: WORD}, text: {content: text}}
secrets: {file: {file: host/note}, variable: {environment: WORD}}
