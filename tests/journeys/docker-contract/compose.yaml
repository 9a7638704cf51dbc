# Each service prints what its keys have caused. `show NAME COMMAND` prints one line.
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
    command:
      - |
        show rights 'grep ^Cap /proc/self/status'; show home 'echo $$HOME'
        show hosts 'echo 192.0.2.1 extra >>/etc/hosts; tail -n 1 /etc/hosts'; show mount 'mount -t tmpfs x /tmp'
        show limits 'for file in memory.max memory/memory.limit_in_bytes; do test -e /sys/fs/cgroup/$$file && echo 1G >/sys/fs/cgroup/$$file && echo lifted; done 2>&-'
        show port-53 'httpd -p 53 && echo bound'; show name-server 'grep ^nameserver /etc/resolv.conf'
  program:
    <<: *box
    user: "1234:55"
    group_add: ["66", video]
    working_dir: /new/place
    environment: {A: "two\nlines", PATH: /bin, CONTAINERS_CONF: /none}
    extra_hosts: ["printer:192.0.2.9"]
    dns: 192.0.2.53
    dns_search: example.org
    sysctls: {net.core.somaxconn: 777}
    init: true
    command:
      - |
        show id id; show users 'cat /etc/passwd'; show directory pwd; show environment 'env | grep -v ^HOSTNAME | sort'
        show init 'test $$$$ != 1 && echo yes'; show hosts 'grep printer /etc/hosts'; show sysctl 'cat /proc/sys/net/core/somaxconn'
        show search 'grep -c "^search.*example.org" /etc/resolv.conf'; show name-server 'grep ^nameserver /etc/resolv.conf'
        show service-name 'timeout 5 wget http://program:1 2>&1 | grep -c refused'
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
    command: ["show rights 'grep ^CapEff /proc/self/status'; show address 'ip address add 192.0.2.7/32 dev lo && echo added'"]
  terminal:
    <<: *box
    tty: true
    command: ["show streams 'readlink /proc/$$$$/fd/1; echo $$TERM'"]
