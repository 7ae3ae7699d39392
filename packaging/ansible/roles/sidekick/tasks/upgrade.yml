# The rolling upgrade leaves a restricted witness out.
- name: Restart the restricted witness
  ansible.builtin.systemd:
    name: sidekick
    state: restarted
  when: sidekick_is_restricted and sidekick_is_outdated

- name: Wait until the witness votes again
  ansible.builtin.command: skcli --json cluster state
  when: sidekick_is_restricted and sidekick_is_outdated and not ansible_check_mode
  register: sidekick_vote
  until: >-
    sidekick_vote.rc == 0 and (sidekick_vote.stdout | from_json).has_quorum
    and (sidekick_vote.stdout | from_json).members | selectattr('is_down') | list | length == 0
  retries: 60
  delay: 1
  changed_when: false

- name: Restart the members in turn
  ansible.builtin.command:
    argv: "{{ ['skcli', 'cluster', 'upgrade'] + sidekick_upgrade_options + (['--dry-run'] if ansible_check_mode else []) }}"
  when: >-
    sidekick_is_first
    and ansible_play_hosts | map('extract', hostvars) | selectattr('sidekick_site', 'eq', sidekick_site)
    | rejectattr('sidekick_is_restricted') | selectattr('sidekick_is_outdated') | list | length > 0
  check_mode: false
  changed_when: true
