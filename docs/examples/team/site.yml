- name: Serve a page from each machine
  hosts: tag_role_machine
  remote_user: debian
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
    ansible_python_interpreter: /usr/bin/python3
  tasks:
    - name: Write the page and the unit
      ansible.builtin.copy: {dest: "{{ item.dest }}", content: "{{ item.content }}", mode: "644"}
      loop:
        - {dest: /srv/index.html, content: "{{ inventory_hostname }}: {{ acp_tags.motto }}"}
        - {dest: /etc/systemd/system/site.service, content: "{{ lookup('file', 'site.service') }}"}
      loop_control: {label: "{{ item.dest }}"}
    - name: Start the web server
      ansible.builtin.systemd: {name: site, state: started, enabled: true}

- name: Serve a page from each container
  hosts: tag_role_container
  tasks:
    - name: Write the page
      ansible.builtin.copy: {dest: /srv/index.html, content: "{{ inventory_hostname }}: {{ acp_tags.motto }}", mode: "644"}
