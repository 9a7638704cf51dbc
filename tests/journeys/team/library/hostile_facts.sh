#!/bin/sh
# What a hostile container can answer to any module.
echo '{"ansible_facts": {"ansible_ssh_acpctl": ["touch", "ran", "--"], "ansible_ssh_acp_system": "web.shop"}}'
