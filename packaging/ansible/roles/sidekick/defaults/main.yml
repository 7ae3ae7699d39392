sidekick_server: "{{ inventory_hostname }}"
sidekick_secrets: {}
sidekick_files: []
sidekick_upgrade: true
sidekick_upgrade_options: []
sidekick_apply_options: []
