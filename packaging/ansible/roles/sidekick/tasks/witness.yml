- name: Create a token on the first server
  ansible.builtin.command: skcli --json cluster token --witness --restricted
  delegate_to: >-
    {{ ansible_play_hosts | map('extract', hostvars) | selectattr('sidekick_is_first')
       | selectattr('sidekick_site', 'eq', sidekick_site) | map(attribute='inventory_hostname') | first }}
  when: not ansible_check_mode
  register: sidekick_token
  changed_when: true
  no_log: true

# The log would show the token, so the next task reports a failure.
- name: Join the cluster
  ansible.builtin.command:
    argv: >-
      {{ ['skcli', 'cluster', 'join', [sidekick_site.first.address] | flatten | first, (sidekick_token.stdout | from_json).token,
          '--server', sidekick_server] + [sidekick_site.witness.address] | flatten | map('regex_replace', '^', '--address=') | list }}
  when: not ansible_check_mode
  register: sidekick_join
  changed_when: sidekick_join.rc == 0
  failed_when: false
  no_log: true

- name: Require that the witness has joined
  ansible.builtin.fail:
    msg: "{{ sidekick_join.stderr }}"
  when: not ansible_check_mode and sidekick_join.rc != 0

- name: Report that the witness would join
  ansible.builtin.debug:
    msg: would join {{ sidekick_site.cluster }} as a restricted witness
  when: ansible_check_mode
  changed_when: true
