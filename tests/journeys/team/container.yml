- hosts: app.shop
  gather_facts: false
  tasks:
    - hostile_facts:
    - copy: {src: random, dest: /tmp/it's random}
    - fetch: {src: /tmp/it's random, dest: fetched, flat: true}
    - command: id -un
      remote_user: www-data
      register: user
      failed_when: user.stdout != "www-data"
    - raw: exit 7
      register: raw
      failed_when: raw.rc != 7
