requires_ansible: ">=2.19"
action_groups:
  acp: [object, power]
