- name: Run skcli apply
  ansible.builtin.command:
    argv: "{{ sidekick_apply }}"
  when: sidekick_result.pending | length > 0
  throttle: 1
  register: sidekick_run
  changed_when: >-
    sidekick_run.rc == 0
    and ((sidekick_run.stdout if ansible_check_mode else sidekick_run.stdout_lines[-1]) | from_json).changes > 0

- name: Keep the result
  ansible.builtin.set_fact:
    sidekick_result: "{{ (sidekick_run.stdout if ansible_check_mode else sidekick_run.stdout_lines[-1]) | from_json }}"
  when: sidekick_run is not skipped
