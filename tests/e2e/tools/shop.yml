- hosts: localhost
  gather_facts: false
  vars:
    is_present: "{{ state == 'present' }}"
  tasks:
    - acp.cluster.object:
        kind: network
        name: played
        spec: {address: 10.78.98.1/24}
      when: is_present
    - acp.cluster.object:
        kind: system
        name: played
        state: "{{ state }}"
        replace: "{{ replace | default(false) }}"
        spec:
          memory_bytes: 128MiB
          disks: {root: {image: demo}}
          nics: {lan: {network: played}}
          notes: {tags: {prod: "", rack: "12"}}
        secrets:
          vm: {cloud_init: {password: $6$salt$hush}}
    - acp.cluster.power: {name: played, state: "{{ power | default('running') }}", timeout: 1, force: true}
      when: is_present
    - acp.cluster.object: {kind: network, name: played, state: absent}
      when: not is_present
